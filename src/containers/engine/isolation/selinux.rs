//! SELinux labels: the policy's container type, and a pair of MCS categories for each container or pod.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::os::fd::{AsFd, AsRawFd, BorrowedFd};
use std::path::Path;

use orc_base::error::excerpt;
use orc_base::{Context, Error, Result};
use orc_host::container::{self as host, NamespaceMode};
use orc_runtime::spec::{ContainerSpec, Mount};
use rustix::fs::{Mode, OFlags, XattrFlags};
use rustix::io::Errno;

use crate::config::effective::{SelinuxLabels, mount_target};
use crate::core::Core;
use crate::options::IsolationOptions;
use crate::state::records::ContainerRecord;
use crate::system::host_file::read;

const CATEGORIES: u64 = 1024;
const MAX_DEPTH: usize = 256;
/// Relabeling these would break the host.
const SYSTEM_DIRS: &str = "/ /bin /boot /dev /etc /home /lib /lib64 /media /opt /proc /root /run /sbin /srv /sys /tmp /usr /var /var/lib /var/log";

/// By default, SELinux is used only if the daemon runs as `container_runtime_t`, because the policy lets
/// containers use only the pipes and terminals of that type.
pub(super) fn is_enabled(options: &IsolationOptions) -> bool {
    let is_runtime = || read("/proc/self/attr/current").contains(":container_runtime_t:");
    Path::new("/sys/fs/selinux/enforce").exists() && options.selinux.unwrap_or_else(is_runtime)
}

/// The labels of a new container.
pub(super) fn labels(
    core: &Core,
    record: &ContainerRecord,
    warnings: &mut Vec<String>,
) -> Result<Option<SelinuxLabels>> {
    let (spec, options) = (&record.spec, &record.spec.security_modules.selinux);
    if options.iter().any(|option| option == "disable") {
        return Ok(None);
    }
    if !is_enabled(&core.isolation) {
        let ignored = |option: &String| {
            format!(
                "security option `label={}` was ignored: SELinux is not enabled",
                excerpt(option)
            )
        };
        warnings.extend(options.iter().map(ignored));
        return Ok(None);
    }
    // As in Docker, these are not confined, because the policy would deny the access that they request.
    if options.is_empty()
        && (spec.privileged || [&spec.pid, &spec.ipc].contains(&&NamespaceMode::Host))
    {
        return Ok(None);
    }
    for mode in [&spec.pid, &spec.ipc]
        .into_iter()
        .filter(|_| options.is_empty())
    {
        if let NamespaceMode::Container(other) = mode {
            return Ok(core
                .find(other)?
                .record()
                .effective
                .isolation
                .selinux
                .clone());
        }
    }
    let config = read("/etc/selinux/config");
    let policy = config_value(&config, "SELINUXTYPE").unwrap_or("targeted");
    let contexts = read(format!("/etc/selinux/{policy}/contexts/lxc_contexts"));
    build_labels(&contexts, &allocate_level(core, record), options).map(Some)
}

/// Picks an MCS level that no container outside the same sandbox uses.
fn allocate_level(core: &Core, record: &ContainerRecord) -> String {
    let others = Vec::from_iter(
        core.containers
            .all()
            .iter()
            .map(|container| container.record()),
    );
    let others = others
        .iter()
        .filter(|other| other.sandbox.is_none() || other.sandbox != record.sandbox);
    let taken =
        Vec::from_iter(others.filter_map(|other| other.effective.isolation.selinux.as_ref()));
    let mut hasher = DefaultHasher::new();
    loop {
        record
            .sandbox
            .as_ref()
            .unwrap_or(&record.id)
            .hash(&mut hasher);
        let [first, other] = [hasher.finish(), hasher.finish() >> 32].map(|bits| bits % CATEGORIES);
        let level = format!("s0:c{},c{}", first.min(other), first.max(other));
        if first != other && !taken.iter().any(|labels| labels.process.ends_with(&level)) {
            return level;
        }
    }
}

fn config_value<'t>(text: &'t str, key: &str) -> Option<&'t str> {
    let mut pairs = text.lines().filter_map(|line| line.split_once('='));
    pairs
        .find(|(name, _)| name.trim() == key)
        .map(|(_, value)| value.trim().trim_matches('"'))
}

/// `contexts` is the text of lxc_contexts(5).
fn build_labels(contexts: &str, level: &str, options: &[String]) -> Result<SelinuxLabels> {
    let [mut process, mut file] = [
        ("process", "system_u:system_r:container_t"),
        ("file", "system_u:object_r:container_file_t"),
    ]
    .map(|(key, default)| {
        let mut parts = config_value(contexts, key).unwrap_or(default).split(':');
        [parts.next(), parts.next(), parts.next(), Some(level)].map(Option::unwrap_or_default)
    });
    for option in options {
        let is_plain = option
            .chars()
            .all(|c| c.is_ascii_alphanumeric() || "_.,:-".contains(c));
        match option.split_once(':').filter(|_| is_plain) {
            Some(("user", user)) => (process[0], file[0]) = (user, user),
            Some(("role", role)) => process[1] = role,
            Some(("type", kind)) => process[2] = kind,
            Some(("filetype", kind)) => file[2] = kind,
            Some(("level", level)) => (process[3], file[3]) = (level, level),
            _ => {
                return Err(Error::invalid(format!(
                    "invalid security option `label={}`: use disable, user:, role:, type:, filetype: or level:",
                    excerpt(option)
                )));
            }
        }
    }
    Ok(SelinuxLabels {
        process: process.join(":"),
        file: file.join(":"),
    })
}

