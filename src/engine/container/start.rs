//! Starts a container: the whole way, or nothing of it.
//!
//! The intent is on disk before the first side effect; every side effect has a name that follows
//! from the container's id, so whoever finds the intent after a crash can undo it all.

use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;

use orc_base::failpoint::failpoint;
use orc_base::fs::{self, Durability};
use orc_base::{Context, Error, Kind, Result};
use orc_host::container::{NamespaceMode, NetworkMode, RESERVED_ADDRESSES_LABEL};
use orc_net::model::{AttachRequest, EndpointSpec, Sandbox};
use orc_runtime::capability;
use orc_runtime::gate::Gate;
use orc_runtime::spec::{ContainerSpec, Mount, Namespace, Namespaces, Rootfs};
use orc_spec::digest::Digest;

use crate::config::api_socket::DOCKER_SOCKET;
use crate::config::effective::mount_target;
use crate::config::etc_files::{self, Subject};
use crate::config::translate::capabilities;
use crate::config::translate::{self, Facts};
use crate::config::{cdi, devices, mounts};
use crate::container::actions::{perform, tear_down};
use crate::container::cell::{Cell, Run};
use crate::container::lifecycle::Event;
use crate::container::supervise::supervise;
use crate::container::{identity, inspect, restart_marker, schedule};
use crate::core::{Core, ExitAction, blocking};
use crate::isolation::users;
use crate::network::{endpoints, links, overlays, sysctls};
use crate::sandbox::namespaces;
use crate::state::records::{Attachment, ContainerRecord};
use crate::stdio::log_config;
use crate::system::info::{hostname, machine_name};

/// Where programs find POSIX shared memory (shm_overview(7)).
const SHM: &str = "/dev/shm";
/// How many `container:NAME` network modes are followed. A rename can make them circular.
const MAX_NETWORK_CHAIN: usize = 64;

/// Starts a container for someone.
pub(crate) async fn start(core: &Arc<Core>, cell: &Arc<Cell>) -> Result<()> {
    let _turn = cell.turn.lock().await;
    activate(core, cell).await
}

/// Starts a container, or resumes its schedule if it has one. The caller holds its turn.
pub(crate) async fn activate(core: &Arc<Core>, cell: &Arc<Cell>) -> Result<()> {
    if schedule::is_scheduled(&cell.record()) {
        schedule::resume(core, cell).await
    } else {
        launch(core, cell, Event::Start).await
    }
}

/// Starts a container for its restart policy, unless someone was faster.
pub(crate) async fn retry(core: &Arc<Core>, cell: &Arc<Cell>) -> Result<()> {
    let _turn = cell.turn.lock().await;
    match launch(core, cell, Event::Retry).await {
        Err(error) if error.kind() == Kind::Unchanged => Ok(()),
        other => other,
    }
}

/// Starts a container in the caller's turn. `why` is `Start` or `Retry`.
pub(crate) async fn launch(core: &Arc<Core>, cell: &Arc<Cell>, why: Event) -> Result<()> {
    let name = cell.record().name.clone();
    if !cell.phase().is_running() {
        cell.until_settled().await;
    }
    let last_exit = cell.phase().exit().map(|exit| exit.finished_at);
    let is_marked = why == Event::Retry && core.store.is_marked_started(cell.id());
    cell.step(why, core.now())
        .context(|| format!("container {name}"))?;
    cell.set_boot(&core.boot);
    let started = match save_starting(core, cell) {
        Ok(()) if is_marked => attempt(core, cell).await,
        Ok(()) => {
            let (marked, run) = tokio::join!(restart_marker::set(core, cell), attempt(core, cell));
            if let Err(error) = marked {
                tracing::error!(%error, container = %name, "cannot write the restart marker; the container may not restart after a power failure");
            }
            run
        }
        Err(error) => Err(Failure::before(error)),
    };
    match started {
        Ok(run) => {
            let run = Arc::new(run);
            let started = Event::Started {
                pid: run.monitor.pid(),
            };
            cell.set_run(Some(run.clone()));
            let actions = cell.step(started, core.now())?;
            // A state that could not be written says `Starting`, which is adopted just as well.
            cell.save_or_warn(&core.store, Durability::Process);
            update_dependents(core, cell);
            let _ = core
                .wishes
                .send(ExitAction::Started(cell.id().clone(), last_exit));
            // Told before anyone looks for the end: `start` comes before `die`.
            perform(core, cell, actions).await;
            supervise(core, cell, run);
            Ok(())
        }
        Err(failure) => Err(give_up(core, cell, failure)
            .await
            .within(format!("start {name}"))),
    }
}

