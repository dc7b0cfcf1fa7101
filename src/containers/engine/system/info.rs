//! Information and warnings about the host, for `orc info`.

use std::path::Path;

use orc_host::container::{NamespaceMode, NetworkMode};
use orc_host::system::Info;
use orc_host::system::doctor::Status;
use orc_notation::digest::Digest;

use crate::config::translate::HostLimits;
use crate::container::lifecycle::Phase;
use crate::core::Core;
use crate::state::records::ContainerRecord;
use crate::system::host_file::read;

/// The bit of `CAP_SYS_RESOURCE` in `/proc/self/status`, capabilities(7).
const CAP_SYS_RESOURCE: u32 = 24;

pub(crate) fn info(core: &Core) -> Info {
    let name = rustix::system::uname();
    let text = |text: &std::ffi::CStr| text.to_string_lossy().into_owned();
    let cdi_spec_dirs = core.cdi_spec_dirs.iter();
    let runtimes = core.isolation.runtimes.iter();
    let mut info = Info {
        id: engine_id(core.store.dirs().data()),
        cdi_spec_dirs: cdi_spec_dirs.map(|dir| dir.display().to_string()).collect(),
        name: text(name.nodename()),
        version: env!("CARGO_PKG_VERSION").into(),
        kernel: text(name.release()),
        operating_system: operating_system(&read("/etc/os-release")),
        architecture: text(name.machine()),
        cpus: std::thread::available_parallelism().map_or(1, usize::from),
        memory_bytes: memory_bytes(),
        cgroup_version: cgroup_version(),
        log_driver: crate::stdio::log_config::driver(&core.log_defaults).into(),
        data_root: core.store.dirs().data().display().to_string(),
        proxies: core.images.proxies().masked(),
        volume_plugins: core.volumes.plugins.drivers(),
        images: core.images.list().map_or(0, |images| images.len()),
        runtimes: runtimes
            .map(|(name, runtime)| (name.clone(), runtime.path.display().to_string()))
            .collect(),
        security: crate::isolation::security_options(core),
        warnings: warnings(core)
            .into_iter()
            .chain(core.networks.warning(&core.net))
            .collect(),
        disk_bytes: rustix::fs::statvfs(core.store.dirs().data())
            .map_or(0, |disk| disk.f_blocks * disk.f_frsize),
        pressure: crate::system::pressure::measure(core.store.dirs().data()),
        ..Info::default()
    };
    for container in core.containers.all() {
        match container.phase() {
            Phase::Running { paused: false, .. } => info.running += 1,
            Phase::Running { .. } => info.paused += 1,
            _ => info.stopped += 1,
        }
    }
    info
}

/// Portainer and monitoring agents identify engines by this ID. It is a hash, because the machine ID is
/// confidential.
fn engine_id(data_root: &Path) -> String {
    let mut machine_id = read("/etc/machine-id");
    if machine_id.trim().is_empty() {
        machine_id = node_name();
    }
    let digest = Digest::of(format!("orc {machine_id} {}", data_root.display()).as_bytes());
    [0..8, 8..12, 12..16, 16..20, 20..32]
        .map(|digits| &digest.hex()[digits])
        .join("-")
}

/// A container's hostname. It is the host's if the container shares the host's UTS namespace, or uses host
/// networking without a hostname of its own.
pub(crate) fn hostname(record: &ContainerRecord) -> String {
    let uses_host_name = record.spec.uts == NamespaceMode::Host
        || (record.spec.network_mode == NetworkMode::Host && record.spec.hostname.is_none());
    match uses_host_name {
        true => node_name(),
        false => record.effective.hostname.clone(),
    }
}

pub(crate) fn uses_host_network(core: &Core, record: &ContainerRecord) -> bool {
    let sandbox = record.sandbox.as_ref();
    match sandbox.and_then(|sandbox| core.sandboxes.get(sandbox)) {
        Some(sandbox) => sandbox.spec.host_network,
        None => record.spec.network_mode == NetworkMode::Host,
    }
}

