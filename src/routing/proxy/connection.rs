//! Serves a client's connection: TLS, the HTTP version, idle timeouts and the graceful shutdown.

use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use hyper::header::HeaderValue;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto;
use orc_base::{Error, Result};
use orc_host::ingress::access::AddressRange;
use orc_host::ingress::table::ListenerKind;
use rustls::ServerConfig;
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{
    Acceptor, ClientHello, NoClientAuth, NoServerSessionStorage, ResolvesServerCert,
};
use rustls::sign::CertifiedKey;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tokio_rustls::LazyConfigAcceptor;
use tokio_rustls::server::TlsStream;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::client::Client;
use crate::client_certificate::PresentedChain;
use crate::pool::{MAX_BUFFER_BYTES, MAX_HEADER_BYTES, MAX_STREAMS, STREAM_WINDOW_BYTES};
use crate::response::Exchange;
use crate::state::State;
use crate::{handler, http1, origin};

/// Across all ports. Further clients wait in the backlog.
const MAX_CONNECTIONS: usize = 10_000;
/// How often the connection count is checked while it is at the limit.
const CAPACITY_POLL_INTERVAL: Duration = Duration::from_millis(10);
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// Until the first request's headers are complete.
pub(crate) const HEADER_TIMEOUT: Duration = Duration::from_secs(30);
/// From the end of a response until the next request's headers are complete.
const IDLE_TIMEOUT: Duration = Duration::from_secs(75);
/// The time allowed for a connection without requests to flush its buffers.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a shutdown waits before it closes idle connections. Meanwhile, busy ones get `Connection: close`,
/// which cannot race with a request.
const DRAIN_GRACE_PERIOD: Duration = Duration::from_secs(1);
const DRAIN_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Port {
    Http,
    Https,
    Internal,
}

pub(crate) struct Server {
    state: Arc<State>,
    http: auto::Builder<TokioExecutor>,
    tls: Arc<ServerConfig>,
    connections: TaskTracker,
    closing: CancellationToken,
}

struct CertResolver(Arc<State>);

impl std::fmt::Debug for CertResolver {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("Resolver")
    }
}

impl ResolvesServerCert for CertResolver {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        self.0
            .table()
            .certificates
            .select(hello.server_name().unwrap_or_default())
    }
}

fn tls_config(
    state: &Arc<State>,
    client_verifier: Arc<dyn ClientCertVerifier>,
) -> Result<ServerConfig> {
    let provider = Arc::new(orc_tls::provider());
    let mut tls = ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .map_err(|error| Error::internal(format!("configure TLS: {error}")))?
        .with_client_cert_verifier(client_verifier)
        .with_cert_resolver(Arc::new(CertResolver(state.clone())));
    tls.alpn_protocols = vec![b"h2".into(), b"http/1.1".into(), b"http/1.0".into()];
    Ok(tls)
}

impl Server {
    pub(crate) fn new(state: Arc<State>) -> Result<Self> {
        let tls = tls_config(&state, Arc::new(NoClientAuth))?;
        let mut http = auto::Builder::new(TokioExecutor::new());
        // `wait_idle` enforces the header timeout for both HTTP versions.
        http.http1()
            .header_read_timeout(None)
            // One `send` of a copy is cheaper than a `writev` for small responses.
            .writev(false)
            .max_buf_size(MAX_HEADER_BYTES);
        http.http2()
            .max_concurrent_streams(MAX_STREAMS)
            .initial_stream_window_size(STREAM_WINDOW_BYTES)
            .max_header_list_size(MAX_HEADER_BYTES as u32)
            .max_send_buf_size(MAX_BUFFER_BYTES);
        Ok(Self {
            state,
            http,
            tls: Arc::new(tls),
            connections: TaskTracker::new(),
            closing: CancellationToken::new(),
        })
    }

    pub(crate) async fn wait_for_capacity(&self) {
        while self.connections.len() >= MAX_CONNECTIONS {
            sleep(CAPACITY_POLL_INTERVAL).await;
        }
    }

    /// The connection counts as open from this call on. `port_number` is the listener's port.
    pub(crate) fn serve(
        self: &Arc<Self>,
        stream: std::net::TcpStream,
        peer: SocketAddr,
        port: Port,
        mut port_number: u16,
    ) -> impl Future<Output = Option<()>> + use<> {
        let (server, open) = (self.clone(), self.connections.token());
        async move {
            let (listener, intercepted) = match port {
                Port::Http => (ListenerKind::Http, None),
                Port::Https => (ListenerKind::Https, None),
                Port::Internal => {
                    let address =
                        SocketAddr::V4(rustix::net::sockopt::ip_original_dst(&stream).ok()?);
                    port_number = address.port();
                    match server.state.table().intercepts.get(&address) {
                        Some(listener) => (listener.clone(), Some(address)),
                        None => (server.public_listener(port_number)?, None),
                    }
                }
            };
            let pod = server
                .state
                .table()
                .policies
                .as_ref()
                .and_then(|all| all.pod_address(peer.ip()))
                .map(|_| peer.ip());
            let mut stream = TcpStream::from_std(stream).ok()?;
            let is_loopback = peer.ip().is_loopback();
            let has_header = port != Port::Internal
                && AddressRange::any_contains(&server.state.table().proxy_protocol, peer.ip());
            let (peer, port_number, used_tls) = if has_header {
                let header = origin::read_proxy_header(&mut stream, (peer, port_number));
                Box::pin(timeout(HANDSHAKE_TIMEOUT, header)).await.ok()??
            } else {
                (peer, port_number, false)
            };
            // A pod that dials another node is redirected to this one.
            let dialled = pod.and_then(|_| rustix::net::sockopt::ip_original_dst(&stream).ok());
            let mut client = Client {
                state: server.state.clone(),
                is_tls_offloaded: used_tls && port == Port::Http,
                listener,
                peer,
                is_loopback: is_loopback && peer.ip().is_loopback(),
                source_ip: pod.unwrap_or(peer.ip()),
                local: dialled
                    .map_or(stream.local_addr().ok()?, SocketAddr::V4)
                    .ip(),
                server_name: None,
                certificate: None,
                http1_state: Arc::default(),
                port: port_number,
                ip_header: HeaderValue::try_from(peer.ip().to_string()).ok()?,
                port_header: port_number.into(),
                activity: Default::default(),
                _open: open,
            };
            // Boxed, so that a plain connection does not pay for the size of the TLS future.
            if client.listener == ListenerKind::Https {
                let handshake = Box::pin(timeout(
                    HANDSHAKE_TIMEOUT,
                    server.handshake(stream, &mut client),
                ));
                let stream = Box::new(handshake.await.ok()??);
                Box::pin(server.serve_http(stream, &Arc::new(client), None)).await;
            } else {
                Box::pin(server.serve_http(stream, &Arc::new(client), intercepted)).await;
            }
            Some(())
        }
    }

