//! Creates and removes sandboxes, and provides the namespaces that their containers join.
//!
//! A sandbox lasts for one boot, and all its files are in the run root. Its directory is created first and
//! removed last; its record is written last and removed first. Every host resource is named after its ID, so
//! recovery can clean up any directory that has no record.

use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::sync::Arc;

use orc_base::{Context, Error, Id, Name, Result, fs};
use orc_host::container::isolation::UserNamespace;
use orc_host::container::sandbox::{Connection, Destination, DnsPolicy, Sandbox, SandboxSpec};
use orc_net::model::{self, AttachRequest};
use orc_notation::digest::Digest;
use orc_runtime::isolation::sandbox::{
    Sandbox as RuntimeSandbox, SandboxSpec as RuntimeSandboxSpec,
};
use orc_runtime::spec::{Namespace, Namespaces};
use tokio::net::TcpStream;

use crate::config::etc_files::{self, Params};
use crate::config::translate::{shm_bytes, sysctls_with_defaults};
use crate::config::{limits, validate};
use crate::container::actions::release_namespaces;
use crate::core::{Core, blocking};
use crate::network::{cluster, endpoints};
use crate::sandbox::pause;
use crate::state::records::{FORMAT, SandboxRecord};
use crate::system::info;

pub(crate) async fn create(core: &Arc<Core>, spec: SandboxSpec) -> Result<Sandbox> {
    let name: Name = spec.name.parse()?;
    validate::validate_sandbox(&spec)?;
    let id = if spec.compose {
        Digest::of(spec.name.as_bytes()).hex().parse()?
    } else {
        Id::random()
    };
    let reservation = core.sandboxes.reserve(&name, &id)?;
    let attachments = match spec.host_network {
        true => Vec::new(),
        false => {
            endpoints::resolve_attachments(&spec.networks, |network| core.networks.find(network))?
        }
    };
    let record = SandboxRecord {
        format: FORMAT,
        boot: core.boot_id.clone(),
        created: core.now(),
        hostname: match (spec.hostname.as_str(), spec.host_network) {
            ("", true) => info::node_name(),
            ("", false) => id.short().into(),
            (hostname, _) => hostname.into(),
        },
        network: None,
        attachments,
        spec,
        name,
        id,
    };
    let id = record.id.clone();
    match set_up(core, record).await {
        Ok(sandbox) => {
            reservation.commit();
            Ok(sandbox)
        }
        Err(error) => {
            if let Err(error) = tear_down(core, &id).await {
                tracing::warn!(
                    "{}",
                    error.within("clean up after a failed sandbox creation")
                );
            }
            Err(error.within(format!("create sandbox {}", reservation.name())))
        }
    }
}

async fn set_up(core: &Arc<Core>, mut record: SandboxRecord) -> Result<Sandbox> {
    fs::create_dir_all(&shared_dir(core, &record.id), 0o700)?;
    if let Some(resources) = &record.spec.resources {
        placeholder_cgroup(core, &record.id)?
            .limit_parent(resources)
            .context(|| "apply the pod's limits")?;
    }
    let mode = if record.spec.user_namespace {
        UserNamespace::Auto
    } else {
        UserNamespace::Host
    };
    let namespace = crate::isolation::users::create_namespaces(
        core,
        &record.id,
        mode,
        !record.spec.host_network,
    )
    .await?;
    let shared = create_shared_namespaces(core, &record, namespace.clone());
    let attached = attach(core, &record, namespace);
    let (shared, attached) = tokio::join!(shared, attached);
    record.network = attached?;
    shared?;
    if let Some(mtu) = record.spec.path_mtu {
        cluster::limit_mtu(core, &record.id, mtu).await?;
    }
    let (spec, network) = (&record.spec, record.network.as_ref());
    let mut params = Params::sandbox(spec, &record.hostname, network, core.net.config());
    if spec.dns_policy == DnsPolicy::Cluster {
        let cluster = core.cluster.lock().await;
        let cluster = cluster
            .as_ref()
            .ok_or_else(|| Error::unavailable("the cluster network is not ready"))?;
        params.server = Some(cluster.local_node.pods.first_host());
    }
    etc_files::write(&core.store.sandbox_dir(&record.id), &params)?;
    core.store.save_sandbox(&record)?;
    register(core, record).await
}