/// The host's name, from uname(2).
pub(crate) fn node_name() -> String {
    let name = rustix::system::uname();
    name.nodename().to_string_lossy().into_owned()
}

/// The ceilings that this host imposes on process limits, with the daemon's `defaults`.
pub(crate) fn host_limits(defaults: crate::options::DefaultLimits) -> HostLimits {
    let can_exceed = has_capability(&read("/proc/self/status"), CAP_SYS_RESOURCE)
        && !orc_linux::userns::in_user_namespace();
    HostLimits {
        hard_limits: if can_exceed {
            Default::default()
        } else {
            orc_runtime::process::process_limits::hard_limits()
        },
        max_threads: crate::system::pressure::max_threads(),
        defaults,
    }
}

fn warnings(core: &Core) -> Vec<String> {
    if orc_base::bridge_net::is_separate() {
        let failed = (core.host_checks)()
            .into_iter()
            .filter(|check| check.status != Status::Ok);
        let limits = crate::system::doctor::check_delegation(core)
            .err()
            .map(|error| error.to_string());
        return failed.map(|check| check.detail).chain(limits).collect();
    }
    let mut warnings = Vec::new();
    if !core.host_limits.hard_limits.is_empty() {
        warnings.push(
            "orc lacks CAP_SYS_RESOURCE: ulimits cannot exceed the daemon's hard limits, and oom_score_adj cannot be lowered"
                .to_owned(),
        );
    }
    if cgroup_version() == 1 {
        warnings.push("cgroup v1 is in use: resource limits work, but containers start a few milliseconds slower than with cgroup v2".to_owned());
    }
    if !Path::new("/sys/kernel/security/apparmor").exists() {
        warnings.push(
            "AppArmor is not available: containers run without an AppArmor profile".to_owned(),
        );
    }
    if !Path::new("/proc/swaps").exists() || read("/proc/swaps").lines().count() < 2 {
        warnings.push("No swap is configured: memory+swap limits only limit memory".to_owned());
    }
    warnings
}

/// 2 when the unified hierarchy has the memory controller, 1 otherwise.
fn cgroup_version() -> u8 {
    let controllers = read("/sys/fs/cgroup/cgroup.controllers");
    match controllers.split_whitespace().any(|name| name == "memory") {
        true => 2,
        false => 1,
    }
}

fn has_capability(status: &str, bit: u32) -> bool {
    status
        .lines()
        .find_map(|line| line.strip_prefix("CapEff:"))
        .and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok())
        .is_some_and(|mask| mask >> bit & 1 == 1)
}

/// The host's total memory.
pub(crate) fn memory_bytes() -> u64 {
    parse_mem_total(&read("/proc/meminfo"))
}

fn parse_mem_total(meminfo: &str) -> u64 {
    meminfo
        .lines()
        .find_map(|line| line.strip_prefix("MemTotal:"))
        .and_then(|rest| rest.split_whitespace().next()?.parse::<u64>().ok())
        .map_or(0, |kibibytes| kibibytes * 1024)
}

fn operating_system(os_release: &str) -> String {
    os_release
        .lines()
        .find_map(|line| line.strip_prefix("PRETTY_NAME="))
        .map_or("Linux", |name| name.trim_matches('"'))
        .to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_host_files() {
        assert_eq!(
            parse_mem_total("MemTotal:       24591 kB\nMemFree: 1 kB"),
            24_591 * 1024
        );
        let debian = "ID=debian\nPRETTY_NAME=\"Debian GNU/Linux forky\"\n";
        assert_eq!(operating_system(debian), "Debian GNU/Linux forky");
        assert!(has_capability(
            "CapEff:\t0000000001000000\n",
            CAP_SYS_RESOURCE
        ));
        assert!(!has_capability(
            "CapEff:\t0000000000ffffff\n",
            CAP_SYS_RESOURCE
        ));
        assert_eq!(orc_linux::kernel::boot_id().len(), 36);
    }
}