/// Writes the container's new address into the `/etc/hosts` of the containers that link to it.
fn update_dependents(core: &Core, cell: &Cell) {
    for dependent in links::dependents(core, cell) {
        let (record, sandbox) = (dependent.record(), dependent.state().sandbox);
        if let Err(error) = write_files(core, &record, sandbox.as_ref(), &hostname(&record)) {
            tracing::warn!(%error, container = %record.name, "cannot update /etc/hosts for a link");
        }
    }
}

/// Why a start failed, and the exit code that says so.
pub(crate) struct Failure {
    pub code: i32,
    pub error: Error,
}

impl Failure {
    /// Something was wrong before the program's turn came. That a thing is missing is then no
    /// statement about the program.
    fn before(error: Error) -> Self {
        let error = match error.kind() {
            Kind::NotFound => error.with_kind(Kind::Invalid),
            _ => error,
        };
        Self { code: 125, error }
    }

    /// The runtime could not execute the program.
    fn of_program(error: Error) -> Self {
        let code = match error.kind() {
            Kind::NotFound => 127,
            Kind::Denied => 126,
            _ => 125,
        };
        Self { code, error }
    }
}

/// Undoes a start and says that it failed.
pub(crate) async fn give_up(core: &Arc<Core>, cell: &Arc<Cell>, failure: Failure) -> Error {
    let cleaned = tear_down(core, cell.id(), &core.cgroup_of(cell.id())).await;
    if let Err(error) = cleaned {
        tracing::warn!("{}", error.within("clean up after a failed start"));
    }
    cell.forget_run();
    let failed = Event::StartFailed {
        code: failure.code,
        error: failure.error.to_string(),
    };
    let actions = cell.step(failed, core.now()).unwrap_or_default();
    cell.save_or_warn(&core.store, Durability::Process);
    cell.settle();
    perform(core, cell, actions).await;
    failure.error
}

async fn attempt(core: &Arc<Core>, cell: &Arc<Cell>) -> Result<Run, Failure> {
    overlays::refresh(core, cell)
        .await
        .map_err(Failure::before)?;
    let record = refresh_places(core, cell)?;
    links::check_running(core, &record).map_err(Failure::before)?;
    let record = links::with_variables(core, record).map_err(Failure::before)?;
    let prepared = {
        let (core, record) = (core.clone(), record.clone());
        // Mounting a volume may wait for a plugin or a file server.
        let prepared = blocking(move || prepare(&core, &record)).await;
        prepared.map_err(Failure::before)?
    };
    failpoint("start", "prepared");
    let (namespaces, own) = create_namespaces(core, &record)
        .await
        .map_err(Failure::before)?;
    let (gate, release) = Gate::new().map_err(Failure::before)?;
    let connected = async {
        connect(core, cell, &record, own)
            .await
            .map(|()| release.open())
    };
    let started = async {
        let spec = runtime_spec(core, cell, &record, prepared, namespaces)
            .await
            .map_err(Failure::before)?;
        core.runtime
            .start_gated(&spec, Some(gate))
            .await
            .map_err(Failure::of_program)
    };
    // The network is set up while the shim builds the root. Sysctls may name its interfaces, so they come after it.
    let monitor = if record.spec.sysctls.is_empty() {
        let (connected, started) = tokio::join!(biased; connected, started);
        connected.map_err(Failure::before).and(started)?
    } else {
        connected.await.map_err(Failure::before)?;
        started.await?
    };
    failpoint("start", "running");
    Ok(Run { monitor })
}

async fn runtime_spec(
    core: &Arc<Core>,
    cell: &Arc<Cell>,
    record: &Arc<ContainerRecord>,
    prepared: Prepared,
    namespaces: Namespaces,
) -> Result<ContainerSpec> {
    let facts = Facts {
        rootfs: prepared.rootfs,
        cgroup: core.cgroup_of(&record.id),
        state_dir: prepared.state_dir,
        log: log_config::spec(
            &inspect::container(core, cell),
            &machine_name(),
            core.store.log(&record.id),
            core.store.json_log(record),
        )?,
        namespaces,
        hostname: hostname(record),
        mounts: mounts::order(generated_mounts(core, record)?, prepared.mounts),
        devices: devices::found(&record.spec.devices)?,
        block_devices: devices::block_devices(&record.spec.resources.block_io)?,
        machine: core.machine.clone(),
    };
    let mut spec = translate::container(record, facts)?;
    let edits = cdi::resolve(&core.cdi_spec_dirs, record)?;
    cdi::apply(&mut spec, edits, core.store.bundle(&record.id)).context(|| "add CDI devices")?;
    crate::isolation::apply(core, record, spec).await
}

