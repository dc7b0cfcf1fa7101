//! Table rows and JSON for `compose history`.

use orc_base::Time;
use orc_compose::record::Revision;
use serde_json::{Value, json};

use crate::format::{Column, Row};
use crate::views::describe;

pub const COLUMNS: &[Column] = &[
    ("REVISION", "Revision"),
    ("WHEN", "RunningSince"),
    ("BY", "By"),
    ("STATUS", "Status"),
    ("USER", "User"),
    ("COMMIT", "Commit"),
    ("CHANGES", "Changes"),
];

/// Returns the row for `revision`, with its changes relative to `previous`.
pub fn row(revision: &Revision, previous: Option<&Revision>, now: Time) -> Row {
    let author = revision.author.as_ref().map(|name| format!(" ({name})"));
    Row::default()
        .with("Revision", revision.number)
        .with("RunningSince", describe::ago(revision.time, now))
        .with("By", revision.by.clone() + &author.unwrap_or_default())
        .with("Status", revision.outcome.as_str())
        .with(
            "User",
            revision
                .author
                .clone()
                .or(revision.user.clone())
                .unwrap_or_default(),
        )
        .with(
            "Commit",
            format!("{:.12}", revision.commit.as_deref().unwrap_or_default()),
        )
        .with("Changes", changes(revision, previous))
        .with("Time", revision.time.to_string())
        .with("Services", images(revision))
}

/// Summarizes the changed services, e.g. `web (image), db (new)`.
fn changes(revision: &Revision, previous: Option<&Revision>) -> String {
    let changes = revision.changes(previous);
    let mut parts: Vec<String> = changes
        .iter()
        .map(|(service, fields)| format!("{service} ({})", fields.join(", ")))
        .collect();
    // A revision does not store its secrets.
    if let Some(previous) = previous.filter(|_| parts.is_empty()) {
        let replaced = revision.services.iter().filter(|(name, new)| {
            let old = previous.services.get(*name);
            let old = old.and_then(|old| old.fingerprint.as_ref());
            old.zip(new.fingerprint.as_ref())
                .is_some_and(|(old, new)| old != new)
        });
        parts.extend(replaced.map(|(name, _)| format!("{name} (replaced)")));
    }
    match parts.is_empty() {
        true => "no container changes".into(),
        false => parts.join(", "),
    }
}

fn images(revision: &Revision) -> Value {
    let services = revision.services.iter();
    let image = |deployed: &orc_compose::record::ServiceRevision| json!({"Image": deployed.image, "ImageID": deployed.image_id, "Digests": deployed.digests, "ConfigHash": deployed.hash, "Replicas": deployed.replicas});
    services
        .map(|(name, deployed)| (name.clone(), image(deployed)))
        .collect::<serde_json::Map<_, _>>()
        .into()
}

/// A revision with its Compose file, as JSON.
pub fn to_json(revision: &Revision) -> Value {
    json!({
        "Revision": revision.number,
        "Time": revision.time.to_string(),
        "By": revision.by,
        "Status": revision.outcome.as_str(),
        "User": revision.author.as_ref().or(revision.user.as_ref()),
        "Commit": revision.commit,
        "Services": images(revision),
        "File": revision.text,
    })
}
