//! `commit`, `diff` and `export`: access to a container's file system and its changes.

use std::path::PathBuf;

use clap::Args;
use orc_commands::archive;
use orc_commands::exit::{OK, Outcome};
use orc_host::Host;
use orc_host::container::archive::{ChangeKind, CommitSpec};
use orc_terminal::{escape, out};

use crate::container::targets;
use crate::session::Session;

/// Create an image from a container's changes
#[derive(Debug, Args)]
pub(crate) struct Commit {
    #[command(flatten)]
    flags: CommitFlags,
    /// Container, or service of the current Compose project
    #[arg(value_name = "CONTAINER")]
    container: String,
    /// Name and optional tag of the new image
    #[arg(value_name = "NAME[:TAG]")]
    name: Option<String>,
}

/// Flags for creating an image from a container.
#[derive(Debug, Clone, Args)]
pub(crate) struct CommitFlags {
    /// Author of the image
    #[arg(short, long)]
    author: Option<String>,
    /// Apply a Dockerfile instruction to the image: 'CMD ["sh"]', 'ENV A=b'
    #[arg(short, long, value_name = "INSTRUCTION")]
    change: Vec<String>,
    /// Commit message for the image history
    #[arg(short, long)]
    message: Option<String>,
    /// Pause the container during the commit
    #[arg(
        short,
        long,
        value_name = "BOOL",
        num_args = 0..=1,
        require_equals = true,
        default_value = "true",
        default_missing_value = "true",
        action = clap::ArgAction::Set
    )]
    pause: bool,
    /// Do not pause the container during the commit
    #[arg(long, conflicts_with = "pause")]
    no_pause: bool,
}

impl CommitFlags {
    /// Creates the image and returns its ID.
    pub(crate) async fn commit(
        self,
        host: &dyn Host,
        container: &str,
        name: Option<String>,
    ) -> orc_base::Result<String> {
        let spec = CommitSpec {
            reference: name,
            author: self.author.unwrap_or_default(),
            message: self.message.unwrap_or_default(),
            changes: self.change,
            pause: self.pause && !self.no_pause,
            ..CommitSpec::default()
        };
        host.commit_container(container, &spec).await
    }
}

impl Commit {
    pub(crate) async fn run(self, session: &Session) -> Outcome {
        let host = session.host().await?;
        let container = targets::find_one(session, &*host, &self.container).await?;
        out::line(&self.flags.commit(&*host, &container, self.name).await?);
        Ok(OK)
    }
}

/// Show changes to a container's filesystem
#[derive(Debug, Args)]
pub(crate) struct Diff {
    /// Container, or service of the current Compose project
    #[arg(value_name = "CONTAINER")]
    container: String,
}

impl Diff {
    /// Prints one line per path: A for added, C for changed, D for deleted.
    pub(crate) async fn run(self, session: &Session) -> Outcome {
        let host = session.host().await?;
        let name = targets::find_one(session, &*host, &self.container).await?;
        for change in host.container_changes(&name).await? {
            let letter = match change.kind {
                ChangeKind::Added => 'A',
                ChangeKind::Modified => 'C',
                ChangeKind::Deleted => 'D',
            };
            out::line(&format!("{letter} {}", escape::line(&change.path)));
        }
        Ok(OK)
    }
}

/// Export a container's filesystem as a tar archive
#[derive(Debug, Args)]
pub(crate) struct Export {
    /// Write to this file instead of standard output
    #[arg(short, long, value_name = "FILE")]
    output: Option<PathBuf>,
    /// Container, or service of the current Compose project
    #[arg(value_name = "CONTAINER")]
    container: String,
}

impl Export {
    /// The output file is written atomically.
    pub(crate) async fn run(self, session: &Session) -> Outcome {
        archive::check_output(self.output.as_deref())?;
        let host = session.host().await?;
        let container = targets::find_one(session, &*host, &self.container).await?;
        archive::save(
            host.export_container(&container).await?,
            self.output.as_deref(),
        )
        .await?;
        Ok(OK)
    }
}
