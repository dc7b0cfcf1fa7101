//! A decoded API request, together with the services that handlers need.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::{StreamExt, stream};
use http_body_util::{BodyExt, Limited};
use hyper::HeaderMap;
use hyper::body::Incoming;
use hyper::header::CONTENT_TYPE;
use hyper::upgrade::OnUpgrade;
use orc_base::route::Route;
use orc_base::{Clock, Error, Kind, Result, Time};
use orc_host::Host;
use orc_host::backup::Backups;
use orc_host::ingress::LocalIngress;
use orc_host::stream::Stream;
use orc_host::swarm::Membership;
use orc_host::volume::VolumeData;
use serde::de::DeserializeOwned;
use tokio::sync::mpsc;

use crate::body;
use crate::buildkit::BuildKit;
use crate::convert::path;
use crate::convert::unsupported::printable;
use crate::health::Health;
use crate::projects::{Jobs, Tenant};
use crate::server::query::Query;
use crate::server::resolver::HostResolver;
use crate::sources::Sources;
use crate::storage::Storage;

/// How long a client may take to send a JSON body.
const BODY_TIMEOUT: Duration = Duration::from_secs(30);
/// How long to keep discarding a body that the handler has stopped reading.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(10);

/// Opens another connection of the same user to this server, in memory.
pub(crate) type Loopback = Arc<dyn Fn() -> tokio::io::DuplexStream + Send + Sync>;

/// The argument of every handler.
pub(crate) struct Call {
    pub(crate) route: &'static Route,
    /// The host that serves the request: this one, or the node that runs the container.
    pub(crate) host: Arc<dyn Host>,
    /// This host's cluster membership.
    pub(crate) membership: Arc<dyn Membership>,
    /// Locates containers on other nodes.
    pub(crate) resolver: Arc<HostResolver>,
    /// Data that the daemon stores for the CLI.
    pub(crate) storage: Option<Arc<dyn Storage>>,
    pub(crate) buildkit: Option<Arc<dyn BuildKit>>,
    pub(crate) health: Option<Arc<dyn Health>>,
    pub(crate) volume_data: Option<Arc<dyn VolumeData>>,
    pub(crate) backups: Option<Arc<dyn Backups>>,
    pub(crate) sources: Option<Arc<dyn Sources>>,
    pub(crate) jobs: Option<Arc<dyn Jobs>>,
    pub(crate) tenant: Option<Tenant>,
    pub(crate) loopback: Loopback,
    /// This host's HTTP ingress routes.
    pub(crate) ingress: Option<Arc<dyn LocalIngress>>,
    pub(crate) clock: Arc<dyn Clock>,
    /// The object name or ID in the path. Empty if the route has none.
    pub(crate) name: String,
    /// Whether the user is restricted to one namespace.
    pub(crate) is_scoped: bool,
    /// The API version in the path, or the newest if there is none.
    pub(crate) api_version: (u32, u32),
    pub(crate) query: Query,
    pub(crate) headers: HeaderMap,
    /// The unread body.
    pub(crate) body: Incoming,
    /// Set if the client asked to upgrade the connection.
    pub(crate) upgrade: Option<OnUpgrade>,
}

pub(super) fn is_from_orc(headers: &HeaderMap) -> bool {
    headers.get("host").is_some_and(|host| host == "orc") && !headers.contains_key("user-agent")
}

impl Call {
    pub(crate) fn now(&self) -> Time {
        self.clock.now()
    }

    pub(crate) fn storage(&self) -> Result<Arc<dyn Storage>> {
        supported(self.storage.clone(), "client file storage")
    }

    pub(crate) fn health(&self) -> Result<Arc<dyn Health>> {
        supported(self.health.clone(), "health reports")
    }

    pub(crate) fn volume_data(&self) -> Result<Arc<dyn VolumeData>> {
        supported(self.volume_data.clone(), "copying volumes")
    }

    pub(crate) fn backups(&self) -> Result<Arc<dyn Backups>> {
        supported(self.backups.clone(), "backups")
    }

    pub(crate) fn sources(&self) -> Result<Arc<dyn Sources>> {
        supported(self.sources.clone(), "Git sources")
    }

    pub(crate) fn ingress(&self) -> Result<Arc<dyn LocalIngress>> {
        supported(self.ingress.clone(), "routes")
    }

    /// The node to which a manager passes the request on. Empty for this one.
    pub(crate) fn node(&self) -> &str {
        self.query.get("node").unwrap_or_default()
    }

