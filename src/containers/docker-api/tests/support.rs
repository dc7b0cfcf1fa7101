//! Starts a separate API server, backed by fakes, for each test.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use orc_base::clock::SystemClock;
use orc_host::fake::FakeHost;
use orc_host::fake::cluster::FakeCluster;
use orc_host::image::ImageConfig;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::oneshot;
use tokio::task::JoinHandle;

use crate::client::Client;
use crate::server::listen::{Options, serve};

/// A test server, which is aborted on drop.
pub(crate) struct Server {
    pub(crate) host: FakeHost,
    pub(crate) cluster: FakeCluster,
    pub(crate) socket: PathBuf,
    directory: Option<tempfile::TempDir>,
    shutdown: Option<oneshot::Sender<()>>,
    task: JoinHandle<()>,
}

impl Server {
    /// Starts a server whose fake host has the image `busybox:latest`.
    pub(crate) fn start() -> Self {
        let host = FakeHost::new(Arc::new(SystemClock));
        let config = ImageConfig {
            command: Some(vec!["sh".into()]),
            env: vec!["PATH=/bin".into()],
            exposed_ports: vec!["80/tcp".into(), "53/udp".into()],
            ..ImageConfig::default()
        };
        host.add_image("busybox:latest", config);
        let directory = tempfile::tempdir().unwrap();
        let mut server = Self::start_at(&directory.path().join("orc.sock"), host);
        server.directory = Some(directory);
        server
    }

    /// Starts a server for `host` on `socket`.
    pub(crate) fn start_at(socket: &Path, host: FakeHost) -> Self {
        let _ = std::fs::remove_file(socket);
        let listener = UnixListener::bind(socket).unwrap();
        let (shutdown, shutdown_requested) = oneshot::channel();
        let cluster = FakeCluster::new(Arc::new(SystemClock));
        let (served, membership) = (Arc::new(host.clone()), Arc::new(cluster.clone()));
        let task = tokio::spawn(async move {
            let until = async {
                let _ = shutdown_requested.await;
            };
            serve(listener, served, membership, Options::default(), until)
                .await
                .unwrap();
        });
        Self {
            host,
            cluster,
            socket: socket.to_owned(),
            directory: None,
            shutdown: Some(shutdown),
            task,
        }
    }

    pub(crate) async fn client(&self) -> Client {
        Client::connect(&self.socket).await.unwrap()
    }

    /// Sends raw bytes, and reads the response until the server closes the connection.
    pub(crate) async fn raw(&self, request: &str) -> String {
        let mut stream = UnixStream::connect(&self.socket).await.unwrap();
        // The server may reject the request and close before everything is written.
        let _ = stream.write_all(request.as_bytes()).await;
        let mut response = Vec::new();
        let _ = stream.read_to_end(&mut response).await;
        String::from_utf8_lossy(&response).into_owned()
    }

    /// Returns the whole response as text: status line, headers and body.
    pub(crate) async fn get(&self, path: &str) -> String {
        self.send("GET", path, "").await
    }

    /// Sends a request with an optional JSON body.
    pub(crate) async fn send(&self, method: &str, path: &str, body: &str) -> String {
        let path = path
            .replace('"', "%22")
            .replace('{', "%7B")
            .replace('}', "%7D")
            .replace('^', "%5E");
        let length = body.len();
        let json = if body.is_empty() {
            ""
        } else {
            "Content-Type: application/json\r\n"
        };
        self.raw(&format!(
            "{method} {path} HTTP/1.1\r\nHost: x\r\nConnection: close\r\n{json}Content-Length: {length}\r\n\r\n{body}"
        ))
        .await
    }

    /// Shuts the server down and waits for it to exit.
    pub(crate) async fn stop(self) {
        self.stop_keeping_directory().await;
    }

    /// Like [`Self::stop`], but returns the socket's temporary directory instead of deleting it.
    pub(crate) async fn stop_keeping_directory(mut self) -> Option<tempfile::TempDir> {
        drop(self.shutdown.take());
        (&mut self.task).await.unwrap();
        self.directory.take()
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.task.abort();
    }
}
