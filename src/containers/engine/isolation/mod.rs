//! Optional isolation features: user namespaces, AppArmor and SELinux, a `/proc` that reflects the
//! container's limits, and external OCI runtimes.
//!
//! They are chosen when the container is created, so neither an upgrade nor a new daemon setting changes an
//! existing container.

pub(crate) mod apparmor;
pub(crate) mod netstack;
mod runsc;
mod selinux;
mod systemd;
pub(crate) mod users;

use std::path::Path;
use std::sync::Arc;

use orc_base::error::excerpt;
use orc_base::{Error, Result};
use orc_host::container::device_request::NVIDIA_RUNTIME;
use orc_host::container::isolation::{PROC_LIMITS_LABEL, bandwidth, bool_label};
use orc_host::container::{NamespaceMode, NetworkMode};
use orc_image::image::Image;
use orc_runtime::spec::{ContainerSpec, Isolation, OciRuntime};

use crate::config::effective::IsolationSettings;
use crate::core::{Core, blocking};
use crate::state::records::ContainerRecord;

/// Names that select the built-in runtime, unless the configuration assigns them to another.
const BUILT_IN_RUNTIMES: [&str; 4] = ["orc", "runc", "io.containerd.runc.v2", NVIDIA_RUNTIME];
const RUNTIME_SEARCH_PATH: [&str; 6] = [
    "/usr/local/sbin",
    "/usr/local/bin",
    "/usr/sbin",
    "/usr/bin",
    "/sbin",
    "/bin",
];

/// The enabled security features, for `Info::security`.
pub(crate) fn security_options(core: &Core) -> Vec<String> {
    let all = [
        ("apparmor", apparmor::uses_default_profile()),
        ("selinux", selinux::is_enabled(&core.isolation)),
        ("rootless", orc_base::bridge_net::is_separate()),
    ];
    all.into_iter()
        .filter(|(_, is_on)| *is_on)
        .map(|(name, _)| name.to_owned())
        .collect()
}

/// Fills in the isolation settings of a new record and rejects unsupported combinations. Returns warnings.
pub(crate) fn configure(
    core: &Core,
    record: &mut ContainerRecord,
    image: Option<&Image>,
) -> Result<Vec<String>> {
    let spec = &record.spec;
    if bandwidth(&spec.labels)? != [None; 2]
        && matches!(
            spec.network_mode,
            NetworkMode::Host | NetworkMode::Container(_)
        )
    {
        return Err(Error::invalid(
            "`--net-rate` needs a network of the container's own",
        ));
    }
    let wants_proc_limits = bool_label(&spec.labels, PROC_LIMITS_LABEL)?;
    let is_built_in = external_runtime(core, record)?.is_none();
    let needs_built_in = [
        ("--userns", users::mode(core, record).is_some()),
        ("--proc-limits", wants_proc_limits == Some(true)),
        (
            "--ipc container:",
            matches!(spec.ipc, NamespaceMode::Container(_)),
        ),
        (
            "--security-opt seccomp=FILE",
            spec.seccomp_profile.is_some(),
        ),
    ];
    if let Some((option, _)) = needs_built_in
        .iter()
        .find(|(_, is_set)| *is_set && !is_built_in)
    {
        return Err(Error::unsupported(format!(
            "`{option}` needs the built-in runtime: remove it or `--runtime`"
        )));
    }
    if let Some(user) =
        users::check(core, record)?.filter(|_| spec.user.as_deref().is_none_or(str::is_empty))
    {
        record.effective.user = user;
    }
    let mut warnings = Vec::new();
    record.effective.isolation = IsolationSettings {
        apparmor: apparmor::profile(spec)?,
        selinux: selinux::labels(core, record, &mut warnings)?,
        proc_limits: is_built_in
            && wants_proc_limits.unwrap_or(core.isolation.proc_limits && image.is_some()),
        systemd: image.map_or(Ok(false), |image| {
            systemd::should_enable(core, record, image, is_built_in)
        })?,
    };
    if let Some(image) = image.filter(|_| record.effective.isolation.systemd) {
        systemd::apply_defaults(record, image);
    }
    Ok(warnings)
}

/// The container's OCI runtime, or `None` for the built-in one.
pub(crate) fn external_runtime(
    core: &Core,
    record: &ContainerRecord,
) -> Result<Option<OciRuntime>> {
    let Some(name) = record.spec.runtime.as_deref() else {
        return Ok(None);
    };
    let Some(runtime) = core.isolation.runtimes.get(name) else {
        // Existing clusters have RuntimeClasses whose handler `crun` means the built-in runtime.
        if BUILT_IN_RUNTIMES.contains(&name) || name == "crun" && record.sandbox.is_some() {
            return Ok(None);
        }
        return Err(Error::invalid(format!(
            "unknown or invalid runtime name: {}: add it to \"runtimes\" in daemon.json",
            excerpt(name)
        )));
    };
    // `join` leaves an absolute path unchanged.
    let mut candidates = RUNTIME_SEARCH_PATH
        .iter()
        .map(|directory| Path::new(directory).join(&runtime.path));
    let path = candidates.find(|path| path.is_file()).ok_or_else(|| {
        Error::invalid(format!(
            "runtime {name}: {} is not installed",
            runtime.path.display()
        ))
    })?;
    let args = runtime.args.clone();
    Ok(Some(runsc::with_defaults(OciRuntime { path, args })))
}

/// The isolation of each process in a starting or running container.
pub(crate) fn process_isolation(core: &Core, record: &ContainerRecord) -> Result<Isolation> {
    let settings = &record.effective.isolation;
    Ok(Isolation {
        users: users::container_namespace(core, record)?,
        apparmor: settings
            .apparmor
            .as_deref()
            .map(apparmor::ensure_loaded)
            .transpose()?,
        selinux: settings
            .selinux
            .as_ref()
            .map(|labels| labels.process.clone()),
        proc_limits: settings
            .proc_limits
            .then(|| core.store.dirs().run_container(&record.id)),
    })
}

/// Applies the container's isolation settings to the runtime's spec.
pub(crate) async fn apply(
    core: &Arc<Core>,
    record: &Arc<ContainerRecord>,
    mut spec: ContainerSpec,
) -> Result<ContainerSpec> {
    spec.runtime = external_runtime(core, record)?;
    spec.process.isolation = process_isolation(core, record)?;
    spec.account = users::account(record)?;
    if record.effective.isolation.systemd {
        systemd::apply(&mut spec);
    }
    let Some(labels) = record.effective.isolation.selinux.clone() else {
        return Ok(spec);
    };
    let (core, record) = (core.clone(), record.clone());
    blocking(move || selinux::apply(&core, &record, &labels, &mut spec).map(|()| spec)).await
}

/// Applies the bandwidth limits to the current interfaces of a container or of its sandbox.
pub(crate) async fn limit_bandwidth(core: &Core, record: &ContainerRecord) -> Result<()> {
    let owner = record.sandbox.as_ref().unwrap_or(&record.id);
    core.net
        .limit_bandwidth(owner, bandwidth(&record.spec.labels)?)
        .await
}
