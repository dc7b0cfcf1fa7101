//! The checks behind `orc doctor`. Where possible they attempt the operation itself, because kernel modules
//! load on demand and lists such as `/proc/filesystems` omit them until then.

use std::path::Path;

use orc_base::{Context, Error, Id, Result, Time, units};
use orc_host::system::doctor::{BlockedPort, Check, Status};
use orc_linux::overlay::{UpperLayer, mount_layers};
use orc_net::doctor::probe::{FeatureProbe, Requirement, probe};
use rustix::mount::{FsOpenFlags, MountAttrFlags, fsopen};

use crate::core::{Core, blocking};

/// The oldest supported kernel.
const MIN_KERNEL_VERSION: (u32, u32) = (5, 15);
const LOW_DISK_BYTES: u64 = 2 << 30;
/// 1 December 2026. A clock that shows an earlier date is wrong.
const EARLIEST_PLAUSIBLE_SECS: i64 = 1_796_083_200;

/// The checks that need root but no daemon.
pub fn check_host(data_root: &Path, now: Time) -> Vec<Check> {
    let mut checks = vec![
        Check::new("kernel", Status::Warning, check_kernel()),
        Check::new("overlayfs", Status::Failed, check_overlayfs(data_root)),
        Check::new("cgroup controllers", Status::Warning, check_cgroups()),
        Check::new("clock", Status::Warning, check_clock(now)),
        check_disk_space(data_root),
    ];
    match probe() {
        Ok(probes) => checks.extend(probes.into_iter().map(kernel_feature)),
        Err(error) => checks.push(Check::new("network namespaces", Status::Failed, Err(error))),
    }
    checks
}

pub(crate) async fn diagnose(core: &Core) -> Result<Vec<Check>> {
    let (data_root, now) = (core.store.dirs().data().to_owned(), core.now());
    let mut checks = blocking(move || Ok(check_host(&data_root, now))).await?;
    checks.extend((core.host_checks)());
    let signals = blocking(|| Ok(crate::isolation::apparmor::check_signals())).await?;
    checks.extend(signals.map(|result| Check::new("AppArmor", Status::Failed, result)));
    if orc_base::bridge_net::is_separate() {
        checks.push(Check::new(
            "resource limits",
            Status::Warning,
            check_delegation(core),
        ));
    }
    let network = core.net.diagnose().await?;
    let firewall = if orc_base::bridge_net::is_separate() {
        network.firewall.and_then(|_| firewall_without_root())
    } else {
        network.firewall
    };
    checks.push(Check::new("host firewall", Status::Warning, firewall));
    checks.push(Check::new("MTU", Status::Warning, network.mtu));
    checks.extend(
        network
            .traffic
            .into_iter()
            .map(|(name, result)| Check::new(name, Status::Failed, result)),
    );
    Ok(checks)
}

pub(crate) async fn blocked_ports(core: &Core) -> Result<Vec<BlockedPort>> {
    let ports = core.net.blocked_ports().await?.into_iter();
    let ports = ports.map(|(container, port)| BlockedPort {
        container: container.map(|id| id.to_string()),
        port: port.host_port,
        protocol: port.protocol,
        proxy: false,
    });
    Ok(ports.collect())
}

/// Only root can read the host's rules, but any user can see whether ufw is enabled.
fn firewall_without_root() -> Result<String> {
    let settings = std::fs::read_to_string("/etc/ufw/ufw.conf").unwrap_or_default();
    if settings.lines().any(|line| line.trim() == "ENABLED=yes") {
        return Err(Error::denied(
            "ufw is enabled, and only root can read its rules: other hosts reach a published port or a route only after `sudo ufw allow PORT/tcp`",
        ));
    }
    Ok("not checked: only root can read the rules".into())
}

fn check_kernel() -> Result<String> {
    let release = rustix::system::uname()
        .release()
        .to_string_lossy()
        .into_owned();
    if orc_linux::kernel::version() >= MIN_KERNEL_VERSION {
        return Ok(release);
    }
    let (major, minor) = MIN_KERNEL_VERSION;
    Err(Error::unsupported(format!(
        "{release} is untested: upgrade to {major}.{minor} or later"
    )))
}

