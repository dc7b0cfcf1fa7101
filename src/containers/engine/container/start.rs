//! Starts a container. A start either completes or is rolled back.
//!
//! The `Starting` phase is persisted before the first side effect. Every resource is named after the
//! container's ID, so crash recovery can remove them all.

use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;

use orc_base::failpoint::failpoint;
use orc_base::fs::{self, Durability};
use orc_base::{Context, Error, Kind, Result};
use orc_host::container::{NamespaceMode, NetworkMode, RESERVED_ADDRESSES_LABEL};
use orc_net::model::{AttachRequest, EndpointSpec, Sandbox};
use orc_notation::digest::Digest;
use orc_runtime::isolation::capability;
use orc_runtime::process::gate::Gate;
use orc_runtime::spec::{ContainerSpec, Mount, Namespace, Namespaces, Rootfs};

use crate::config::api_socket::DOCKER_SOCKET;
use crate::config::effective::mount_target;
use crate::config::etc_files::{self, Params};
use crate::config::termination_log;
use crate::config::translate::capabilities;
use crate::config::translate::{self, StartInputs};
use crate::config::{cdi, devices, limits, mounts};
use crate::container::actions::{perform, tear_down};
use crate::container::handle::{ContainerHandle, Run};
use crate::container::lifecycle::Event;
use crate::container::supervise::supervise;
use crate::container::{identity, inspect, restart_marker, schedule};
use crate::core::{Core, DeferredAction, blocking};
use crate::isolation::{netstack, users};
use crate::network::{endpoints, links, overlays, sysctls};
use crate::sandbox::namespaces;
use crate::state::records::{Attachment, ContainerRecord};
use crate::stdio::{log_collector, log_config};
use crate::system::info::{hostname, node_name};

/// The location of POSIX shared memory (shm_overview(7)).
const SHM_PATH: &str = "/dev/shm";
/// The longest chain of `container:NAME` network modes that is followed. A rename can create a cycle.
const MAX_NETWORK_CHAIN: usize = 64;

/// Starts a container at a client's request.
pub(crate) async fn start(core: &Arc<Core>, container: &Arc<ContainerHandle>) -> Result<()> {
    let _guard = container.op_lock.lock().await;
    activate(core, container).await
}

/// Starts a container, or resumes its schedule if it has one. The caller must hold the operation lock.
pub(crate) async fn activate(core: &Arc<Core>, container: &Arc<ContainerHandle>) -> Result<()> {
    if schedule::is_scheduled(&container.record()) {
        schedule::resume(core, container).await
    } else {
        launch(core, container, Event::Start).await
    }
}

/// Restarts a container for its restart policy, unless it was started, stopped or removed in the meantime.
pub(crate) async fn retry(core: &Arc<Core>, container: &Arc<ContainerHandle>) -> Result<()> {
    let _guard = container.op_lock.lock().await;
    match launch(core, container, Event::Retry).await {
        Err(error) if error.kind() == Kind::Unchanged => Ok(()),
        other => other,
    }
}

/// Starts a container. `event` is `Start` or `Retry`. The caller must hold the operation lock.
pub(crate) async fn launch(
    core: &Arc<Core>,
    container: &Arc<ContainerHandle>,
    event: Event,
) -> Result<()> {
    let name = container.record().name.clone();
    if !container.phase().is_running() {
        container.wait_for_teardown().await;
    }
    let last_exit = container.phase().exit().map(|exit| exit.finished_at);
    let is_marked = event == Event::Retry && core.store.is_marked_started(container.id());
    container
        .transition(event, core.now())
        .context(|| format!("container {name}"))?;
    container.set_boot_id(&core.boot_id);
    let started = match save_starting(core, container) {
        Ok(()) if is_marked => try_start(core, container).await,
        Ok(()) => {
            let (marked, run) = tokio::join!(
                restart_marker::set(core, container),
                try_start(core, container)
            );
            if let Err(error) = marked {
                tracing::error!(%error, container = %name, "cannot write the restart marker; the container may not restart after a power failure");
            }
            run
        }
        Err(error) => Err(StartFailure::from_setup_error(error)),
    };
    match started {
        Ok(run) => {
            let run = Arc::new(run);
            let started = Event::Started {
                pid: run.shim.pid(),
            };
            container.set_run(Some(run.clone()));
            let actions = container.transition(started, core.now())?;
            // If this save fails, the stored phase stays `Starting`, from which the next daemon can also
            // adopt the container.
            container.save_or_warn(&core.store, Durability::Process);
            update_dependents(core, container);
            let _ = core
                .deferred
                .send(DeferredAction::Started(container.id().clone(), last_exit));
            // Emit `start` before supervising, so that it precedes `die`.
            perform(core, container, actions).await;
            supervise(core, container, run);
            Ok(())
        }
        Err(failure) => Err(abort_start(core, container, failure)
            .await
            .within(format!("start {name}"))),
    }
}