/// A network that was removed and made again has a new id: the container joins that one.
fn refresh_places(core: &Core, cell: &Cell) -> Result<Arc<ContainerRecord>, Failure> {
    let mut record = (*cell.record()).clone();
    let mut changed = false;
    for place in &mut record.places {
        if core.networks.get(&place.network).is_none() {
            let network = core
                .networks
                .find(&place.spec.network)
                .map_err(Failure::before)?;
            place.network = network.network.id;
            changed = true;
        }
    }
    if changed {
        core.store
            .save_container(&record)
            .map_err(Failure::before)?;
        cell.set_record(record);
    }
    Ok(cell.record())
}

/// What is found and made on disk before anything is made in the kernel.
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
    let mut mounts = mounts::found(core, record, &record.id)?;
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
    let of = |mode: &NamespaceMode, name| match mode {
        NamespaceMode::Private => Ok(Namespace::New),
        NamespaceMode::Host => Ok(Namespace::Host),
        NamespaceMode::Container(other) => of_other(core, other, name),
    };
    let spec = &record.spec;
    let has_network = record.sandbox.is_none()
        && matches!(spec.network_mode, NetworkMode::Networks | NetworkMode::None);
    let own = users::create_namespaces(core, &record.id, spec.userns, has_network).await?;
    let mut namespaces = match &record.sandbox {
        Some(sandbox) => namespaces::joined(core, sandbox).await?,
        None => Namespaces {
            net: match &spec.network_mode {
                NetworkMode::Container(other) => of_other(core, other, "net")?,
                _ => own.clone().map_or(Namespace::Host, Namespace::Path),
            },
            ipc: of(&record.spec.ipc, "ipc")?,
            uts: of(&record.spec.uts, "uts")?,
            ..Namespaces::default()
        },
    };
    if record.spec.pid != NamespaceMode::Private {
        namespaces.pid = of(&record.spec.pid, "pid")?;
    }
    namespaces.cgroup = of(&record.spec.cgroup, "cgroup")?;
    Ok((namespaces, own))
}

/// Puts the container on its networks, and writes the files that name them.
async fn connect(
    core: &Arc<Core>,
    cell: &Cell,
    record: &ContainerRecord,
    own: Option<PathBuf>,
) -> Result<()> {
    if let Some(namespace) = own.filter(|_| record.spec.network_mode != NetworkMode::None) {
        let sandbox = core.net.attach(request(core, record, namespace)?).await?;
        cell.set_sandbox(Some(sandbox));
        for place in &record.places {
            sysctls::apply(core, &record.id, place).await?;
        }
        overlays::joined(core, record).await?;
    }
    failpoint("start", "connected");
    crate::isolation::limit_bandwidth(core, record).await?;
    let sandbox = cell.state().sandbox;
    if owner_of_files(core, record)? == core.store.dirs().container(&record.id) {
        write_files(core, record, sandbox.as_ref(), &hostname(record))?;
    }
    // The sandbox is on disk before the program that uses it runs.
    sandbox.map_or(Ok(()), |_| save_starting(core, cell))
}

/// A container without a state counts as never started, so a first start has nothing to lose in a power cut.
fn save_starting(core: &Core, cell: &Cell) -> Result<()> {
    let durability = if cell.phase().exit().is_none() {
        Durability::Volatile
    } else {
        Durability::Process
    };
    cell.save(&core.store, durability)
}

/// A namespace of another container, which must run.
fn of_other(core: &Core, other: &str, name: &str) -> Result<Namespace> {
    file_of_other(core, other, name).map(Namespace::Path)
}

fn file_of_other(core: &Core, other: &str, name: &str) -> Result<PathBuf> {
    let run = core
        .find(other)
        .and_then(|cell| cell.running())
        .context(|| format!("join the {name} namespace of container {other}"))?;
    Ok(run.monitor.namespace_path(name))
}

