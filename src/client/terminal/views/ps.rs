//! The table of `ps` and `compose ps` for a person at a terminal. It is Docker's table as long as that fits.

use orc_host::container::{Container, State};

use crate::format::{Column, Row};
use crate::table::{Table, line_width};

/// How a column gives up room.
#[derive(Clone, Copy)]
enum Shrink {
    Omit,
    /// Down to this width, but not below its longest word.
    BetweenWords(usize),
    To(usize),
}

/// The fields in the order in which they give up room. A name, a status or a port is wrapped, and never cut.
const SHRINK_ORDER: [(&str, Shrink); 14] = [
    ("Command", Shrink::Omit),
    ("RunningFor", Shrink::Omit),
    ("Ports", Shrink::BetweenWords(15)),
    ("Image", Shrink::To(24)),
    ("ID", Shrink::Omit),
    ("Service", Shrink::Omit),
    ("Status", Shrink::BetweenWords(24)),
    ("Image", Shrink::To(14)),
    ("Size", Shrink::BetweenWords(7)),
    ("Image", Shrink::Omit),
    ("Status", Shrink::BetweenWords(7)),
    ("Ports", Shrink::To(14)),
    ("Names", Shrink::To(7)),
    ("Name", Shrink::To(7)),
];

/// Renders the `rows` of `containers` in lines of at most `width` characters, and names out-of-memory kills.
pub fn fit(
    columns: &[Column],
    mut rows: Vec<Row>,
    containers: &[Container],
    width: usize,
) -> String {
    for (row, container) in rows.iter_mut().zip(containers) {
        row.set("Status", with_oom_kill(row.cell("Status"), container));
    }
    if used_width(&widest_cells(columns, &rows)) > width {
        for row in &mut rows {
            row.set("Ports", without_wildcards(&row.cell("Ports")));
        }
    }
    let widths = shrink(columns, &rows, width);
    let shown = Vec::from_iter(columns.iter().zip(widths).filter(|(_, width)| *width > 0));
    let mut table = Table::new(&Vec::from_iter(shown.iter().map(|((title, _), _)| *title)));
    for row in &rows {
        let cells = Vec::from_iter(shown.iter().map(|((_, field), width)| match *field {
            "Image" => vec![tail(&row.cell(field), *width)],
            _ => wrap(&row.cell(field), *width),
        }));
        for index in 0..cells.iter().map(Vec::len).max().unwrap_or(0) {
            table.row(
                cells
                    .iter()
                    .map(|lines| lines.get(index).cloned().unwrap_or_default()),
            );
        }
    }
    table.render()
}

fn with_oom_kill(status: String, container: &Container) -> String {
    match (&container.state, container.details.restarts) {
        (State::Exited { exit } | State::Restarting { exit }, _) if exit.oom_killed => {
            status.replacen(')', ", out of memory)", 1)
        }
        (State::Running { .. }, Some(restarts)) if restarts.oom_killed => {
            status + " (restarted: out of memory)"
        }
        _ => status,
    }
}

/// `0.0.0.0:80->80/tcp, [::]:80->80/tcp` becomes `80->80/tcp`.
fn without_wildcards(ports: &str) -> String {
    let mut short = Vec::from_iter(ports.split(", ").map(|port| {
        port.trim_start_matches("0.0.0.0:")
            .trim_start_matches("[::]:")
    }));
    short.dedup();
    short.join(", ")
}

fn widest_cells(columns: &[Column], rows: &[Row]) -> Vec<usize> {
    let widest = |(title, field): &Column| {
        let cells = rows.iter().map(|row| row.cell(field).chars().count());
        cells.fold(title.len(), usize::max)
    };
    columns.iter().map(widest).collect()
}

fn used_width(widths: &[usize]) -> usize {
    line_width(&Vec::from_iter(
        widths.iter().copied().filter(|width| *width > 0),
    ))
}

/// The width of each column, in a line of at most `limit` characters.
fn shrink(columns: &[Column], rows: &[Row], limit: usize) -> Vec<usize> {
    let steps = SHRINK_ORDER.iter().filter_map(|(field, how)| {
        Some((columns.iter().position(|column| column.1 == *field)?, *how))
    });
    let full = widest_cells(columns, rows);
    let mut widths = full.clone();
    for (index, how) in steps.clone() {
        if used_width(&widths) <= limit {
            break;
        }
        let longest_word = |row: &Row| row.cell(columns[index].1).split(' ').map(str::len).max();
        widths[index] = widths[index].min(match how {
            Shrink::Omit => 0,
            Shrink::BetweenWords(width) => {
                rows.iter().filter_map(longest_word).fold(width, usize::max)
            }
            Shrink::To(width) => width,
        });
    }
    // The last step may have freed more than was needed.
    for (index, _) in steps.rev() {
        if widths[index] > 0 {
            widths[index] = full[index]
                .min(widths[index].saturating_add(limit.saturating_sub(used_width(&widths))));
        }
    }
    widths
}

/// The end of an image's name says more than its registry.
fn tail(text: &str, width: usize) -> String {
    match text.chars().count().saturating_sub(width) {
        0 => text.to_owned(),
        excess => std::iter::once('…')
            .chain(text.chars().skip(excess + 1))
            .collect(),
    }
}

/// Breaks lines between words, and within a word that is too long.
fn wrap(text: &str, width: usize) -> Vec<String> {
    let mut lines: Vec<String> = Vec::new();
    for word in text.split(' ') {
        let letters = Vec::from_iter(word.chars());
        match lines.last_mut() {
            Some(line) if line.chars().count() + 1 + letters.len() <= width => {
                line.extend([" ", word]);
            }
            _ => lines.extend(letters.chunks(width).map(String::from_iter)),
        }
    }
    lines
}
