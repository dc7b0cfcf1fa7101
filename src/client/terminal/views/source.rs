//! Table rows and `inspect --pretty` output for secrets and configs.

use orc_base::Time;
use orc_host::swarm::Source;

use crate::format::{Column, Row};
use crate::outline::Outline;
use crate::views::describe::{ago, pairs};

/// The default columns of `config ls`.
pub const CONFIG_COLUMNS: &[Column] = &[
    ("ID", "ID"),
    ("NAME", "Name"),
    ("CREATED", "CreatedAt"),
    ("UPDATED", "UpdatedAt"),
];

/// The default columns of `secret ls`. `DRIVER` is always empty, because the cluster stores all secrets
/// itself.
pub const SECRET_COLUMNS: &[Column] = &[
    ("ID", "ID"),
    ("NAME", "Name"),
    ("DRIVER", "Driver"),
    ("CREATED", "CreatedAt"),
    ("UPDATED", "UpdatedAt"),
];

/// Formats a secret or config for `inspect --pretty`.
pub fn pretty(source: &Source) -> String {
    let spec = &source.spec;
    let mut page = Outline::default();
    page.field("ID", &source.id).field("Name", &spec.name);
    page.list("Labels", pairs(&spec.labels));
    page.field("Created at", &source.created.to_string());
    page.field("Updated at", &source.updated.to_string());
    let text = String::from_utf8_lossy(&spec.data.0);
    page.list("Data", text.lines().map(str::to_owned));
    page.render()
}

/// One row of `secret ls` or `config ls`.
pub fn row(source: &Source, now: Time) -> Row {
    let labels = pairs(&source.spec.labels);
    Row::with_labels(&source.spec.labels)
        .with("CreatedAt", ago(source.created, now))
        .with("Driver", "")
        .with("ID", source.id.clone())
        .with("Labels", labels.join(","))
        .with("Name", source.spec.name.clone())
        .with("UpdatedAt", ago(source.updated, now))
}

#[cfg(test)]
mod tests {
    use orc_host::container::Content;
    use orc_host::swarm::SourceSpec;

    use super::*;

    #[test]
    fn pretty_prints_multiline_data() {
        let source = Source {
            id: "ab1".into(),
            version: 1,
            created: Time::EPOCH,
            updated: Time::EPOCH,
            spec: SourceSpec {
                name: "one".into(),
                data: Content(b"a\nb".to_vec()),
                ..SourceSpec::default()
            },
        };
        let output = pretty(&source);
        assert!(
            output.contains("Data:        a\n             b"),
            "{output}"
        );
    }
}
