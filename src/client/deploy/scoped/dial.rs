//! Opens the Docker API of a namespace on a manager's cluster port.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use http_body_util::{BodyExt as _, Limited};
use hyper::header::{AUTHORIZATION, CONNECTION, HOST, UPGRADE};
use hyper::{Request, StatusCode};
use hyper_util::rt::TokioIo;
use orc_apply::connect::{local_config, tls_config, with_forwarded_server};
use orc_apply::kubeconfig;
use orc_apply::kubeconfig::{Access, Identity};
use orc_base::{Context as _, Error, Result};
use orc_docker_api::Client;
use orc_docker_api::client::Dial;
use orc_host::container::sandbox::Connection;
use orc_host::swarm::Membership;
use orc_kube::Status;
use orc_kube::pki::peer::Peer;
use orc_kube::pki::tls::handshake_error;
use parking_lot::Mutex;
use serde_json::Value;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

const TIMEOUT: Duration = Duration::from_secs(30);
/// How often a load balancer may choose another manager before the first one counts as lost.
const MAX_DETOURS: usize = 40;
const MAX_ERROR_BODY_BYTES: usize = 64 << 10;

/// Connects to the namespace of `access`.
pub async fn connect(access: Access) -> Result<Client> {
    let tls = Arc::new(tls_config(&access, &["http/1.1"])?).into();
    let manager = Mutex::default();
    let client = Client::with_dialer(ClusterPort {
        access,
        tls,
        manager,
    });
    client.ping().await?;
    Ok(client)
}

struct ClusterPort {
    access: Access,
    tls: TlsConnector,
    /// The manager that the earlier connections have reached.
    manager: Mutex<Option<String>>,
}

fn transport_error(error: impl std::error::Error) -> Error {
    Error::unavailable(
        error
            .source()
            .map_or_else(|| error.to_string(), ToString::to_string),
    )
}

impl ClusterPort {
    async fn handshake(&self) -> Result<TlsStream<TcpStream>> {
        let access = &self.access;
        let stream = TcpStream::connect((access.host.as_str(), access.port)).await?;
        stream.set_nodelay(true)?;
        let name = access
            .server_name
            .clone()
            .try_into()
            .map_err(transport_error)?;
        self.tls
            .connect(name, stream)
            .await
            .map_err(handshake_error)
    }

    /// The jobs of a command share state in one daemon, but a load balancer may choose any manager.
    async fn connect_to_same_manager(&self) -> Result<TlsStream<TcpStream>> {
        // They stay open meanwhile, for a balancer that prefers the manager with the fewest connections.
        let mut detours = Vec::new();
        loop {
            let stream = self.handshake().await?;
            let certificate = stream
                .get_ref()
                .1
                .peer_certificates()
                .and_then(<[_]>::first);
            let peer = certificate.and_then(|certificate| Peer::from_der(certificate).ok());
            let reached = peer.map(|peer| peer.common_name);
            let mut manager = self.manager.lock();
            if manager.is_none() || *manager == reached || detours.len() == MAX_DETOURS {
                *manager = reached;
                return Ok(stream);
            }
            detours.push(stream);
        }
    }

    async fn upgrade(&self) -> Result<Box<dyn Connection>> {
        let (access, stream) = (&self.access, self.connect_to_same_manager().await?);
        let mut request = Request::get(orc_kube::routes::SESSION.path(&access.namespace))
            .header(HOST, &access.server_name)
            .header(CONNECTION, "Upgrade")
            .header(UPGRADE, "tcp");
        if let Identity::Token(token) = &access.identity {
            request = request.header(AUTHORIZATION, format!("Bearer {token}").into_bytes());
        }
        let request = request.body(String::new()).map_err(transport_error)?;
        let response = orc_tls::http::send(stream, request)
            .await
            .map_err(transport_error)?;
        let code = response.status();
        if code == StatusCode::SWITCHING_PROTOCOLS {
            return Ok(Box::new(TokioIo::new(
                hyper::upgrade::on(response)
                    .await
                    .map_err(transport_error)?,
            )));
        }
        if code == StatusCode::UNAUTHORIZED {
            return Err(Error::denied(
                "Unauthorized: the credential has expired, or was revoked or suspended: see `orc kube credential ls` on a manager",
            ));
        }
        let body = Limited::new(response.into_body(), MAX_ERROR_BODY_BYTES)
            .collect()
            .await
            .ok();
        let body: Value = body
            .and_then(|body| serde_json::from_slice(&body.to_bytes()).ok())
            .unwrap_or_default();
        Err(Status::from_json(&body, code.as_u16()).into())
    }
}

#[async_trait]
impl Dial for ClusterPort {
    async fn dial(&self) -> Result<Box<dyn Connection>> {
        let on_timeout = |_| {
            Err(Error::timeout(format!(
                "no response within {}s",
                TIMEOUT.as_secs()
            )))
        };
        let connection = tokio::time::timeout(TIMEOUT, self.upgrade()).await;
        connection
            .unwrap_or_else(on_timeout)
            .context(|| format!("connect to {self}"))
    }

    fn is_remote(&self) -> bool {
        true
    }
}

impl fmt::Display for ClusterPort {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.access.server)
    }
}

/// The daemon of `membership` as an editor of `namespace` may use it.
pub async fn as_editor(membership: &dyn Membership, namespace: &str) -> Result<Client> {
    let found = with_forwarded_server(local_config(membership).await?, membership).await?;
    connect(Access {
        namespace: namespace.to_owned(),
        ..kubeconfig::access(&found.config, None)?
    })
    .await
}