/// Writes the container's new address into the `/etc/hosts` of the containers that link to it.
fn update_dependents(core: &Core, container: &ContainerHandle) {
    for dependent in links::dependents(core, container) {
        let (record, sandbox) = (dependent.record(), dependent.state().sandbox);
        if let Err(error) = write_etc_files(core, &record, sandbox.as_ref(), &hostname(&record)) {
            tracing::warn!(%error, container = %record.name, "cannot update /etc/hosts for a link");
        }
    }
}

/// The error of a failed start, and the exit code to report.
pub(crate) struct StartFailure {
    pub code: i32,
    pub error: Error,
}

impl StartFailure {
    /// A failure before the runtime was called. `NotFound` becomes `Invalid`, so that it is not mistaken for
    /// a missing executable.
    fn from_setup_error(error: Error) -> Self {
        let error = match error.kind() {
            Kind::NotFound => error.with_kind(Kind::Invalid),
            _ => error,
        };
        Self { code: 125, error }
    }

    /// The runtime could not execute the process.
    fn from_runtime_error(error: Error) -> Self {
        let code = match error.kind() {
            Kind::NotFound => 127,
            Kind::Denied => 126,
            _ => 125,
        };
        Self { code, error }
    }
}

/// Rolls back a start and records the failure.
pub(crate) async fn abort_start(
    core: &Arc<Core>,
    container: &Arc<ContainerHandle>,
    failure: StartFailure,
) -> Error {
    let result = tear_down(core, container.id(), &core.cgroup_of(container.id())).await;
    if let Err(error) = result {
        tracing::warn!("{}", error.within("clean up after a failed start"));
    }
    container.clear_run();
    let failed = Event::StartFailed {
        code: failure.code,
        error: failure.error.to_string(),
    };
    let actions = container.transition(failed, core.now()).unwrap_or_default();
    container.save_or_warn(&core.store, Durability::Process);
    container.mark_torn_down();
    perform(core, container, actions).await;
    failure.error
}

async fn try_start(
    core: &Arc<Core>,
    container: &Arc<ContainerHandle>,
) -> Result<Run, StartFailure> {
    overlays::refresh(core, container)
        .await
        .map_err(StartFailure::from_setup_error)?;
    let record = refresh_network_ids(core, container)?;
    links::check_running(core, &record).map_err(StartFailure::from_setup_error)?;
    let record = links::with_link_env(core, record).map_err(StartFailure::from_setup_error)?;
    let prepared = {
        let (core, record) = (core.clone(), record.clone());
        // Mounting a volume may wait for a plugin or a file server.
        let prepared = blocking(move || prepare(&core, &record)).await;
        prepared.map_err(StartFailure::from_setup_error)?
    };
    failpoint("start", "prepared");
    let (namespaces, netns) = create_namespaces(core, &record)
        .await
        .map_err(StartFailure::from_setup_error)?;
    let awaits_client = record.awaits_client() && container.phase().exit().is_none();
    let clients = container.early_clients.connect(awaits_client);
    let clients = clients.map_err(StartFailure::from_setup_error)?;
    let (gate, release) = Gate::new().map_err(StartFailure::from_setup_error)?;
    let connected = async {
        connect(core, container, &record, netns)
            .await
            .map(|()| release.open())
    };
    let started = async {
        let spec = runtime_spec(core, container, &record, prepared, namespaces)
            .await
            .map_err(StartFailure::from_setup_error)?;
        core.runtime
            .start_with(&spec, Some(gate), clients)
            .await
            .map_err(StartFailure::from_runtime_error)
    };
    // The network is set up while the shim builds the rootfs. Sysctls may refer to its interfaces, so with
    // sysctls the network must come first.
    let shim = if record.spec.sysctls.is_empty() {
        let (connected, started) = tokio::join!(biased; connected, started);
        connected
            .map_err(StartFailure::from_setup_error)
            .and(started)?
    } else {
        connected.await.map_err(StartFailure::from_setup_error)?;
        started.await?
    };
    failpoint("start", "running");
    Ok(Run { shim })
}

