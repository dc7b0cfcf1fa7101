//! `compose pause` and `compose unpause`.

use clap::Args;
use orc_commands::exit::{OK, Outcome};
use orc_deploy::containers::pause::set_paused;

use crate::project::ProjectFlags;
use crate::session::Session;

/// Pause or unpause the project's containers
#[derive(Debug, Args)]
pub(crate) struct Pause {
    /// Limit to these services
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
}

impl Pause {
    pub(crate) async fn run(
        self,
        session: &Session,
        flags: &ProjectFlags,
        paused: bool,
    ) -> Outcome {
        let project = flags.load_existing(&self.services)?;
        let context = flags.open_for_change(session, &project).await?;
        set_paused(&context, &self.services, paused).await?;
        Ok(OK)
    }
}
