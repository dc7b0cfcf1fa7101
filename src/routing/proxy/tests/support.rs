//! A proxy, backends and clients for tests.

use std::convert::Infallible;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicU16, AtomicUsize, Ordering::SeqCst};
use std::time::Duration;

use bytes::Bytes;
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, Full, StreamBody};
use hyper::body::{Frame, Incoming};
use hyper::client::conn::{http1, http2};
use hyper::{HeaderMap, Request, Response};
use hyper_util::rt::{TokioExecutor, TokioIo};
use orc_host::ingress::table::{Backend, KeyPair, Route, RouteTable, Upstream};
use orc_host::ingress::traffic::{Traffic, UpstreamTraffic};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpSocket, TcpStream};
use tokio::sync::mpsc;
use tokio::task::JoinHandle;

use crate::{Control, Options, process, takeover};

/// Only a failing test waits this long.
pub(super) const TIMEOUT: Duration = Duration::from_secs(60);
/// Never elapses during a test.
pub(super) const LONG_TIMEOUT: Duration = Duration::from_secs(3600);
pub(super) const SHORT_TIMEOUT: Duration = Duration::from_millis(50);

pub(super) type Body = UnsyncBoxBody<Bytes, Infallible>;

pub(super) fn full(data: impl Into<Bytes>) -> Body {
    Full::new(data.into()).boxed_unsync()
}

/// A body that ends when the sender is dropped.
pub(super) fn stream() -> (mpsc::UnboundedSender<Frame<Bytes>>, Body) {
    let (sender, mut frames) = mpsc::unbounded_channel();
    let frames =
        futures_util::stream::poll_fn(move |cx| frames.poll_recv(cx).map(|frame| frame.map(Ok)));
    (sender, StreamBody::new(frames).boxed_unsync())
}

pub(super) async fn with_timeout<T>(future: impl Future<Output = T>) -> T {
    tokio::time::timeout(TIMEOUT, future).await.unwrap()
}

pub(super) async fn wait_until(mut condition: impl AsyncFnMut() -> bool) {
    with_timeout(async {
        while !condition().await {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    })
    .await;
}

/// A bound port that refuses connections and that no other test can be assigned.
pub(super) struct ReservedPort {
    pub(super) address: SocketAddr,
    socket: TcpSocket,
}

impl ReservedPort {
    pub(super) fn new() -> Self {
        let socket = crate::ports::bind(
            crate::connection::Port::Http,
            (Ipv4Addr::LOCALHOST, 0).into(),
        )
        .unwrap();
        Self {
            address: socket.local_addr().unwrap(),
            socket,
        }
    }

    pub(super) fn listen(self) -> tokio::net::TcpListener {
        self.socket.listen(1024).unwrap()
    }

    pub(super) fn serve<F>(
        self,
        handle: impl Fn(Request<Incoming>) -> F + Clone + Send + 'static,
    ) -> Server
    where
        F: Future<Output = Response<Body>> + Send + 'static,
    {
        let server = Server {
            address: self.address,
            connections: Arc::default(),
            requests: Arc::default(),
        };
        let (listener, counts) = (self.listen(), server.clone());
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                stream.set_nodelay(true).unwrap();
                counts.connections.fetch_add(1, SeqCst);
                let (handle, requests) = (handle.clone(), counts.requests.clone());
                let service = hyper::service::service_fn(move |request| {
                    requests.fetch_add(1, SeqCst);
                    let response = handle(request);
                    async { Ok::<_, Infallible>(response.await) }
                });
                tokio::spawn(async {
                    let mut builder =
                        hyper_util::server::conn::auto::Builder::new(TokioExecutor::new());
                    builder.http2().max_header_list_size(1 << 20);
                    let _ = builder
                        .serve_connection_with_upgrades(TokioIo::new(stream), service)
                        .await;
                });
            }
        });
        server
    }
}

#[derive(Clone)]
pub(super) struct Server {
    pub(super) address: SocketAddr,
    connections: Arc<AtomicUsize>,
    requests: Arc<AtomicUsize>,
}

impl Server {
    pub(super) fn connections(&self) -> usize {
        self.connections.load(SeqCst)
    }

    pub(super) fn requests(&self) -> usize {
        self.requests.load(SeqCst)
    }
}

