//! `compose rollback`: redeploys an earlier revision, which also restores a service whose update failed.

use std::time::Duration;

use clap::Args;
use orc_commands::exit::{OK, Outcome, or_interrupted};
use orc_compose::plan::Up;
use orc_deploy::deploy::rollback::roll_back;
use orc_notation::flags::time;
use orc_terminal::out;

use crate::project::ProjectFlags;
use crate::session::Session;

/// Roll back to the Compose file and image digests of a previous revision
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
    orc compose rollback             roll back to the previous revision\n  \
    orc compose rollback 3           roll back to revision 3 of `orc compose history`\n  \
    orc compose --dry-run rollback   show what a rollback would do\n\n\
    The project's files are not modified, so the next `up` applies them again. Services follow\n\
    `deploy.rollback_config`. Volume data is not rolled back.")]
pub(crate) struct Rollback {
    /// Wait for services to be running or healthy
    #[arg(long)]
    wait: bool,
    /// Maximum time in seconds to wait for services to be running or healthy
    #[arg(long, value_name = "SECONDS")]
    wait_timeout: Option<u64>,
    /// Seconds to wait for a container to stop before killing it
    #[arg(short, long, value_name = "SECONDS", allow_negative_numbers = true)]
    timeout: Option<i64>,
    /// Remove containers of services that are not defined in the revision
    #[arg(long)]
    remove_orphans: bool,
    /// Revision number [default: the previous revision]
    #[arg(value_name = "REVISION")]
    revision: Option<u64>,
}

impl Rollback {
    pub(crate) async fn run(self, session: &Session, flags: ProjectFlags) -> Outcome {
        let project = flags.load_or_name(&[])?;
        let context = flags.open_target(session, &project).await?;

        let options = Up {
            wait: self.wait,
            wait_timeout: self.wait_timeout.map(Duration::from_secs),
            timeout: time::timeout(self.timeout),
            remove_orphans: flags.removes_orphans(self.remove_orphans),
            ..Up::default()
        };
        or_interrupted(async {
            let number = roll_back(&context, self.revision, options).await?;
            if !flags.dry_run {
                out::note(&format!("Rolled back to revision {number}"));
            }
            Ok(OK)
        })
        .await
    }
}