/// The record is saved last, so that the caller repeats a resize that a crash has interrupted.
pub(crate) fn resize(
    core: &Core,
    reference: &str,
    resources: &orc_host::container::Resources,
) -> Result<()> {
    let mut record = SandboxRecord::clone(&*core.sandboxes.find(reference)?);
    record.spec.resize(resources)?;
    // On cgroup v1, a child's CPU limit cannot exceed its parent's: a lower one must come first, and a higher one last.
    let early = limits::update_members(core, &record.id, resources);
    placeholder_cgroup(core, &record.id)?
        .limit_parent(resources)
        .and_then(|()| early.or_else(|_| limits::update_members(core, &record.id, resources)))
        .context(|| "apply the pod's limits")?;
    core.store.save_sandbox(&record)?;
    core.sandboxes.update(record);
    Ok(())
}

fn placeholder_cgroup(core: &Core, id: &Id) -> Result<orc_runtime::cgroup::Cgroup> {
    let pod = orc_host::container::sandbox::cgroup(id.as_str());
    core.runtime
        .cgroup(&format!("{}/{pod}/sandbox", core.cgroup_parent))
}

/// Registers a sandbox and applies its network policies and segments.
async fn register(core: &Core, record: SandboxRecord) -> Result<Sandbox> {
    let (id, sandbox) = (record.id.clone(), to_api_sandbox(&record));
    core.sandboxes.insert(record);
    let error = match cluster::refresh_isolation(core).await {
        Ok(in_cluster) if in_cluster || sandbox.spec.segments.is_empty() => return Ok(sandbox),
        Ok(_) => Error::unavailable("the cluster network is not ready on this node yet"),
        Err(error) => error,
    };
    core.sandboxes.remove(&id);
    core.store.remove_sandbox_record(&id)?;
    Err(error)
}

/// Creates the namespaces and shared memory that the containers share, apart from the network.
async fn create_shared_namespaces(
    core: &Core,
    record: &SandboxRecord,
    network: Option<PathBuf>,
) -> Result<()> {
    let shared = shared(core, &record.id);
    let spec = RuntimeSandboxSpec {
        hostname: record.hostname.clone(),
        shm_bytes: shm_bytes(core.host_limits.defaults.shm_bytes(record.spec.shm_bytes)),
        sysctls: sysctls_with_defaults(network.is_some(), &record.spec.sysctls),
        network,
    };
    blocking(move || shared.create(&spec)).await
}

/// Attaches the sandbox to its networks, if it has any.
async fn attach(
    core: &Core,
    record: &SandboxRecord,
    namespace: Option<PathBuf>,
) -> Result<Option<model::Sandbox>> {
    let Some(namespace) = namespace.filter(|_| !record.attachments.is_empty()) else {
        return Ok(None);
    };
    let attachments = endpoints::by_priority(&record.attachments).into_iter();
    let servers = record.spec.dns.iter().filter(|_| !record.spec.appends_dns);
    let request = AttachRequest {
        container: record.id.clone(),
        name: record.name.clone(),
        namespace,
        endpoints: attachments
            .map(|attachment| {
                endpoints::endpoint_spec_with_names(attachment, attachment.spec.aliases.clone())
            })
            .collect::<Result<_>>()?,
        ports: record
            .spec
            .ports
            .iter()
            .map(endpoints::port_spec)
            .collect::<Result<_>>()?,
        dns: servers.filter_map(|server| server.parse().ok()).collect(),
        // The capabilities of its containers are not known yet.
        allow_forwarding: false,
    };
    core.net.attach(request).await.map(Some)
}

/// Removes a sandbox at a client's request. Succeeds if it does not exist.
pub(crate) async fn remove(core: &Arc<Core>, reference: &str) -> Result<()> {
    let record = match core.sandboxes.find(reference) {
        Err(error) if error.kind() == orc_base::Kind::NotFound => return Ok(()),
        other => other?,
    };
    let id = &record.id;
    core.sandboxes
        .begin_removal(id, || running_container(core, id))?;
    let remove = async {
        core.store.remove_sandbox_record(id)?;
        tear_down(core, id).await
    };
    let removed = remove.await;
    removed.context(|| format!("remove sandbox {}", record.name))?;
    core.sandboxes.remove(id);
    crate::debug::orphans::end(core).await;
    cluster::refresh_isolation(core).await.map(drop)
}

/// The name of a running container in the sandbox.
fn running_container(core: &Core, id: &Id) -> Option<Name> {
    let running = core.containers.all().into_iter();
    let running = running.filter(|container| container.run().is_some());
    let mut records = running.map(|container| container.record());
    let member = records.find(|record| record.sandbox.as_ref() == Some(id))?;
    Some(member.name.clone())
}

/// Releases all host resources of a sandbox. It is idempotent, and reports all failures together.
pub(crate) async fn tear_down(core: &Arc<Core>, id: &Id) -> Result<()> {
    let pause_result = pause::stop(core, id).await;
    let shared = shared(core, id);
    let cgroup = placeholder_cgroup(core, id)?;
    let shared = blocking(move || shared.remove().and(cgroup.remove()));
    let (network, shared) = tokio::join!(release_namespaces(core, id), shared);
    let results = network.into_iter().chain([shared, pause_result]);
    Error::all(results.filter_map(Result::err))?;
    // Removed last, because it signals to the next daemon that resources may remain.
    fs::remove_dir_all(&core.store.sandbox_dir(id))
}

