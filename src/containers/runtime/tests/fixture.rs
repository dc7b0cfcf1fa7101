//! The test fixture: a temporary directory, cgroup parent and runtime, all cleaned up on drop, even after a
//! failure.

use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU32, Ordering};

use orc_base::Id;
use orc_runtime::cgroup::{Cgroup, Layout};
use orc_runtime::log::{LogReader, Stream};
use orc_runtime::spec::{ContainerSpec, ExecSpec, Exit, LogSpec, ProcessSpec, Rootfs, Stdio};
use orc_runtime::{Adopted, Config, Runtime, ShimHandle};

const BUSYBOX: &str = "/bin/busybox";
/// The busybox applets that the tests use.
const APPLETS: [&str; 29] = [
    "cat", "chmod", "dd", "echo", "env", "false", "grep", "hostname", "id", "kill", "ls", "mkdir",
    "mknod", "mount", "printf", "ps", "pwd", "readlink", "rm", "sed", "seq", "sh", "sleep", "stat",
    "stty", "touch", "true", "tty", "umount",
];

/// The isolated environment of one test.
pub(crate) struct Fixture {
    dir: tempfile::TempDir,
    cgroup_parent: String,
    pub(crate) runtime: Runtime,
}

/// A container's exit status and output.
#[derive(Debug)]
pub(crate) struct Outcome {
    pub(crate) exit: Exit,
    pub(crate) stdout: String,
    pub(crate) stderr: String,
}

impl Fixture {
    pub(crate) fn new(name: &str) -> Self {
        static COUNT: AtomicU32 = AtomicU32::new(0);
        let count = COUNT.fetch_add(1, Ordering::Relaxed);
        let dir = tempfile::tempdir().expect("create a temporary directory");
        assert!(
            Path::new(BUSYBOX).exists(),
            "{name} needs root and {BUSYBOX}: apt-get install busybox-static"
        );
        create_lower(&dir.path().join("lower"));
        std::fs::create_dir(dir.path().join("state")).expect("create the state root");
        let parent = format!("/{}/{count}", shared_cgroup());
        let runtime = Runtime::launch(Config {
            state_root: dir.path().join("state"),
            cgroup_parent: parent.clone(),
            exe: None,
        });
        Self {
            runtime: runtime.expect("start the launcher (requires root)"),
            dir,
            cgroup_parent: parent,
        }
    }

