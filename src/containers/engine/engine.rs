//! [`Engine`]: opens the subsystems and stored records, and runs the loop that executes deferred actions such
//! as restarts.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use orc_archive::limits::Limits;
use orc_base::clock::SystemClock;
use orc_base::dirs::Dirs;
use orc_base::duty::{Duty, supervise};
use orc_base::task::Tasks;
use orc_base::{Clock, Context, Error, Result};
use orc_builder::builder::Builder;
use orc_host::container::LogConfig;
use orc_host::container::RemoveOptions;
use orc_host::container::stats::{ContainerStats, Stats};
use orc_host::event::{Origin, Subject};
use orc_host::network::cluster::{AttachedContainer, ClusterNetwork, ListOverlays};
use orc_host::stream::{Bytes, Stream};
use orc_host::system::proxy::Proxies;
use orc_image::images::Images;
use orc_net::Net;
use orc_net::cluster::wireguard;
use orc_registry::client::config::RegistryConfig;
use orc_runtime::Runtime;
use orc_runtime::cgroup::Cgroup;
use parking_lot::Mutex;
use tokio::sync::mpsc;

use crate::builder::running_builds::RunningBuilds;
use crate::container::log_changes::{LogChange, LogCursor};
use crate::container::readings;
use crate::container::registry::Registry;
use crate::container::remove::remove;
use crate::container::start::retry;
use crate::container::stop::stop_keeping_policy;
use crate::container::{dependencies, rejoin, scheduled_run};
use crate::core::{Core, DeferredAction, blocking, run_to_completion};
use crate::image::conversion;
use crate::image::pulls::PullTimes;
use crate::network::networks::Networks;
use crate::network::{cluster, connect, overlays};
use crate::options::{BeforeStart, DefaultLimits, HostChecks, IsolationOptions};
use crate::sandbox::sandboxes::Sandboxes;
use crate::state::recover::recover;
use crate::state::store::Store;
use crate::stdio::execs::Execs;
use crate::stdio::tails::LogWatcher;
use crate::system::events::EventBus;
use crate::system::info;
use crate::volume::volumes::Volumes;

/// How long shutdown waits for network interfaces to be deleted. The next daemon finishes the job.
const INTERFACE_REMOVAL_TIMEOUT: Duration = Duration::from_secs(2);

/// The configuration of an [`Engine`].
pub struct Options {
    /// The data root and run root.
    pub dirs: Dirs,
    /// The parent cgroup of all containers, such as `/orc`.
    pub cgroup_parent: String,
    /// The cgroup of the shims; by default the daemon's own.
    pub shim_cgroup: Option<String>,
    /// The daemon's API socket, for containers that mount it.
    pub socket: PathBuf,
    /// Whether a service manager runs the daemon, so that restart policies apply at boot.
    pub starts_at_boot: bool,
    /// The executable whose `launcher` command runs containers. Defaults to the current one.
    pub exe: Option<PathBuf>,
    /// Address pools, DNS and firewall settings.
    pub net: orc_net::Config,
    pub registries: RegistryConfig,
    /// Size limits for unpacking layers and archives.
    pub unpack_limits: Limits,
    /// The size limit of the build cache in bytes; 0 means unlimited. Defaults to a tenth of the disk.
    pub build_cache_limit: Option<u64>,
    /// The default log driver and options of new containers.
    pub log: LogConfig,
    pub default_limits: DefaultLimits,
    /// The directories with CDI specs; later ones take precedence.
    pub cdi_spec_dirs: Vec<PathBuf>,
    /// The settings of security modules and runtimes.
    pub isolation: IsolationOptions,
    /// Additional checks for `orc doctor`.
    pub host_checks: HostChecks,
    pub before_start: Option<BeforeStart>,
    pub clock: Arc<dyn Clock>,
}