/// Adopts the sandboxes of the previous daemon. Returns the IDs of leftovers: sandboxes that were partially
/// created or removed, or that belong to an earlier boot.
pub(crate) fn adopt_all(core: &Core) -> Result<Vec<Id>> {
    let (complete, mut leftovers) = core.store.sandboxes()?;
    for record in complete {
        let network = core.net.namespace_path(&record.id);
        let is_intact = record.boot == core.boot_id
            && shared(core, &record.id).exists()
            && (record.spec.host_network || network.exists());
        match is_intact {
            true => core.sandboxes.insert(record),
            false => {
                tracing::info!(sandbox = %record.name, "removing stale sandbox from a previous boot");
                core.store.remove_sandbox_record(&record.id)?;
                leftovers.push(record.id);
            }
        }
    }
    Ok(leftovers)
}

pub(crate) fn to_api_sandbox(record: &SandboxRecord) -> Sandbox {
    Sandbox {
        id: record.id.to_string(),
        spec: record.spec.clone(),
        hostname: record.hostname.clone(),
        created: record.created,
        endpoints: endpoints::sandbox_endpoints(record),
        published: endpoints::published_ports(record.network.as_ref()),
    }
}

/// Connects to a port inside a sandbox.
pub(crate) async fn connect(
    core: &Core,
    reference: &str,
    to: Destination,
    port: u16,
) -> Result<Box<dyn Connection>> {
    let record = core.sandboxes.find(reference)?;
    // Such a stack is reachable only from outside its namespace. Other destinations must not get the host's access.
    let is_outside = !matches!(to, Destination::Address(_))
        && record.network.is_some()
        && crate::isolation::netstack::is_running_in(core, &record.id);
    let address = match to {
        Destination::LoopbackOrSandbox if !is_outside => None,
        Destination::LoopbackOrSandbox | Destination::SandboxAddress => record
            .network
            .as_ref()
            .and_then(|network| Some(network.endpoints.first()?.address)),
        Destination::Address(address) => Some(address),
    };
    let connected = match address {
        _ if record.spec.host_network || is_outside => {
            TcpStream::connect((address.unwrap_or(Ipv4Addr::LOCALHOST), port))
                .await
                .context(|| format!("connect to port {port}"))
        }
        Some(address) => {
            core.net
                .dial_from_container(&record.id, address, port)
                .await
        }
        None => core.net.dial_in_container(&record.id, port).await,
    };
    let connection = connected.context(|| format!("sandbox {}", record.name))?;
    Ok(Box::new(connection))
}

/// The namespaces for a container in the sandbox. Fails with `Conflict` if the sandbox is gone, as after a
/// reboot.
pub(crate) async fn container_namespaces(core: &Core, id: &Id) -> Result<Namespaces> {
    let record = core.sandboxes.get(id).ok_or_else(|| {
        Error::conflict("the container's sandbox no longer exists: remove the container and recreate it in a new sandbox")
    })?;
    let shared = shared(core, id);
    Ok(Namespaces {
        cgroup: Namespace::New,
        net: match record.spec.host_network {
            true => Namespace::Host,
            false => Namespace::Path(core.net.namespace_path(id)),
        },
        ipc: Namespace::Path(shared.ipc()),
        uts: Namespace::Path(shared.uts()),
        pid: match record.spec.shares_processes {
            true => pause::pid_namespace(core, id, &shared.scratch()).await?,
            false => Namespace::New,
        },
    })
}

/// The namespaces and shared memory that the containers share, apart from the network.
pub(crate) fn shared(core: &Core, id: &Id) -> RuntimeSandbox {
    RuntimeSandbox::new(shared_dir(core, id))
}

fn shared_dir(core: &Core, id: &Id) -> PathBuf {
    core.store.sandbox_dir(id).join("shared")
}

/// Generates an ID for a container of a Compose sandbox that starts with the generated hostname, as a plain
/// container's does: applications inspect `$HOSTNAME` to find their own container. Returns `None` if another
/// container has such an ID.
pub(crate) fn container_id(core: &Core, sandbox: &SandboxRecord) -> Option<Id> {
    let hostname = &sandbox.hostname;
    if !sandbox.spec.compose || core.find(hostname).is_ok() {
        return None;
    }
    format!("{hostname}{}", &Id::random().as_str()[Id::SHORT..])
        .parse()
        .ok()
}