fn check_overlayfs(data_root: &Path) -> Result<String> {
    fsopen("overlay", FsOpenFlags::FSOPEN_CLOEXEC).map_err(|errno| {
        Error::unsupported(format!(
            "{}: run `sudo modprobe overlay`",
            Error::from(errno)
        ))
    })?;
    let scratch = data_root.join(format!(".overlay-check-{}", Id::random().short()));
    let [lower, upper, work] = ["lower", "upper", "work"].map(|name| scratch.join(name));
    // Other checks report a data root that is missing, full or read-only.
    let is_ready = [&scratch, &lower, &upper, &work]
        .into_iter()
        .try_for_each(std::fs::create_dir)
        .and_then(|()| std::fs::write(lower.join("old"), ""))
        .is_ok();
    let result = if is_ready {
        rename_in_overlay(&lower, &upper, &work)
    } else {
        Ok(())
    };
    let _ = std::fs::remove_dir_all(&scratch);
    result.map(|()| String::new()).map_err(|error| {
        Error::unsupported(format!(
            "the file system of {} cannot store container layers ({error}): set `--data-root` to a directory on ext4, XFS or Btrfs",
            data_root.display()
        ))
    })
}

/// Some file systems, such as OpenZFS before 2.2, allow the mount but lack `RENAME_WHITEOUT`.
fn rename_in_overlay(lower: &Path, upper: &Path, work: &Path) -> Result<()> {
    let writable = UpperLayer {
        upper,
        work,
        volatile: true,
    };
    let root = mount_layers(&[lower], Some(writable), MountAttrFlags::empty())?;
    rustix::fs::renameat(&root, "old", &root, "new").context(|| "rename a file in an overlay")
}

fn check_cgroups() -> Result<String> {
    let read = std::fs::read_to_string;
    // Recent kernels list only cgroup v1 controllers in /proc/cgroups.
    let enabled = read("/sys/fs/cgroup/cgroup.controllers").or_else(|_| {
        read("/proc/cgroups")
            .map(|all| Vec::from_iter(all.lines().filter(|line| line.ends_with('1'))).join(" "))
    })?;
    let mut missing = vec!["cpu", "memory", "pids"];
    missing.retain(|name| !enabled.split_whitespace().any(|word| word == *name));
    if missing.is_empty() {
        return Ok(String::new());
    }
    Err(Error::unsupported(format!(
        "{} not enabled: boot with cgroup_enable={}",
        missing.join(", "),
        missing.join(" cgroup_enable=")
    )))
}

/// Whether a rootless daemon can set the usual limits.
pub(crate) fn check_delegation(core: &Core) -> Result<String> {
    let mut missing = vec!["cpu", "memory", "pids"];
    missing.retain(|name| !core.runtime.layout().has_controller(name));
    if missing.is_empty() {
        return Ok(String::new());
    }
    Err(Error::unsupported(format!(
        "the cgroup controllers {} are not {}",
        missing.join(", "),
        orc_runtime::cgroup::NOT_DELEGATED
    )))
}

fn check_clock(now: Time) -> Result<String> {
    if now.nanos() / 1_000_000_000 >= EARLIEST_PLAUSIBLE_SECS {
        return Ok(now.to_string());
    }
    Err(Error::invalid(format!(
        "{now} is in the past, so TLS certificates are rejected: run `sudo timedatectl set-ntp true`"
    )))
}

fn check_disk_space(data_root: &Path) -> Check {
    let stat = data_root
        .ancestors()
        .find_map(|path| rustix::fs::statvfs(path).ok());
    // Without the reserved blocks, as for `df` and for containers that are not root.
    let free = stat.map_or(0, |stat| stat.f_bavail.saturating_mul(stat.f_frsize));
    let detail = format!(
        "{} free in {}",
        units::format_bytes_binary(free),
        data_root.display()
    );
    let result = if free >= LOW_DISK_BYTES {
        Ok(detail)
    } else {
        Err(Error::exhausted(format!(
            "{detail}: run `orc system prune`"
        )))
    };
    Check::new(
        "disk space",
        if free == 0 {
            Status::Failed
        } else {
            Status::Warning
        },
        result,
    )
}

fn kernel_feature(
    FeatureProbe {
        feature,
        module,
        requirement,
        result,
    }: FeatureProbe,
) -> Check {
    let status = if requirement == Requirement::Always {
        Status::Failed
    } else {
        Status::Warning
    };
    let result = result
        .map_err(|error| Error::unsupported(format!("{error}: run `sudo modprobe {module}`")));
    Check::new(feature, status, result.map(|()| String::new()))
}
