//! An isolated host for one test.
//!
//! The host is a network namespace, created with `ip netns`, with its own data root, run root and cgroup
//! parent. Commands run inside it. Dropping it stops the daemon, kills the remaining processes by PID and
//! removes everything, even if the test panics. It fails the test if a daemon has panicked.

use std::collections::BTreeSet;
use std::os::unix::fs::MetadataExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use crate::support::leaks::Snapshot;
use crate::support::panics;

const COMMAND_TIMEOUT: Duration = Duration::from_secs(120);

/// An isolated host that runs orc.
pub(crate) struct Lab {
    directory: tempfile::TempDir,
    name: String,
}

/// The exit code and output of a finished command.
#[derive(Debug)]
pub(crate) struct CommandOutput {
    /// The command line, for failure messages.
    pub(crate) line: String,
    /// The exit code, or 128 plus the signal number if it was killed.
    pub(crate) code: i32,
    pub(crate) stdout: String,
    pub(crate) stderr: String,
}

impl Lab {
    /// Creates a host with no images. `test` becomes part of its name.
    pub(crate) fn new(test: &str) -> Self {
        super::timing::start();
        let directory = tempfile::Builder::new()
            .prefix("orc-lab-")
            .tempdir()
            .expect("find or create the directory");
        let suffix = directory
            .path()
            .file_name()
            .expect("the path has no file name")
            .to_string_lossy();
        let name = format!("orc-{test}-{}", suffix.trim_start_matches("orc-lab-"));
        let lab = Self { directory, name };
        run(Command::new("ip").args(["netns", "add", &lab.name])).ok();
        lab.configure("{}");
        lab.exec(["ip", "link", "set", "lo", "up"]).ok();
        lab
    }

    /// Creates a host with the busybox image as `example/busybox:1`.
    pub(crate) fn with_busybox(test: &str) -> Self {
        let lab = Self::new(test);
        lab.import("busybox", "example/busybox:1");
        lab
    }

    /// Writes the daemon's configuration file, which the next daemon reads.
    pub(crate) fn configure(&self, json: &str) {
        std::fs::write(self.path().join("daemon.json"), json).expect("write the file");
    }

    /// The test's temporary directory.
    pub(crate) fn path(&self) -> &Path {
        self.directory.path()
    }

    /// The name of the host's network namespace.
    pub(crate) fn namespace(&self) -> &str {
        &self.name
    }

    /// The daemon's directory for persistent data.
    pub(crate) fn data_root(&self) -> PathBuf {
        self.path().join("data")
    }

    /// The daemon's directory for state that does not survive a reboot.
    pub(crate) fn run_root(&self) -> PathBuf {
        self.path().join("run")
    }

    /// The parent cgroup of the containers.
    pub(crate) fn cgroup_parent(&self) -> String {
        format!("/{}", self.name)
    }

    /// Builds a command that runs on this host.
    pub(crate) fn command<S: AsRef<str>>(&self, args: impl IntoIterator<Item = S>) -> Command {
        // Use `nsenter`, because `ip netns exec` gives each command its own mount namespace. The path is
        // absolute because, with a relative name and a changed `PATH`, `Command` would fork this large
        // process instead of spawning.
        let mut command = Command::new("/usr/bin/nsenter");
        command
            .arg(format!("--net=/run/netns/{}", self.name))
            // A shell's background jobs inherit SIGINT and SIGQUIT as ignored, so reset them.
            .args(["--", "env", "--default-signal=INT,QUIT"]);
        command.args(args.into_iter().map(|arg| arg.as_ref().to_owned()));
        let orc = crate::orc_binary();
        let orc = orc.parent().expect("find or create the directory");
        let path = format!(
            "{}:{}",
            orc.display(),
            std::env::var("PATH").unwrap_or_default()
        );
        command
            .env("PATH", path)
            .env("ORC_CONFIG_FILE", self.path().join("daemon.json"))
            .env("ORC_DATA_ROOT", self.data_root())
            .env("ORC_RUN_ROOT", self.run_root())
            .env("ORC_CGROUP_PARENT", self.cgroup_parent())
            .env(
                "DOCKER_HOST",
                format!("unix://{}", self.run_root().join("orc.sock").display()),
            )
            .env("DOCKER_CONFIG", self.path().join("docker-config"))
            .env("XDG_CONFIG_HOME", self.path().join("user-config"))
            .env("XDG_CACHE_HOME", self.path().join("user-cache"))
            // Garbage collection is a quarter of the CPU time of a `kubectl` or `docker` command.
            .env("GOGC", "1000")
            .env_remove("RUST_BACKTRACE")
            .env_remove("REGISTRY")
            .current_dir(self.path())
            .stdin(Stdio::null());
        // The test machine's proxy is not reachable from a lab.
        for name in ["http_proxy", "https_proxy", "all_proxy", "no_proxy"] {
            command.env_remove(name).env_remove(name.to_uppercase());
        }
        command
    }

