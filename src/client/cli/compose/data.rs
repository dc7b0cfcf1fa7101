//! `compose data`: lists where a project's data is.

use clap::Args;
use orc_commands::exit::{OK, Outcome};
use orc_compose::record::data::{DataMount, DataSource};
use orc_terminal::format::{Column, Row};

use crate::format_flags::FormatFlags;
use crate::project::ProjectFlags;
use crate::session::Session;

const COLUMNS: &[Column] = &[
    ("SERVICE", "Service"),
    ("TARGET", "Target"),
    ("TYPE", "Type"),
    ("SOURCE", "Source"),
    ("NODE", "Node"),
];

/// List the volumes and paths that the project's services write, with their nodes
#[derive(Debug, Args)]
pub(crate) struct Data {
    #[command(flatten)]
    format: FormatFlags,
}

impl Data {
    pub(crate) async fn run(self, session: &Session, flags: &ProjectFlags) -> Outcome {
        let (format, project) = (self.format.parse()?, flags.load_or_name(&[])?);
        let mounts = flags.open_target(session, &project).await?.data().await?;
        format.print(COLUMNS, &Vec::from_iter(mounts.into_iter().map(row)))?;
        Ok(OK)
    }
}

fn row(mount: DataMount) -> Row {
    let (kind, source) = match mount.place() {
        DataSource::Volume(name) | DataSource::SharedVolume(name) => ("volume", name),
        DataSource::Path(path) => ("bind", path.display().to_string()),
    };
    Row::default()
        .with("Service", mount.service)
        .with("Target", mount.target)
        .with("Type", kind)
        .with("Source", source)
        .with("Node", Vec::from_iter(mount.nodes).join(","))
}
