//! Calls the services that a client offers in its session.

use std::collections::BTreeMap;
use std::os::fd::{AsRawFd, OwnedFd};
use std::path::{Path, PathBuf};
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, future, stream};
use hyper::HeaderMap;
use hyper::header::{HeaderName, HeaderValue};
use orc_base::task::Tasks;
use orc_base::{Context, Error, Kind, Result, server, url};
use orc_host::image::Credentials;
use orc_host::image::build::MAX_SECRET_BYTES;
use orc_host::image::build_session::{
    BuildResult, BuildSession, Directory, FileFilter, TransferProgress,
};
use orc_host::stream::Stream;
use parking_lot::Mutex;
use tokio::io::AsyncWriteExt;
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::mpsc;
use tokio_util::io::ReaderStream;

use crate::proto::session::{BytesMessage, CredentialsResponse, IdRequest};
use crate::rendezvous::Rendezvous;
use crate::{receive, send};
use orc_grpc::{Channel, decode, encode, receiver_stream};

const FILE_SYNC: &str = "/moby.filesync.v1.FileSync/DiffCopy";
const FILE_SEND: &str = "/moby.filesync.v1.FileSend/DiffCopy";
const CREDENTIALS: &str = "/moby.filesync.v1.Auth/Credentials";
const GET_SECRET: &str = "/moby.buildkit.secrets.v1.Secrets/GetSecret";
const CHECK_AGENT: &str = "/moby.sshforward.v1.SSH/CheckAgent";
const FORWARD_AGENT: &str = "/moby.sshforward.v1.SSH/ForwardAgent";
const UPLOAD: &str = "/moby.upload.v1.Upload/Pull";
const EXPORTER_ID: &str = "buildkit-attachable-exporter-id";

/// Generous, because a credential helper may wait for user input.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(15 * 60);
const MAX_AGENT_CONNECTIONS: usize = 16;
/// Go's servers accept messages of up to 4 MiB.
const MAX_CHUNK_BYTES: usize = 1 << 20;

/// The connection to a client's services.
#[derive(Clone)]
pub(crate) struct Session {
    pub(crate) channel: Channel,
    pub(crate) shared_key: Option<String>,
}

/// The session client of one build.
pub(crate) struct Client {
    sessions: Rendezvous<Session>,
    /// Empty if the client has no session.
    session: String,
    /// Directories in other sessions: `bake` shares those that several targets use.
    directory_sessions: BTreeMap<String, String>,
    agents: Tasks,
    result: Mutex<Option<BuildResult>>,
}

impl Client {
    pub(crate) fn new(
        sessions: Rendezvous<Session>,
        session: String,
        directory_sessions: BTreeMap<String, String>,
    ) -> Self {
        Self {
            sessions,
            session,
            directory_sessions,
            agents: Tasks::default(),
            result: Mutex::default(),
        }
    }

    /// Takes the result that the builder delivered.
    pub(crate) fn take_result(&self) -> Option<BuildResult> {
        let mut result = self.result.lock();
        result.take()
    }

    async fn channel(&self) -> Result<Channel> {
        if self.session.is_empty() {
            return Err(Error::unsupported("the client has opened no session"));
        }
        Ok(self.sessions.get(&self.session).await?.channel)
    }

    /// Calls a unary method. Returns `None` if the client lacks the service or the item.
    async fn call_unary(&self, method: &'static str, id: &str) -> Result<Option<Bytes>> {
        let response = async {
            let request = encode(&IdRequest { id: id.to_owned() });
            let channel = self.channel().await?;
            with_timeout(channel.unary(method, HeaderMap::new(), request)).await
        };
        match response.await {
            Err(error) if matches!(error.kind(), Kind::NotFound | Kind::Unsupported) => Ok(None),
            other => other.map(Some),
        }
    }

    /// Downloads the archive that the client offers under `path`, such as a context read from its stdin.
    pub(crate) async fn upload(&self, path: &str) -> Result<Stream<Bytes>> {
        let headers = headers(&[("urlpath", vec![path])])?;
        let channel = self.channel().await?;
        let messages = with_idle_timeout(channel.call(UPLOAD, headers, stream::empty().boxed()));
        let data = messages.map(|message| message.and_then(decode::<BytesMessage>));
        Ok(Box::pin(data.map_ok(|message| message.data)))
    }

