//! Test harness: an API server, and helpers that run kubectl against it.

use std::collections::HashMap;
use std::future::Future;
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use orc_apiserver::auth::authenticator::Authenticator;
use orc_apiserver::auth::jwt::Keys;
use orc_apiserver::port::{self, AlpnHandler};
use orc_apiserver::server::kubeconfig;
use orc_apiserver::server::listen;
use orc_apiserver::server::service::Service;
use orc_apiserver::server::state::ServerDeps;
use orc_apiserver::{LocalObjects, Settings};
use orc_base::clock::SystemClock;
use orc_base::{Clock, Error, Result, Time};
use orc_kube::kinds::{NAMESPACE, SERVICE_ACCOUNT};
use orc_kube::pki::ca::{DEFAULT_NODE_VALIDITY, IssuedCertificate};
use orc_kube::pki::identity::{AltName, NodeIdentity, Role, Subject};
use orc_kube::pki::reloadable::ReloadableCert;
use orc_kube::pki::rotation::Roots;
use orc_kube::pki::tls::{self, ClientAuth};
use orc_kube::pki::trust::{TrustStore, allow_all_peers};
use orc_kube::streams::{
    Connection, ContainerTarget, LogOptions, LogStream, NodeStreams, ProcessIo,
};
use orc_kube::{Object, Objects, Scope, WriteOptions};
use orc_store::{Limits, MemoryStore};
use parking_lot::Mutex;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;
use tokio::sync::watch;

/// Set in the child process, to the path of a file that it creates once the test has passed.
const IN_NAMESPACE_ENV: &str = "ORC_KUBE_TEST_INSIDE";
pub(crate) const PORT: u16 = 6443;
/// A watch history small enough for a test to overflow.
const LIMITS: Limits = Limits {
    events: 100,
    bytes: 64 << 20,
};

/// Runs `test` in its own network namespace by re-executing the test binary under `unshare`. Must be
/// called on the test's own thread, which libtest names after the test.
pub(crate) fn run_isolated<F: Future<Output = ()>>(test: impl FnOnce(Arc<Cluster>) -> F) {
    let Some(marker) = std::env::var_os(IN_NAMESPACE_ENV) else {
        let thread = std::thread::current();
        let name = thread.name().unwrap();
        let directory = tempfile::tempdir().unwrap();
        let marker = directory.path().join("passed");
        let program = std::env::current_exe().unwrap();
        let status = std::process::Command::new("timeout")
            .args(["120", "unshare", "--net"])
            .arg(program)
            .args(["--exact", name, "--nocapture", "--test-threads=1"])
            .env(IN_NAMESPACE_ENV, &marker)
            .status()
            .unwrap();
        assert!(status.success(), "{name}: {status}");
        // libtest also succeeds when the filter matches no test.
        assert!(marker.exists(), "{name}: the child did not run the test");
        return;
    };
    let up = std::process::Command::new("ip")
        .args(["link", "set", "lo", "up"])
        .status()
        .unwrap();
    assert!(up.success());
    let runtime = tokio::runtime::Runtime::new().unwrap();
    runtime.block_on(async {
        let cluster = Cluster::start().await;
        test(cluster.clone()).await;
        cluster.stop.send_replace(true);
    });
    std::fs::write(marker, "").unwrap();
}

/// A running API server and the kubeconfigs of its clients.
pub(crate) struct Cluster {
    pub(crate) objects: Arc<LocalObjects>,
    /// The audit lines written so far.
    pub(crate) audit: Arc<Mutex<Vec<String>>>,
    roots: Roots,
    directory: tempfile::TempDir,
    stop: watch::Sender<bool>,
}

#[derive(Debug)]
pub(crate) struct CommandOutput {
    pub(crate) code: i32,
    pub(crate) stdout: String,
    pub(crate) stderr: String,
}