impl Options {
    /// Default options for an engine at `dirs`.
    pub fn new(dirs: Dirs) -> Self {
        let mut net = orc_net::Config::new(dirs.namespaces());
        net.table = dirs.tag();
        Self {
            net,
            socket: dirs.socket(),
            shim_cgroup: None,
            starts_at_boot: true,
            dirs,
            cgroup_parent: "/orc".into(),
            exe: None,
            registries: RegistryConfig::default(),
            unpack_limits: Limits::default(),
            build_cache_limit: None,
            log: LogConfig::default(),
            default_limits: DefaultLimits::default(),
            cdi_spec_dirs: vec!["/etc/cdi".into(), "/var/run/cdi".into()],
            isolation: IsolationOptions::default(),
            host_checks: Box::new(Vec::new),
            before_start: None,
            clock: Arc::new(SystemClock),
        }
    }
}

/// The container engine of one host. Dropping it cancels its background tasks but leaves containers running.
pub struct Engine {
    pub(crate) core: Arc<Core>,
    pub(crate) file_check: std::sync::OnceLock<FileCheck>,
}

/// Checks files in the data root, and repairs them if the argument is `true`.
pub(crate) type FileCheck = Box<
    dyn Fn(
            bool,
        )
            -> futures_util::future::BoxFuture<'static, Result<Vec<orc_host::storage::CheckFinding>>>
        + Send
        + Sync,
>;

impl Engine {
    /// Opens the engine at `options.dirs`, adopts the containers of the previous daemon, and cleans up its
    /// interrupted operations. No other engine may have the directories open.
    pub async fn open(options: Options) -> Result<Arc<Self>> {
        Self::open_with(options, false).await
    }

    /// Opens the engine only to stop its containers for the host's shutdown. DNS keeps working while
    /// they stop, their exit codes are recorded, and the next engine applies their restart policies.
    pub async fn shut_down(options: Options) -> Result<()> {
        let engine = Self::open_with(options, true).await?;
        let stopped = crate::container::shutdown::stop_all(&engine.core).await;
        engine.close().await;
        stopped
    }

    /// Extends `system check` to the files of higher layers. Only the first call has an effect.
    pub fn set_file_check(&self, check: FileCheck) {
        let _ = self.file_check.set(check);
    }

    pub fn emit_cluster_event(
        &self,
        subject: Subject,
        action: &str,
        id: &str,
        attributes: std::collections::BTreeMap<String, String>,
    ) {
        self.core
            .events
            .emit_from(Origin::Cluster, subject, action, id, attributes);
    }

    pub fn dirs(&self) -> &Dirs {
        self.core.store.dirs()
    }

    /// The lock that a Compose command holds while it changes a project.
    pub fn project_lock(&self, project: &str) -> Arc<tokio::sync::Mutex<()>> {
        self.core.project_lock(project)
    }

    /// Waits for the operations that have begun on a Compose project's containers.
    pub async fn wait_for_project(&self, project: &str) {
        crate::system::in_flight::wait(&self.core, project).await;
    }