    /// Runs a command on this host and waits for it.
    pub(crate) fn exec<S: AsRef<str>>(&self, args: impl IntoIterator<Item = S>) -> CommandOutput {
        run(&mut self.command(args))
    }

    /// Runs `orc` on this host.
    pub(crate) fn orc<S: AsRef<str>>(&self, args: impl IntoIterator<Item = S>) -> CommandOutput {
        self.exec(
            std::iter::once("orc".to_owned())
                .chain(args.into_iter().map(|arg| arg.as_ref().to_owned())),
        )
    }

    /// Runs `orc` with arguments that are split at whitespace, without quoting.
    pub(crate) fn orc_line(&self, line: &str) -> CommandOutput {
        self.orc(line.split_whitespace())
    }

    /// Runs the unmodified `docker` client against this host.
    pub(crate) fn docker(&self, line: &str) -> CommandOutput {
        self.exec(std::iter::once("docker").chain(line.split_whitespace()))
    }

    /// Runs a shell script in `directory` on this host. Its `orc` is from the directory `ORC_CLIENT`, if that is set.
    pub(crate) fn sh(&self, directory: &Path, script: &str) -> CommandOutput {
        let full_script = format!("PATH=${{ORC_CLIENT:+$ORC_CLIENT:}}$PATH; {script}");
        let mut output = run(self
            .command(["sh", "-c", &full_script])
            .current_dir(directory));
        output.line = script.to_owned();
        output
    }

    /// Runs a script in this host's directory, in which every command must succeed. Returns its output.
    #[track_caller]
    pub(crate) fn script(&self, script: &str) -> String {
        self.sh(self.path(), &format!("set -e\n{script}")).ok()
    }

    /// Waits until a script succeeds.
    #[track_caller]
    pub(crate) fn eventually(&self, script: &str) {
        wait_until(script, || {
            (self.sh(self.path(), script).code == 0).then_some(())
        });
    }

    /// Spawns a command on this host with piped output. Stop it with [`Child::kill`], or it is killed when
    /// the lab is dropped.
    pub(crate) fn spawn<S: AsRef<str>>(&self, args: impl IntoIterator<Item = S>) -> Child {
        self.command(args)
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .process_group(0)
            .spawn()
            .expect("spawn the command")
    }

    /// Imports `target/images/<archive>.tar` as an image.
    pub(crate) fn import(&self, archive: &str, reference: &str) {
        let root = Path::new(crate::REPOSITORY);
        let changes = std::fs::read_to_string(root.join(format!("images/{archive}.changes")))
            .expect("read the image's .changes file");
        let tar = root.join(format!("target/images/{archive}.tar"));
        assert!(
            tar.exists(),
            "{} is missing: run `make images` first",
            tar.display()
        );
        let mut args = vec!["import".to_owned()];
        for change in changes.lines() {
            args.extend(["--change".to_owned(), change.to_owned()]);
        }
        args.extend([tar.display().to_string(), reference.to_owned()]);
        self.orc(args).ok();
    }

