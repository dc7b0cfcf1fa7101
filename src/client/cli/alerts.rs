//! `alerts`: tests the daemon's alert receivers.

use clap::Subcommand;
use orc_base::Error;
use orc_commands::exit::{OK, Outcome};
use orc_docker_api::health::Health as _;
use orc_terminal::format::{Column, Row};

use crate::format_flags::FormatFlags;
use crate::session::Session;

const COLUMNS: &[Column] = &[
    ("RECEIVER", "Receiver"),
    ("STATUS", "Status"),
    ("ERROR", "Error"),
];

#[derive(Debug, Subcommand)]
pub(crate) enum Alerts {
    /// Send a test event to each receiver, and fail if one does not accept it
    Test {
        #[command(flatten)]
        format: FormatFlags,
        /// Name of the receiver (default: all)
        #[arg(value_name = "RECEIVER")]
        receiver: Option<String>,
    },
}

impl Alerts {
    pub(crate) async fn run(self, session: &Session) -> Outcome {
        let Self::Test { format, receiver } = self;
        let (format, client) = (format.parse()?, session.client().await?);
        let deliveries = client.test_alerts(&receiver.unwrap_or_default()).await?;
        let rows = deliveries.iter().map(|delivery| {
            Row::default()
                .with("Receiver", delivery.receiver.as_str())
                .with(
                    "Status",
                    delivery.error.as_ref().map_or("delivered", |_| "failed"),
                )
                .with("Error", delivery.error.as_deref().unwrap_or_default())
        });
        format.print(COLUMNS, &Vec::from_iter(rows))?;
        let failed = deliveries
            .iter()
            .filter(|delivery| delivery.error.is_some());
        Error::all(failed.map(|delivery| {
            Error::unavailable(format!(
                "receiver {} did not accept the test event: check `alerts` in daemon.json",
                delivery.receiver
            ))
        }))?;
        Ok(OK)
    }
}
