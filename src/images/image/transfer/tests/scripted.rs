//! A scriptable mock registry. HTTP/1.1 is implemented by hand so that tests can violate the protocol in ways
//! that an HTTP library would prevent.
//!
//! A handler receives each request with the number of earlier requests of the same method and path, and
//! decides what is sent. All requests are recorded for assertions.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;

#[derive(Debug, Clone)]
pub(super) struct Request {
    pub(super) method: String,
    /// Includes the query string.
    pub(super) path: String,
    /// Names are lowercase.
    pub(super) headers: Vec<(String, String)>,
    pub(super) body: Vec<u8>,
}

impl Request {
    pub(super) fn header(&self, name: &str) -> Option<&str> {
        let mut headers = self.headers.iter();
        headers
            .find(|(key, _)| key == name)
            .map(|(_, value)| value.as_str())
    }

    pub(super) fn is(&self, method: &str, path: &str) -> bool {
        self.method == method && self.path == path
    }

    /// The start offset of an open-ended `Range` header.
    pub(super) fn range_start(&self) -> Option<usize> {
        let range = self.header("range")?.strip_prefix("bytes=")?;
        range.strip_suffix('-')?.parse().ok()
    }
}

/// A response, and what to do with the connection afterwards.
#[derive(Debug, Clone)]
pub(super) struct Reply {
    pub(super) status: u16,
    pub(super) headers: Vec<(String, String)>,
    pub(super) body: Vec<u8>,
    /// Overrides `Content-Length`; `None` sends the real length.
    pub(super) content_length: Option<u64>,
    pub(super) then: AfterBody,
    /// Send only `body`, without a status line or headers.
    pub(super) raw: bool,
}

/// What happens to the connection after the body.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum AfterBody {
    KeepAlive,
    /// Graceful shutdown.
    Close,
    /// TCP reset.
    Reset,
    /// Stay open but send nothing more.
    Stall,
    /// Send one byte at a time, slowly and forever.
    Trickle,
    /// Send data for as long as the client reads.
    Endless,
}

impl Reply {
    pub(super) fn new(status: u16, body: impl Into<Vec<u8>>) -> Self {
        Self {
            status,
            headers: Vec::new(),
            body: body.into(),
            content_length: None,
            then: AfterBody::KeepAlive,
            raw: false,
        }
    }

    pub(super) fn raw(bytes: impl Into<Vec<u8>>) -> Self {
        Self {
            raw: true,
            then: AfterBody::Close,
            ..Self::new(0, bytes)
        }
    }

    pub(super) fn header(mut self, name: &str, value: impl Into<String>) -> Self {
        self.headers.push((name.into(), value.into()));
        self
    }

    pub(super) fn then(mut self, then: AfterBody) -> Self {
        self.then = then;
        self
    }

    pub(super) fn content_length(mut self, length: u64) -> Self {
        self.content_length = Some(length);
        self
    }

    /// Declares the full length but sends only the first `count` bytes, followed by `then`.
    pub(super) fn truncated(mut self, count: usize, then: AfterBody) -> Self {
        self.content_length = Some(self.body.len() as u64);
        self.body.truncate(count);
        self.then = then;
        self
    }

    pub(super) fn redirect(status: u16, to: impl Into<String>) -> Self {
        Self::new(status, "").header("Location", to)
    }

    pub(super) fn challenge(value: impl Into<String>) -> Self {
        Self::new(401, "").header("WWW-Authenticate", value)
    }

    pub(super) fn head(&self) -> Vec<u8> {
        let mut head = format!("HTTP/1.1 {} Scripted\r\n", self.status);
        for (name, value) in &self.headers {
            head.push_str(&format!("{name}: {value}\r\n"));
        }
        let length = self.content_length.unwrap_or(self.body.len() as u64);
        match self.then {
            AfterBody::Endless | AfterBody::Trickle if self.content_length.is_none() => {
                head.push_str("Connection: close\r\n");
            }
            _ => head.push_str(&format!("Content-Length: {length}\r\n")),
        }
        head.push_str("\r\n");
        head.into_bytes()
    }
}

type Handler = dyn Fn(&Request, usize) -> Reply + Send + Sync;

/// A running server; stops when dropped.
pub(super) struct Server {
    pub(super) address: SocketAddr,
    log: Arc<Mutex<Vec<Request>>>,
    bytes_sent: Arc<AtomicU64>,
    _connections: JoinSet<()>,
}

