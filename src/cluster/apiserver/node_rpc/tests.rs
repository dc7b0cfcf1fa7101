//! Tests of node RPC over real TLS, against a fake node that echoes its input.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use orc_base::clock::SystemClock;
use orc_base::{Clock, Error, Kind, Result};
use serde_json::json;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpListener;
use tokio::sync::{mpsc, watch};

use super::{AddressResolver, Images, NodeClient, NodeServer, PROTOCOL, Withdrawals};
use crate::port::{self, AlpnHandler};
use orc_kube::Object;
use orc_kube::pki::ca::DEFAULT_NODE_VALIDITY;
use orc_kube::pki::identity::{NodeIdentity, Role, Subject};
use orc_kube::pki::reloadable::ReloadableCert;
use orc_kube::pki::rotation::Roots;
use orc_kube::pki::tls::{self, ClientAuth};
use orc_kube::pki::trust::{TrustStore, allow_all_peers};
use orc_kube::streams::{
    Connection, ContainerTarget, LogOptions, LogStream, NodeStreams, ProcessIo, WindowSize,
};
use orc_kube::withdrawal::{Progress, Withdrawal};

struct Echo;

#[async_trait]
impl orc_kube::usage::UsageSource for Echo {
    async fn usage(&self, _: &str) -> Result<orc_kube::usage::NodeUsage> {
        Ok(Default::default())
    }
}

#[async_trait]
impl NodeStreams for Echo {
    async fn exec(
        &self,
        _: &ContainerTarget,
        command: &[String],
        terminal: ProcessIo,
    ) -> Result<i32> {
        let ProcessIo {
            stdin,
            stdout,
            stderr,
            resizes: mut sizes,
            ..
        } = terminal;
        let stdout = stdout.unwrap();
        if command[0] == "size" {
            let size = sizes.recv().await.unwrap();
            stdout
                .send(format!("{}x{}", size.width, size.height).into())
                .await
                .unwrap();
            return Ok(0);
        }
        let mut stdin = stdin.unwrap();
        while let Some(bytes) = stdin.recv().await {
            stdout.send(bytes).await.unwrap();
        }
        stderr.unwrap().send("done".into()).await.unwrap();
        Ok(7)
    }

    async fn attach(&self, target: &ContainerTarget, _: ProcessIo) -> Result<i32> {
        Err(Error::not_found(format!(
            "no container {}",
            target.container
        )))
    }

    async fn logs(&self, _: &ContainerTarget, options: &LogOptions) -> Result<LogStream> {
        let tail = options.tail.unwrap_or(3) as usize;
        let lines = ["one\n", "two\n", "three\n"].into_iter().skip(3 - tail);
        let lines: Vec<Result<Bytes>> = lines.map(|line| Ok(Bytes::from(line))).collect();
        Ok(Box::pin(stream::iter(lines)))
    }

    async fn port_forward(&self, _: &Object, port: u16) -> Result<Box<dyn Connection>> {
        if port != 80 {
            return Err(Error::unavailable("connection refused"));
        }
        let (local, mut remote) = tokio::io::duplex(64);
        tokio::spawn(async move {
            let mut text = [0; 4];
            remote.read_exact(&mut text).await.unwrap();
            remote.write_all(b"pong").await.unwrap();
        });
        Ok(Box::new(local))
    }
}

#[async_trait]
impl Images for Echo {
    async fn authorize(&self, name: &str, worker: &str) -> Result<()> {
        self.check_need(&[name.to_owned()], worker).await
    }

    async fn check_need(&self, names: &[String], node: &str) -> Result<()> {
        if names == ["private"] {
            return Err(Error::denied(format!("not for {node}")));
        }
        Ok(())
    }

    async fn referral(&self, name: &str, caller: &str) -> Result<Option<String>> {
        Ok((name == "popular").then(|| format!("near-{caller}")))
    }

    async fn image(&self, name: &str, _: &[String]) -> Result<LogStream> {
        match name {
            "large" => Ok(Box::pin(stream::iter(
                (0..64).map(|_| Ok(vec![1; 1 << 20].into())),
            ))),
            _ => Err(Error::not_found(format!("no image {name}"))),
        }
    }
}

