//! `compose cp`, `commit` and `export`: the container commands, with the container selected by service name.

use std::path::PathBuf;

use clap::Args;
use orc_base::Error;
use orc_commands::archive;
use orc_commands::exit::{OK, Outcome};
use orc_compose::events::{ResourceEvent, Status};
use orc_deploy::containers;
use orc_host::container::Container;
use orc_notation::flags::copy::{self, Location};
use orc_terminal::out;

use crate::container::commit::CommitFlags;
use crate::container::cp::CopyFlags;
use crate::project::ProjectFlags;
use crate::session::Session;

/// Copy files between a service container and the local filesystem
#[derive(Debug, Args)]
#[command(
    override_usage = "orc compose cp [OPTIONS] SERVICE:SRC_PATH DEST_PATH|-\n       \
                            orc compose cp [OPTIONS] SRC_PATH|- SERVICE:DEST_PATH"
)]
pub(crate) struct Cp {
    #[command(flatten)]
    copy: CopyFlags,
    /// Include containers created by `run`
    #[arg(long)]
    all: bool,
    /// Index of the container, if the service has several replicas
    #[arg(long, value_name = "NUMBER", default_value_t = 0)]
    index: u64,
    /// Source path; DIRECTORY/. copies a directory's contents, - reads a tar archive from standard input
    #[arg(value_name = "SRC_PATH")]
    source: String,
    /// Destination path; - writes a tar archive to standard output
    #[arg(value_name = "DEST_PATH")]
    target: String,
}

impl Cp {
    /// Copies from the first container of the service, or into all of them.
    pub(crate) async fn run(self, session: &Session, flags: &ProjectFlags) -> Outcome {
        let (from, to) = (
            copy::parse_location(&self.source),
            copy::parse_location(&self.target),
        );
        copy::validate(&from, &to)?;
        let project = flags.or_running(session, flags.load_for_name()).await?;
        let context = flags.open_for_access(session, &project).await?;
        let ((Location::Container { name, .. }, _) | (_, Location::Container { name, .. })) =
            (&from, &to)
        else {
            return Err(Error::internal("no container to copy from or to").into());
        };
        let mut replicas = containers::replicas(&context, name, self.index, self.all).await?;
        if matches!(from, Location::Container { .. }) {
            replicas.truncate(1);
        }
        if replicas.len() > 1 && from == Location::Stdio {
            return Err(Error::invalid(format!(
                "service `{name}` has {} containers, but standard input can be copied to only one: select it with `--index`",
                replicas.len()
            ))
            .into());
        }
        let display = context.options.display("copy");
        let mut options = self.copy.options();
        options.quiet |= display.shows_compose_events();
        for container in &replicas {
            let name = &container.name;
            let shown = |location: &Location, text: &str| match location {
                Location::Container { path, .. } => format!("{name}:{path}"),
                _ => text.to_owned(),
            };
            let details = format!(
                "{} to {}",
                shown(&from, &self.source),
                shown(&to, &self.target)
            );
            let report = |status, text: &str| {
                display.report(&ResourceEvent::new(name, status, text).with_details(&details));
            };
            report(Status::Working, "Copying");
            if context.options.prints_steps() {
                out::line(&format!(
                    "copy {} to {}  ({name})",
                    self.source, self.target
                ));
            } else if !flags.dry_run {
                let (from, to) = (in_container(container, &from), in_container(container, &to));
                options.copy(&*context.host, from, to).await?;
            } else if let Location::Container { path, .. } = &from {
                context.host.stat_path(&container.id, path).await?;
            }
            report(Status::Done, "Copied");
        }
        Ok(OK)
    }
}

/// Replaces the name of a service by one of its containers.
fn in_container(container: &Container, location: &Location) -> Location {
    let Location::Container { path, .. } = location else {
        return location.clone();
    };
    Location::Container {
        name: if container.spec.sandbox.is_some() {
            &container.id
        } else {
            &container.name
        }
        .clone(),
        path: path.clone(),
    }
}

/// Create an image from a service container
#[derive(Debug, Args)]
pub(crate) struct Commit {
    #[command(flatten)]
    commit: CommitFlags,
    /// Index of the container, if the service has several replicas
    #[arg(long, value_name = "NUMBER", default_value_t = 0)]
    index: u64,
    /// Service name
    service: String,
    /// Name of the new image
    #[arg(value_name = "NAME[:TAG]")]
    name: Option<String>,
}

impl Commit {
    /// Prints the image ID, which as `docker` is part of an event.
    pub(crate) async fn run(self, session: &Session, flags: &ProjectFlags) -> Outcome {
        let project = flags.or_running(session, flags.load_for_name()).await?;
        let context = flags.open_for_access(session, &project).await?;
        let container = containers::replica(&context, &self.service, self.index).await?;
        if context.options.prints_steps() {
            let name = self.name.as_deref().unwrap_or("an untagged image");
            out::line(&format!("commit {} as {name}", container.name));
            return Ok(OK);
        }
        let display = context.options.display("commit");
        let report =
            |status, text: &str| display.report(&ResourceEvent::new(&container.name, status, text));
        report(Status::Working, "Committing");
        if flags.dry_run {
            report(Status::Done, "Committed");
            return Ok(OK);
        }
        let id = self
            .commit
            .commit(&*context.host, &container.id, self.name)
            .await?;
        if display.shows_compose_events() {
            report(Status::Done, &format!("Committed as {id}"));
        } else {
            out::line(&id);
        }
        Ok(OK)
    }
}

/// Export a service container's filesystem as a tar archive
#[derive(Debug, Args)]
pub(crate) struct Export {
    /// Write to a file instead of standard output
    #[arg(short, long, value_name = "FILE")]
    output: Option<PathBuf>,
    /// Index of the container, if the service has several replicas
    #[arg(long, value_name = "NUMBER", default_value_t = 0)]
    index: u64,
    /// Service name
    service: String,
}

impl Export {
    /// The output file is written atomically.
    pub(crate) async fn run(self, session: &Session, flags: &ProjectFlags) -> Outcome {
        archive::check_output(self.output.as_deref())?;
        let project = flags.or_running(session, flags.load_for_name()).await?;
        let context = flags.open_for_access(session, &project).await?;
        let container = containers::replica(&context, &self.service, self.index).await?;
        let display = context.options.display("export");
        display.report(&ResourceEvent::new(
            &container.name,
            Status::Working,
            "Exporting",
        ));
        if context.options.prints_steps() {
            out::line(&format!("export {}", container.name));
        } else if !flags.dry_run {
            let archive = context.host.export_container(&container.id).await?;
            archive::save(archive, self.output.as_deref()).await?;
        }
        display.report(&ResourceEvent::new(
            &container.name,
            Status::Done,
            "Exported",
        ));
        Ok(OK)
    }
}
