//! `compose history`.

use orc_base::Time;
use orc_compose::state::history::Revision;
use serde_json::{Value, json};

use crate::format::{Column, Row};
use crate::views::describe;

/// The default columns.
pub const COLUMNS: &[Column] = &[
    ("REVISION", "Revision"),
    ("WHEN", "RunningSince"),
    ("BY", "By"),
    ("CHANGES", "Changes"),
];

/// A revision and its changes since the `earlier` one.
pub fn row(revision: &Revision, earlier: Option<&Revision>, now: Time) -> Row {
    let author = revision.author.as_ref().map(|name| format!(" ({name})"));
    Row::default()
        .with("Revision", revision.number)
        .with("RunningSince", describe::ago(revision.time, now))
        .with("By", revision.by.clone() + &author.unwrap_or_default())
        .with("Changes", changes(revision, earlier))
        .with("Time", revision.time.to_string())
        .with("Services", images(revision))
}

/// `web (image), db (new)`.
fn changes(revision: &Revision, earlier: Option<&Revision>) -> String {
    let changes = revision.changes(earlier);
    let words: Vec<String> = changes
        .iter()
        .map(|(service, what)| format!("{service} ({})", what.join(", ")))
        .collect();
    match words.is_empty() {
        true => "no container changes".into(),
        false => words.join(", "),
    }
}

fn images(revision: &Revision) -> Value {
    let services = revision.services.iter();
    let image = |ran: &orc_compose::state::history::Ran| json!({"Image": ran.image, "ImageID": ran.image_id, "Digests": ran.digests, "ConfigHash": ran.hash});
    services
        .map(|(name, ran)| (name.clone(), image(ran)))
        .collect::<serde_json::Map<_, _>>()
        .into()
}

/// A revision with its Compose file, as JSON.
pub fn object(revision: &Revision) -> Value {
    json!({
        "Revision": revision.number,
        "Time": revision.time.to_string(),
        "By": revision.by,
        "Services": images(revision),
        "File": revision.text,
    })
}