    async fn open_with(options: Options, shutting_down: bool) -> Result<Arc<Self>> {
        let dirs = &options.dirs;
        let store = Store::open(dirs)?;
        // Start the launcher before loading anything large, so that it forks from a small process.
        let runtime = Runtime::launch(orc_runtime::Config {
            state_root: dirs.run().join("containers"),
            cgroup_parent: options.cgroup_parent.clone(),
            exe: options.exe.clone(),
        })
        .context(|| "start the launcher")?;
        crate::state::formats::check(dirs)?;
        if let Some(cgroup) = &options.shim_cgroup {
            runtime.set_shim_cgroup(cgroup)?;
        }
        let (directory, mut registries) = (dirs.images(), options.registries);
        registries.proxies = registries.proxies.or(&Proxies::from_env());
        let open = move || {
            let images = Images::open(&directory, registries, options.unpack_limits)?;
            Ok((images, Builder::open(&directory)?))
        };
        let (images, builder) = blocking(open).await.context(|| "open the image store")?;
        if let Some(bytes) = options.build_cache_limit {
            images.store().set_cache_limit(bytes);
        }
        let mut config = options.net;
        config.wireguard = Some(wireguard::Launcher {
            directory: dirs.run().to_owned(),
            spawn: Arc::new(runtime.spawner(wireguard::process::SUBCOMMAND)),
        });
        let net = Net::open(config)
            .await
            .context(|| "initialize networking")?;
        let tails = LogWatcher::open();
        let shim_cgroup = options.shim_cgroup.map(|path| runtime.cgroup(&path));
        let (deferred, deferred_rx) = mpsc::unbounded_channel();
        let core = Arc::new(Core {
            networks: Networks::open(&store).context(|| "load networks")?,
            volumes: Volumes::open(&store, "/".as_ref(), shim_cgroup.transpose()?)
                .context(|| "load volumes")?,
            events: EventBus::new(options.clock.clone()),
            containers: Registry::default(),
            sandboxes: Sandboxes::default(),
            unreadable: Default::default(),
            pause_process_lock: Default::default(),
            replicas: Mutex::default(),
            snapshots: Mutex::default(),
            final_stats: Mutex::default(),
            cluster: Default::default(),
            has_unsaved_endpoints: false.into(),
            list_overlays: Mutex::default(),
            project_locks: Mutex::default(),
            references: Default::default(),
            attached: Default::default(),
            execs: Execs::default(),
            debug_sessions: Default::default(),
            boot_id: orc_linux::kernel::boot_id(),
            starts_at_boot: options.starts_at_boot,
            creations: Default::default(),
            warned_projects: Mutex::default(),
            closing: shutting_down.into(),
            socket: options.socket,
            host_limits: info::host_limits(options.default_limits),
            pull_times: PullTimes::open(&store.dirs().data().join(crate::image::pulls::FILE)),
            cgroup_parent: options.cgroup_parent,
            log_defaults: options.log,
            cdi_spec_dirs: options.cdi_spec_dirs,
            isolation: options.isolation,
            host_checks: options.host_checks,
            before_start: options.before_start,
            clock: options.clock,
            log_watcher: tails.clone(),
            builds: RunningBuilds::default(),
            tasks: Mutex::new(Some(Arc::new(Tasks::default()))),
            store,
            images,
            builder,
            runtime,
            net,
            deferred,
        });
        core.spawn(
            "log watch",
            supervise("log-watch", move || tails.clone().run()),
        );
        crate::network::host_names::serve(&core).await?;
        cluster::prepare(&core).await;
        recover(&core).await?;
        overlays::publish(&core).await?;
        cluster::restore(&core).await;
        core.spawn("launcher", watch_launcher(core.clone()));
        core.spawn("layer conversion", conversion::run(core.clone()));
        core.spawn(
            "engine loop",
            run_deferred_actions(core.clone(), deferred_rx),
        );
        Ok(Arc::new(Self {
            core,
            file_check: Default::default(),
        }))
    }
}

impl Engine {
    /// Applies the network configuration of this node's cluster, or removes it if `network` is `None`. Parts
    /// that are already up to date are not disturbed.
    ///
    /// Fails with `Conflict` while pods are on a network that must be removed: remove them and call this
    /// again. On success, returns an error for each service port that could not be published because a host
    /// process is using it.
    pub async fn set_cluster_network(&self, network: Option<ClusterNetwork>) -> Result<Vec<Error>> {
        let core = self.core.clone();
        run_to_completion(async move {
            if network.is_none() {
                overlays::set_lookup(&core, None);
                connect::disconnect_overlays(&core).await;
            }
            cluster::set(&core, network).await
        })
        .await
    }

    /// Updates the endpoints of the current cluster network. After an error, the whole network must be set
    /// again.
    pub async fn change_cluster_endpoints(
        &self,
        changes: orc_host::network::endpoints::EndpointChanges,
    ) -> Result<()> {
        let core = self.core.clone();
        run_to_completion(async move { cluster::change_endpoints(&core, changes).await }).await
    }

