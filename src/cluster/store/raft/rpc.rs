//! RPCs to other members, with a timeout.

use std::sync::Arc;
use std::time::Duration;

use orc_base::{Error, Result};

use crate::raft::message::{Envelope, Request, Response, decode, encode};
use crate::raft::options::ClusterId;
use crate::transport::{Peer, Transport};

#[derive(Clone)]
pub(crate) struct RpcClient {
    transport: Arc<dyn Transport>,
    cluster: ClusterId,
}

impl RpcClient {
    pub(crate) fn new(transport: Arc<dyn Transport>, cluster: ClusterId) -> Self {
        Self { transport, cluster }
    }

    /// Sends a request and waits for the response. Fails with `Unavailable` if the request was certainly not
    /// delivered, `Timeout` if that is unknown, or the error that the peer returned.
    pub(crate) async fn call(
        &self,
        to: &Peer,
        request: Request,
        timeout: Duration,
    ) -> Result<Response> {
        let message = encode(&Envelope {
            cluster: self.cluster.0,
            to: to.node,
            request,
        })?;
        let response = tokio::time::timeout(timeout, self.transport.call(to, message)).await;
        let response = response.unwrap_or_else(|_| {
            Err(Error::timeout(format!(
                "manager {} did not respond within {}ms",
                to.address,
                timeout.as_millis()
            )))
        })?;
        match decode(&response)? {
            Response::Failed { kind, text } => Err(kind.into_error(text)),
            response => Ok(response),
        }
    }
}

pub(crate) fn unexpected_response() -> Error {
    Error::unsupported("unexpected response type from raft peer")
}