/// Responds with the request's body, and with its headers as `seen-*`.
pub(super) async fn echo_response(
    name: &str,
    status: u16,
    request: Request<Incoming>,
) -> Response<Body> {
    let mut response = (Response::builder().status(status).header("backend", name))
        .header("target", request.uri().to_string())
        .header("version", format!("{:?}", request.version()));
    for (name, value) in request.headers() {
        response = response.header(format!("seen-{name}"), value);
    }
    let body = request.collect().await.map(|body| body.to_bytes());
    response.body(full(body.unwrap_or_default())).unwrap()
}

pub(super) fn echo_server(name: &'static str) -> Server {
    switchable_server(name, 200).0
}

/// An echo server whose response status the test can change.
pub(super) fn switchable_server(name: &'static str, status: u16) -> (Server, Arc<AtomicU16>) {
    let status = Arc::new(AtomicU16::new(status));
    let current = status.clone();
    (
        ReservedPort::new()
            .serve(move |request| echo_response(name, current.load(SeqCst), request)),
        status,
    )
}

pub(super) type PendingRequest = (
    Request<Incoming>,
    tokio::sync::oneshot::Sender<Response<Body>>,
);

/// A server that hands each request to the test, which sends the response.
pub(super) fn manual_server() -> (Server, mpsc::UnboundedReceiver<PendingRequest>) {
    let (calls, received) = mpsc::unbounded_channel();
    let server = ReservedPort::new().serve(move |request| {
        let (respond, response) = tokio::sync::oneshot::channel();
        calls.send((request, respond)).unwrap();
        async {
            match response.await {
                Ok(response) => response,
                Err(_) => std::future::pending().await,
            }
        }
    });
    (server, received)
}

pub(super) fn backend(upstream: &str, weight: u32) -> Backend {
    Backend {
        upstream: upstream.into(),
        weight,
        stable: None,
    }
}

pub(super) fn upstream(endpoints: &[SocketAddr]) -> Upstream {
    Upstream {
        endpoints: endpoints.into(),
        ..Upstream::default()
    }
}

/// A table with one catch-all route. The route and its upstream are named `web`.
pub(super) fn table(endpoints: &[SocketAddr]) -> RouteTable {
    RouteTable {
        routes: vec![Route {
            name: "web".into(),
            backends: vec![backend("web", 1)],
            ..Route::default()
        }],
        upstreams: [("web".into(), upstream(endpoints))].into(),
        ..RouteTable::default()
    }
}

pub(super) fn web_upstream(table: &mut RouteTable) -> &mut Upstream {
    table.upstreams.get_mut("web").unwrap()
}

pub(super) fn key_pair(name: &str) -> KeyPair {
    let certified = rcgen::generate_simple_self_signed([name.to_owned()]).unwrap();
    KeyPair {
        chain: certified.cert.pem(),
        key: certified.signing_key.serialize_pem(),
    }
}

pub(super) struct Proxy {
    pub(super) control: Control,
    pub(super) options: Options,
    pub(super) http: SocketAddr,
    pub(super) https: SocketAddr,
    _guards: (tempfile::TempDir, [ReservedPort; 2]),
}

impl Proxy {
    /// Reserves the ports and paths without starting the proxy.
    pub(super) fn new() -> Self {
        let (directory, ports) = (
            tempfile::tempdir().unwrap(),
            [ReservedPort::new(), ReservedPort::new()],
        );
        let (http, https) = (ports[0].address, ports[1].address);
        let options = Options {
            socket: directory.path().join("proxy.sock"),
            address: Some(http.ip()),
            http_port: http.port(),
            https_port: https.port(),
            access_log: Some(directory.path().join("access.log")),
        };
        let control = Control::new(options.socket.clone());
        Self {
            control,
            options,
            http,
            https,
            _guards: (directory, ports),
        }
    }

    /// Runs in the test's process, with its privileges.
    pub(super) async fn launch(&self) -> JoinHandle<()> {
        let (options, claim) = (
            self.options.clone(),
            takeover::acquire(&self.options.socket).await.unwrap(),
        );
        tokio::spawn(async move {
            process::serve(
                &options,
                claim,
                process::open_log(&options),
                std::future::pending::<()>(),
            )
            .await
            .unwrap();
        })
    }

    pub(super) async fn start(table: &RouteTable) -> Self {
        let proxy = Self::new();
        proxy.launch().await;
        proxy.configure(table).await;
        proxy
    }