    /// Creates a project directory with this Compose file.
    pub(crate) fn project(&self, name: &str, compose: &str) -> PathBuf {
        let directory = self.path().join(name);
        std::fs::create_dir_all(&directory).expect("find or create the directory");
        std::fs::write(directory.join("compose.yaml"), compose).expect("write the file");
        directory
    }

    pub(crate) fn daemon_pid(&self) -> i32 {
        let text = std::fs::read_to_string(self.run_root().join("orc.lock"))
            .expect("read the daemon's lock file");
        text.trim().parse().expect("parse the daemon's PID")
    }

    /// Records the host's current resources, to check for leaks later.
    pub(crate) fn snapshot(&self) -> Snapshot {
        Snapshot::take(self)
    }

    /// Fetches a URL with curl from this host.
    pub(crate) fn http(&self, url: &str) -> CommandOutput {
        self.exec(["curl", "-sS", "--max-time", "5", url])
    }

    /// Returns the PIDs in this host's network namespace: the daemon, shims and processes that the test
    /// started.
    pub(crate) fn processes(&self) -> Vec<i32> {
        let Ok(namespace) = std::fs::metadata(format!("/run/netns/{}", self.name)) else {
            return Vec::new();
        };
        processes()
            .into_iter()
            .filter(|pid| {
                std::fs::metadata(format!("/proc/{pid}/ns/net"))
                    .is_ok_and(|own| own.ino() == namespace.ino())
            })
            .collect()
    }

    /// All cgroups of this host's containers, in every hierarchy.
    pub(crate) fn cgroups(&self) -> Vec<PathBuf> {
        let mut found = Vec::new();
        let hierarchies = std::fs::read_dir("/sys/fs/cgroup")
            .into_iter()
            .flatten()
            .flatten();
        let roots = hierarchies
            .map(|entry| entry.path())
            .chain([PathBuf::from("/sys/fs/cgroup")]);
        for root in roots {
            let mut pending = vec![root.join(self.name.as_str())];
            while let Some(directory) = pending.pop() {
                let Ok(entries) = std::fs::read_dir(&directory) else {
                    continue;
                };
                found.push(directory);
                pending.extend(
                    entries
                        .flatten()
                        .filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()))
                        .map(|entry| entry.path()),
                );
            }
        }
        found
    }

    fn kill_all(&self) {
        let mut pids: BTreeSet<i32> = self.processes().into_iter().collect();
        for cgroup in self.cgroups() {
            let procs = std::fs::read_to_string(cgroup.join("cgroup.procs")).unwrap_or_default();
            pids.extend(procs.lines().filter_map(|pid| pid.parse::<i32>().ok()));
        }
        for pid in pids.into_iter().filter(|pid| *pid > 1) {
            let _ = Command::new("kill")
                .args(["-9", &pid.to_string()])
                .stderr(Stdio::null())
                .status();
        }
    }

    fn unmount_all(&self) {
        let lab_path = self.path().display().to_string();
        let mounts = std::fs::read_to_string("/proc/self/mounts").unwrap_or_default();
        let targets = mounts.lines().filter_map(|line| line.split(' ').nth(1));
        for target in targets
            .filter(|target| target.starts_with(&lab_path))
            .collect::<Vec<_>>()
            .into_iter()
            .rev()
        {
            let _ = Command::new("umount").args(["-l", target]).status();
        }
    }
}