    /// Sends a file to the client. `exporter` is the exporter's index in the request.
    pub(crate) async fn send_file(&self, exporter: usize, mut file: Stream<Bytes>) -> Result<()> {
        let headers = headers(&[(EXPORTER_ID, vec![exporter.to_string().as_str()])])?;
        let (chunks, queue) = mpsc::channel(4);
        let mut responses = self
            .channel()
            .await?
            .call(FILE_SEND, headers, receiver_stream(queue));
        let write = async move {
            while let Some(mut bytes) = file.try_next().await? {
                while !bytes.is_empty() {
                    let data = bytes.split_to(bytes.len().min(MAX_CHUNK_BYTES));
                    let message = encode(&BytesMessage { data });
                    // If the client has disconnected, its response carries the reason.
                    if with_timeout(async { Ok(chunks.send(message).await.is_err()) }).await? {
                        return Ok(());
                    }
                }
            }
            Ok::<_, Error>(())
        };
        future::try_join(write, responses.try_next())
            .await
            .map(drop)
    }

    /// Sends a directory to the client, under `prefix`. `exporter` is the exporter's index in the request.
    pub(crate) async fn send_directory(
        &self,
        exporter: usize,
        root: OwnedFd,
        prefix: PathBuf,
    ) -> Result<()> {
        let headers = headers(&[(EXPORTER_ID, vec![exporter.to_string().as_str()])])?;
        let channel = self.channel().await?;
        let call: send::Transport =
            Box::new(move |packets| with_idle_timeout(channel.call(FILE_SEND, headers, packets)));
        send::send(root, prefix, call).await
    }
}

#[async_trait]
impl BuildSession for Client {
    async fn directory_key(&self, name: &str) -> Option<String> {
        let session = self.directory_sessions.get(name).unwrap_or(&self.session);
        if name != "context" || session.is_empty() {
            return None;
        }
        self.sessions
            .get(session)
            .await
            .ok()?
            .shared_key
            .filter(|key| !key.is_empty())
    }

    async fn copy_directory(
        &self,
        name: &str,
        filter: &FileFilter,
        destination: Directory,
        progress: &TransferProgress<'_>,
    ) -> Result<()> {
        let channel = match self.directory_sessions.get(name) {
            Some(session) => self.sessions.get(session).await?.channel,
            None => self.channel().await?,
        };
        let connect = |paths: &[String]| {
            let excludes = filter.excludes.iter().map(String::as_str);
            let headers = headers(&[
                ("dir-name", vec![name]),
                ("followpaths", paths.iter().map(String::as_str).collect()),
                ("exclude-patterns", excludes.collect()),
            ])?;
            let (outgoing, queue) = mpsc::channel(2 * receive::WINDOW_FILES);
            let incoming = channel.call(FILE_SYNC, headers, receiver_stream(queue));
            Ok::<_, Error>((with_idle_timeout(incoming), outgoing))
        };
        let connection = connect(&filter.paths)?;
        let mut received = receive::receive(connection, destination, progress).await?;
        // Without a key, the mirror does not outlive the build.
        if received.needs_confirmation() && self.directory_key(name).await.is_some() {
            let connection = connect(received.paths().as_ref().unwrap_or(&filter.paths))?;
            received = received.confirm(connection).await?;
        }
        received.finish().await
    }

    async fn secret(&self, id: &str) -> Result<Option<Vec<u8>>> {
        let Some(response) = self.call_unary(GET_SECRET, id).await? else {
            return Ok(None);
        };
        let value = decode::<BytesMessage>(response)?.data;
        if value.len() > MAX_SECRET_BYTES {
            let message = format!("the secret exceeds {MAX_SECRET_BYTES} bytes");
            return Err(Error::exhausted(message));
        }
        Ok(Some(value.into()))
    }

