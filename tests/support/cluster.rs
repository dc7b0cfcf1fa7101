//! A test cluster: an `orc lab` of several nodes on an isolated host.
//!
//! Tests that do not disrupt the cluster share one: `static CLUSTER: SharedCluster =
//! SharedCluster::new("name", 3, 2)`. It is created on first use, and removed after an idle period or when
//! the test process exits for any reason.
//!
//! Tests that inject faults create their own with [`Cluster::new`].

use std::io::Write as _;
use std::path::Path;
use std::process::{ChildStdin, Stdio};
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::Duration;

use crate::support::lab::{CommandOutput, Lab};
use crate::support::panics;

/// The image that a new [`Cluster`] has on its first node only.
pub(crate) const BUSYBOX: &str = "example/busybox:1";

/// A cluster whose nodes are named `n1`, `n2`, …, managers first. It is removed on drop.
pub(crate) struct Cluster {
    host: Lab,
    node_count: usize,
}

impl Cluster {
    /// Creates a cluster and waits until all nodes are ready. `test` becomes part of its name.
    pub(crate) fn new(test: &str, managers: usize, workers: usize) -> Self {
        Self::with_binary("orc", test, managers, workers)
    }

    /// Like [`Self::new`], but the nodes run the binary `orc`, for example an earlier release.
    pub(crate) fn with_binary(orc: &str, test: &str, managers: usize, workers: usize) -> Self {
        let host = Lab::new(test);
        let line = format!("lab create --managers {managers} --workers {workers}");
        host.exec([orc].into_iter().chain(line.split(' '))).ok();
        Self::prepare(host, managers + workers)
    }

    /// Creates a cluster with `orc swarm init` and these flags. `$NET` in them expands to the first three
    /// octets of the nodes' addresses.
    pub(crate) fn with_flags(test: &str, managers: usize, workers: usize, flags: &str) -> Self {
        let host = Lab::new(test);
        let node_count = managers + workers;
        host.script(&format!(
            r#"orc lab create --no-cluster --managers {managers} --workers {workers}
            first=$(orc lab exec n1 -- ip -4 -o address show dev eth0 | awk -F'[ /]+' '{{print $4}}'); NET=${{first%.*}}
            orc lab exec n1 -- orc swarm init --name n1 {flags}
            for n in $(seq 2 {node_count}); do
                role=worker; [ $n -gt {managers} ] || role=manager
                token=$(orc lab exec n1 -- orc swarm join-token -q $role)
                orc lab exec n$n -- orc swarm join --name n$n --token $token $first
            done"#
        ));
        Self::prepare(host, node_count)
    }

    /// Gives each node the CPU weight of one process. Otherwise all of them together have that of one, and
    /// starve beside other tests.
    fn prepare(host: Lab, node_count: usize) -> Self {
        let parent = host.cgroup_parent();
        for (file, default) in [
            (format!("/sys/fs/cgroup{parent}/cpu.weight"), 100),
            (format!("/sys/fs/cgroup/cpu{parent}/cpu.shares"), 1024),
        ] {
            if Path::new(&file).exists() {
                std::fs::write(file, (node_count * default).to_string()).expect("set the weight");
            }
        }
        let cluster = Self { host, node_count };
        cluster.import("n1");
        cluster
    }

    /// The host that runs the lab. Use it to inject faults, e.g. `host().orc_line("lab kill n1")`.
    pub(crate) fn host(&self) -> &Lab {
        &self.host
    }

    /// Returns the names of all nodes.
    pub(crate) fn node_names(&self) -> Vec<String> {
        (1..=self.node_count)
            .map(|number| format!("n{number}"))
            .collect()
    }

    /// Runs a command on a node, in the host's directory and with the host's file system.
    pub(crate) fn run_on<S: AsRef<str>>(
        &self,
        node: &str,
        args: impl IntoIterator<Item = S>,
    ) -> CommandOutput {
        let args = args.into_iter().map(|word| word.as_ref().to_owned());
        let exec = ["lab", "exec", node, "--"].map(str::to_owned);
        self.host.orc(exec.into_iter().chain(args))
    }

    /// Runs a command line on a node. It is split at whitespace, without quoting.
    pub(crate) fn run_line_on(&self, node: &str, line: &str) -> CommandOutput {
        self.run_on(node, line.split_whitespace())
    }

    /// Runs a command line such as `docker service ls` on the first node. It is split at whitespace, without
    /// quoting.
    pub(crate) fn run_line(&self, line: &str) -> CommandOutput {
        self.run_on("n1", line.split_whitespace())
    }

    /// Runs the real `kubectl` on the first node. The arguments are split at whitespace, without quoting.
    pub(crate) fn kubectl(&self, line: &str) -> CommandOutput {
        self.run_on("n1", ["kubectl"].into_iter().chain(line.split_whitespace()))
    }