impl Server {
    /// Listens on a free port. The handler's second argument counts earlier requests with the same method and
    /// path.
    pub(super) async fn start(
        handler: impl Fn(&Request, usize) -> Reply + Send + Sync + 'static,
    ) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        Self::with_listener(listener, handler)
    }

    /// Serves on an existing listener, so that handlers can know each other's addresses.
    pub(super) fn with_listener(
        listener: TcpListener,
        handler: impl Fn(&Request, usize) -> Reply + Send + Sync + 'static,
    ) -> Self {
        Self::spawn(listener, Box::new(handler))
    }

    /// Not generic, because Tokio's task machinery would be compiled anew for each test.
    fn spawn(listener: TcpListener, handler: Box<Handler>) -> Self {
        let address = listener.local_addr().unwrap();
        let (log, sent) = (Arc::default(), Arc::default());
        let state = Arc::new(State {
            handler,
            log: Arc::clone(&log),
            bytes_sent: Arc::clone(&sent),
            counts: Mutex::default(),
        });
        let mut connections = JoinSet::new();
        connections.spawn(async move {
            let mut clients = JoinSet::new();
            while let Ok((stream, _)) = listener.accept().await {
                clients.spawn(serve(stream, Arc::clone(&state)));
            }
        });
        Self {
            address,
            log,
            bytes_sent: sent,
            _connections: connections,
        }
    }

    /// `127.0.0.1:port`.
    pub(super) fn host(&self) -> String {
        self.address.to_string()
    }

    /// All requests so far, except the `/v2/` version check.
    pub(super) fn requests(&self) -> Vec<Request> {
        let log = self.log.lock();
        log.iter()
            .filter(|request| request.path != "/v2/")
            .cloned()
            .collect()
    }

    /// Counts the requests with this method and a path that contains `substring`.
    pub(super) fn count(&self, method: &str, substring: &str) -> usize {
        self.requests()
            .iter()
            .filter(|request| request.method == method && request.path.contains(substring))
            .count()
    }

    /// Body bytes written so far, including any still in kernel buffers.
    pub(super) fn bytes_sent(&self) -> u64 {
        self.bytes_sent.load(Ordering::Relaxed)
    }

    /// The `Authorization` headers of all requests, including the `/v2/` version check.
    pub(super) fn authorizations(&self) -> Vec<String> {
        let log = self.log.lock();
        log.iter()
            .filter_map(|request| request.header("authorization"))
            .map(str::to_owned)
            .collect()
    }
}

struct State {
    handler: Box<Handler>,
    log: Arc<Mutex<Vec<Request>>>,
    bytes_sent: Arc<AtomicU64>,
    counts: Mutex<HashMap<String, usize>>,
}

impl State {
    fn handle(&self, request: &Request) -> Reply {
        self.log.lock().push(request.clone());
        let key = format!("{} {}", request.method, request.path);
        let nth = {
            let mut counts = self.counts.lock();
            let count = counts.entry(key).or_default();
            *count += 1;
            *count - 1
        };
        (self.handler)(request, nth)
    }
}

/// I/O errors are ignored, because clients in these tests drop connections on purpose.
async fn serve(mut stream: TcpStream, state: Arc<State>) {
    let mut buffer = Vec::new();
    while let Some(request) = read_request(&mut stream, &mut buffer).await {
        let reply = state.handle(&request);
        if !reply.raw && stream.write_all(&reply.head()).await.is_err() {
            return;
        }
        if request.method != "HEAD" && stream.write_all(&reply.body).await.is_err() {
            return;
        }
        state
            .bytes_sent
            .fetch_add(reply.body.len() as u64, Ordering::Relaxed);
        if !finish(&mut stream, reply.then, &state.bytes_sent).await {
            return;
        }
    }
}

/// Returns whether the connection can serve another request.
async fn finish(stream: &mut TcpStream, then: AfterBody, sent: &AtomicU64) -> bool {
    match then {
        AfterBody::KeepAlive => return true,
        AfterBody::Close => {
            let _ = stream.shutdown().await;
        }
        AfterBody::Reset => {
            // Let the data already written arrive before the reset.
            tokio::time::sleep(Duration::from_millis(50)).await;
            let no_linger = Some(Duration::ZERO);
            rustix::net::sockopt::set_socket_linger(&*stream, no_linger).unwrap();
        }
        AfterBody::Stall => {
            let mut rest = [0; 64];
            while matches!(stream.read(&mut rest).await, Ok(1..)) {}
        }
        AfterBody::Trickle => {
            while stream.write_all(b"x").await.is_ok() {
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        }
        AfterBody::Endless => {
            let chunk = vec![b' '; 64 << 10];
            while stream.write_all(&chunk).await.is_ok() {
                sent.fetch_add(chunk.len() as u64, Ordering::Relaxed);
            }
        }
    }
    false
}

async fn read_request(stream: &mut TcpStream, buffer: &mut Vec<u8>) -> Option<Request> {
    let end = loop {
        // Respond to a TLS ClientHello with 400, as real HTTP servers do.
        if buffer
            .first()
            .is_some_and(|byte| !byte.is_ascii_uppercase())
        {
            let _ = stream.write_all(&Reply::new(400, "").head()).await;
            return None;
        }
        if let Some(end) = buffer.windows(4).position(|window| window == b"\r\n\r\n") {
            break end;
        }
        read_more(stream, buffer).await?;
    };
    let head = String::from_utf8_lossy(&buffer[..end]).into_owned();
    buffer.drain(..end + 4);
    let mut lines = head.split("\r\n");
    let mut first = lines.next()?.split(' ');
    let (method, path) = (first.next()?.to_owned(), first.next()?.to_owned());
    let headers: Vec<(String, String)> = lines
        .filter_map(|line| line.split_once(':'))
        .map(|(name, value)| (name.to_ascii_lowercase(), value.trim().to_owned()))
        .collect();
    let length = headers
        .iter()
        .find(|(name, _)| name == "content-length")
        .map_or(0, |(_, value)| value.parse().unwrap());
    while buffer.len() < length {
        read_more(stream, buffer).await?;
    }
    let body = buffer.drain(..length).collect();
    Some(Request {
        method,
        path,
        headers,
        body,
    })
}

async fn read_more(stream: &mut TcpStream, buffer: &mut Vec<u8>) -> Option<()> {
    match stream.read_buf(buffer).await {
        Ok(1..) => Some(()),
        _ => None,
    }
}
