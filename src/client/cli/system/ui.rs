//! `orc ui`: serves the web dashboard until interrupted.

use std::sync::Arc;

use clap::Args;
use orc_commands::exit::{OK, Outcome, or_interrupted};
use orc_commands::remote::address::Address;
use orc_dashboard::{Dashboard, Options};
use orc_terminal::out;

use crate::session::Session;

/// Open the web dashboard
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
    orc ui                        this host, and its cluster if it is a manager\n  \
    orc -c prod ui --read-only    a remote context, without actions or terminals\n\n\
    The dashboard listens on 127.0.0.1 until it is interrupted. Its URL contains a token that gives\n\
    the same access as the daemon's socket.")]
pub(crate) struct Ui {
    /// Port to listen on [default: a free one]
    #[arg(long)]
    port: Option<u16>,
    /// Do not open a browser
    #[arg(long)]
    no_open: bool,
    /// Refuse all actions, terminals and requests for hidden values
    #[arg(long)]
    read_only: bool,
}

impl Ui {
    pub(crate) async fn run(self, session: &Session) -> Outcome {
        let client = session.client().await?;
        let remote = session
            .endpoint
            .remote()?
            .map(|_| session.address()?.parse::<Address>());
        let options = Options {
            port: self.port.unwrap_or(0),
            read_only: self.read_only,
            remote_host: remote
                .transpose()?
                .and_then(|address| address.host().map(str::to_owned)),
        };
        let endpoint = session.endpoint.clone();
        let dashboard = Dashboard::bind(
            client.clone(),
            Arc::new(move || Box::new(Session::with_client(endpoint.clone(), client.clone()))),
            options,
        )
        .await?;
        out::line(&dashboard.url());
        out::note("Press Ctrl+C to stop the dashboard");
        if !self.no_open {
            dashboard.open_browser();
        }
        or_interrupted(async {
            dashboard.serve().await;
            Ok(OK)
        })
        .await
    }
}