    /// Runs a shell script on the first node.
    pub(crate) fn sh(&self, script: &str) -> CommandOutput {
        let mut output = self.run_on("n1", ["sh", "-c", script]);
        output.line = script.to_owned();
        output
    }

    /// Writes a file to the host's directory, which all nodes share.
    pub(crate) fn write_file(&self, name: &str, text: &str) {
        std::fs::write(self.host.path().join(name), text).expect("write the file");
    }

    /// Imports [`BUSYBOX`] on a node.
    pub(crate) fn import(&self, node: &str) {
        self.import_as(node, "busybox", BUSYBOX);
    }

    /// Imports `target/images/<archive>.tar` as an image on a node.
    pub(crate) fn import_as(&self, node: &str, archive: &str, reference: &str) {
        let root = Path::new(crate::REPOSITORY);
        let changes = root.join(format!("images/{archive}.changes"));
        let changes = std::fs::read_to_string(changes);
        let archive = root.join(format!("target/images/{archive}.tar"));
        let mut args = vec!["orc".to_owned(), "import".to_owned()];
        for change in changes.expect("read the image's .changes file").lines() {
            args.extend(["--change".to_owned(), change.to_owned()]);
        }
        args.extend([archive.display().to_string(), reference.to_owned()]);
        self.run_on(node, args).ok();
    }

    /// Returns the last lines of every node's daemon log.
    fn log_tails(&self) -> String {
        let mut text = String::new();
        for node in self.node_names() {
            let log = format!("labs/lab/nodes/{node}/data/daemon.log");
            let log = std::fs::read_to_string(self.host.data_root().join(log)).unwrap_or_default();
            let lines: Vec<&str> = log.lines().collect();
            let last = &lines[lines.len().saturating_sub(15)..];
            text += &format!("--- the log of {node} ends with:\n{}\n", last.join("\n"));
        }
        text
    }
}

/// A cluster shared by tests that do not disrupt it. Each test should use its own namespace.
pub(crate) struct SharedCluster {
    test: &'static str,
    managers: usize,
    workers: usize,
    current: Mutex<Weak<RunningCluster>>,
}

/// How long an unused shared cluster is kept for the next test. It is short, because an idle cluster slows
/// other tests down.
const IDLE_TIMEOUT: Duration = Duration::from_secs(5);

struct RunningCluster {
    cluster: Cluster,
    cleanup_process: ChildStdin,
}

/// Keeps a shared cluster alive during a test. If the test fails, it prints the daemons' logs.
pub(crate) struct ClusterGuard(Arc<RunningCluster>);

impl SharedCluster {
    /// Does not create the cluster yet.
    pub(crate) const fn new(test: &'static str, managers: usize, workers: usize) -> Self {
        Self {
            test,
            managers,
            workers,
            current: Mutex::new(Weak::new()),
        }
    }

    /// Returns the cluster, creating it if none is running.
    pub(crate) fn get(&self) -> ClusterGuard {
        super::timing::start();
        let mut current = self.current.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(running) = current.upgrade() {
            return ClusterGuard(running);
        }
        let cluster = Cluster::new(self.test, self.managers, self.workers);
        // No node fails in a shared cluster, but a loaded host can delay heartbeats.
        let slow_heartbeat = "docker swarm update --dispatcher-heartbeat 10s";
        cluster.run_line(slow_heartbeat).ok();
        let running = Arc::new(RunningCluster {
            cleanup_process: spawn_cleanup_process(&cluster.host),
            cluster,
        });
        *current = Arc::downgrade(&running);
        ClusterGuard(running)
    }
}

impl std::ops::Deref for ClusterGuard {
    type Target = Cluster;

    fn deref(&self) -> &Cluster {
        &self.0.cluster
    }
}

impl Drop for ClusterGuard {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("{}", self.0.cluster.log_tails());
        }
        let running = Arc::clone(&self.0);
        std::thread::spawn(move || {
            std::thread::sleep(IDLE_TIMEOUT);
            drop(running);
        });
        panics::assert_none(&panics::find(&self.host().data_root()));
    }
}

impl Drop for RunningCluster {
    /// Tells the cleanup process that the cluster is being removed normally.
    fn drop(&mut self) {
        let _ = self.cleanup_process.write_all(b"nothing to do\n");
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("{}", self.log_tails());
        }
    }
}

/// Spawns a process that removes the host if the test process exits while a shared cluster is still alive, in
/// which case no destructor runs. The process cleans up when the returned pipe is closed, unless a line was
/// written to it first.
fn spawn_cleanup_process(host: &Lab) -> ChildStdin {
    use std::os::unix::process::CommandExt;
    let script = format!(
        "read line && exit; orc lab rm --all; orc daemon stop; cd /; rm -rf {}; ip netns delete {}",
        host.path().display(),
        host.namespace()
    );
    let child = host
        .command(["sh", "-c", &script])
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .process_group(0)
        .spawn();
    child
        .expect("spawn the cleanup shell")
        .stdin
        .take()
        .expect("stdin is piped")
}