impl Drop for Lab {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let log =
                std::fs::read_to_string(self.data_root().join("daemon.log")).unwrap_or_default();
            let tail: Vec<&str> = log.lines().rev().take(30).collect();
            eprintln!("--- the daemon's log ends with:");
            tail.iter().rev().for_each(|line| eprintln!("{line}"));
        }
        let panicked = panics::find(&self.data_root());
        if self.data_root().join("labs").exists() {
            let _ = run(&mut self.command(["orc", "lab", "rm", "--all"]));
        }
        let _ = run(&mut self.command(["orc", "daemon", "stop"]));
        for _ in 0..100 {
            self.kill_all();
            let mut cgroups = self.cgroups();
            if self.processes().is_empty() && cgroups.is_empty() {
                break;
            }
            cgroups.sort_by_key(|path| std::cmp::Reverse(path.components().count()));
            for cgroup in cgroups {
                let _ = std::fs::remove_dir(cgroup);
            }
            std::thread::sleep(Duration::from_millis(50));
        }
        self.unmount_all();
        let _ = Command::new("ip")
            .args(["netns", "delete", &self.name])
            .status();
        panics::assert_none(&panicked);
    }
}

impl CommandOutput {
    /// Asserts that the command succeeded and returns its stdout.
    #[track_caller]
    pub(crate) fn ok(self) -> String {
        assert!(self.code == 0, "{self}");
        self.stdout
    }

    /// Asserts that the command failed with an error message and returns its trimmed stderr.
    #[track_caller]
    pub(crate) fn expect_failure(self) -> String {
        assert!(self.code != 0, "should have failed: {self}");
        let text = self.stderr.trim().to_owned();
        assert!(!text.is_empty(), "no error was printed: {self}");
        text
    }
}

impl std::fmt::Display for CommandOutput {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        writeln!(f, "`{}` ended with {}", self.line, self.code)?;
        write!(f, "--- stdout\n{}--- stderr\n{}", self.stdout, self.stderr)
    }
}

/// Runs a command to completion. Panics if it takes longer than [`COMMAND_TIMEOUT`].
pub(crate) fn run(command: &mut Command) -> CommandOutput {
    let line = std::iter::once(command.get_program())
        .chain(command.get_args())
        .map(|word| word.to_string_lossy())
        .collect::<Vec<_>>()
        .join(" ");
    let child = command
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .process_group(0)
        .spawn()
        .unwrap_or_else(|error| panic!("{line}: {error}"));
    let pid = child.id();
    let (sender, receiver) = std::sync::mpsc::channel();
    std::thread::spawn(move || sender.send(child.wait_with_output()));
    let output = match receiver.recv_timeout(COMMAND_TIMEOUT) {
        Ok(output) => output.expect("wait for the command"),
        Err(_) => {
            // Without `--`, the kill of procps may read -1234 as -1, which means every process.
            let _ = Command::new("kill")
                .args(["-9", "--", &format!("-{pid}")])
                .status();
            panic!("`{line}` timed out after {COMMAND_TIMEOUT:?}");
        }
    };
    use std::os::unix::process::ExitStatusExt;
    let code = output
        .status
        .code()
        .or(output.status.signal().map(|signal| 128 + signal));
    CommandOutput {
        line,
        code: code.expect("the process has neither an exit code nor a signal"),
        stdout: String::from_utf8_lossy(&output.stdout).into_owned(),
        stderr: String::from_utf8_lossy(&output.stderr).into_owned(),
    }
}

/// Polls until `probe` returns a value. Panics with `description` after 60 seconds.
#[track_caller]
pub(crate) fn wait_until<T>(description: &str, mut probe: impl FnMut() -> Option<T>) -> T {
    let start = Instant::now();
    loop {
        let probed = Instant::now();
        if let Some(found) = probe() {
            return found;
        }
        assert!(
            start.elapsed() < Duration::from_secs(60),
            "timed out waiting for condition: {description}"
        );
        // Most probes spawn processes, so pause in proportion to their cost to leave CPU for the awaited
        // work.
        let pause = probed.elapsed() * 3;
        std::thread::sleep(pause.clamp(Duration::from_millis(50), Duration::from_millis(800)));
    }
}

fn processes() -> Vec<i32> {
    std::fs::read_dir("/proc")
        .expect("list /proc")
        .flatten()
        .filter_map(|entry| entry.file_name().to_str()?.parse().ok())
        .collect()
}