#[async_trait]
impl Withdrawals for Echo {
    async fn progress(&self, withdrawal: &Withdrawal) -> Result<Progress> {
        Ok(Progress {
            revision: withdrawal.revision,
            in_use: withdrawal.endpoints.clone(),
        })
    }

    async fn confirm(&self, withdrawal: Withdrawal) -> Result<()> {
        match withdrawal.revision {
            0 => Ok(()),
            _ => Err(Error::timeout("a node still uses the pod")),
        }
    }
}

struct FixedAddress(SocketAddr);

#[async_trait]
impl AddressResolver for FixedAddress {
    async fn resolve(&self, node: &str) -> Result<SocketAddr> {
        match node {
            "lost" => Err(Error::unavailable("the node's address is unknown")),
            _ => Ok(self.0),
        }
    }
}

/// Starts node `n1` and returns a manager's client, a worker's client and the stop signal.
async fn start_node() -> (NodeClient, NodeClient, watch::Sender<bool>) {
    let clock: Arc<dyn Clock> = Arc::new(SystemClock);
    let roots = Roots::generate("c1", clock.now()).unwrap();
    let trust = Arc::new(TrustStore::new(roots.trusted_roots()).unwrap());
    let certificate = |node: &str, role| {
        let identity = NodeIdentity::new("c1", node, role).unwrap();
        let names = vec![];
        let subject = Subject::Node { identity, names };
        let signer = roots.signer().unwrap();
        let issued = signer
            .issue(&subject, clock.now(), DEFAULT_NODE_VALIDITY)
            .unwrap();
        Arc::new(ReloadableCert::new(&issued.certificate, &issued.key).unwrap())
    };
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
    let address = listener.local_addr().unwrap();
    let tls = tls::server_config(
        certificate("n1", Role::Worker),
        trust.clone(),
        allow_all_peers(),
        ClientAuth::Required,
        &[PROTOCOL],
        clock.clone(),
    );
    let handler = AlpnHandler {
        protocols: &[PROTOCOL],
        tls: Arc::new(tls.unwrap()),
        handler: Arc::new(NodeServer {
            streams: Arc::new(Echo),
            images: Arc::new(Echo),
            usage: Arc::new(Echo),
            kubelet: Arc::new(|path| Box::pin(async { Ok(path) })),
            socket: "/nowhere".into(),
            references: None,
            withdrawals: Arc::new(Echo),
        }),
    };
    let stop = watch::Sender::new(false);
    tokio::spawn(port::serve(
        listener,
        vec![handler],
        stop.subscribe().into(),
    ));
    let client = |node: &str, role| {
        let client_certificate = Some(certificate(node, role));
        let tls = tls::client_config(
            client_certificate,
            trust.clone(),
            allow_all_peers(),
            &[PROTOCOL],
            clock.clone(),
        );
        NodeClient::new("c1", tls.unwrap(), Arc::new(FixedAddress(address)))
    };
    (
        client("m1", Role::Manager),
        client("w1", Role::Worker),
        stop,
    )
}

fn target(node: &str) -> ContainerTarget {
    let pod = json!({ "metadata": { "name": "web" }, "spec": { "nodeName": node } });
    ContainerTarget {
        pod: Object::from_value(pod).unwrap(),
        container: "main".to_owned(),
    }
}

