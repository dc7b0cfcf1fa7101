//! `compose rollback`: redeploys an earlier revision, which also restores a service whose update failed.

use std::time::Duration;

use clap::Args;
use orc_commands::exit::{OK, Outcome, or_interrupted};
use orc_compose::job::request::{Change, Replay};
use orc_compose::plan::Up;
use orc_deploy::commands;
use orc_notation::flags::time;
use orc_terminal::out;

use crate::project::ProjectFlags;
use crate::session::Session;

/// Roll back to the services, images, sent files and secrets of a previous revision
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
    orc rollback             roll back to the previous good revision; repeat it to go further back\n  \
    orc rollback 3           roll back to revision 3 of `orc compose history`\n  \
    orc rollback --dry-run   show what a rollback would do\n\n\
    The project's files are not modified, so the next `up` applies them again. Services follow\n\
    `deploy.rollback_config`. Data and the access rules of routes are not rolled back.")]
pub(crate) struct Rollback {
    /// Wait for services to be running or healthy, and fail unless they keep working for 5 seconds
    #[arg(long)]
    wait: bool,
    /// Maximum time in seconds to wait for services to be running or healthy
    #[arg(long, value_name = "SECONDS")]
    wait_timeout: Option<u64>,
    /// Seconds to wait for a container to stop before killing it
    #[arg(short, long, value_name = "SECONDS", allow_negative_numbers = true)]
    timeout: Option<i64>,
    /// Also remove exited one-off containers; services that the revision lacks are always removed
    #[arg(long)]
    remove_orphans: bool,
    /// Start services even if they would not find the data or the mounted files that they had
    #[arg(long)]
    allow_empty_volumes: bool,
    /// Revision number [default: the last good one before the current]
    #[arg(value_name = "REVISION")]
    revision: Option<u64>,
}

impl Rollback {
    pub(crate) async fn run(self, session: &Session, flags: ProjectFlags) -> Outcome {
        let project = flags.load_or_record(session).await?;
        let context = flags.open_for_change(session, &project).await?;

        let options = Up {
            wait: self.wait,
            allow_empty_volumes: self.allow_empty_volumes,
            wait_timeout: self.wait_timeout.map(Duration::from_secs),
            timeout: time::timeout(self.timeout),
            remove_orphans: flags.removes_orphans(self.remove_orphans.then_some(true)),
            ..Up::default()
        };
        let which = Replay::Rollback(self.revision);
        let reply = context
            .submit_interruptible(Change::Replay(which.clone(), options.clone()))
            .await?;
        or_interrupted(async {
            let number = commands::finish_replay(&context, which, &options, reply).await?;
            if !flags.dry_run {
                out::note(&format!("Rolled back to revision {number}"));
            }
            Ok(OK)
        })
        .await
    }
}
