//! An API client that implements [`Host`](orc_host::Host) by forwarding each call to the daemon.
//!
//! Names are URL-encoded, error kinds are preserved, and streams are read no faster than they are consumed.

mod attach;
pub(crate) mod connection;
mod forward;
mod host;
pub mod inspect;
mod membership;
pub(crate) mod project_files;
pub(crate) mod request;
mod services;
mod settings;
pub(crate) mod uri;

use std::path::Path;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use futures_util::{StreamExt, stream};
use orc_base::{Error, Result};
use orc_compose::job::request::ClientSettings;
use orc_host::container::sandbox::Connection;
use orc_host::container::{Container, ContainerFilter};
use orc_host::event::EventFilter;
use orc_host::image::Progress;
use orc_host::image::build::{BuildEvent, BuildRequest};
use orc_host::network::Network;
use orc_host::stream::{Bytes, LogOptions, Output, Stream};

use crate::client::connection::{ConnectionPool, Socket};
use crate::client::request::{ApiRequest, Peer};
use crate::client::uri::RequestUri;
use crate::convert::{build, container, filter, network, progress, time};
use crate::wire;

pub use crate::client::connection::Dial;
pub use crate::client::settings::Settings;

/// A client of one daemon. Clones share its connection pool.
#[derive(Clone)]
pub struct Client {
    pub(crate) connections: Arc<ConnectionPool>,
    settings: Arc<dyn Settings>,
    build_hook: Option<BuildHook>,
    builder: Option<Builder>,
}

/// Runs a build instead of the daemon. The user's settings are not in the request yet.
pub type Builder =
    Arc<dyn Fn(BuildRequest) -> BoxFuture<'static, Result<Stream<BuildEvent>>> + Send + Sync>;

/// Wraps [`Client::send_build`]. The user's settings are already in the request.
pub type BuildHook = fn(Client, BuildRequest) -> BoxFuture<'static, Result<Stream<BuildEvent>>>;

impl Client {
    /// Connects to the daemon at `socket` and pings it.
    ///
    /// Fails with `Unavailable` if nothing is listening (the caller may then start a daemon), `Denied`
    /// without permission on the socket, and `Unsupported` if the server is not orc or is too old.
    pub async fn connect(socket: &Path) -> Result<Self> {
        let client = Self::with_dialer(Socket(socket.to_owned()));
        client.ping().await?;
        Ok(client)
    }

    /// Creates a client that connects through `dialer`. No request is sent yet.
    pub fn with_dialer(dialer: impl Dial + 'static) -> Self {
        Self {
            connections: Arc::new(ConnectionPool::new(Box::new(dialer))),
            settings: Arc::new(settings::NoSettings),
            build_hook: None,
            builder: None,
        }
    }

    /// Adds a user's credentials and proxies to the requests that need them.
    #[must_use]
    pub fn with_settings(self, settings: Arc<dyn Settings>) -> Self {
        Self { settings, ..self }
    }

    /// What a job has to add to its requests in place of this client.
    pub fn job_settings(&self) -> ClientSettings {
        ClientSettings {
            proxies: self.settings.proxies(),
            proxy_variables: self.settings.proxy_variables(),
            user_ids: self.settings.user_ids(),
        }
    }

    /// Passes every build through `hook`, which can transfer local files. This crate cannot archive them
    /// itself.
    #[must_use]
    pub fn with_build_hook(mut self, hook: BuildHook) -> Self {
        self.build_hook = Some(hook);
        self
    }

    /// Leaves every build to `builder`, which has to store the image in this daemon.
    #[must_use]
    pub fn with_builder(mut self, builder: Builder) -> Self {
        self.builder = Some(builder);
        self
    }

    /// A new connection to the daemon, on which nothing has been sent.
    pub async fn dial(&self) -> Result<Box<dyn Connection>> {
        self.connections.daemon.dial().await
    }

    /// The body of a `GET` of `target`, an encoded path and query, as it arrives.
    pub async fn get(&self, target: &str) -> Result<Stream<Bytes>> {
        ApiRequest::get(RequestUri::new(target))
            .bytes(&self.connections)
            .await
    }

    /// The URL that this client connects to.
    pub fn address(&self) -> String {
        match self.connections.daemon.to_string() {
            url if url.contains("://") => url,
            socket => format!("unix://{socket}"),
        }
    }

    /// Whether the daemon may be on another host, where local paths are meaningless.
    pub fn is_remote(&self) -> bool {
        self.connections.daemon.is_remote()
    }

    /// Starts a build without applying the user's build settings or the build hook. `session` is the
    /// [build session](crate::storage::Storage::open_build_session) that has its directories.
    pub async fn send_build(
        &self,
        request: BuildRequest,
        session: Option<&str>,
    ) -> Result<Stream<BuildEvent>> {
        if self.is_remote() && !request.spec.ssh.is_empty() {
            return Err(Error::unsupported(
                "an SSH agent cannot be forwarded to a build on a remote daemon: pass a key with `--secret`, or build here and push the image",
            ));
        }
        let api_request = self
            .connections
            .build()
            .await?
            .uri(|uri| uri.optional_param("session", session).flag("explain", true))
            .build_body(&request.spec, request.archive)?;
        let api_request = self.settings.add_proxies(api_request)?;
        let lines = api_request
            .lines::<wire::build::Line>(&self.connections)
            .await?;
        Ok(until_error(
            lines.map(|line| line.and_then(build::event_from_wire)),
        ))
    }

