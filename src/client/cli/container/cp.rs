//! `cp`: copies files between this host and a container.

use clap::Args;
use orc_commands::copy::CopyOptions;
use orc_commands::exit::{OK, Outcome};
use orc_notation::flags::copy;

use crate::container::targets;
use crate::session::Session;

/// Copy files between a container and the local filesystem
#[derive(Debug, Args)]
#[command(
    override_usage = "orc cp [OPTIONS] CONTAINER:SRC_PATH DEST_PATH|-\n       \
                            orc cp [OPTIONS] SRC_PATH|- CONTAINER:DEST_PATH"
)]
pub(crate) struct Cp {
    #[command(flatten)]
    flags: CopyFlags,
    /// Source path; DIRECTORY/. copies the directory's contents, - reads a tar archive from standard input
    #[arg(value_name = "SRC_PATH")]
    source: String,
    /// Destination path; - writes a tar archive to standard output
    #[arg(value_name = "DEST_PATH")]
    target: String,
}

/// Copy flags.
#[derive(Debug, Clone, Default, Args)]
pub(crate) struct CopyFlags {
    /// Preserve file ownership (UID and GID)
    #[arg(short, long)]
    archive: bool,
    /// Follow a symbolic link in SRC_PATH
    #[arg(short = 'L', long)]
    follow_link: bool,
    /// Suppress progress output
    #[arg(short, long)]
    quiet: bool,
}

impl Cp {
    /// Reports the copied size on stderr, as Docker does.
    pub(crate) async fn run(self, session: &Session) -> Outcome {
        let (mut from, mut to) = (
            copy::parse_location(&self.source),
            copy::parse_location(&self.target),
        );
        copy::validate(&from, &to)?;
        let host = session.host().await?;
        for location in [&mut from, &mut to] {
            if let copy::Location::Container { name, .. } = location {
                *name = targets::find_one(session, &*host, name).await?;
            }
        }
        self.flags.options().copy(&*host, from, to).await?;
        Ok(OK)
    }
}

impl CopyFlags {
    pub(crate) fn options(&self) -> CopyOptions {
        CopyOptions {
            archive: self.archive,
            follow_link: self.follow_link,
            quiet: self.quiet,
        }
    }
}
