//! The client side of the join protocol.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use orc_base::{Clock, Context as _, Error, Kind, Result};
use orc_store::LogPosition;
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use serde::{Deserialize, Serialize};
use tokio_rustls::TlsConnector;

use crate::frame::{self, Frame};
use crate::join::{
    JoinResponse, ListenAddress, Location, Manager, PROTOCOL, Request, decode_response,
};
use orc_kube::pki::ca;
use orc_kube::pki::identity::{ANY_MANAGER, NodeIdentity, Role};
use orc_kube::pki::join;
use orc_kube::pki::tls;
use orc_kube::pki::token::JoinToken;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(90);

/// A node's client for the cluster's managers.
#[derive(Clone)]
pub struct ManagerClient {
    /// The cluster ID.
    pub cluster: String,
    /// Presents the node's certificate.
    pub tls: ClientConfig,
    /// The managers, tried in order.
    pub managers: Vec<Manager>,
}

/// Joins with a token, and returns the response and the certificate's private key. No part of the token is
/// sent to a server outside the cluster that the token identifies. `node` is the requested node name.
pub async fn join(
    token: &JoinToken,
    manager: SocketAddr,
    node: &str,
    listen: ListenAddress,
    clock: Arc<dyn Clock>,
) -> Result<(JoinResponse, String)> {
    let (request, key) = join::new_request(token, node, clock.now())?;
    let tls = tls::join_client_config(token.digest, &[PROTOCOL], clock.clone())?;
    let message = Request::Join {
        request,
        listen,
        wireguard: true,
    };
    let response: JoinResponse = call(manager, any_manager()?, tls, &message)
        .await
        .context(|| format!("join the cluster via {manager}"))?;
    join::verify_response(&response.grant, node, clock.now())?;
    Ok((response, key))
}

/// Asks which manager is at `address`, and tells it where others were `found`. Works without quorum.
pub async fn locate(tls: ClientConfig, address: SocketAddr, found: &[Manager]) -> Result<Location> {
    let found = found.to_vec();
    call(address, any_manager()?, tls, &Request::Locate { found })
        .await
        .context(|| format!("look for a manager at {address}"))
}

/// The name to verify at an address that certificates may lack, such as that of a load balancer.
fn any_manager() -> Result<ServerName<'static>> {
    ServerName::try_from(ANY_MANAGER).map_err(|error| Error::internal(error.to_string()))
}

/// Renews a node's certificate and returns it with its new private key, or `None` if the node was removed
/// from the cluster.
pub async fn renew(
    client: &ManagerClient,
    listen: ListenAddress,
) -> Result<Option<(JoinResponse, String)>> {
    let (request, key) = ca::new_node_csr()?;
    let request = STANDARD.encode(request);
    let response: Option<JoinResponse> = client.call(&Request::Renew { request, listen }).await?;
    Ok(response.map(|response| (response, key)))
}

/// Adds this manager, which must already be listening, to raft. Returns once it is a voter.
pub async fn join_raft(client: &ManagerClient) -> Result<()> {
    client.call(&Request::JoinRaft).await
}

/// Removes the node from the cluster.
pub async fn leave(client: &ManagerClient) -> Result<()> {
    client.call(&Request::Leave).await
}

/// The raft log position of the first manager that responds. Works without quorum.
pub async fn log_position(client: &ManagerClient) -> Result<LogPosition> {
    client.call(&Request::LogPosition).await
}

/// How many times the cluster has been recovered, according to the first manager that responds.
pub async fn recovery_count(client: &ManagerClient) -> Result<u32> {
    client.call(&Request::RecoveryCount).await
}

impl ManagerClient {
    /// A client for one manager only.
    pub fn for_manager(&self, manager: &Manager) -> Self {
        Self {
            managers: vec![manager.clone()],
            ..self.clone()
        }
    }

    /// Tries each manager until one responds. An error response counts as a response.
    async fn call<T: for<'de> Deserialize<'de>>(&self, message: &Request) -> Result<T> {
        let mut failures = Vec::new();
        for manager in &self.managers {
            let name =
                NodeIdentity::new(&self.cluster, &manager.node, Role::Manager)?.tls_name()?;
            match call(manager.address, name, self.tls.clone(), message).await {
                Err(error) if error.kind() == Kind::Unavailable => {
                    failures
                        .push(error.within(format!("send request to manager {}", manager.node)));
                }
                other => {
                    return other.context(|| format!("send request to manager {}", manager.node));
                }
            }
        }
        Err(Error::all(failures)
            .err()
            .unwrap_or_else(|| Error::unavailable("no known cluster managers")))
    }
}

pub(super) async fn call<T: for<'de> Deserialize<'de>>(
    address: SocketAddr,
    name: ServerName<'static>,
    tls: ClientConfig,
    message: &impl Serialize,
) -> Result<T> {
    exchange(PROTOCOL, address, name, tls, message).await
}

/// Sends one request on a new connection and returns the response.
pub(crate) async fn exchange<T: for<'de> Deserialize<'de>>(
    protocol: &str,
    address: SocketAddr,
    name: ServerName<'static>,
    mut tls: ClientConfig,
    message: &impl Serialize,
) -> Result<T> {
    tls.alpn_protocols = vec![protocol.into()];
    let mut stream = tls::connect(
        &TlsConnector::from(Arc::new(tls)),
        address,
        name,
        CONNECT_TIMEOUT,
    )
    .await?;
    let message = Frame {
        number: 0,
        bytes: serde_json::to_vec(message)?.into(),
    };
    let exchange = async {
        frame::send(&mut stream, &message).await?;
        // With TLS 1.3, a rejected client certificate surfaces here.
        frame::read(&mut stream).await
    };
    let response = tokio::time::timeout(RESPONSE_TIMEOUT, exchange).await;
    let response = response.map_err(|_| {
        Error::timeout(format!("no response after {}s", RESPONSE_TIMEOUT.as_secs()))
    })??;
    decode_response(&response)
}