impl Cluster {
    async fn start() -> Arc<Self> {
        let clock: Arc<dyn Clock> = Arc::new(SystemClock);
        let store = Arc::new(MemoryStore::new(LIMITS));
        let settings = Settings {
            bookmark_interval: Duration::from_secs(1),
            ..Settings::default()
        };
        let objects = Arc::new(LocalObjects::new(store, clock.clone(), settings));
        let roots = Roots::generate("test", clock.now()).unwrap();
        let keys = Keys::load([Keys::generate().unwrap().as_slice()]).unwrap();
        let audit = Arc::new(Mutex::new(Vec::new()));
        let lines = audit.clone();
        let service = Service::new(ServerDeps {
            objects: objects.clone(),
            authenticator: Authenticator::new(
                objects.clone(),
                keys,
                allow_all_peers(),
                clock.clone(),
            ),
            node_streams: Arc::new(FakeNode),
            usage: Arc::new(FakeNode),
            aggregator: orc_apiserver::aggregation::Aggregator::new(objects.clone(), None),
            clock: clock.clone(),
            audit: Box::new(move |line| lines.lock().push(line.to_string())),
            ready: Box::new(|| Ok(())),
            metrics: Arc::new(|| orc_base::metrics::encode(orc_apiserver::metrics::METRICS)),
            kubelets: Box::new(|_, _| Box::pin(async { Ok("up 1\n".to_owned()) })),
            max_watches: 1000,
        });
        let identity = NodeIdentity::new("test", "m1", Role::Manager).unwrap();
        let names = vec![AltName::Address([127, 0, 0, 1].into())];
        let server = Subject::Node { identity, names };
        let signer = roots.signer().unwrap();
        let issued = signer
            .issue(&server, clock.now(), DEFAULT_NODE_VALIDITY)
            .unwrap();
        let chain = issued.certificate.clone() + &roots.chain().concat();
        let certificate = Arc::new(ReloadableCert::new(&chain, &issued.key).unwrap());
        let trust = Arc::new(TrustStore::new(roots.trusted_roots()).unwrap());
        let accepted = ClientAuth::Optional;
        let tls = tls::server_config(
            certificate,
            trust,
            allow_all_peers(),
            accepted,
            tls::API_PROTOCOLS,
            clock,
        );
        let listener = TcpListener::bind(("127.0.0.1", PORT)).await.unwrap();
        let stop = watch::Sender::new(false);
        let handler = AlpnHandler {
            protocols: tls::API_PROTOCOLS,
            tls: Arc::new(tls.unwrap()),
            handler: Arc::new(listen::Api(service)),
        };
        let serving = port::serve(listener, vec![handler], stop.subscribe().into());
        tokio::spawn(serving);
        let cluster = Arc::new(Self {
            objects,
            audit,
            roots,
            directory: tempfile::tempdir().unwrap(),
            stop,
        });
        cluster.write_user_kubeconfig("admin", "system:masters");
        cluster.create_namespace("default").await;
        cluster
    }

    /// Also creates the default service account, as a cluster's controllers would.
    pub(crate) async fn create_namespace(&self, name: &str) {
        let options = WriteOptions::by("test");
        let scope = Scope::all(&NAMESPACE);
        let object = Object::new("v1", "Namespace", "", name);
        self.objects.create(&scope, object, &options).await.unwrap();
        let scope = Scope::namespaced(&SERVICE_ACCOUNT, name);
        let object = Object::new("v1", "ServiceAccount", name, "default");
        self.objects.create(&scope, object, &options).await.unwrap();
    }

    /// Issues a certificate for `subject`.
    pub(crate) fn certificate(&self, subject: &Subject) -> Arc<ReloadableCert> {
        let issued = self.issue(subject, SystemClock.now());
        Arc::new(ReloadableCert::new(&issued.certificate, &issued.key).unwrap())
    }

    /// The certificate is valid for [`DEFAULT_NODE_VALIDITY`] from `now`.
    pub(crate) fn issue(&self, subject: &Subject, now: Time) -> IssuedCertificate {
        let signer = self.roots.signer().unwrap();
        signer.issue(subject, now, DEFAULT_NODE_VALIDITY).unwrap()
    }

    pub(crate) fn trust(&self) -> Arc<TrustStore> {
        Arc::new(TrustStore::new(self.roots.trusted_roots()).unwrap())
    }