async fn runtime_spec(
    core: &Arc<Core>,
    container: &Arc<ContainerHandle>,
    record: &Arc<ContainerRecord>,
    prepared: Prepared,
    namespaces: Namespaces,
) -> Result<ContainerSpec> {
    let (inspected, node) = (inspect::inspect(core, container), node_name());
    let inputs = StartInputs {
        rootfs: prepared.rootfs,
        cgroup: core.cgroup_of(&record.id),
        state_dir: prepared.state_dir,
        log: log_config::spec(
            &inspected,
            &node,
            core.store.log_path(&record.id),
            core.store.json_log_path(record),
        )?,
        collector: log_collector::collector(&inspected, &node)?,
        namespaces,
        hostname: hostname(record),
        mounts: mounts::merge(generated_mounts(core, record)?, prepared.mounts),
        devices: devices::of_container(&record.spec)?,
        block_devices: devices::block_devices(&record.spec.resources.block_io)?,
        host_limits: core.host_limits.clone(),
    };
    let mut spec = translate::container_spec(record, inputs)?;
    limits::inherit(&mut spec.resources, &limits::of_pod(core, record));
    let edits = cdi::resolve(&core.cdi_spec_dirs, record)?;
    cdi::apply(&mut spec, edits, core.store.bundle(&record.id)).context(|| "add CDI devices")?;
    crate::isolation::apply(core, record, spec).await
}

/// A network that was removed and recreated has a new ID. Looks such networks up again by name.
fn refresh_network_ids(
    core: &Core,
    container: &ContainerHandle,
) -> Result<Arc<ContainerRecord>, StartFailure> {
    let mut record = (*container.record()).clone();
    let mut changed = false;
    for attachment in &mut record.attachments {
        if core.networks.get(&attachment.network).is_none() {
            let network = core
                .networks
                .find(&attachment.spec.network)
                .map_err(StartFailure::from_setup_error)?;
            attachment.network = network.network.id;
            changed = true;
        }
    }
    if changed {
        core.store
            .save_container(&record)
            .map_err(StartFailure::from_setup_error)?;
        container.set_record(record);
    }
    Ok(container.record())
}

/// The on-disk resources of a start, prepared before any namespace or cgroup is created.
struct Prepared {
    rootfs: Rootfs,
    state_dir: PathBuf,
    mounts: Vec<Mount>,
}

fn prepare(core: &Core, record: &ContainerRecord) -> Result<Prepared> {
    let image = Digest::parse(&record.image_id)?;
    let snapshot = core
        .images
        .snapshot(&record.id, &image)
        .context(|| format!("image {}", record.spec.image))?;
    mounts::check_missing_files(&record.mounts, &snapshot.lowers, &core.socket)?;
    let mut mounts = mounts::resolve(core, record, &record.id)?;
    let state_dir = core.store.dirs().run_container(&record.id);
    fs::remove_dir_all(&state_dir)?;
    fs::create_dir_all(&state_dir, 0o700)?;
    mounts.extend(identity::prepare(core, record)?);
    fs::create_dir_all(&core.store.log_dir(&record.id), 0o700)?;
    Ok(Prepared {
        rootfs: Rootfs {
            lowers: snapshot.lowers,
            upper: snapshot.upper,
            work: snapshot.work,
            readonly: record.spec.read_only,
            volatile: record.spec.auto_remove,
        },
        state_dir,
        mounts,
    })
}

/// Also returns the path of the network namespace, if the container has its own.
async fn create_namespaces(
    core: &Arc<Core>,
    record: &ContainerRecord,
) -> Result<(Namespaces, Option<PathBuf>)> {
    netstack::prepare(core, record).await?;
    let resolve = |mode: &NamespaceMode, name| match mode {
        NamespaceMode::Private => Ok(Namespace::New),
        NamespaceMode::Host => Ok(Namespace::Host),
        NamespaceMode::Container(other) => namespace_of(core, other, name),
    };
    let spec = &record.spec;
    let has_network = record.sandbox.is_none()
        && matches!(spec.network_mode, NetworkMode::Networks | NetworkMode::None);
    let netns = users::create_namespaces(core, &record.id, spec.userns, has_network).await?;
    let mut namespaces = match &record.sandbox {
        Some(sandbox) => namespaces::container_namespaces(core, sandbox).await?,
        None => Namespaces {
            net: match &spec.network_mode {
                NetworkMode::Container(other) => namespace_of(core, other, "net")?,
                _ => netns.clone().map_or(Namespace::Host, Namespace::Path),
            },
            ipc: resolve(&record.spec.ipc, "ipc")?,
            uts: resolve(&record.spec.uts, "uts")?,
            ..Namespaces::default()
        },
    };
    if record.spec.pid != NamespaceMode::Private {
        namespaces.pid = resolve(&record.spec.pid, "pid")?;
    }
    if record.spec.ipc == NamespaceMode::Host {
        namespaces.ipc = Namespace::Host;
    }
    namespaces.cgroup = resolve(&record.spec.cgroup, "cgroup")?;
    Ok((namespaces, netns))
}

