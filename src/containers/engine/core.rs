//! [`Core`], the state shared by all operations of the engine: its subsystems, records and event bus.
//!
//! No blocking lock here is held across a wait. Long operations belong to the engine, not to the client:
//! [`run_to_completion`] finishes them even if the client disconnects.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::future::Future;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use orc_base::task::Tasks;
pub(crate) use orc_base::task::blocking;
use orc_base::{Clock, Error, Id, Result, Time};
use orc_builder::builder::Builder;
use orc_host::container::LogConfig;
use orc_host::container::stats::ContainerStats;
use orc_host::event::{Origin, Subject};
use orc_host::network::cluster::{AttachedContainer, ClusterNetwork, ListOverlays};
use orc_host::system::proxy::Proxies;
use orc_image::images::Images;
use orc_net::Net;
use orc_runtime::Runtime;
use parking_lot::Mutex;
use tokio::sync::mpsc;

use crate::builder::running_builds::RunningBuilds;
use crate::config::translate::HostLimits;
use crate::container::handle::ContainerHandle;
use crate::container::registry::Registry;
use crate::image::pulls::PullTimes;
use crate::network::networks::Networks;
use crate::options::{BeforeStart, HostChecks, IsolationOptions};
use crate::sandbox::sandboxes::Sandboxes;
use crate::state::records::NetworkRecord;
use crate::state::store::Store;
use crate::stdio::execs::Execs;
use crate::stdio::tails::LogWatcher;
use crate::system::events::EventBus;
use crate::volume::volumes::Volumes;

pub(crate) struct Core {
    /// The records on disk.
    pub store: Store,
    /// A container whose record could not be loaded, and the volumes that it might be using.
    pub unreadable: std::sync::OnceLock<(Id, Vec<String>)>,
    pub clock: Arc<dyn Clock>,
    pub images: Images,
    pub builder: Builder,
    pub runtime: Runtime,
    pub net: Net,
    pub events: EventBus,
    pub containers: Registry,
    pub sandboxes: Sandboxes,
    /// Held while a sandbox's pause process is looked up or started, so that no sandbox gets two.
    pub pause_process_lock: tokio::sync::Mutex<()>,
    /// The volumes being replicated from other nodes, by ID.
    pub replicas: Mutex<BTreeMap<String, std::sync::Weak<crate::volume::replica::Replica>>>,
    /// The open snapshots, by ID.
    pub snapshots: Mutex<BTreeMap<String, std::sync::Weak<crate::volume::replica::HeldSnapshot>>>,
    /// The applied network configuration of the cluster that this node belongs to.
    pub cluster: tokio::sync::Mutex<Option<ClusterNetwork>>,
    /// Whether the endpoints in `cluster` have changed since they were saved.
    pub has_unsaved_endpoints: AtomicBool,
    /// Lists the cluster's overlay networks.
    pub list_overlays: Mutex<Option<ListOverlays>>,
    /// The running containers on overlay networks.
    pub attached: tokio::sync::watch::Sender<Vec<AttachedContainer>>,
    /// Reports the objects that higher layers still use.
    pub references: std::sync::OnceLock<orc_host::storage::in_use::ReferenceLookup>,
    pub networks: Networks,
    pub volumes: Volumes,
    pub execs: Execs,
    pub debug_sessions: crate::debug::sessions::Sessions,
    /// Notifies log followers when a log grows.
    pub log_watcher: LogWatcher,
    pub builds: RunningBuilds,
    /// The kernel's ID of the current boot.
    pub boot_id: String,
    /// Whether a service manager runs the daemon.
    pub starts_at_boot: bool,
    /// The Compose projects that have been warned that the daemon does not start at boot.
    pub warned_projects: Mutex<BTreeSet<String>>,
    /// The Compose project of each container that is being created.
    pub creations: tokio::sync::watch::Sender<Vec<String>>,
    /// The locks that Compose commands hold, by project.
    pub project_locks: Mutex<BTreeMap<String, Arc<tokio::sync::Mutex<()>>>>,
    /// Set during shutdown. Restart policies are then left to the next daemon.
    pub closing: AtomicBool,
    /// The daemon's API socket.
    pub socket: PathBuf,
    pub host_limits: HostLimits,
    /// When each image was last pulled.
    pub pull_times: PullTimes,
    /// The parent cgroup of all containers.
    pub cgroup_parent: String,
    /// The default log driver and options of new containers.
    pub log_defaults: LogConfig,
    /// The directories with CDI specs.
    pub cdi_spec_dirs: Vec<PathBuf>,
    /// The settings of security modules and runtimes.
    pub isolation: IsolationOptions,
    /// Additional checks for `orc doctor`.
    pub host_checks: HostChecks,
    pub before_start: Option<BeforeStart>,
    /// The final stats of exited runs, queued until they are collected.
    pub final_stats: Mutex<VecDeque<ContainerStats>>,
    /// Queues work for the engine's loop.
    pub deferred: mpsc::UnboundedSender<DeferredAction>,
    /// Background tasks, which are cancelled when the engine closes.
    pub tasks: Mutex<Option<Arc<Tasks>>>,
}

