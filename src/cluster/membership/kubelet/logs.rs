//! Copies the logs of pods to where log shippers read them:
//!
//! ```text
//! /var/log/pods/NAMESPACE_POD_UID/CONTAINER/RESTARTS.log
//! /var/log/containers/POD_NAMESPACE_CONTAINER-ID.log       a symlink to that file
//! ```
//!
//! Nothing is copied unless `pods` exists. Only the host's main daemon uses the real `/var/log`. Any other has a
//! directory in its data root, and mounts that in its place.

use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt as _;
use orc_base::dirs::{Dirs, RUN_ROOT};
use orc_base::duty::Duty;
use orc_base::task::{Tasks, blocking};
use orc_base::{Context, Kind, Result, Time, fs};
use orc_engine::Engine;
use orc_host::container::{Container, State};
use orc_host::event::{EventFilter, Subject};
use orc_host::network::cluster::{POD_CONTAINER, POD_NAME, POD_NAMESPACE, POD_UID};
use orc_host::stream::LogOptions;
use orc_host::{Containers as _, System as _};
use tokio::sync::{Mutex, watch};
use tokio::time::{MissedTickBehavior, interval};

use crate::kubelet::containers::pod_containers;
use crate::kubelet::log_file::{LogFile, rotated};

const STANDARD: &str = "/var/log";
/// Distinguishes orc's pod directories from those of a kubelet on the same host.
const MARKER: &str = ".orc";
/// A removed container's file stays for one to two intervals, so that shippers can finish it.
const SWEEP_INTERVAL: Duration = Duration::from_secs(60);
const LINES_PER_WRITE: usize = 256;

pub(crate) struct PodLogs {
    engine: Arc<Engine>,
    root: PathBuf,
    /// By file, relative to the root.
    copies: Mutex<BTreeMap<PathBuf, Copy>>,
}

struct Copy {
    /// The container's ID, and when its current run started.
    run: watch::Sender<(String, Time)>,
    _task: Tasks,
}

fn root(dirs: &Dirs) -> PathBuf {
    if dirs.run() == Path::new(RUN_ROOT) {
        STANDARD.into()
    } else {
        dirs.data().join("pod-logs")
    }
}

/// A container's file and symlink, relative to the root.
fn paths(container: &Container) -> Option<[PathBuf; 2]> {
    let label = |key: &str| {
        container
            .spec
            .labels
            .get(key)
            .filter(|name| !name.is_empty() && !name.contains('/') && !name.starts_with('.'))
    };
    let (namespace, pod, uid, name) = (
        label(POD_NAMESPACE)?,
        label(POD_NAME)?,
        label(POD_UID)?,
        label(POD_CONTAINER)?,
    );
    let restarts = label("io.kubernetes.container.restartCount")?;
    // A file name has at most 255 bytes.
    let width = 253_usize.checked_sub(namespace.len() + uid.len())?;
    let link = format!("{pod}_{namespace}_{name}-{}", container.id);
    Some([
        format!("pods/{namespace}_{pod:.width$}_{uid}/{name}/{restarts}.log").into(),
        format!("containers/{link:.251}.log").into(),
    ])
}

impl PodLogs {
    pub(super) fn new(engine: Arc<Engine>) -> Self {
        Self {
            root: root(engine.dirs()),
            engine,
            copies: Mutex::default(),
        }
    }

    /// If a pod mounts `path` to read the logs, starts copying and returns where it is on this host.
    pub(super) async fn prepare(&self, path: &Path) -> Result<Option<String>> {
        let Some(name) = ["", "containers", "pods"]
            .into_iter()
            .find(|name| Path::new(STANDARD).join(name) == path)
        else {
            return Ok(None);
        };
        fs::create_dir_all(&self.root.join("pods"), 0o755)?;
        self.start_copies().await?;
        Ok(Some(self.root.join(name).display().to_string()))
    }

    pub(crate) async fn run(self: Arc<Self>) {
        Duty::new("pod-log-files", SWEEP_INTERVAL)
            .repeat(|| self.watch())
            .await;
    }