    /// Reserves the cluster's control and data ports, taking them from any service of the restored network.
    pub async fn reserve_cluster_ports(&self, control: u16, data: Option<u16>) -> Result<()> {
        self.core.net.reserve_cluster_ports(control, data).await
    }

    /// Prevents pods that start before the encrypted overlay is set up from sending plaintext.
    pub async fn block_pod_plaintext(
        &self,
        pods: orc_base::subnet::Subnet,
        ipv6: Option<orc_host::network::cluster::Ipv6Prefix>,
    ) -> Result<()> {
        self.core.net.guard_pod_range(pods, ipv6).await
    }

    /// The WireGuard key that this node should publish. It is rotated when `generation` changes and after
    /// `max_age`, and takes effect when it is passed to [`Self::set_cluster_network`].
    pub fn overlay_key(
        &self,
        generation: &str,
        max_age: std::time::Duration,
    ) -> Result<orc_host::network::cluster::PublicKey> {
        cluster::keys(&self.core).current_or_rotate(generation, max_age, self.core.now())
    }

    /// The configuration that [`Self::set_cluster_network`] last applied.
    pub async fn cluster_network(&self) -> Option<ClusterNetwork> {
        self.core.cluster.lock().await.clone()
    }

    /// The counters of all running containers. Performs blocking I/O.
    pub fn container_stats(&self) -> Vec<ContainerStats> {
        self.sample_containers(Cgroup::stats)
    }

    /// Like [`Engine::container_stats`], with only the cgroup values of [`Cgroup::totals`].
    pub fn container_totals(&self) -> Vec<ContainerStats> {
        self.sample_containers(Cgroup::totals)
    }

    fn sample_containers(&self, read: fn(&Cgroup) -> Result<Stats>) -> Vec<ContainerStats> {
        let (containers, now) = (self.core.containers.all(), self.core.now());
        containers
            .iter()
            .filter_map(|container| readings::sample(&self.core, container, now, read))
            .collect()
    }

    /// The CPU time of the runs that have ended since the last call.
    pub fn take_final_stats(&self) -> Vec<ContainerStats> {
        readings::take_final(&self.core).into()
    }

    /// What has changed in the logs of pod containers since the last call with this cursor.
    pub fn pod_log_changes(&self, cursor: &mut LogCursor) -> Vec<LogChange> {
        cursor.poll(&self.core)
    }

    /// Protects the objects that `lookup` returns from pruning and garbage collection. Only the first call
    /// has an effect.
    pub fn set_reference_lookup(&self, lookup: orc_host::storage::in_use::ReferenceLookup) {
        self.core.references.get_or_init(|| lookup);
    }

    /// Lets containers join the attachable overlay networks that `list` returns, until the node leaves its cluster.
    pub fn set_overlay_lookup(&self, list: ListOverlays) {
        overlays::set_lookup(&self.core, Some(list));
    }

    /// Subscribes to the list of running containers on overlay networks.
    pub fn attached_containers(&self) -> tokio::sync::watch::Receiver<Vec<AttachedContainer>> {
        self.core.attached.subscribe()
    }

    /// Opens this node's cluster port in the host's firewall, or closes it if `port` is `None`.
    pub async fn set_cluster_port(&self, port: Option<orc_net::firewall::ClusterPort>) {
        if let Err(error) = self.core.net.set_cluster_port(port).await {
            tracing::warn!(%error, "cannot update the cluster port in the host firewall");
        }
    }

    /// The command that opens the cluster port to the address `CLIENT`, if the host's firewall denies by default.
    pub async fn cluster_client_command(&self) -> Result<Option<String>> {
        self.core.net.cluster_client_command().await
    }

    /// Returns those TCP `ports` of a host process on `address` that ufw blocks for other hosts.
    pub async fn blocked_listeners(
        &self,
        address: std::net::IpAddr,
        ports: &[u16],
    ) -> Result<Vec<u16>> {
        self.core.net.blocked_listeners(address, ports).await
    }