/// Work on a container that the engine's loop performs asynchronously.
#[derive(Debug)]
pub(crate) enum DeferredAction {
    /// The restart delay has passed.
    Retry(Id),
    /// The container has exited and is to be auto-removed.
    Remove(Id),
    /// The container is unhealthy and is to be stopped, so that it restarts.
    Unhealthy(Id),
    /// The container has started with new namespaces. Holds the time of its previous exit.
    Started(Id, Option<Time>),
    /// The container's next scheduled run was set to this time.
    Scheduled(Id, Time),
}

impl Core {
    pub(crate) fn now(&self) -> Time {
        self.clock.now()
    }

    pub(crate) fn project_lock(&self, project: &str) -> Arc<tokio::sync::Mutex<()>> {
        let mut locks = self.project_locks.lock();
        locks.retain(|_, lock| Arc::strong_count(lock) > 1);
        Arc::clone(locks.entry(project.to_owned()).or_default())
    }

    /// The image store with the current request's proxies. Call it before spawning a task.
    pub(crate) fn request_images(&self) -> Images {
        self.images.with_proxies(Proxies::for_current_request())
    }

    /// Spawns a background task that is cancelled when the engine closes.
    pub(crate) fn spawn(
        &self,
        name: &'static str,
        work: impl Future<Output = ()> + Send + 'static,
    ) {
        let tasks = self.tasks.lock().clone();
        if let Some(tasks) = tasks {
            tasks.spawn(name, work);
        }
    }

    /// Cancels all background tasks; containers keep running. Called when the engine is dropped.
    pub(crate) fn close(&self) {
        let tasks = self.tasks.lock().take();
        drop(tasks);
        self.runtime.remove_empty_parent();
    }

    /// Emits a container event.
    pub(crate) fn emit(
        &self,
        container: &ContainerHandle,
        action: impl Into<String>,
        extra: &[(&str, String)],
    ) {
        self.emit_from(Origin::Host, container, action, extra);
    }

    pub(crate) fn emit_from(
        &self,
        origin: Origin,
        container: &ContainerHandle,
        action: impl Into<String>,
        extra: &[(&str, String)],
    ) {
        let record = container.record();
        let mut attributes = record.effective.labels.clone();
        attributes.insert("name".into(), record.name.to_string());
        attributes.insert("image".into(), record.spec.image.clone());
        attributes.extend(
            extra
                .iter()
                .map(|(key, value)| ((*key).to_owned(), value.clone())),
        );
        self.events.emit_from(
            origin,
            Subject::Container,
            action,
            container.id().as_str(),
            attributes,
        );
    }

    /// Emits an event about any kind of object.
    pub(crate) fn emit_for(
        &self,
        subject: Subject,
        action: &str,
        id: &str,
        extra: &[(&str, &str)],
    ) {
        let attributes: BTreeMap<String, String> = extra
            .iter()
            .map(|(key, value)| ((*key).to_owned(), (*value).to_owned()))
            .collect();
        self.events.emit(subject, action, id, attributes);
    }