    /// Recognizes orc's client of any release, on the routes where it does not ask for extensions.
    pub(crate) fn is_from_orc(&self) -> bool {
        is_from_orc(&self.headers)
    }

    /// Whether the request is from orc's own client, which reads members that Docker does not have.
    pub(crate) fn is_extended(&self) -> bool {
        self.query.flag("orc")
    }

    pub(crate) fn printable_name(&self) -> String {
        printable(&self.name)
    }

    /// The `version` parameter: the object version that an update is based on.
    pub(crate) fn version(&self) -> Result<u64> {
        let version = self.query.number("version")?;
        version.ok_or_else(|| {
            Error::invalid(
                "missing `version` parameter: pass the version of the object being updated",
            )
        })
    }

    /// Fails with a conflict if the object has changed since the client read it.
    pub(crate) fn check_version(&self, current: u64) -> Result<()> {
        match self.version()? == current {
            true => Ok(()),
            false => Err(Error::conflict(
                "update out of sequence: the object has been modified; fetch the latest version and retry",
            )),
        }
    }

    pub(crate) fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(name)?.to_str().ok()
    }

    /// Decodes a required JSON body.
    pub(crate) async fn json<T: DeserializeOwned>(&mut self) -> Result<T> {
        match self.bytes().await? {
            bytes if bytes.is_empty() => Err(Error::invalid(
                "missing request body: expected a JSON object",
            )),
            bytes => self.decode(&bytes),
        }
    }

    /// Decodes an optional JSON body.
    pub(crate) async fn json_or_default<T: DeserializeOwned + Default>(&mut self) -> Result<T> {
        match self.bytes().await? {
            bytes if bytes.is_empty() => Ok(T::default()),
            bytes => self.decode(&bytes),
        }
    }

    fn decode<T: DeserializeOwned>(&self, bytes: &[u8]) -> Result<T> {
        // Guards against CSRF: a web page can send plain text cross-origin, but not JSON.
        let media_type = self
            .header(CONTENT_TYPE.as_str())
            .unwrap_or("application/json");
        let essence = media_type.split(';').next().unwrap_or_default().trim();
        if !essence.is_empty() && !essence.eq_ignore_ascii_case("application/json") {
            return Err(Error::invalid(format!(
                "unsupported `Content-Type` {essence}: expected application/json"
            )));
        }
        self.route.check_items(bytes)?;
        super::audit::capture_name(bytes);
        path::decode(bytes)
    }

    /// Reads and discards the body. A client that gets a response while it is still sending treats the
    /// connection as broken.
    pub(crate) async fn skip_body(&mut self) -> Result<()> {
        self.bytes().await.map(drop)
    }

    async fn bytes(&mut self) -> Result<Bytes> {
        let limit = self.route.max_bytes();
        let read = Limited::new(&mut self.body, limit).collect();
        match tokio::time::timeout(BODY_TIMEOUT, read).await {
            Ok(Ok(body)) => Ok(body.to_bytes()),
            Ok(Err(error)) => Err(Error::invalid(format!(
                "read request body (limit {limit} bytes): {error}"
            ))),
            Err(_) => Err(Error::new(
                Kind::Timeout,
                format!(
                    "timed out after {}s reading the request body",
                    BODY_TIMEOUT.as_secs()
                ),
            )),
        }
    }

    /// Streams the body to a consumer that may stop early.
    pub(crate) fn into_stream(self) -> Stream<Bytes> {
        let (sender, receiver) = mpsc::channel(1);
        tokio::spawn(async move {
            let mut chunks = body::stream(self.body, "client");
            while let Some(item) = chunks.next().await {
                if sender.send(item).await.is_err() {
                    discard(chunks).await;
                    return;
                }
            }
        });
        Box::pin(stream::unfold(receiver, |mut receiver| async move {
            let item = receiver.recv().await?;
            Some((item, receiver))
        }))
    }
}

/// Discards the rest of a body for up to `DRAIN_TIMEOUT`, because closing the connection while the client is
/// still sending would make it lose the response.
pub(crate) async fn discard(mut chunks: Stream<Bytes>) {
    let rest = async { while let Some(Ok(_)) = chunks.next().await {} };
    let _ = tokio::time::timeout(DRAIN_TIMEOUT, rest).await;
}

pub(super) fn supported<T>(service: Option<T>, what: &str) -> Result<T> {
    service.ok_or_else(|| Error::unsupported(format!("this server does not support {what}")))
}