    /// Writes the kubeconfig `name` for a user of that name in `group`.
    fn write_user_kubeconfig(&self, name: &str, group: &str) {
        self.write_subject_kubeconfig(
            name,
            &Subject::User {
                name: name.to_owned(),
                groups: vec![group.to_owned()],
            },
        );
    }

    /// Writes the kubeconfig `name` with a certificate for `subject`.
    pub(crate) fn write_subject_kubeconfig(&self, name: &str, subject: &Subject) {
        self.write_kubeconfig(name, &self.issue(subject, SystemClock.now()));
    }

    fn write_kubeconfig(&self, name: &str, issued: &IssuedCertificate) {
        let url = format!("https://127.0.0.1:{PORT}");
        let roots = self.roots.trusted_roots().concat();
        let config = kubeconfig::render(name, &url, &roots, issued);
        std::fs::write(self.directory.path().join(name), config.to_string()).unwrap();
    }

    /// Writes the kubeconfig `name` with a bearer token.
    pub(crate) fn write_token_kubeconfig(&self, name: &str, token: &str) {
        let no_certificate = IssuedCertificate {
            certificate: String::new(),
            key: String::new(),
        };
        let url = format!("https://127.0.0.1:{PORT}");
        let roots = self.roots.trusted_roots().concat();
        let mut config = kubeconfig::render(name, &url, &roots, &no_certificate);
        config["users"][0]["user"] = serde_json::json!({ "token": token });
        std::fs::write(self.directory.path().join(name), config.to_string()).unwrap();
    }

    /// Runs kubectl as the administrator.
    pub(crate) async fn kubectl(&self, arguments: &str) -> CommandOutput {
        self.run_as("admin", arguments, "").await
    }

    /// Runs kubectl with whitespace-separated arguments and `input` on stdin.
    pub(crate) async fn run_as(&self, user: &str, arguments: &str, input: &str) -> CommandOutput {
        let args: Vec<&str> = arguments.split_whitespace().collect();
        self.run(user, &args, input).await
    }

    pub(crate) async fn run(&self, user: &str, arguments: &[&str], input: &str) -> CommandOutput {
        let mut child = self.command(user, arguments).spawn().unwrap();
        let mut stdin = child.stdin.take().unwrap();
        let input = input.to_owned();
        let stdin_writer = tokio::spawn(async move {
            // The write fails if the process exits without reading stdin.
            let _ = stdin.write_all(input.as_bytes()).await;
        });
        let timeout = Duration::from_secs(30);
        let output = tokio::time::timeout(timeout, child.wait_with_output()).await;
        let output = output.unwrap_or_else(|_| panic!("kubectl {arguments:?} timed out"));
        stdin_writer.await.unwrap();
        let output = output.unwrap();
        let text = |bytes: Vec<u8>| String::from_utf8(bytes).unwrap();
        CommandOutput {
            code: output.status.code().unwrap_or(-1),
            stdout: text(output.stdout),
            stderr: text(output.stderr),
        }
    }

    /// A kubectl command that is killed on drop.
    pub(crate) fn command(&self, user: &str, arguments: &[&str]) -> tokio::process::Command {
        self.client_command("kubectl", user, arguments)
    }

    /// A command whose environment points kubectl at the server. It is killed on drop.
    pub(crate) fn client_command(
        &self,
        program: &str,
        user: &str,
        arguments: &[&str],
    ) -> tokio::process::Command {
        let mut command = tokio::process::Command::new(program);
        command
            .args(arguments)
            .env("KUBECONFIG", self.directory.path().join(user))
            .env("HOME", self.directory.path())
            .env("KUBECACHEDIR", self.directory.path().join("cache"))
            .env("TMPDIR", self.directory.path())
            // Garbage collection is a quarter of the CPU time of a command.
            .env("GOGC", "1000")
            .env("EDITOR", "sed -i 's/replicas: 1/replicas: 4/'")
            .kill_on_drop(true)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        command
    }

    /// Runs kubectl as the administrator, asserts success and returns stdout.
    pub(crate) async fn ok(&self, arguments: &str) -> String {
        self.ok_with_stdin(arguments, "").await
    }