    /// Emits a network event.
    pub(crate) fn emit_network(&self, action: &str, record: &NetworkRecord) {
        let extra = [
            ("name", record.network.name.as_str()),
            ("type", &record.spec.driver),
        ];
        self.emit_for(Subject::Network, action, record.network.id.as_str(), &extra);
    }

    /// Emits a volume event.
    pub(crate) fn emit_volume(&self, action: &str, name: &str, driver: &str) {
        self.emit_for(Subject::Volume, action, name, &[("driver", driver)]);
    }

    /// A container's cgroup path, relative to the root of each hierarchy. A parent from the spec is nested
    /// under orc's own cgroup.
    pub(crate) fn cgroup_of(&self, id: &Id) -> String {
        if let Some(cgroup) = self
            .runtime
            .cgroup_of_running(&self.store.dirs().run_container(id))
        {
            return cgroup;
        }
        let record = self.containers.get(id).map(|container| container.record());
        let requested = record
            .as_ref()
            .and_then(|record| record.spec.cgroup_parent.as_deref());
        match requested.map(|requested| relative_parent(&self.cgroup_parent, requested)) {
            Some(parent) if !parent.is_empty() => format!("{}/{parent}/{id}", self.cgroup_parent),
            _ => format!("{}/{id}", self.cgroup_parent),
        }
    }

    /// Finds a container by full ID, name or ID prefix.
    pub(crate) fn find(&self, reference: &str) -> Result<Arc<ContainerHandle>> {
        self.containers.find(reference)
    }

    /// The name of a container that mounts the volume `name`.
    pub(crate) fn volume_user(&self, name: &str) -> Option<String> {
        self.volume_user_except(name, None)
    }

    /// The name of a container other than `excluded` that mounts the volume `name`.
    pub(crate) fn volume_user_except(&self, name: &str, excluded: Option<&Id>) -> Option<String> {
        if let Some((id, volumes)) = self.unreadable.get()
            && volumes.iter().any(|volume| volume == name)
        {
            return Some(format!(
                "{}, possibly: its record is unreadable, see `orc system check`",
                id.short()
            ));
        }
        self.containers.all().into_iter().find_map(|container| {
            if excluded == Some(container.id()) {
                return None;
            }
            let record = container.record();
            let uses = record.mounts.iter().any(|mount| {
                matches!(mount, orc_host::container::Mount::Volume { name: used, .. } if used == name)
            });
            uses.then(|| record.name.to_string())
        })
    }

    /// A container that has the device at `path`, which is how block volumes are used.
    pub(crate) fn device_user(&self, path: &str) -> Option<String> {
        let mut records = self
            .containers
            .all()
            .into_iter()
            .map(|container| container.record());
        let user = records.find(|record| {
            record
                .spec
                .devices
                .iter()
                .any(|device| device.source == path)
        })?;
        Some(user.name.to_string())
    }
}

/// Makes a requested cgroup parent relative to orc's cgroup `root`, with no leading or trailing slash.
pub(crate) fn relative_parent<'a>(root: &str, requested: &'a str) -> &'a str {
    let inside = requested
        .strip_prefix(root)
        .filter(|rest| rest.is_empty() || rest.starts_with('/'));
    inside.unwrap_or(requested).trim_matches('/')
}

/// Runs `work` in its own task, so that it finishes even if the caller is cancelled. A client that
/// disconnects must not leave a partially created container.
pub(crate) async fn run_to_completion<T: Send + 'static>(
    work: impl Future<Output = Result<T>> + Send + 'static,
) -> Result<T> {
    tokio::spawn(tracing::Instrument::in_current_span(work))
        .await
        .unwrap_or_else(|error| {
            Err(Error::internal(format!(
                "internal error (this is a bug in orc): {error}"
            )))
        })
}
