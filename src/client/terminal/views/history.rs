//! The rows of `history`.

use orc_base::{Time, units};
use orc_host::image::Image;

use crate::format::{Column, Row};
use crate::table::truncate;
use crate::views::describe;

/// The default columns.
pub const COLUMNS: &[Column] = &[
    ("IMAGE", "ID"),
    ("CREATED", "CreatedSince"),
    ("CREATED BY", "CreatedBy"),
    ("SIZE", "Size"),
    ("COMMENT", "Comment"),
];

/// The steps of an image, newest first.
pub fn rows(image: &Image, now: Time, no_trunc: bool, human: bool) -> Vec<Row> {
    let row = |(index, (step, bytes)): (usize, (&orc_host::image::History, u64))| {
        // Only the last step has a known image ID.
        let id = match index {
            0 if no_trunc => &image.id,
            0 => describe::short_id(&image.id),
            _ => "<missing>",
        };
        let created = step
            .created
            .map(|time| Time::from_secs(time.secs()).to_string());
        let size = match human {
            true => units::format_bytes(bytes),
            false => bytes.to_string(),
        };
        let created_by = step
            .created_by
            .split_whitespace()
            .collect::<Vec<_>>()
            .join(" ");
        Row::default()
            .with("Comment", step.comment.clone())
            .with("CreatedAt", created.clone().unwrap_or_default())
            .with(
                "CreatedBy",
                if no_trunc {
                    created_by
                } else {
                    truncate(&created_by, 45)
                },
            )
            .with(
                "CreatedSince",
                match (human, step.created) {
                    (true, Some(time)) => describe::ago(time, now),
                    (false, Some(_)) => created.unwrap_or_default(),
                    (_, None) => "N/A".into(),
                },
            )
            .with("ID", id)
            .with("Size", size)
    };
    image.steps().rev().enumerate().map(row).collect()
}
