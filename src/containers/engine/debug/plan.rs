//! Describes the container of a debug session as a record, which is never stored.

use std::sync::Arc;
use std::time::Duration;

use orc_base::{Error, Id, Result};
use orc_host::container::{ContainerSpec, Mount, NetworkMode, RESERVED_ADDRESSES_LABEL};
use orc_host::exec::{DEBUG_ROOT, DebugSpec, DebugTarget};
use orc_host::network::EndpointSpec;

use crate::config::effective::effective;
use crate::container::handle::{ContainerHandle, Run};
use crate::container::lifecycle::Phase;
use crate::core::Core;
use crate::isolation;
use crate::network::{endpoints, links};
use crate::state::records::{ContainerRecord, FORMAT};

/// A container that crashed within this time is expected to do so again.
const SHORT_RUN: Duration = Duration::from_secs(10);
/// By how much it must outlast that run.
const SHORT_RUN_MARGIN: Duration = Duration::from_secs(1);
/// The target's values of these would break the tools.
const TOOL_VARIABLES: [&str; 8] = [
    "PATH",
    "HOME",
    "SHELL",
    "ENV",
    "BASH_ENV",
    "TMPDIR",
    "LD_PRELOAD",
    "LD_LIBRARY_PATH",
];

/// What a session looks at.
#[derive(Clone)]
pub(super) struct Target {
    pub image_id: String,
    pub env: Vec<String>,
    pub working_dir: String,
    /// `None` for an image.
    pub container: Option<Arc<ContainerRecord>>,
    /// The run whose namespaces the session joins.
    pub run: Option<Arc<Run>>,
}

impl Target {
    pub(super) async fn find(core: &Core, target: &DebugTarget) -> Result<Self> {
        let handle = match target {
            DebugTarget::Container(name) => core.find(name)?,
            DebugTarget::Image(name) => {
                let image = core.images.find(name)?;
                return Ok(Self {
                    image_id: image.id.to_string(),
                    env: image.config.env,
                    working_dir: image.config.working_dir,
                    container: None,
                    run: None,
                });
            }
        };
        let (run, record) = (stable_run(core, &handle).await, handle.record());
        if run.is_some()
            && isolation::external_runtime(core, &record)?
                .is_some_and(|runtime| runtime.is_gvisor())
        {
            return Err(Error::unsupported(format!(
                "container {} runs in gVisor, which hides its files and processes: stop it, or debug its image",
                record.name
            )));
        }
        // A link's variables exist only while the linked container runs.
        let record = links::with_link_env(core, record.clone()).unwrap_or(record);
        Ok(Self {
            image_id: record.image_id.clone(),
            env: record.effective.env.clone(),
            working_dir: record.effective.working_dir.clone(),
            container: Some(record),
            run,
        })
    }

    /// The container, if the session joins its namespaces.
    pub(super) fn live(&self) -> Option<(&ContainerRecord, &Run)> {
        self.container.as_deref().zip(self.run.as_deref())
    }
}

/// The container's current run, unless it is part of a crash loop and would take the session with it.
async fn stable_run(core: &Core, container: &ContainerHandle) -> Option<Arc<Run>> {
    let run = container.run()?;
    if let Phase::Running {
        started_at,
        paused: false,
        ..
    } = container.phase()
        && let Some(previous) = previous_run(core, container).filter(|time| *time < SHORT_RUN)
    {
        let rest = (previous + SHORT_RUN_MARGIN).saturating_sub(core.now().since(started_at));
        let _ = tokio::time::timeout(rest, run.shim.wait()).await;
    }
    run.shim.exit_status().is_none().then_some(run)
}

/// The length of the run before an automatic restart. In a pod, the node agent restarts or replaces the container.
fn previous_run(core: &Core, container: &ContainerHandle) -> Option<Duration> {
    let Some(sandbox) = container.record().sandbox.clone() else {
        let exit = container.state().lifecycle.restarted_after?;
        return Some(exit.to_restarts(0).run_time);
    };
    let mut members = core.containers.all();
    members.retain(|other| other.record().sandbox.as_ref() == Some(&sandbox));
    let exits = members.iter().filter_map(|other| other.wait_state().exit);
    let last = exits.max_by_key(|exit| exit.finished_at)?;
    (last.code != 0).then(|| last.to_restarts(0).run_time)
}