    async fn ssh_agent(&self, id: &str, directory: &Path) -> Result<Option<PathBuf>> {
        // Clients report an unknown ID with no particular error code.
        if !matches!(self.call_unary(CHECK_AGENT, id).await, Ok(Some(_))) {
            return Ok(None);
        }
        let (channel, headers) = (
            self.channel().await?,
            headers(&[("buildkit.ssh.id", vec![id])])?,
        );
        // The real path can exceed the 107 bytes of a socket address. This one works in child processes too.
        let directory = std::fs::File::open(directory)?;
        let process = Path::new("/proc").join(std::fs::read_link("/proc/self")?);
        let path = process.join(format!("fd/{}/agent", directory.as_raw_fd()));
        let listener = UnixListener::bind(&path).context(|| "create the SSH agent socket")?;
        self.agents.spawn("SSH agent forwarding", async move {
            let _open = directory;
            let handle = |socket| forward_agent(socket, channel.clone(), headers.clone());
            let never = future::pending();
            server::serve("SSH agent", listener, MAX_AGENT_CONNECTIONS, never, handle).await;
        });
        Ok(Some(path))
    }

    async fn credentials(&self, registry: &str) -> Option<Credentials> {
        let host = match registry {
            "docker.io" => "registry-1.docker.io",
            other => other,
        };
        let response = self.call_unary(CREDENTIALS, host).await;
        // A broken credential helper must not prevent anonymous pulls.
        let response = response.and_then(|bytes| bytes.map(decode).transpose());
        let response = response.inspect_err(
            |error| tracing::warn!(%error, host, "cannot get the client's credentials"),
        );
        let CredentialsResponse { username, secret } = response.ok()??;
        if secret.is_empty() {
            None
        } else if username.is_empty() {
            Some(Credentials {
                identity_token: secret,
                ..Credentials::default()
            })
        } else {
            Some(Credentials::basic(username, secret))
        }
    }

    fn deliver(&self, result: BuildResult) {
        *self.result.lock() = Some(result);
    }
}

async fn forward_agent(socket: UnixStream, channel: Channel, headers: HeaderMap) -> Result<()> {
    let (reader, mut writer) = socket.into_split();
    let requests = ReaderStream::new(reader)
        .filter_map(|data| future::ready(data.ok().map(|data| encode(&BytesMessage { data }))));
    let mut responses = channel.call(FORWARD_AGENT, headers, requests.boxed());
    while let Some(message) = responses.try_next().await? {
        let message: BytesMessage = decode(message)?;
        writer.write_all(&message.data).await?;
    }
    Ok(())
}

/// Builds gRPC metadata. Values that a header cannot hold are percent-encoded, which `NAME-encoded` signals.
fn headers(metadata: &[(&'static str, Vec<&str>)]) -> Result<HeaderMap> {
    let mut headers = HeaderMap::new();
    let mut append = |name: &str, value: &str| {
        let invalid = || Error::invalid(format!("invalid gRPC metadata `{name}`"));
        let key = HeaderName::try_from(name).map_err(|_| invalid())?;
        headers.append(key, HeaderValue::from_str(value).map_err(|_| invalid())?);
        Ok::<_, Error>(())
    };
    for (name, values) in metadata {
        let printable = |value: &&str| value.bytes().all(|byte| matches!(byte, b' '..=b'~'));
        if values.iter().all(printable) {
            values.iter().try_for_each(|value| append(name, value))?;
        } else {
            append(&format!("{name}-encoded"), "1")?;
            for value in values {
                append(name, &url::encode(value).to_string())?;
            }
        }
    }
    Ok(headers)
}

async fn with_timeout<T>(response: impl Future<Output = Result<T>>) -> Result<T> {
    let seconds = RESPONSE_TIMEOUT.as_secs();
    let timed_out = |_| Error::timeout(format!("the client did not respond within {seconds}s"));
    let response = tokio::time::timeout(RESPONSE_TIMEOUT, response).await;
    response.map_err(timed_out)?
}

/// Applies [`RESPONSE_TIMEOUT`] to each message.
fn with_idle_timeout(messages: Stream<Bytes>) -> Stream<Bytes> {
    Box::pin(stream::try_unfold(messages, |mut messages| async move {
        let message = with_timeout(messages.try_next()).await?;
        Ok::<_, Error>(message.map(|message| (message, messages)))
    }))
}