    /// A second runtime on the same directories, as after a daemon restart.
    pub(crate) fn restarted_runtime(&self) -> Runtime {
        let config = Config {
            state_root: self.path("state"),
            cgroup_parent: self.cgroup_parent.clone(),
            exe: None,
        };
        Runtime::launch(config).expect("start a second launcher")
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// The image's only layer, which tests may modify.
    pub(crate) fn image(&self) -> PathBuf {
        self.path("lower")
    }

    /// A container spec with the default confinement and these arguments.
    pub(crate) fn spec<S: Into<String>>(&self, args: impl IntoIterator<Item = S>) -> ContainerSpec {
        let id = Id::random();
        let unique_path = |name: &str| self.path(&format!("{name}-{}", id.short()));
        let (upper, work, state) = (
            unique_path("upper"),
            unique_path("work"),
            self.path("state").join(id.as_str()),
        );
        for directory in [&upper, &work, &state] {
            std::fs::create_dir(directory).expect("create the directory");
        }
        let rootfs = Rootfs {
            lowers: vec![self.image()],
            upper,
            work,
            readonly: false,
            volatile: false,
        };
        let process = ProcessSpec {
            env: vec!["PATH=/bin".into()],
            ..ProcessSpec::new(args)
        };
        let cgroup = format!("{}/{id}", self.cgroup_parent);
        ContainerSpec {
            hostname: "bed".into(),
            log: Some(LogSpec::at(unique_path("log"))),
            ..ContainerSpec::new(id, rootfs, process, cgroup, state)
        }
    }

    /// A container spec that runs a shell script.
    pub(crate) fn script(&self, script: &str) -> ContainerSpec {
        self.spec(["/bin/sh", "-c", script])
    }

    /// Runs a container to completion.
    pub(crate) async fn run(&self, spec: &ContainerSpec) -> Outcome {
        let shim = self.start(spec).await;
        self.outcome(spec, shim.wait().await)
    }

    /// Runs a script with the default profile, asserts that it succeeds, and returns its stdout.
    pub(crate) async fn stdout_of(&self, script: &str) -> String {
        let outcome = self.run(&self.script(script)).await;
        assert_eq!(outcome.exit.code, 0, "{outcome:?}");
        outcome.stdout
    }

    pub(crate) async fn start(&self, spec: &ContainerSpec) -> ShimHandle {
        let started = self.runtime.start(spec).await;
        started.unwrap_or_else(|error| panic!("start {:?}: {error}", spec.process.args))
    }

    /// Asserts that the start fails and leaves nothing behind, and returns the error.
    pub(crate) async fn start_error(&self, spec: &ContainerSpec) -> orc_base::Error {
        match self.runtime.start(spec).await {
            Err(error) => {
                self.assert_no_leaks(spec);
                error
            }
            Ok(shim) => {
                let _ = shim.signal(orc_runtime::signal::KILL);
                panic!("{:?} should have failed to start", spec.process.args);
            }
        }
    }

    pub(crate) fn outcome(&self, spec: &ContainerSpec, exit: Exit) -> Outcome {
        Outcome {
            exit,
            stdout: self.output(spec, Stream::Stdout),
            stderr: self.output(spec, Stream::Stderr),
        }
    }

    /// The container's output so far.
    pub(crate) fn output(&self, spec: &ContainerSpec, stream: Stream) -> String {
        let log = spec.log.as_ref().expect("the spec has no log");
        let records =
            LogReader::from_start(&log.path).map(|record| record.expect("read a log record"));
        let bytes: Vec<u8> = records
            .filter(|record| record.stream == stream)
            .flat_map(|record| record.bytes)
            .collect();
        String::from_utf8_lossy(&bytes).into_owned()
    }

    /// Waits until a container has written `text`.
    pub(crate) async fn wait_for_output(&self, spec: &ContainerSpec, text: &str) {
        while !self.output(spec, Stream::Stdout).contains(text) {
            tokio::time::sleep(std::time::Duration::from_millis(5)).await;
        }
    }

    pub(crate) fn exec_spec(&self, container: &ContainerSpec, script: &str) -> ExecSpec {
        ExecSpec {
            process: ProcessSpec {
                env: vec!["PATH=/bin".into()],
                ..ProcessSpec::new(["/bin/sh", "-c", script])
            },
            stdio: Stdio::default(),
            cgroup: container.cgroup.clone(),
        }
    }

    /// Waits until all shims of this fixture's launcher have exited, killing the container if it is running.
    pub(crate) async fn wait_for_shims(&self, spec: &ContainerSpec) {
        // Requests are handled in order, so once this one completes, the earlier ones have been forked.
        self.run(&self.spec(["/bin/true"])).await;
        let launcher = self.launcher_pid();
        let children = format!("/proc/{launcher}/task/{launcher}/children");
        while !std::fs::read_to_string(&children)
            .unwrap()
            .trim()
            .is_empty()
        {
            if let Ok(Adopted::Running(shim)) = self.runtime.adopt(&spec.state_dir).await {
                let _ = shim.signal(orc_runtime::signal::KILL);
                shim.wait().await;
            }
            tokio::time::sleep(std::time::Duration::from_millis(5)).await;
        }
    }

    /// The PID of the launcher. There is only one, because the tests run sequentially.
    pub(crate) fn launcher_pid(&self) -> i32 {
        let mut pids = Vec::new();
        for task in std::fs::read_dir("/proc/self/task")
            .expect("list /proc/self/task")
            .flatten()
        {
            let text = std::fs::read_to_string(task.path().join("children"));
            pids.extend(
                text.unwrap_or_default()
                    .split_whitespace()
                    .map(str::to_owned),
            );
        }
        let is_launcher = |pid: &&String| {
            let comm = std::fs::read_to_string(format!("/proc/{pid}/comm"));
            comm.is_ok_and(|comm| comm.trim() == "orc-launcher")
        };
        let launchers: Vec<&String> = pids.iter().filter(is_launcher).collect();
        assert_eq!(launchers.len(), 1, "{launchers:?}");
        launchers[0].parse().expect("parse the launcher's PID")
    }

    pub(crate) fn cgroup(&self, spec: &ContainerSpec) -> Cgroup {
        self.runtime.cgroup(&spec.cgroup).expect("open the cgroup")
    }

    /// Asserts that no process, cgroup, socket or mount is left.
    pub(crate) fn assert_no_leaks(&self, spec: &ContainerSpec) {
        assert_eq!(self.cgroup(spec).processes().unwrap(), [0; 0]);
        for directory in cgroup_directories(&spec.cgroup) {
            assert!(
                !directory.exists(),
                "{} was not removed",
                directory.display()
            );
        }
        let left: Vec<PathBuf> = orc_base::fs::list(&spec.state_dir).unwrap();
        let left: Vec<_> = left
            .iter()
            .filter(|path| !path.ends_with("exit.json"))
            .collect();
        assert!(left.is_empty(), "{left:?}");
        let mounts = std::fs::read_to_string("/proc/self/mountinfo").unwrap();
        let directory_path = self.dir.path().to_str().unwrap();
        assert!(
            !mounts.contains(directory_path),
            "leaked a mount under {directory_path}"
        );
    }
}

impl Drop for Fixture {
    /// Kills the processes that a failed test has left, through their cgroups.
    fn drop(&mut self) {
        let layout = Layout::detect().expect("detect the cgroup layout");
        for hierarchy in cgroup_directories(&self.cgroup_parent) {
            let children = std::fs::read_dir(&hierarchy)
                .into_iter()
                .flatten()
                .flatten();
            for child in children.filter(|child| child.path().is_dir()) {
                let name = child.file_name();
                let path = format!("{}/{}", self.cgroup_parent, name.to_string_lossy());
                if let Ok(cgroup) = Cgroup::new(&layout, &path) {
                    let _ = cgroup.remove();
                }
            }
        }
        if let Ok(cgroup) = Cgroup::new(&layout, &self.cgroup_parent) {
            let _ = cgroup.remove();
        }
    }
}

/// Removes the top-level cgroup that all tests of this process share.
pub(crate) fn remove_shared_cgroup() {
    for directory in cgroup_directories(&format!("/{}", shared_cgroup())) {
        let _ = std::fs::remove_dir(directory);
    }
}

fn shared_cgroup() -> String {
    format!("orc-test-{}", std::process::id())
}

/// The directory of a cgroup in every mounted hierarchy, whether or not it exists.
fn cgroup_directories(path: &str) -> Vec<PathBuf> {
    let mounts = std::fs::read_to_string("/proc/self/mounts").expect("read /proc/self/mounts");
    let hierarchies = mounts.lines().filter_map(|line| {
        let mut fields = line.split(' ');
        let (_, mount, kind) = (fields.next()?, fields.next()?, fields.next()?);
        kind.starts_with("cgroup").then(|| PathBuf::from(mount))
    });
    hierarchies
        .map(|hierarchy| hierarchy.join(path.trim_start_matches('/')))
        .collect()
}

/// Creates a minimal image with busybox and three users.
fn create_lower(lower: &Path) {
    let bin = lower.join("bin");
    std::fs::create_dir_all(&bin).expect("create the directory");
    std::fs::copy(BUSYBOX, bin.join("busybox")).expect("copy busybox");
    for applet in APPLETS {
        symlink("busybox", bin.join(applet)).expect("create the applet symlink");
    }
    let etc = lower.join("etc");
    std::fs::create_dir(&etc).expect("create the directory");
    std::fs::write(
        etc.join("passwd"),
        "root:x:0:0:root:/root:/bin/sh\nweb:x:33:33::/srv:/bin/sh\n1000:x:0:0:trap:/:/bin/sh\n",
    )
    .expect("write /etc/passwd");
    std::fs::write(etc.join("group"), "root:x:0:\nwww:x:33:\naudio:x:29:web\n")
        .expect("write /etc/group");
    std::fs::create_dir_all(lower.join("tmp")).expect("create the directory");
}

/// Reads a pipe or a terminal until EOF.
pub(crate) async fn read_to_end(fd: std::os::fd::OwnedFd) -> String {
    use std::io::Read;
    let read = move || {
        let mut bytes = Vec::new();
        // A terminal returns EIO instead of EOF once its other side is closed.
        let _ = std::fs::File::from(fd).read_to_end(&mut bytes);
        String::from_utf8_lossy(&bytes).into_owned()
    };
    tokio::task::spawn_blocking(read)
        .await
        .expect("the reader task panicked")
}