    /// The pods of a rootless node reach the public ports through the internal listener, which sees their
    /// real address.
    fn public_listener(&self, port: u16) -> Option<ListenerKind> {
        let listeners = [
            (self.state.http_port, ListenerKind::Http),
            (self.state.https_port, ListenerKind::Https),
        ];
        let (_, listener) = listeners
            .into_iter()
            .find(|(public_port, _)| *public_port == port)?;
        orc_base::bridge_net::is_separate().then_some(listener)
    }

    /// Asks for a client certificate only if a route of the server name needs one, since browsers then prompt.
    async fn handshake(
        &self,
        stream: TcpStream,
        client: &mut Client,
    ) -> Option<TlsStream<TcpStream>> {
        let start = LazyConfigAcceptor::new(Acceptor::default(), stream)
            .await
            .ok()?;
        let challenge =
            crate::acme_alpn::config(&start.client_hello(), &self.state.table().challenges);
        if let Some(config) = challenge {
            drop(start.into_stream(config).await);
            return None;
        }
        client.server_name = start
            .client_hello()
            .server_name()
            .map(|name| name.trim_end_matches('.').to_owned());
        let name = client.server_name.as_deref().unwrap_or_default();
        let verifier = self.state.table().client_verifier(name, client.local);
        let Some(verifier) = verifier else {
            return start.into_stream(self.tls.clone()).await.ok();
        };
        let mut config = tls_config(&self.state, verifier.ok()?).ok()?;
        config.session_storage = Arc::new(NoServerSessionStorage {});
        let stream = start.into_stream(Arc::new(config)).await.ok()?;
        let chain = stream.get_ref().1.peer_certificates().unwrap_or_default();
        client.certificate = Some(Box::new(PresentedChain::new(chain.to_vec())));
        Some(stream)
    }

    async fn serve_http<S>(&self, stream: S, client: &Arc<Client>, intercepted: Option<SocketAddr>)
    where
        S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        let stream = http1::Http1Stream::new(stream, client.http1_state.clone());
        let service = service_fn(|request| {
            // Set here, because hyper may read the body before it polls the handler.
            client.http1_state.is_opaque.store(true, Ordering::Relaxed);
            handler::handle(Exchange::new(client.clone()), request)
        });
        let mut connection = pin!(
            self.http
                .serve_connection_with_upgrades(TokioIo::new(stream), service)
        );
        // Once the address no longer has these routes, the caller must reconnect to bypass the proxy.
        let released = async {
            let Some(address) = intercepted else {
                return std::future::pending().await;
            };
            let mut tables = self.state.tables.subscribe();
            let _ = tables
                .wait_for(|table| table.intercepts.get(&address) != Some(&client.listener))
                .await;
        };
        // Use a child token, because polling a token takes its lock.
        let closing = self.closing.child_token();
        tokio::select! {
            biased;
            _ = &mut connection => return,
            () = closing.cancelled() => {}
            () = released => {}
            () = wait_idle(client, HEADER_TIMEOUT, IDLE_TIMEOUT) => {
                if client.activity.lock().last_finished.is_none() {
                    return;
                }
            }
        }
        connection.as_mut().graceful_shutdown();
        tokio::select! {
            _ = connection => {}
            () = wait_idle(client, CLOSE_TIMEOUT, CLOSE_TIMEOUT) => {}
        }
    }

    /// Returns when all connections have closed, or after `DRAIN_TIMEOUT`.
    pub(crate) async fn drain(&self) {
        self.state.draining.store(true, Ordering::Relaxed);
        self.connections.close();
        let _ = timeout(DRAIN_GRACE_PERIOD, self.connections.wait()).await;
        self.closing.cancel();
        let _ = timeout(DRAIN_TIMEOUT - DRAIN_GRACE_PERIOD, self.connections.wait()).await;
    }
}

/// Returns no earlier than `initial_timeout`, once the client has sent no request at all or has been idle for
/// `idle_timeout`.
async fn wait_idle(client: &Client, initial_timeout: Duration, idle_timeout: Duration) {
    let mut deadline = Instant::now() + initial_timeout;
    loop {
        sleep_until(deadline).await;
        let activity = *client.activity.lock();
        deadline = match activity.last_finished {
            _ if activity.requests > 0 => deadline + idle_timeout,
            Some(finished) if finished + idle_timeout > deadline => finished + idle_timeout,
            _ => return,
        };
    }
}
