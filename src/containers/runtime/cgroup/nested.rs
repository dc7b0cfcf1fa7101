//! Containers that manage cgroups below their own: Docker-in-Docker, systemd, kind.
//!
//! A v2 cgroup that enables controllers for its children cannot hold processes (cgroups(7), "no internal
//! processes"). As with runc, an exec then joins the cgroup of the container's init process. It never
//! joins one outside the container's subtree.

use std::os::fd::BorrowedFd;
use std::path::Path;

use orc_base::Result;

use crate::cgroup::files::read_file;

/// The descendant of the v2 cgroup `cgroup` that a new process has to join, relative to `cgroup`, or `None` if
/// it joins `cgroup` itself. `mount` is the root of the hierarchy and `init` is a pidfd.
pub(super) fn exec_cgroup(
    mount: &Path,
    cgroup: &Path,
    init: BorrowedFd<'_>,
) -> Result<Option<String>> {
    let enabled = read_file(&mount.join(cgroup).join("cgroup.subtree_control"))?;
    if enabled.trim().is_empty() {
        return Ok(None);
    }
    let pid = crate::isolation::namespaces::pid_of(init)?;
    let proc_cgroup = read_file(format!("/proc/{pid}/cgroup").as_ref())?;
    Ok(descendant(&proc_cgroup, cgroup).map(String::from))
}

/// Parses `/proc/PID/cgroup`. Its paths start at the root of the reader's cgroup namespace, which can
/// be above the mount.
fn descendant<'a>(proc_cgroup: &'a str, cgroup: &Path) -> Option<&'a str> {
    let path = proc_cgroup
        .lines()
        .find_map(|line| line.strip_prefix("0::"))?;
    Some(path.split_once(&format!("/{}/", cgroup.display()))?.1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_descendants_are_joined() {
        for (proc_cgroup, expected) in [
            ("0::/orc/c/init.scope\n", Some("init.scope")),
            ("1:cpu:/orc/c/x\n0::/outer/orc/c/a/b\n", Some("a/b")),
            ("0::/orc/c\n", None),
            ("0::/orc/c2/init\n", None),
            ("0::/system.slice\n", None),
        ] {
            assert_eq!(descendant(proc_cgroup, Path::new("orc/c")), expected);
        }
    }
}