/// Attaches the container to its networks and writes its `/etc/hosts`, `/etc/hostname` and
/// `/etc/resolv.conf`.
async fn connect(
    core: &Arc<Core>,
    container: &ContainerHandle,
    record: &ContainerRecord,
    netns: Option<PathBuf>,
) -> Result<()> {
    if record.spec.network_mode == NetworkMode::Host {
        let exposed = record.effective.exposed_ports.iter();
        let ports = exposed.map(|port| port.number).collect();
        core.net.port_claims.claim(ports).await;
    }
    if let Some(namespace) = netns.filter(|_| record.spec.network_mode != NetworkMode::None) {
        let sandbox = core
            .net
            .attach(attach_request(core, record, namespace)?)
            .await?;
        container.set_sandbox(Some(sandbox));
        for attachment in &record.attachments {
            sysctls::apply(core, &record.id, attachment).await?;
        }
        overlays::on_attached(core, record).await?;
    }
    failpoint("start", "connected");
    crate::isolation::limit_bandwidth(core, record).await?;
    let sandbox = container.state().sandbox;
    if etc_files_dir(core, record)? == core.store.dirs().container(&record.id) {
        write_etc_files(core, record, sandbox.as_ref(), &hostname(record))?;
    }
    if let (Some(before_start), None) = (&core.before_start, &record.sandbox) {
        before_start(&record.effective.labels).await?;
    }
    // Persist the network sandbox before the process that uses it runs.
    sandbox.map_or(Ok(()), |_| save_starting(core, container))
}

/// Saves the `Starting` phase. A container without a state file counts as never started, so the first start
/// needs no durability.
fn save_starting(core: &Core, container: &ContainerHandle) -> Result<()> {
    let durability = if container.phase().exit().is_none() {
        Durability::Volatile
    } else {
        Durability::Process
    };
    container.save(&core.store, durability)
}

/// A namespace of another container, which must be running.
fn namespace_of(core: &Core, other: &str, name: &str) -> Result<Namespace> {
    namespace_path_of(core, other, name).map(Namespace::Path)
}

fn namespace_path_of(core: &Core, other: &str, name: &str) -> Result<PathBuf> {
    let run = core
        .find(other)
        .and_then(|container| container.require_running())
        .context(|| format!("join the {name} namespace of container {other}"))?;
    Ok(run.shim.namespace_path(name))
}

/// A container's endpoint, which avoids the static addresses of stopped containers and of its project's services.
pub(crate) fn endpoint_spec(
    core: &Core,
    record: &ContainerRecord,
    attachment: &Attachment,
) -> Result<EndpointSpec> {
    let mut endpoint = endpoints::endpoint_spec(attachment, &record.effective.hostname)?;
    if let Some(list) = record.spec.labels.get(RESERVED_ADDRESSES_LABEL) {
        endpoint.avoided = list.split(',').flat_map(str::parse).collect();
    }
    for other in core.containers.all() {
        for other_attachment in &other.record().attachments {
            if other_attachment.network_name == attachment.network_name {
                endpoint
                    .avoided
                    .extend(other_attachment.spec.ipv4.map(IpAddr::V4));
                endpoint
                    .avoided
                    .extend(other_attachment.spec.ipv6.map(IpAddr::V6));
            }
        }
    }
    Ok(endpoint)
}

/// The networks, ports and DNS settings of a container, for the network layer.
pub(crate) fn attach_request(
    core: &Core,
    record: &ContainerRecord,
    namespace: PathBuf,
) -> Result<AttachRequest> {
    let spec = &record.spec;
    let endpoints = endpoints::by_priority(&record.attachments)
        .into_iter()
        .map(|attachment| endpoint_spec(core, record, attachment))
        .collect::<Result<_>>()?;
    Ok(AttachRequest {
        container: record.id.clone(),
        name: record.name.clone(),
        namespace,
        endpoints,
        ports: endpoints::port_specs(spec, &record.effective)?,
        dns: spec
            .dns
            .iter()
            .filter_map(|server| server.parse().ok())
            .collect(),
        allow_forwarding: spec.privileged || capabilities(spec)?.contains(capability::NET_ADMIN),
    })
}