    pub(super) async fn configure(&self, table: &RouteTable) -> Traffic {
        let traffic = self.control.configure(table).await.unwrap();
        assert_eq!(
            [&traffic.errors[..], &traffic.port_errors[..]].concat(),
            [""; 0]
        );
        traffic
    }

    pub(super) async fn counters(&self, upstream: &str) -> UpstreamTraffic {
        self.control.traffic().await.unwrap().upstreams[upstream].clone()
    }

    pub(super) async fn connect(&self, h2: bool) -> Client {
        let stream = TcpStream::connect(self.http).await.unwrap();
        stream.set_nodelay(true).unwrap();
        Client::new(stream, h2).await
    }

    /// Sends the request on a new connection.
    pub(super) async fn send(&self, request: Request<Body>) -> Reply {
        self.connect(false).await.send(request).await
    }

    pub(super) async fn get(&self, target: &str) -> Reply {
        self.send(request("GET", target, &[], full(""))).await
    }

    pub(super) async fn post(&self, body: &str) -> Reply {
        self.send(request("POST", "/", &[], full(body.to_owned())))
            .await
    }

    pub(super) async fn send_in_background(&self, request: Request<Body>) -> JoinHandle<Reply> {
        let mut client = self.connect(false).await;
        tokio::spawn(async move { client.send(request).await })
    }

    /// Sends `text` verbatim and returns the response head.
    pub(super) async fn send_raw(&self, text: &str) -> String {
        let mut stream = TcpStream::connect(self.http).await.unwrap();
        // The proxy may respond and close before it has read everything.
        let _ = stream.write_all(text.as_bytes()).await;
        read_head(&mut stream).await
    }
}

pub(super) async fn read_head(stream: &mut TcpStream) -> String {
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        head.push(with_timeout(stream.read_u8()).await.unwrap().into());
    }
    head
}

pub(super) fn request(
    method: &str,
    target: &str,
    headers: &[(&str, &str)],
    body: Body,
) -> Request<Body> {
    let mut request = Request::builder().method(method).uri(target);
    if target.starts_with('/') && !headers.iter().any(|(name, _)| *name == "host") {
        request = request.header("host", "shop.test");
    }
    let request = headers.iter().fold(request, |request, (name, value)| {
        request.header(*name, value.as_bytes())
    });
    request.body(body).unwrap()
}

pub(super) fn get(target: &str, headers: &[(&str, &str)]) -> Request<Body> {
    request("GET", target, headers, full(""))
}

pub(super) enum Client {
    Http1(http1::SendRequest<Body>),
    Http2(http2::SendRequest<Body>),
}

impl Client {
    pub(super) async fn new(
        stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
        h2: bool,
    ) -> Self {
        if h2 {
            let (sender, connection) = http2::handshake(TokioExecutor::new(), TokioIo::new(stream))
                .await
                .unwrap();
            tokio::spawn(connection);
            Self::Http2(sender)
        } else {
            let (sender, connection) = http1::handshake(TokioIo::new(stream)).await.unwrap();
            tokio::spawn(connection.with_upgrades());
            Self::Http1(sender)
        }
    }

    pub(super) async fn open(
        &mut self,
        request: Request<Body>,
    ) -> hyper::Result<Response<Incoming>> {
        match self {
            Self::Http1(sender) => {
                with_timeout(sender.ready()).await?;
                with_timeout(sender.send_request(request)).await
            }
            Self::Http2(sender) => with_timeout(sender.send_request(request)).await,
        }
    }

    pub(super) async fn send(&mut self, request: Request<Body>) -> Reply {
        let (head, body) = self.open(request).await.unwrap().into_parts();
        let body = with_timeout(body.collect()).await.unwrap().to_bytes();
        Reply {
            status: head.status.as_u16(),
            headers: head.headers,
            body: String::from_utf8(body.into()).unwrap(),
        }
    }
}

#[derive(Debug)]
pub(super) struct Reply {
    pub(super) status: u16,
    pub(super) headers: HeaderMap,
    pub(super) body: String,
}

impl Reply {
    /// All values of the header, joined by `|`.
    pub(super) fn header(&self, name: &str) -> String {
        let values = self
            .headers
            .get_all(name)
            .iter()
            .map(|value| str::from_utf8(value.as_bytes()).unwrap());
        values.collect::<Vec<_>>().join("|")
    }

    /// The status code and the backend's name.
    pub(super) fn outcome(&self) -> String {
        format!("{} {}", self.status, self.header("backend"))
            .trim()
            .into()
    }
}
