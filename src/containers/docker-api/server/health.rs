//! The handler that probes other nodes.

use orc_base::Result;

use crate::health::ProbeTarget;
use crate::server::call::Call;
use crate::server::reply::{self, Reply};

/// `POST /orc/v1/cluster/probe`
pub(crate) async fn probe(mut call: Call) -> Result<Reply> {
    #[derive(serde::Deserialize)]
    struct Request {
        targets: Vec<ProbeTarget>,
    }
    let Request { targets } = call.json().await?;
    reply::ok(&call.health()?.probe(&targets).await?)
}
