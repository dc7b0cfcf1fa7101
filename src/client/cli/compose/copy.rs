//! `compose cp`, `commit` and `export`: the container commands, with the container selected by service name.

use std::path::PathBuf;

use clap::Args;
use orc_base::Error;
use orc_commands::archive;
use orc_commands::exit::{OK, Outcome};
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
        let project = flags.load_existing(&[])?;
        let context = flags.open_target(session, &project).await?;
        match (from, to) {
            (Location::Container { name, path }, to) => {
                let replicas = containers::replicas(&context, &name, self.index, self.all).await?;
                if flags.dry_run {
                    return Ok(self.print_dry_run(&replicas[..1]));
                }
                self.copy
                    .options()
                    .copy(&*context.host, in_container(&replicas[0], path), to)
                    .await?;
            }
            (from, Location::Container { name, path }) => {
                let replicas = containers::replicas(&context, &name, self.index, self.all).await?;
                if flags.dry_run {
                    return Ok(self.print_dry_run(&replicas));
                }
                if replicas.len() > 1 && from == Location::Stdio {
                    return Err(Error::invalid(format!(
                        "service `{name}` has {} containers, but standard input can be copied to only one: select it with `--index`",
                        replicas.len()
                    ))
                    .into());
                }
                for container in &replicas {
                    let destination = in_container(container, path.clone());
                    self.copy
                        .options()
                        .copy(&*context.host, from.clone(), destination)
                        .await?;
                }
            }
            _ => return Err(Error::internal("no container to copy from or to").into()),
        }
        Ok(OK)
    }

    fn print_dry_run(&self, containers: &[Container]) -> u8 {
        for container in containers {
            let (from, to) = (&self.source, &self.target);
            out::line(&format!("copy {from} to {to}  ({})", container.name));
        }
        OK
    }
}

fn in_container(container: &Container, path: String) -> Location {
    Location::Container {
        name: if container.spec.sandbox.is_some() {
            &container.id
        } else {
            &container.name
        }
        .clone(),
        path,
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
    /// Prints the image ID.
    pub(crate) async fn run(self, session: &Session, flags: &ProjectFlags) -> Outcome {
        let project = flags.load_existing(&[])?;
        let context = flags.open_target(session, &project).await?;
        let container = containers::replica(&context, &self.service, self.index).await?;
        if flags.dry_run {
            let name = self.name.as_deref().unwrap_or("an untagged image");
            out::line(&format!("commit {} as {name}", container.name));
            return Ok(OK);
        }
        self.commit
            .commit(&*context.host, &container.id, self.name)
            .await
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
        let project = flags.load_existing(&[])?;
        let context = flags.open_target(session, &project).await?;
        let container = containers::replica(&context, &self.service, self.index).await?;
        if flags.dry_run {
            out::line(&format!("export {}", container.name));
            return Ok(OK);
        }
        archive::save(
            context.host.export_container(&container.id).await?,
            self.output.as_deref(),
        )
        .await?;
        Ok(OK)
    }
}
