//! Runs an etcd cluster on loopback, with a minimal gRPC client for `Put`.

use std::net::TcpListener;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use super::{Sample, VALUE_SIZE, measure, memory};

const STARTUP_TIMEOUT: Duration = Duration::from_secs(20);

/// The member processes are killed on drop.
pub(crate) struct Cluster {
    members: Vec<Child>,
    urls: Vec<String>,
    client: reqwest::Client,
}

impl Cluster {
    /// Starts `nodes` members. Returns `None` if etcd is not installed.
    pub(crate) async fn start(directory: &Path, nodes: u64) -> Option<Self> {
        let found = Command::new("etcd")
            .arg("--version")
            .stdout(Stdio::null())
            .status();
        if found.is_err() {
            println!("no etcd here: install etcd-server to have it beside");
            return None;
        }
        let _ = orc_tls::provider().install_default();
        let url = |port: u16| format!("http://127.0.0.1:{port}");
        let ports: Vec<(u16, u16)> = (0..nodes).map(|_| (free_port(), free_port())).collect();
        let initial_cluster = ports.iter().enumerate();
        let initial_cluster: Vec<String> = initial_cluster
            .map(|(index, (_, peer))| format!("m{index}={}", url(*peer)))
            .collect();
        let start = |(index, (client, peer)): (usize, &(u16, u16))| {
            Command::new("etcd")
                .args([
                    "--name",
                    &format!("m{index}"),
                    "--logger=zap",
                    "--log-level=error",
                ])
                .arg("--data-dir")
                .arg(directory.join(format!("etcd-{index}")))
                .args([
                    "--listen-client-urls",
                    &url(*client),
                    "--advertise-client-urls",
                    &url(*client),
                ])
                .args([
                    "--listen-peer-urls",
                    &url(*peer),
                    "--initial-advertise-peer-urls",
                    &url(*peer),
                ])
                .args(["--initial-cluster", &initial_cluster.join(",")])
                .stdout(Stdio::null())
                .stderr(Stdio::null())
                .spawn()
                .expect("start etcd")
        };
        let cluster = Self {
            members: ports.iter().enumerate().map(start).collect(),
            urls: ports.iter().map(|(client, _)| url(*client)).collect(),
            client: reqwest::Client::builder()
                .http2_prior_knowledge()
                .no_proxy()
                .build()
                .expect("build the HTTP client"),
        };
        let began = Instant::now();
        for url in &cluster.urls {
            while let Err(error) = put(&cluster.client, url, 0).await {
                assert!(
                    began.elapsed() < STARTUP_TIMEOUT,
                    "etcd did not become ready: {error}"
                );
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        }
        Some(cluster)
    }

    pub(crate) async fn measure(&self, clients: usize) -> Sample {
        let (client, urls) = (self.client.clone(), self.urls.clone());
        measure(clients, move |number, key| {
            let (client, url) = (client.clone(), urls[number % urls.len()].clone());
            async move { put(&client, &url, key).await.expect("put the key") }
        })
        .await
    }

    pub(crate) fn memory(&self) -> String {
        let sizes = self
            .members
            .iter()
            .map(|member| format!("{:.0} MiB", memory(member.id())));
        sizes.collect::<Vec<_>>().join(", ")
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        for member in &mut self.members {
            let _ = member.kill();
            let _ = member.wait();
        }
    }
}

fn free_port() -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").expect("bind a port");
    listener.local_addr().expect("get the local address").port()
}

/// `etcdserverpb.KV/Put` with the fields `key` (1) and `value` (2).
async fn put(client: &reqwest::Client, url: &str, key: usize) -> Result<(), String> {
    let mut message = Vec::new();
    encode_field(&mut message, 1, format!("key/{key}").as_bytes());
    encode_field(&mut message, 2, &[b'x'; VALUE_SIZE]);
    let mut body = vec![0];
    body.extend_from_slice(&(message.len() as u32).to_be_bytes());
    body.extend_from_slice(&message);
    let request = client.post(format!("{url}/etcdserverpb.KV/Put"));
    let request = request
        .header("content-type", "application/grpc")
        .header("te", "trailers");
    let response = request
        .body(body)
        .send()
        .await
        .map_err(|error| error.to_string())?;
    let failed = response.headers().contains_key("grpc-status");
    let bytes = response.bytes().await.map_err(|error| error.to_string())?;
    // A failed gRPC call has no message frame.
    match failed || bytes.len() < 5 {
        true => Err("etcd refused the write".to_owned()),
        false => Ok(()),
    }
}

fn encode_field(message: &mut Vec<u8>, number: u8, bytes: &[u8]) {
    message.push(number << 3 | 2);
    let mut length = bytes.len();
    while length >= 128 {
        message.push(length as u8 | 128);
        length >>= 7;
    }
    message.push(length as u8);
    message.extend_from_slice(bytes);
}