    async fn watch(&self) -> Result<()> {
        let filter = EventFilter {
            subjects: vec![Subject::Container],
            actions: vec!["start".to_owned()],
            labels: vec![(POD_UID.to_owned(), None)],
            ..EventFilter::default()
        };
        let mut starts = self
            .engine
            .events(filter)
            .await?
            .ready_chunks(LINES_PER_WRITE);
        let (mut sweeps, mut unused) = (interval(SWEEP_INTERVAL), BTreeSet::new());
        sweeps.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                events = starts.next() => match events {
                    Some(_) => drop(self.start_copies().await?),
                    None => return Ok(()),
                },
                _ = sweeps.tick() => {
                    let used = self.start_copies().await?;
                    let (mut copies, expired) = (self.copies.lock().await, std::mem::take(&mut unused));
                    sweep(&self.root, |file| {
                        let is_unused = !used.contains(file);
                        unused.extend(is_unused.then(|| file.to_owned()));
                        is_unused && expired.contains(file)
                    })?;
                    copies.retain(|file, _| self.root.join(file).exists());
                }
            }
        }
    }

    /// Returns the files of the existing containers.
    async fn start_copies(&self) -> Result<BTreeSet<PathBuf>> {
        let (mut copies, mut used) = (self.copies.lock().await, BTreeSet::new());
        if !self.root.join("pods").exists() {
            copies.clear();
            return Ok(used);
        }
        fs::create_dir_all(&self.root.join("containers"), 0o755)?;
        for container in pod_containers(&*self.engine).await? {
            let started = match &container.state {
                State::Running { started_at, .. } | State::Paused { started_at, .. } => {
                    Some(*started_at)
                }
                other => other.exit().and_then(|exit| exit.started_at),
            };
            let (Some([file, link]), Some(started)) = (paths(&container), started) else {
                continue;
            };
            let run = (container.id, started);
            match copies.get(&file) {
                Some(copy) if *copy.run.borrow() == run => {}
                Some(copy) => drop(copy.run.send_replace(run)),
                None => {
                    self.create(&file, &link)
                        .context(|| format!("create {}", file.display()))?;
                    let (run, task) = (watch::Sender::new(run), Tasks::default());
                    task.spawn(
                        "pod log",
                        follow(self.engine.clone(), self.root.join(&file), run.subscribe()),
                    );
                    copies.insert(file.clone(), Copy { run, _task: task });
                }
            }
            used.insert(file);
        }
        Ok(used)
    }

    fn create(&self, file: &Path, link: &Path) -> Result<()> {
        let directory = self.root.join(file.with_file_name(""));
        fs::create_dir_all(&directory, 0o755)?;
        let marker = std::fs::File::create_new(directory.with_file_name(MARKER)).map(drop);
        for created in [
            marker,
            std::os::unix::fs::symlink(Path::new(STANDARD).join(file), self.root.join(link)),
        ] {
            created.or_else(|error| {
                if error.kind() == ErrorKind::AlreadyExists {
                    Ok(())
                } else {
                    Err(error)
                }
            })?;
        }
        LogFile::create(&self.root.join(file))
    }
}

async fn follow(engine: Arc<Engine>, path: PathBuf, mut run: watch::Receiver<(String, Time)>) {
    let mut duty = Duty::new("pod-log-copy", SWEEP_INTERVAL);
    loop {
        let id = run.borrow_and_update().0.clone();
        let work = async {
            match copy(&engine, &id, path.clone()).await {
                // The container has been removed.
                Err(error) if error.kind() == Kind::NotFound && path.exists() => Ok(()),
                result => result.context(|| format!("write {}", path.display())),
            }
        };
        if duty.attempt(work).await.is_some() && run.changed().await.is_err() {
            return;
        }
    }
}

/// Returns when the container has exited.
async fn copy(engine: &Engine, id: &str, path: PathBuf) -> Result<()> {
    let lines = engine
        .logs(
            id,
            &LogOptions {
                follow: true,
                ..LogOptions::default()
            },
        )
        .await?;
    let (mut chunks, mut file) = (
        lines.ready_chunks(LINES_PER_WRITE),
        blocking(move || LogFile::open(&path)).await?,
    );
    while let Some(chunk) = chunks.next().await {
        let lines: Vec<_> = chunk.into_iter().collect::<Result<_>>()?;
        file = blocking(move || file.append(&lines).map(|()| file)).await?;
    }
    Ok(())
}

pub(crate) fn remove_all(dirs: &Dirs) -> Result<()> {
    sweep(&root(dirs), |_| true)
}

/// Removes those of orc's files that have expired, with their symlinks and empty directories.
fn sweep(root: &Path, mut has_expired: impl FnMut(&Path) -> bool) -> Result<()> {
    let list = |directory: &Path| fs::list(directory).unwrap_or_default().into_iter();
    let is_directory = |path: &PathBuf| path.symlink_metadata().is_ok_and(|found| found.is_dir());
    let links = BTreeMap::from_iter(
        list(&root.join("containers")).filter_map(|link| Some((link.read_link().ok()?, link))),
    );
    for pod in list(&root.join("pods")).filter(|pod| is_directory(pod) && pod.join(MARKER).exists())
    {
        for container in list(&pod).filter(is_directory) {
            for file in
                list(&container).filter(|file| file.extension().is_some_and(|end| end == "log"))
            {
                let relative = file.strip_prefix(root).unwrap_or(&file);
                if has_expired(relative) {
                    let link = links.get(&Path::new(STANDARD).join(relative));
                    link.into_iter()
                        .chain([&rotated(&file), &file])
                        .try_for_each(|path| fs::remove_file(path))?;
                    let _ = std::fs::remove_dir(&container);
                }
            }
        }
        if list(&pod).all(|entry| entry.ends_with(MARKER)) {
            fs::remove_dir_all(&pod)?;
        }
    }
    Ok(())
}

#[test]
fn sweep_leaves_live_logs_and_those_of_a_kubelet() {
    let root = tempfile::tempdir().unwrap();
    let path = |name: &str| root.path().join(name);
    for name in [
        "pods/old/.orc",
        "pods/old/c/0.log",
        "pods/old/c/0.log.1",
        "pods/live/.orc",
        "pods/live/c/0.log",
        "pods/kubelet/c/0.log",
        "containers/other",
    ] {
        std::fs::create_dir_all(path(name).parent().unwrap()).unwrap();
        std::fs::write(path(name), "").unwrap();
    }
    for pod in ["old", "live", "kubelet"] {
        std::os::unix::fs::symlink(
            format!("/var/log/pods/{pod}/c/0.log"),
            path("containers").join(pod),
        )
        .unwrap();
    }
    sweep(root.path(), |file| file != "pods/live/c/0.log").unwrap();
    for (pod, is_kept) in [("old", false), ("live", true), ("kubelet", true)] {
        let found = [
            path("pods").join(pod).exists(),
            path("pods").join(pod).join("c/0.log").exists(),
            path("containers").join(pod).is_symlink(),
        ];
        assert_eq!(found, [is_kept; 3], "{pod}");
    }
}
