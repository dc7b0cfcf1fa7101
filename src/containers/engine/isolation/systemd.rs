//! Sets up a container according to systemd's container interface: <https://systemd.io/CONTAINER_INTERFACE/>.

use std::path::Path;

use orc_base::Result;
use orc_host::container::NamespaceMode;
use orc_host::container::isolation::{SYSTEMD_LABEL, bool_label};
use orc_image::image::Image;
use orc_runtime::spec::{ContainerSpec, Mount};

use crate::core::Core;
use crate::state::records::ContainerRecord;

/// systemd re-executes itself on SIGTERM; this signal makes it shut down.
const STOP_SIGNAL: &str = "SIGRTMIN+3";
const TMPFS: [(&str, u32); 4] = [
    ("/run", 0o755),
    ("/run/lock", 0o1777),
    ("/tmp", 0o1777),
    ("/var/log/journal", 0o755),
];

/// The label decides if it is set. Otherwise systemd mode is enabled if PID 1 is systemd and the user has not
/// set up cgroup access manually.
pub(super) fn should_enable(
    core: &Core,
    record: &ContainerRecord,
    image: &Image,
    is_built_in: bool,
) -> Result<bool> {
    let spec = &record.spec;
    if let Some(enabled) = bool_label(&spec.labels, SYSTEMD_LABEL)? {
        return Ok(enabled);
    }
    let program = Path::new("/sbin").join(&record.effective.args[0]);
    let is_set_up_manually = spec.privileged
        || spec.system_mounts.writable_cgroups
        || spec
            .mounts
            .iter()
            .any(|mount| mount.target().starts_with("/sys/fs/cgroup"));
    let is_pid_1 = !spec.init && [&spec.pid, &spec.cgroup] == [&NamespaceMode::Private; 2];
    if !(program.ends_with("init") || program.ends_with("systemd"))
        || is_set_up_manually
        || !is_pid_1
        || !is_built_in
    {
        return Ok(false);
    }
    let root = crate::image::layers::open(&core.images.layers(&image.id)?)?;
    Ok(root
        .canonical(program)
        .is_ok_and(|path| path.ends_with("systemd")))
}

/// Sets the stop signal and the `container` variable of a new container, unless they are specified.
pub(super) fn apply_defaults(record: &mut ContainerRecord, image: &Image) {
    let effective = &mut record.effective;
    if record.spec.stop_signal.as_deref().is_none_or(str::is_empty)
        && image
            .config
            .stop_signal
            .as_deref()
            .is_none_or(str::is_empty)
    {
        effective.stop_signal = STOP_SIGNAL.into();
    }
    if !effective
        .env
        .iter()
        .any(|entry| entry.starts_with("container="))
    {
        effective.env.push("container=orc".into());
    }
}

pub(super) fn apply(spec: &mut ContainerSpec) {
    spec.delegates_cgroup = true;
    let tmpfs = TMPFS.map(|(target, mode)| Mount::Tmpfs {
        target: target.into(),
        size_bytes: None,
        mode: Some(mode),
        uid: None,
        gid: None,
        readonly: false,
        exec: true,
        options: Vec::new(),
    });
    spec.mounts = crate::config::mounts::merge(tmpfs.into(), std::mem::take(&mut spec.mounts));
}