/// A container's endpoint, which avoids the static addresses of stopped containers and of its project's services.
pub(crate) fn endpoint_of(
    core: &Core,
    record: &ContainerRecord,
    place: &Attachment,
) -> Result<EndpointSpec> {
    let mut endpoint = endpoints::endpoint(place, &record.effective.hostname)?;
    if let Some(list) = record.spec.labels.get(RESERVED_ADDRESSES_LABEL) {
        endpoint.avoided = list.split(',').flat_map(str::parse).collect();
    }
    for other in core.containers.all() {
        for theirs in &other.record().places {
            if theirs.network_name == place.network_name {
                endpoint.avoided.extend(theirs.spec.ipv4.map(IpAddr::V4));
                endpoint.avoided.extend(theirs.spec.ipv6.map(IpAddr::V6));
            }
        }
    }
    Ok(endpoint)
}

/// The networks, ports and DNS settings of a container, for the network layer.
pub(crate) fn request(
    core: &Core,
    record: &ContainerRecord,
    namespace: PathBuf,
) -> Result<AttachRequest> {
    let spec = &record.spec;
    let endpoints = endpoints::by_priority(&record.places)
        .into_iter()
        .map(|place| endpoint_of(core, record, place))
        .collect::<Result<_>>()?;
    Ok(AttachRequest {
        container: record.id.clone(),
        name: record.name.clone(),
        namespace,
        endpoints,
        ports: endpoints::ports(spec, &record.effective)?,
        dns: spec
            .dns
            .iter()
            .filter_map(|server| server.parse().ok())
            .collect(),
        forwards: spec.privileged || capabilities(spec)?.contains(capability::NET_ADMIN),
    })
}

/// How the generated files are mounted; [`connect`] fills them. A container in a sandbox or in the
/// network of another one has the files of that.
fn generated_mounts(core: &Core, record: &ContainerRecord) -> Result<Vec<Mount>> {
    let owner = owner_of_files(core, record)?;
    if owner == core.store.dirs().container(&record.id) {
        etc_files::create(&owner)?;
    }
    let mut mounts: Vec<Mount> = etc_files::FILES
        .iter()
        .map(|(name, target)| {
            let readonly = record.spec.read_only;
            translate::generated(owner.join(name), target, readonly)
        })
        .collect();
    if let Some(target) = &record.spec.last_words {
        let path = core.store.generated(&record.id, etc_files::LAST_WORDS);
        etc_files::listen(&path)?;
        mounts.push(translate::generated(path, &mount_target(target)?, false));
    }
    if record.spec.api_socket {
        mounts.push(translate::generated(
            core.socket.clone(),
            DOCKER_SOCKET,
            false,
        ));
    }
    mounts.extend(shared_memory(core, record)?);
    Ok(mounts)
}

/// Where the files are that name a container's network.
pub(crate) fn owner_of_files(core: &Core, record: &ContainerRecord) -> Result<PathBuf> {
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

/// POSIX shared memory goes with the IPC namespace; a container with one of its own has its own.
fn shared_memory(core: &Core, record: &ContainerRecord) -> Result<Option<Mount>> {
    let bound = |source| translate::generated(source, SHM, false);
    if let Some(sandbox) = &record.sandbox {
        let shared = namespaces::shared(core, sandbox);
        return Ok(Some(bound(shared.shared_memory())));
    }
    Ok(match &record.spec.ipc {
        NamespaceMode::Private => None,
        NamespaceMode::Host => Some(bound(SHM.into())),
        NamespaceMode::Container(other) => Some(Mount::Joined {
            namespace: file_of_other(core, other, "mnt")?,
            path: SHM.into(),
            target: SHM.into(),
        }),
    })
}

/// Writes the generated files of a container with its own network.
pub(crate) fn write_files(
    core: &Core,
    record: &ContainerRecord,
    sandbox: Option<&Sandbox>,
    hostname: &str,
) -> Result<()> {
    let subject = Subject::container(
        &record.spec,
        &record.places,
        hostname,
        sandbox,
        core.net.config(),
    );
    let link_hosts = links::hosts(core, record);
    etc_files::write(
        &core.store.dirs().container(&record.id),
        &subject.with_links(&link_hosts),
    )
}

/// Finds the merged view of an image in the background of a creation.
pub(crate) async fn fill_volumes(core: &Arc<Core>, record: &ContainerRecord) -> Result<()> {
    use orc_host::container::Mount::Volume;
    let wanted: Vec<(String, String)> = record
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
    if wanted.is_empty() {
        return Ok(());
    }
    let image = Digest::parse(&record.image_id)?;
    let snapshot = core.images.snapshot(&record.id, &image)?;
    let core = core.clone();
    blocking(move || {
        let root = crate::image::layers::open(&snapshot.lowers)?;
        wanted
            .iter()
            .try_for_each(|(name, target)| core.volumes.fill(name, &root, target))
    })
    .await
}