#[tokio::test]
async fn exec_logs_and_port_forward_work_across_nodes() {
    let (client, _, _stop) = start_node().await;
    for path in ["metrics", "stats/summary"] {
        assert_eq!(client.kubelet("n1", path.into()).await.unwrap(), path);
    }
    let (input, stdin) = mpsc::channel(4);
    let (stdout, mut output) = mpsc::channel(4);
    let (stderr, mut errors) = mpsc::channel(4);
    let (size, sizes) = mpsc::channel(4);
    let terminal = ProcessIo {
        stdin: Some(stdin),
        stdout: Some(stdout),
        stderr: Some(stderr),
        resizes: sizes,
        tty: false,
    };
    let command = |name: &str| [name.to_owned()];
    let cat = command("cat");
    let container = target("n1");
    let exchange = async {
        input.send("hello".into()).await.unwrap();
        assert_eq!(output.recv().await.unwrap(), "hello");
        drop(input);
        assert_eq!(errors.recv().await.unwrap(), "done");
    };
    let (code, ()) = tokio::join!(client.exec(&container, &cat, terminal), exchange);
    assert_eq!(code.unwrap(), 7);
    drop(size);

    let (stdout, mut output) = mpsc::channel(4);
    let (size, sizes) = mpsc::channel(4);
    size.send(WindowSize {
        width: 80,
        height: 25,
    })
    .await
    .unwrap();
    let terminal = ProcessIo {
        stdin: None,
        stdout: Some(stdout),
        stderr: None,
        resizes: sizes,
        tty: true,
    };
    let exit_code = client.exec(&container, &command("size"), terminal).await;
    assert_eq!(exit_code.unwrap(), 0);
    assert_eq!(output.recv().await.unwrap(), "80x25");

    let options = LogOptions {
        tail: Some(2),
        ..LogOptions::default()
    };
    let log = client.logs(&container, &options).await.unwrap();
    let log: Vec<Bytes> = log.map(Result::unwrap).collect().await;
    assert_eq!(log.concat(), b"two\nthree\n");

    let mut port = client.port_forward(&container.pod, 80).await.unwrap();
    port.write_all(b"ping").await.unwrap();
    port.flush().await.unwrap();
    let mut text = [0; 4];
    port.read_exact(&mut text).await.unwrap();
    assert_eq!(&text, b"pong");
}

#[tokio::test]
async fn errors_keep_their_kind_and_cause() {
    let (manager, worker, _stop) = start_node().await;
    let refused = manager
        .port_forward(&target("n1").pod, 81)
        .await
        .err()
        .unwrap();
    assert_eq!(refused.kind(), Kind::Unavailable);
    let lost = manager
        .logs(&target("lost"), &LogOptions::default())
        .await
        .err()
        .unwrap();
    assert_eq!(
        lost.to_string(),
        "send request to node lost: the node's address is unknown"
    );
    let forbidden = worker
        .logs(&target("n1"), &LogOptions::default())
        .await
        .err()
        .unwrap();
    assert_eq!(
        forbidden.to_string(),
        "node w1 is not a manager and may not access pods"
    );
    let denied = worker.daemon("n1").await.err().unwrap();
    assert_eq!(denied.kind(), Kind::Denied);
    let absent = manager.daemon("n1").await.err().unwrap().to_string();
    assert!(absent.contains("connect to the node's daemon"), "{absent}");
    let private = worker.image("n1", "private", Vec::new()).await;
    assert_eq!(private.err().unwrap().kind(), orc_base::Kind::Denied);
    let missing = worker.image("n1", "nope", Vec::new()).await.err().unwrap();
    assert_eq!(missing.kind(), Kind::NotFound);
    for (name, expected) in [("popular", Some("near-w1")), ("large", None)] {
        assert_eq!(
            worker.image_referral("n1", name).await.unwrap().as_deref(),
            expected
        );
    }
    let mut image = worker.image("n1", "large", Vec::new()).await.unwrap();
    let mut bytes = 0;
    while let Some(chunk) = image.next().await {
        bytes += chunk.unwrap().len();
    }
    assert_eq!(bytes, 64 << 20);
}

#[tokio::test]
async fn workers_wait_for_withdrawals_and_managers_query_them() {
    let (manager, worker, _stop) = start_node().await;
    let at = |revision| Withdrawal {
        revision,
        ..Withdrawal::default()
    };
    worker.confirm_withdrawal("n1", &at(0)).await.unwrap();
    let late = worker.confirm_withdrawal("n1", &at(1)).await.unwrap_err();
    assert_eq!(late.kind(), Kind::Timeout);
    let denied = worker.withdrawal_progress("n1").await.err().unwrap();
    assert_eq!(denied.kind(), Kind::Denied);
    let mut connection = manager.withdrawal_progress("n1").await.unwrap();
    for revision in [1, 2] {
        let progress = connection.query(&at(revision)).await.unwrap();
        assert_eq!(progress.revision, revision);
    }
}
