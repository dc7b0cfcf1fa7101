//! `compose cancel`: ends the command that is changing a project.

use clap::Args;
use orc_commands::exit::{OK, Outcome};
use orc_compose::job::request::Change;

use crate::project::ProjectFlags;
use crate::session::Session;

/// End the command or Git run that is changing the project
#[derive(Debug, Args)]
#[command(
    after_help = "Services stay as far as it has got, except canaries, which are rolled back.\n\
    Use `orc compose rollback` to return to the last good revision."
)]
pub(crate) struct Cancel {}

impl Cancel {
    pub(crate) async fn run(self, session: &Session, flags: &ProjectFlags) -> Outcome {
        let project = flags.load_or_record(session).await?;
        flags
            .open_for_change(session, &project)
            .await?
            .submit(Change::Cancel)
            .await?;
        Ok(OK)
    }
}