/// Returns the mounts of the generated files, which [`connect`] writes. A container in a sandbox or in
/// another container's network mounts the files of that owner.
fn generated_mounts(core: &Core, record: &ContainerRecord) -> Result<Vec<Mount>> {
    let owner = etc_files_dir(core, record)?;
    if owner == core.store.dirs().container(&record.id) {
        etc_files::create(&owner)?;
    }
    let mut mounts: Vec<Mount> = etc_files::FILES
        .iter()
        .map(|(name, target)| {
            let readonly = record.spec.read_only;
            translate::generated_mount(owner.join(name), target, readonly)
        })
        .collect();
    if let Some(target) = &record.spec.last_words {
        let path = core
            .store
            .generated_file(&record.id, termination_log::FILE_NAME);
        termination_log::create(&path)?;
        mounts.push(translate::generated_mount(
            path,
            &mount_target(target)?,
            false,
        ));
    }
    if record.spec.api_socket {
        mounts.push(translate::generated_mount(
            core.socket.clone(),
            DOCKER_SOCKET,
            false,
        ));
    }
    mounts.extend(shm_mount(core, record)?);
    Ok(mounts)
}

/// The directory with the generated `/etc` files: that of the sandbox or container which owns the network
/// namespace.
pub(crate) fn etc_files_dir(core: &Core, record: &ContainerRecord) -> Result<PathBuf> {
    let mut other: Option<Arc<ContainerRecord>> = None;
    for _ in 0..MAX_NETWORK_CHAIN {
        let owner = other.as_deref().unwrap_or(record);
        let next = match (&owner.sandbox, &owner.spec.network_mode) {
            (Some(sandbox), _) => return Ok(core.store.sandbox_dir(sandbox)),
            (None, NetworkMode::Container(name)) => core.find(name)?.record(),
            (None, _) => return Ok(core.store.dirs().container(&owner.id)),
        };
        other = Some(next);
    }
    Err(Error::invalid(format!(
        "the `container:` network modes of {} form a cycle",
        record.name
    )))
}

/// `/dev/shm` is shared along with the IPC namespace. Returns `None` if the namespace is private.
fn shm_mount(core: &Core, record: &ContainerRecord) -> Result<Option<Mount>> {
    let bind = |source| translate::generated_mount(source, SHM_PATH, false);
    if let Some(sandbox) = &record.sandbox
        && record.spec.ipc != NamespaceMode::Host
    {
        let shared = namespaces::shared(core, sandbox);
        return Ok(Some(bind(shared.shared_memory())));
    }
    Ok(match &record.spec.ipc {
        NamespaceMode::Private => None,
        NamespaceMode::Host => Some(bind(SHM_PATH.into())),
        NamespaceMode::Container(other) => Some(Mount::FromNamespace {
            namespace: namespace_path_of(core, other, "mnt")?,
            path: SHM_PATH.into(),
            target: SHM_PATH.into(),
        }),
    })
}

/// Writes the generated files of a container that owns its network namespace.
pub(crate) fn write_etc_files(
    core: &Core,
    record: &ContainerRecord,
    sandbox: Option<&Sandbox>,
    hostname: &str,
) -> Result<()> {
    let mut params = Params::container(
        &record.spec,
        &record.attachments,
        hostname,
        sandbox,
        core.net.config(),
    );
    if netstack::is_used(core, record) {
        params.server = netstack::resolver(sandbox);
    }
    let link_hosts = links::hosts(core, record);
    etc_files::write(
        &core.store.dirs().container(&record.id),
        &params.with_links(&link_hosts),
    )
}

/// Populates a new container's volumes with the image's files at their mount targets.
pub(crate) async fn populate_volumes(core: &Arc<Core>, record: &ContainerRecord) -> Result<()> {
    use orc_host::container::Mount::Volume;
    let volumes: Vec<(String, String)> = record
        .mounts
        .iter()
        .filter_map(|mount| match mount {
            Volume {
                name,
                target,
                no_copy: false,
                subpath: None,
                ..
            } => Some((name.clone(), target.clone())),
            _ => None,
        })
        .collect();
    if volumes.is_empty() {
        return Ok(());
    }
    let image = Digest::parse(&record.image_id)?;
    let snapshot = core.images.snapshot(&record.id, &image)?;
    let core = core.clone();
    blocking(move || {
        let root = crate::image::layers::open(&snapshot.lowers)?;
        volumes
            .iter()
            .try_for_each(|(name, target)| core.volumes.populate(name, &root, target))
    })
    .await
}
