//! `compose forward`: forwards a project's published ports and routes to a local address.

use std::net::{IpAddr, Ipv4Addr};

use clap::Args;
use orc_commands::exit::Outcome;
use orc_deploy::containers;
use orc_deploy::routes::forward;

use crate::project::ProjectFlags;
use crate::session::Session;

/// Forward the project's published ports and routes to localhost
#[derive(Debug, Args)]
pub(crate) struct Forward {
    /// Local address to listen on; whoever reaches it reaches the project
    #[arg(long, value_name = "IP", default_value_t = Ipv4Addr::LOCALHOST.into())]
    address: IpAddr,
    /// Limit to these services
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
}

impl Forward {
    /// Runs until interrupted.
    pub(crate) async fn run(self, session: &Session, flags: &ProjectFlags) -> Outcome {
        let project = flags.load_existing(&self.services)?;
        for service in &self.services {
            containers::check_service(&project, service)?;
        }
        let client = session.client().await?;
        match forward::run(
            session,
            &client,
            &project.name,
            &self.services,
            self.address,
        )
        .await? {}
    }
}