pub(super) fn record(core: &Core, spec: &DebugSpec, target: &Target) -> Result<ContainerRecord> {
    let (id, tools, process) = (Id::random(), core.images.find(&spec.image)?, &spec.process);
    let mut own = ContainerSpec {
        image: spec.image.clone(),
        entrypoint: Some(Vec::new()),
        command: Some(process.command.clone()),
        env: [
            variables(&target.env, &tools.config.env),
            process.env.clone(),
        ]
        .concat(),
        user: Some(process.user.clone().unwrap_or_else(|| "0".into())),
        tty: process.tty,
        console_size: process.size,
        open_stdin: process.stdin,
        privileged: process.privileged,
        ..ContainerSpec::default()
    };
    if let Some((container, run)) = target.live() {
        share_run(&mut own, container, run);
    } else if let Some(container) = &target.container {
        join_networks(core, &mut own, container);
    }
    let mut record = ContainerRecord {
        format: FORMAT,
        name: format!("debug-{}", id.short()).parse()?,
        created: core.now(),
        image_id: tools.id.to_string(),
        effective: effective(&id, &own, &tools.config)?,
        sandbox: None,
        attachments: endpoints::container_attachments(&own, |name| core.networks.find(name))?,
        // Never resolved: it only keeps the image from being removed.
        mounts: vec![Mount::Image {
            image: target.image_id.clone(),
            target: DEBUG_ROOT.into(),
            subpath: None,
        }],
        anonymous: Vec::new(),
        files: Vec::new(),
        id,
        spec: own,
    };
    isolation::configure(core, &mut record, None)?;
    if let Some(container) = target.container.as_ref().filter(|_| !process.privileged) {
        // Only the target's own labels give access to its files and processes.
        let (own, theirs) = (
            &mut record.effective.isolation,
            &container.effective.isolation,
        );
        own.selinux.clone_from(&theirs.selinux);
        own.apparmor.clone_from(&theirs.apparmor);
    }
    Ok(record)
}

/// The target's variables. Those that belong to the tools get the prefix `TARGET_`.
fn variables(target: &[String], tools: &[String]) -> Vec<String> {
    let name = |entry: &str| entry.split('=').next().unwrap_or_default().to_owned();
    let mut taken = Vec::from_iter(tools.iter().map(|entry| name(entry)));
    taken.extend(TOOL_VARIABLES.map(String::from));
    let rename = |entry: &String| {
        let prefix = if taken.contains(&name(entry)) {
            "TARGET_"
        } else {
            ""
        };
        format!("{prefix}{entry}")
    };
    target.iter().map(rename).collect()
}

/// Adds the target's privileges to the default ones, which read its files whatever it has dropped.
fn share_run(own: &mut ContainerSpec, container: &ContainerRecord, run: &Run) {
    own.network_mode = NetworkMode::Container(container.id.to_string());
    own.privileged |= container.spec.privileged;
    own.seccomp_unconfined = container.spec.seccomp_unconfined;
    own.no_new_privileges = container.spec.no_new_privileges;
    own.cap_add.clone_from(&container.spec.cap_add);
    // `/proc/PID` of another user's process needs it, but among the host's processes it would control the host.
    let host = std::fs::read_link("/proc/self/ns/pid").ok();
    if run.shim.namespace_path("pid").read_link().ok() != host {
        own.cap_add.push("SYS_PTRACE".into());
    }
}

/// Joins the networks of a container that is not running, without its names, addresses and ports.
fn join_networks(core: &Core, own: &mut ContainerSpec, container: &ContainerRecord) {
    let spec = &container.spec;
    let local = container.attachments.iter().filter(|attachment| {
        attachment.overlay.is_none() && core.networks.find(&attachment.network_name).is_ok()
    });
    own.networks = Vec::from_iter(local.map(|attachment| EndpointSpec {
        network: attachment.network_name.clone(),
        gateway_priority: attachment.spec.gateway_priority,
        ..EndpointSpec::default()
    }));
    own.network_mode = match spec.network_mode {
        NetworkMode::Host => NetworkMode::Host,
        _ if own.networks.is_empty() => NetworkMode::None,
        _ => NetworkMode::Networks,
    };
    own.dns.clone_from(&spec.dns);
    own.dns_search.clone_from(&spec.dns_search);
    own.dns_options.clone_from(&spec.dns_options);
    own.extra_hosts.clone_from(&spec.extra_hosts);
    own.labels.clone_from(&spec.labels);
    own.labels.retain(|key, _| key == RESERVED_ADDRESSES_LABEL);
}
