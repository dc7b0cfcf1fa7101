//! `orc system dial-stdio`: the remote end of an `ssh://` connection, which runs on the daemon's host.

use clap::Args;
use orc_commands::exit::{OK, Outcome};
use orc_docker_api::tunnel;

use crate::session::Session;

/// Connect the standard streams to the daemon
#[derive(Debug, Args)]
pub(crate) struct DialStdio {
    /// Carry many connections, as orc's client expects; Docker's uses one
    #[arg(long)]
    multiplex: bool,
}

impl DialStdio {
    pub(crate) async fn run(self, session: &Session) -> Outcome {
        let client = session.client().await?;
        let stdio = tokio::io::join(tokio::io::stdin(), tokio::io::stdout());
        if self.multiplex {
            tunnel::serve(stdio, (*client).clone()).await;
        } else {
            tunnel::relay(stdio, client.dial().await?).await?;
        }
        Ok(OK)
    }
}