    /// Like `ok`, with `input` on stdin.
    pub(crate) async fn ok_with_stdin(&self, arguments: &str, input: &str) -> String {
        let output = self.run_as("admin", arguments, input).await;
        assert_eq!(output.code, 0, "kubectl {arguments}: {output:?}");
        output.stdout
    }

    /// Runs kubectl as the administrator, asserts failure and returns stderr.
    pub(crate) async fn fails(&self, arguments: &str, input: &str) -> String {
        let output = self.run_as("admin", arguments, input).await;
        assert_ne!(output.code, 0, "kubectl {arguments}: {output:?}");
        output.stderr
    }
}

/// A fake agent whose pods support the commands `echo`, `cat`, `size` and `fail`.
pub(crate) struct FakeNode;

#[async_trait]
impl orc_kube::usage::UsageSource for FakeNode {
    async fn usage(&self, _: &str) -> Result<orc_kube::usage::NodeUsage> {
        Ok(Default::default())
    }
}

#[async_trait]
impl NodeStreams for FakeNode {
    async fn exec(
        &self,
        _: &ContainerTarget,
        command: &[String],
        terminal: ProcessIo,
    ) -> Result<i32> {
        let write = async |to: &Option<tokio::sync::mpsc::Sender<Bytes>>, text: String| {
            if let Some(to) = to {
                let _ = to.send(text.into()).await;
            }
        };
        let args: Vec<&str> = command.iter().map(String::as_str).collect();
        match &args[..] {
            ["echo", rest @ ..] => {
                write(&terminal.stdout, format!("{}\n", rest.join(" "))).await;
                Ok(0)
            }
            ["cat"] => {
                let mut stdin = terminal.stdin.expect("cat needs stdin");
                while let Some(bytes) = stdin.recv().await {
                    write(
                        &terminal.stdout,
                        String::from_utf8_lossy(&bytes).into_owned(),
                    )
                    .await;
                }
                Ok(0)
            }
            ["size"] if terminal.tty => {
                let mut sizes = terminal.resizes;
                let size = sizes.recv().await.expect("kubectl sent no terminal size");
                let text = format!("terminal of {} x {}\r\n", size.width, size.height);
                write(&terminal.stdout, text).await;
                Ok(0)
            }
            ["fail"] => {
                write(&terminal.stderr, "it failed\n".to_owned()).await;
                Ok(7)
            }
            _ => Err(Error::not_found(format!("no program {args:?}"))),
        }
    }

    async fn attach(&self, target: &ContainerTarget, terminal: ProcessIo) -> Result<i32> {
        let hello = ["echo", "attached"].map(str::to_owned);
        self.exec(target, &hello, terminal).await
    }

    async fn logs(&self, target: &ContainerTarget, options: &LogOptions) -> Result<LogStream> {
        let lines = HashMap::from([("one", "first line\nsecond line\n")]);
        let text = *lines
            .get(target.container.as_str())
            .ok_or_else(|| Error::not_found("the container has not run"))?;
        let lines: Vec<&str> = text.lines().collect();
        let tail = usize::try_from(options.tail.unwrap_or(u64::MAX)).unwrap_or(usize::MAX);
        let from = lines.len().saturating_sub(tail);
        let lines: Vec<_> = lines[from..]
            .iter()
            .map(|line| Ok(Bytes::from(format!("{line}\n"))))
            .collect();
        Ok(Box::pin(futures_util::stream::iter(lines)))
    }

    async fn port_forward(&self, _: &Object, port: u16) -> Result<Box<dyn Connection>> {
        if port != 80 {
            return Err(Error::unavailable("connection refused"));
        }
        let (local, mut remote) = tokio::io::duplex(1024);
        tokio::spawn(async move {
            let mut text = vec![0; 1024];
            let length = remote.read(&mut text).await.unwrap();
            remote.write_all(b"you said ").await.unwrap();
            remote.write_all(&text[..length]).await.unwrap();
        });
        Ok(Box::new(local))
    }
}