    /// Opens connections ahead of the requests, for a transport where each costs a round trip and little else.
    pub async fn preconnect(&self) -> Result<()> {
        self.connections.fill().await
    }

    /// Checks that the daemon responds and that it is a release of orc that fits this client.
    pub async fn ping(&self) -> Result<()> {
        let response = ApiRequest::get(RequestUri::new("/_ping"))
            .send(&self.connections)
            .await?;
        let server = response
            .headers()
            .get("server")
            .and_then(|server| server.to_str().ok());
        match server {
            Some(server) if server.starts_with("orc") => orc_base::release::check_daemon(server),
            _ => Err(Error::unsupported(format!(
                "the server at {} is {}, not orc",
                self.connections.daemon,
                server.unwrap_or("an unknown server")
            ))),
        }
    }

    /// Lists containers with additional API filters, such as `before`, given as key-value pairs.
    pub async fn find_containers(
        &self,
        selection: &ContainerFilter,
        extra_filters: &[(&str, &str)],
    ) -> Result<Vec<Container>> {
        let mut filters = filter::from_container_filter(selection);
        for (key, value) in extra_filters {
            filters.add(key, [(*value).to_owned()]);
        }
        let uri = RequestUri::new("/containers/json")
            .flag("all", selection.all)
            .optional_param(
                "limit",
                selection.limit.map(|limit| limit.to_string()).as_deref(),
            )
            .filtered(&filters)
            .extended();
        let rows: Vec<wire::container::Summary> =
            ApiRequest::get(uri).read(&self.connections).await?;
        rows.iter()
            .map(|row| match &row.orc_inspect {
                Some(inspect) => container::from_wire(inspect),
                None => Err(Error::internal("incomplete response from the daemon")),
            })
            .collect()
    }

    async fn post(&self, pattern: &str, name: &str) -> Result<()> {
        ApiRequest::post(RequestUri::with_name(pattern, name))
            .execute(&self.connections)
            .await
    }

    /// Lists the networks of a scope: `local` for the host, `swarm` for the cluster.
    async fn networks(&self, scope: &str) -> Result<Vec<Network>> {
        let mut filters = filter::Filters::default();
        filters.add("scope", [scope.to_owned()]);
        let uri = RequestUri::new("/networks").filtered(&filters);
        let rows: Vec<wire::network::Network> =
            ApiRequest::get(uri).read(&self.connections).await?;
        rows.iter().map(network::from_wire).collect()
    }

    async fn transfer(&self, request: ApiRequest) -> Result<Stream<Progress>> {
        let lines = request
            .lines::<wire::message::Message>(&self.connections)
            .await?;
        Ok(until_error(
            lines.map(|line| line.and_then(progress::from_wire)),
        ))
    }
}

/// Ends the stream after its first error.
fn until_error<T: Send + 'static>(
    items: impl futures_util::Stream<Item = Result<T>> + Send + 'static,
) -> Stream<T> {
    let state = (Box::pin(items), false);
    Box::pin(stream::unfold(state, |(mut items, failed)| async move {
        if failed {
            return None;
        }
        let item = items.next().await?;
        let failed = item.is_err();
        Some((item, (items, failed)))
    }))
}

/// Adds the parameters of a log request. Timestamps are always requested.
fn log_uri(uri: RequestUri, options: &LogOptions) -> RequestUri {
    let wants = |output| options.only.is_none_or(|only| only == output);
    uri.flag("stdout", wants(Output::Stdout))
        .flag("stderr", wants(Output::Stderr))
        .flag("follow", options.follow)
        .flag("timestamps", true)
        .optional_param(
            "orc-attach",
            options.attach.map(|from| match from {
                orc_host::stream::Begin::Now => "now",
                orc_host::stream::Begin::Start => "start",
            }),
        )
        .optional_param(
            "tail",
            options.tail.map(|lines| lines.to_string()).as_deref(),
        )
        .optional_param("since", options.since.map(time::unix_timestamp).as_deref())
        .optional_param("until", options.until.map(time::unix_timestamp).as_deref())
        .extended()
}

fn events_uri(selection: &EventFilter) -> RequestUri {
    RequestUri::new("/events")
        .optional_param(
            "since",
            selection.since.map(time::unix_timestamp).as_deref(),
        )
        .optional_param(
            "until",
            selection.until.map(time::unix_timestamp).as_deref(),
        )
        .filtered(&filter::from_event_filter(selection))
}

impl Peer for Client {
    fn peer(&self) -> (&ConnectionPool, Option<&str>) {
        (&*self.connections, None)
    }
}

impl std::fmt::Debug for Client {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Client({})", self.connections.daemon)
    }
}
