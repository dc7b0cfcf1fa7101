//! Handlers for [`Health`].

use std::sync::Arc;

use orc_base::{Error, Result};

use crate::health::{Health, ProbeRequest};
use crate::server::call::Call;
use crate::server::reply::{self, Reply};

fn health(call: &Call) -> Result<Arc<dyn Health>> {
    let missing = || Error::unsupported("this server does not report its health");
    call.health.clone().ok_or_else(missing)
}

/// `GET /orc/v1/attention`
pub(crate) async fn attention(call: Call) -> Result<Reply> {
    reply::ok(&health(&call)?.attention().await?)
}

/// `POST /orc/v1/cluster/probe`
pub(crate) async fn probe(mut call: Call) -> Result<Reply> {
    let ProbeRequest { targets } = call.json().await?;
    reply::ok(&health(&call)?.probe(&targets).await?)
}