    /// Delegates the enforcement of network policies for this traffic to the proxy.
    pub async fn set_delegation(
        &self,
        delegation: orc_host::ingress::policies::Delegation,
    ) -> Result<()> {
        self.core.net.set_delegation(delegation).await
    }

    pub fn net(&self) -> &orc_net::Net {
        &self.core.net
    }

    pub fn image_store(&self) -> &orc_image::store::Store {
        self.core.images.store()
    }

    /// An archive of an image for a node that already has the blobs `present`.
    pub async fn save_for_peer(&self, name: &str, present: &[String]) -> Result<Stream<Bytes>> {
        let present = Vec::from_iter(present.iter().filter_map(|digest| digest.parse().ok()));
        crate::image::images::save(&self.core, &[name.to_owned()], &present).await
    }

    /// Saves the cluster's endpoints and cancels running builds. Containers keep running.
    pub async fn begin_shutdown(&self) {
        cluster::save_endpoints(&self.core).await;
        self.core.builds.shutdown().await;
    }

    /// Removes the network resources and mounts that no container needs. This must be the last call on an engine.
    pub async fn close(&self) {
        self.core.closing.store(true, Ordering::Relaxed);
        if let Err(error) = self.core.images.store().layers().unmount_all() {
            tracing::warn!("{error}");
        }
        let released = async {
            self.core.net.release().await?;
            let settled =
                tokio::time::timeout(INTERFACE_REMOVAL_TIMEOUT, self.core.net.flush_removals());
            settled.await.unwrap_or(Ok(()))
        };
        if let Err(error) = released.await {
            tracing::warn!("{}", error.within("tear down unused networks"));
        }
    }
}

impl Drop for Engine {
    fn drop(&mut self) {
        self.core.close();
    }
}

/// Replaces a launcher that has stalled before a container has to wait for that.
async fn watch_launcher(core: Arc<Core>) {
    let duty = Duty::new("launcher", Duration::from_secs(10));
    duty.repeat(|| core.runtime.check_launcher()).await;
}

/// Executes each deferred action in its own task, so that a slow one does not delay the others.
async fn run_deferred_actions(
    core: Arc<Core>,
    mut deferred_rx: mpsc::UnboundedReceiver<DeferredAction>,
) {
    let mut duty = Duty::new("engine-actions", Duration::from_secs(1));
    loop {
        let dispatch = async {
            while let Some(action) = deferred_rx.recv().await {
                let inner = core.clone();
                let work = async move { execute_deferred(&inner, action).await };
                core.spawn("deferred action", work);
            }
            Ok(())
        };
        if duty.attempt(dispatch).await.is_some() {
            return;
        }
    }
}

async fn execute_deferred(core: &Arc<Core>, action: DeferredAction) {
    let (id, result) = match action {
        DeferredAction::Retry(_) if core.closing.load(Ordering::Relaxed) => return,
        DeferredAction::Retry(id) => match core.containers.get(&id) {
            Some(container) if dependencies::wait_after_boot(core, &container).await => {
                (id, retry(core, &container).await)
            }
            _ => return,
        },
        DeferredAction::Started(id, last_exit) => match core.containers.get(&id) {
            Some(container) => (
                id,
                rejoin::restart_dependents(core, &container, last_exit).await,
            ),
            None => return,
        },
        DeferredAction::Scheduled(id, due) => match core.containers.get(&id) {
            Some(container) => (id, scheduled_run::run_at(core, &container, due).await),
            None => return,
        },
        DeferredAction::Unhealthy(id) => match core.containers.get(&id) {
            Some(container) if container.should_restart_unhealthy() => {
                (id, stop_keeping_policy(core, &container).await)
            }
            _ => return,
        },
        DeferredAction::Remove(id) => match core.containers.get(&id) {
            Some(container) => {
                let options = RemoveOptions {
                    force: false,
                    volumes: true,
                };
                (id, remove(core, &container, options).await)
            }
            None => return,
        },
    };
    if let Err(error) = result {
        tracing::warn!(container = id.short(), "{error}");
    }
}
