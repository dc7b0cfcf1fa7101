//! The machine's side.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use orc_base::{Clock, Context as _, Error, Kind, Result};
use orc_store::Extent;
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use serde::{Deserialize, Serialize};
use tokio_rustls::TlsConnector;

use crate::frame::{self, Frame};
use crate::join::{JoinResponse, ListenAddress, Manager, PROTOCOL, Question, read};
use orc_kube::pki::authority;
use orc_kube::pki::identity::{NodeIdentity, Role};
use orc_kube::pki::join;
use orc_kube::pki::tls;
use orc_kube::pki::token::JoinToken;

/// How long a manager may take to take a connection, and to answer.
const CONNECT: Duration = Duration::from_secs(5);
const ANSWER: Duration = Duration::from_secs(90);

/// The way of a node to its managers.
#[derive(Clone)]
pub struct ManagerClient {
    /// The cluster's id.
    pub cluster: String,
    /// Shows the node's certificate.
    pub tls: ClientConfig,
    /// Where managers are.
    pub managers: Vec<Manager>,
}

/// Joins by a token: what the cluster says, and the key of the certificate. Nothing of the token is sent to
/// anybody but the cluster that it names. `node` is the name that the machine wants.
pub async fn join(
    token: &JoinToken,
    manager: SocketAddr,
    node: &str,
    place: ListenAddress,
    clock: Arc<dyn Clock>,
) -> Result<(JoinResponse, String)> {
    let (request, key) = join::ask(token, node, clock.now())?;
    let tls = tls::joining(token.digest, &[PROTOCOL], clock.clone())?;
    let name = ServerName::from(manager.ip());
    let question = Question::Join {
        request,
        place,
        wireguard: true,
    };
    let welcome: JoinResponse = ask(manager, name, tls, &question)
        .await
        .context(|| format!("join the cluster via {manager}"))?;
    join::accept(&welcome.answer, node, clock.now())?;
    Ok((welcome, key))
}

/// The next certificate of a node, with its key; nothing when the node was removed from the cluster.
pub async fn renew(
    door: &ManagerClient,
    place: ListenAddress,
) -> Result<Option<(JoinResponse, String)>> {
    let (request, key) = authority::request()?;
    let request = STANDARD.encode(request);
    let welcome: Option<JoinResponse> = door.ask(&Question::Renew { request, place }).await?;
    Ok(welcome.map(|welcome| (welcome, key)))
}

/// Lets a manager that listens take part in the store. Returns when it does.
pub async fn take_seat(door: &ManagerClient) -> Result<()> {
    door.ask(&Question::TakeSeat).await
}

/// Takes the node out of the cluster.
pub async fn leave(door: &ManagerClient) -> Result<()> {
    door.ask(&Question::Leave).await
}

/// How much of the cluster's store the first manager has that answers. Also without a majority.
pub async fn extent(door: &ManagerClient) -> Result<Extent> {
    door.ask(&Question::Extent).await
}

/// How often the cluster has begun again, as the first manager knows it that answers.
pub async fn beginnings(door: &ManagerClient) -> Result<u32> {
    door.ask(&Question::Beginnings).await
}

impl ManagerClient {
    /// The same way, to one manager alone.
    pub fn to(&self, manager: &Manager) -> Self {
        Self {
            managers: vec![manager.clone()],
            ..self.clone()
        }
    }

    /// Asks one manager after the other until one answers; a refusal is an answer.
    async fn ask<T: for<'de> Deserialize<'de>>(&self, question: &Question) -> Result<T> {
        let mut failures = Vec::new();
        for manager in &self.managers {
            let name =
                NodeIdentity::new(&self.cluster, &manager.node, Role::Manager)?.tls_name()?;
            match ask(manager.address, name, self.tls.clone(), question).await {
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

pub(super) async fn ask<T: for<'de> Deserialize<'de>>(
    to: SocketAddr,
    name: ServerName<'static>,
    tls: ClientConfig,
    question: &impl Serialize,
) -> Result<T> {
    exchange(PROTOCOL, to, name, tls, question).await
}

/// One question and its answer, on a connection of their own.
pub(crate) async fn exchange<T: for<'de> Deserialize<'de>>(
    protocol: &str,
    to: SocketAddr,
    name: ServerName<'static>,
    mut tls: ClientConfig,
    question: &impl Serialize,
) -> Result<T> {
    tls.alpn_protocols = vec![protocol.into()];
    let mut stream = tls::connect(&TlsConnector::from(Arc::new(tls)), to, name, CONNECT).await?;
    let question = Frame {
        number: 0,
        bytes: serde_json::to_vec(question)?.into(),
    };
    let exchange = async {
        frame::send(&mut stream, &question).await?;
        // A certificate that is refused shows here, with TLS 1.3.
        frame::read(&mut stream).await
    };
    let answer = tokio::time::timeout(ANSWER, exchange).await;
    let answer = answer
        .map_err(|_| Error::timeout(format!("no response after {}s", ANSWER.as_secs())))??;
    read(&answer)
}
