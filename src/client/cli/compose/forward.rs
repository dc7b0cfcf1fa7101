//! `compose forward`: forwards a project's ports and routes to a local address.

use std::net::{IpAddr, Ipv4Addr};

use clap::Args;
use orc_commands::exit::Outcome;
use orc_deploy::routes::forward::{self, Selection};

use crate::project::ProjectFlags;
use crate::session::Session;

/// Forward the project's ports and routes to localhost
#[derive(Debug, Args)]
pub(crate) struct Forward {
    /// Local address for published ports and routes; whoever reaches it reaches the project
    #[arg(long, value_name = "IP", default_value_t = Ipv4Addr::LOCALHOST.into())]
    address: IpAddr,
    /// Limit to these services. SERVICE:PORT and LOCAL_PORT:SERVICE:PORT reach a port that is not published
    #[arg(value_name = "SERVICE")]
    services: Vec<Selection>,
}

impl Forward {
    /// Runs until interrupted.
    pub(crate) async fn run(self, session: &Session, flags: &ProjectFlags) -> Outcome {
        forward::check(session, &self.services, self.address)?;
        let names = self
            .services
            .iter()
            .map(|selected| selected.service.clone());
        let project = flags.load_existing(&Vec::from_iter(names))?;
        let context = flags.open_for_access(session, &project).await?;
        let client = session.client().await?;
        match forward::run(&context, &client, &self.services, self.address).await? {}
    }
}