/// Sets the mount label, and relabels the daemon's files and volumes and the bind mounts with `z` or `Z`.
pub(super) fn apply(
    core: &Core,
    record: &ContainerRecord,
    labels: &SelinuxLabels,
    spec: &mut ContainerSpec,
) -> Result<()> {
    spec.mount_label = Some(labels.file.clone());
    let shared = Vec::from_iter(labels.file.split(':').take(3).chain(["s0"])).join(":");
    let (dirs, relabels) = (core.store.dirs(), &record.spec.security_modules.relabel);
    for mount in &spec.mounts {
        let (Mount::Bind { source, .. }
        | Mount::Subpath {
            directory: source, ..
        }) = mount
        else {
            continue;
        };
        let is_this_mount =
            |target: &str| mount_target(target).is_ok_and(|target| target == mount.target());
        let is_private = relabels
            .iter()
            .find(|(target, _)| is_this_mount(target))
            .map(|(_, is_private)| *is_private);
        let is_user_bind = record.mounts.iter().any(|requested| {
            matches!(requested, host::Mount::Bind { .. }) && is_this_mount(requested.target())
        });
        let is_daemon_owned = source.starts_with(dirs.data())
            || source.starts_with(dirs.sandboxes())
            || source.starts_with(dirs.run_container(&record.id));
        if let Some(is_private) = is_private.or((is_daemon_owned && !is_user_bind).then_some(false))
        {
            relabel(source, if is_private { &labels.file } else { &shared })
                .context(|| format!("relabel {}", source.display()))?;
        }
    }
    Ok(())
}

fn relabel(path: &Path, label: &str) -> Result<()> {
    let path = path.canonicalize()?;
    if SYSTEM_DIRS
        .split(' ')
        .any(|system| path == Path::new(system))
        || path.parent() == Some(Path::new("/home"))
    {
        return Err(Error::invalid(
            "it is a directory of the system: mount it without `z` and `Z`",
        ));
    }
    // The top directory is labelled last, so if it has the label, the whole tree does.
    let mut current = [0; 256];
    let length = rustix::fs::lgetxattr(&path, "security.selinux", &mut current[..]).unwrap_or(0);
    if current[..length].split(|byte| *byte == 0).next() == Some(label.as_bytes()) {
        return Ok(());
    }
    relabel_at(rustix::fs::CWD, &path, label, MAX_DEPTH)
}

/// Walks by file descriptor, because another container may be replacing directories with symlinks.
fn relabel_at(parent: BorrowedFd<'_>, name: &Path, label: &str, depth: usize) -> Result<()> {
    let flags = OFlags::NOFOLLOW | OFlags::CLOEXEC;
    match rustix::fs::openat(parent, name, flags | OFlags::DIRECTORY, Mode::empty()) {
        Ok(_) if depth == 0 => {
            return Err(Error::exhausted(format!(
                "more than {MAX_DEPTH} levels of directories"
            )));
        }
        Ok(directory) => {
            for entry in std::fs::read_dir(format!("/proc/self/fd/{}", directory.as_raw_fd()))? {
                relabel_at(
                    directory.as_fd(),
                    entry?.file_name().as_ref(),
                    label,
                    depth - 1,
                )?;
            }
        }
        Err(Errno::NOTDIR | Errno::LOOP | Errno::NOENT) => {}
        Err(errno) => return Err(errno.into()),
    }
    // `join` leaves an absolute `name` unchanged.
    let path = Path::new(&format!("/proc/self/fd/{}", parent.as_raw_fd())).join(name);
    match rustix::fs::lsetxattr(
        path,
        "security.selinux",
        label.as_bytes(),
        XattrFlags::empty(),
    ) {
        Ok(()) | Err(Errno::NOENT | Errno::OPNOTSUPP | Errno::ROFS) => Ok(()),
        Err(errno) => Err(errno.into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_replace_parts_of_the_policys_contexts() {
        let contexts = "process = \"system_u:system_r:svirt_lxc_net_t:s0\"\nro_file=\"a:b:c:s0\"\n";
        let labels = |options: &[&str]| {
            let options = Vec::from_iter(options.iter().map(ToString::to_string));
            build_labels(contexts, "s0:c1,c2", &options)
                .map(|labels| format!("{} {}", labels.process, labels.file))
        };
        assert_eq!(
            labels(&[]).unwrap(),
            "system_u:system_r:svirt_lxc_net_t:s0:c1,c2 system_u:object_r:container_file_t:s0:c1,c2"
        );
        assert_eq!(
            labels(&["type:spc_t", "level:s0:c100,c200"]).unwrap(),
            "system_u:system_r:spc_t:s0:c100,c200 system_u:object_r:container_file_t:s0:c100,c200"
        );
        assert!(labels(&["colour:red"]).is_err() && labels(&["level:s0\",x"]).is_err());
    }
}
