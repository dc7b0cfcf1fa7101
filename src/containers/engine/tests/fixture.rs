//! The fixture of the engine tests: temporary directories, a cgroup parent, an engine, and a busybox image.

use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use orc_base::dirs::Dirs;
use orc_engine::{Engine, Options};
use orc_host::container::{ContainerFilter, ContainerSpec, RemoveOptions};
use orc_host::image::{ImportSource, ImportTar};
use orc_host::stream::{Attached, Chunk, LogOptions, Output};
use orc_host::{Containers as _, Execs as _, Images as _, Sandboxes as _};

pub(crate) const IMAGE: &str = "example/busybox:1";
/// The argument that runs this test binary as a [`Fixture::crash_worker`].
pub(crate) const CRASH_WORKER_ARG: &str = "victim";
const APPLETS: [&str; 18] = [
    "cat", "chown", "echo", "false", "hostname", "id", "ls", "mkdir", "nc", "nslookup", "printf",
    "sh", "sleep", "stat", "stty", "trap", "true", "wget",
];

/// An isolated host for one test.
pub(crate) struct Fixture {
    dir: tempfile::TempDir,
    cgroup_parent: String,
}

impl Fixture {
    pub(crate) fn new() -> Self {
        Self {
            dir: tempfile::tempdir().expect("create a temporary directory"),
            cgroup_parent: format!("/orc-engine-test-{}", std::process::id()),
        }
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// Opens an engine in the fixture. The previous one must have been dropped.
    pub(crate) async fn open(&self) -> Arc<Engine> {
        open_at(self.dir.path(), &self.cgroup_parent).await
    }

    /// A command that runs this test binary as an engine which keeps working in the fixture until it is
    /// killed ([`crate::sandboxes::run_crash_worker`]).
    pub(crate) fn crash_worker(&self) -> Command {
        let mut command = Command::new(std::env::current_exe().expect("find the test binary"));
        command
            .arg(CRASH_WORKER_ARG)
            .arg(self.dir.path())
            .arg(&self.cgroup_parent);
        command
    }

    /// The number of mounts under the fixture's directories.
    pub(crate) fn mount_count(&self) -> usize {
        let mounts =
            std::fs::read_to_string("/proc/thread-self/mountinfo").expect("read mountinfo");
        let root = self.dir.path().display().to_string();
        mounts.lines().filter(|line| line.contains(&root)).count()
    }

    /// The number of host network interfaces that the fixture's engine owns.
    pub(crate) fn interface_count(&self) -> usize {
        let output = Command::new("ip").args(["-o", "link"]).output();
        let output = output.expect("run `ip` (install iproute2)").stdout;
        let alias = format!("alias {}:", dirs(self.dir.path()).tag());
        String::from_utf8_lossy(&output).matches(&alias).count()
    }

    /// Opens an engine and imports the busybox image.
    pub(crate) async fn open_with_image(&self) -> Arc<Engine> {
        let engine = self.open().await;
        let root = self.path("root");
        std::fs::create_dir_all(root.join("bin")).expect("create the directory");
        for directory in ["etc", "tmp", "proc", "sys", "dev", "srv/sub"] {
            std::fs::create_dir_all(root.join(directory)).expect("create the directory");
        }
        std::fs::copy("/bin/busybox", root.join("bin/busybox"))
            .expect("copy /bin/busybox (install busybox-static)");
        for applet in APPLETS {
            symlink("busybox", root.join("bin").join(applet)).expect("create the symlink");
        }
        std::fs::write(root.join("etc/passwd"), "root:x:0:0:root:/root:/bin/sh\n")
            .expect("write the file");
        std::fs::write(root.join("etc/notexec"), "text\n").expect("write the file");
        std::fs::write(root.join("srv/file"), "from the image\n").expect("write the file");
        std::os::unix::fs::chown(root.join("srv"), Some(33), Some(34))
            .expect("chown the directory");
        let tar = Command::new("tar")
            .args(["-C", &root.display().to_string(), "-c", "."])
            .output()
            .expect("run tar");
        std::fs::remove_dir_all(&root).expect("remove the directory");
        let source = ImportSource {
            platform: None,
            tar: ImportTar::Sent(Box::pin(futures_util::stream::iter([Ok(tar
                .stdout
                .into())]))),
            reference: Some(IMAGE.into()),
            changes: Vec::new(),
            message: None,
        };
        let mut progress = engine.import_image(source).await.expect("import the image");
        while let Some(line) = progress.next().await {
            line.expect("import the image");
        }
        engine
    }

    /// Panics if any container resources remain, after allowing time for background removal.
    pub(crate) async fn assert_clean(&self) {
        for _ in 0..500 {
            if self.leftovers().is_empty() {
                return;
            }
            tokio::time::sleep(std::time::Duration::from_millis(10)).await;
        }
        panic!("leaked resources: {:?}", self.leftovers());
    }

    /// The cgroups and directories that the fixture's containers left behind.
    fn leftovers(&self) -> Vec<String> {
        let mut leftovers = Vec::new();
        for hierarchy in read_dir(Path::new("/sys/fs/cgroup")) {
            leftovers.extend(read_dir(
                &hierarchy.join(self.cgroup_parent.trim_start_matches('/')),
            ));
        }
        leftovers.retain(|path| path.is_dir());
        for name in [
            "data/containers",
            "data/images/snapshots",
            "run/containers",
            "run/ns",
            "run/sandboxes",
        ] {
            leftovers.extend(read_dir(&self.path(name)));
        }
        // This file records that orc enabled IP forwarding, and belongs to no container.
        leftovers.retain(|path| !path.ends_with("run/ns/orc_forwarding"));
        leftovers
            .into_iter()
            .map(|path| path.display().to_string())
            .collect()
    }
}

impl Drop for Fixture {
    fn drop(&mut self) {
        for hierarchy in read_dir(Path::new("/sys/fs/cgroup")) {
            // The directory exists only in a cgroup hierarchy, and only if a container was started.
            let _ = std::fs::remove_dir(hierarchy.join(self.cgroup_parent.trim_start_matches('/')));
        }
    }
}

fn dirs(directory: &Path) -> Dirs {
    Dirs::new(directory.join("data"), directory.join("run"))
}

/// Opens an engine under `directory`.
pub(crate) async fn open_at(directory: &Path, cgroup_parent: &str) -> Arc<Engine> {
    let mut options = Options::new(dirs(directory));
    options.cgroup_parent = cgroup_parent.into();
    Engine::open(options)
        .await
        .expect("open the engine (requires root)")
}

fn read_dir(path: &Path) -> Vec<PathBuf> {
    std::fs::read_dir(path)
        .into_iter()
        .flatten()
        .filter_map(|entry| Some(entry.ok()?.path()))
        .collect()
}

/// The spec of a container that runs a shell command.
pub(crate) fn shell(script: &str) -> ContainerSpec {
    ContainerSpec {
        image: IMAGE.into(),
        command: Some(["sh", "-c", script].map(String::from).into()),
        stop_timeout: Some(std::time::Duration::from_secs(1)),
        ..ContainerSpec::default()
    }
}

/// Creates and starts a container.
pub(crate) async fn run(engine: &Engine, name: &str, spec: &ContainerSpec) {
    engine
        .create_container(Some(name), spec)
        .await
        .expect("create");
    engine.start_container(name).await.expect("start");
}

/// Runs a container to completion and removes it. Returns its exit code and output.
pub(crate) async fn run_to_completion(engine: &Engine, spec: &ContainerSpec) -> (i32, String) {
    run(engine, "to-end", spec).await;
    let exit = engine
        .wait_container("to-end", Default::default())
        .await
        .expect("wait");
    let text = log(engine, "to-end").await;
    remove(engine, "to-end").await;
    (exit.code, text)
}

/// Runs a shell command in a running container. Returns its exit code and output.
pub(crate) async fn exec(engine: &Engine, name: &str, script: &str) -> (Option<i32>, String) {
    let spec = orc_host::exec::ExecSpec {
        command: ["sh", "-c", script].map(String::from).into(),
        stdout: true,
        stderr: true,
        ..Default::default()
    };
    let id = engine
        .create_exec(name, &spec)
        .await
        .expect("create the exec");
    let attached = engine.start_exec(&id, false).await.expect("start the exec");
    let text = read_output(attached).await;
    (
        engine
            .inspect_exec(&id)
            .await
            .expect("inspect the exec")
            .exit_code,
        text,
    )
}

/// Reads an attachment's output to the end.
pub(crate) async fn read_output(attached: Attached) -> String {
    let mut text = String::new();
    let mut output = attached.output;
    while let Some(chunk) = output.next().await {
        let Chunk { bytes, .. } = chunk.expect("read the output");
        text += &String::from_utf8_lossy(&bytes);
    }
    text
}

pub(crate) async fn log(engine: &Engine, name: &str) -> String {
    let mut lines = engine
        .logs(name, &LogOptions::default())
        .await
        .expect("logs");
    let mut text = String::new();
    while let Some(line) = lines.next().await {
        let line = line.expect("read a log line");
        let prefix = if line.output == Output::Stderr {
            "! "
        } else {
            ""
        };
        text += &format!("{prefix}{}", String::from_utf8_lossy(&line.bytes));
    }
    text
}

pub(crate) async fn remove(engine: &Engine, name: &str) {
    let options = RemoveOptions {
        force: true,
        volumes: true,
    };
    engine
        .remove_container(name, options)
        .await
        .expect("remove");
}

pub(crate) async fn remove_all(engine: &Engine) {
    let all = engine
        .list_containers(&ContainerFilter::everything())
        .await
        .expect("list objects to remove");
    for container in all {
        remove(engine, &container.id).await;
    }
    for sandbox in engine
        .list_sandboxes()
        .await
        .expect("list objects to remove")
    {
        let removed = engine.remove_sandbox(&sandbox.id).await;
        removed.expect("remove the sandbox");
    }
}

pub(crate) async fn wait_until(
    engine: &orc_engine::Engine,
    name: &str,
    condition: impl Fn(&orc_host::container::Container) -> bool,
) {
    loop {
        if condition(
            &engine
                .inspect_container(name)
                .await
                .expect("inspect the container"),
        ) {
            return;
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

pub(crate) fn port(host: u16) -> orc_host::network::PortBinding {
    orc_host::network::PortBinding {
        port: "80".parse().expect("parse the port"),
        host_ip: None,
        host_ports: Some((host, host)),
    }
}
