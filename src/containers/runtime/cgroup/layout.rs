//! Detects the host's mounted cgroup hierarchies and the controllers of each.

use std::path::PathBuf;

use orc_base::{Context, Result};
use rustix::fs::Access;

use crate::cgroup::files::read_file;

/// The host's cgroup hierarchies.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Layout {
    v1: Vec<Hierarchy>,
    v2: Option<Hierarchy>,
    /// True if restricted to what is delegated to a rootless daemon.
    pub(crate) is_delegated: bool,
    /// Whether the root of a cgroup namespace cannot change its own v2 limits.
    pub(crate) nsdelegate: bool,
}

/// One mounted hierarchy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Hierarchy {
    pub(crate) mount: PathBuf,
    /// The attached controllers. A named v1 hierarchy has its name instead, such as `name=systemd`.
    pub(crate) controllers: Vec<String>,
    unified: bool,
}

impl Hierarchy {
    pub(crate) fn is_unified(&self) -> bool {
        self.unified
    }

    pub(crate) fn has_controller(&self, controller: &str) -> bool {
        self.controllers.iter().any(|name| name == controller)
    }

    /// The conventional directory name: `memory`, `cpu,cpuacct`, `systemd`.
    pub(crate) fn name(&self) -> String {
        let names = self.controllers.join(",");
        names.strip_prefix("name=").unwrap_or(&names).to_owned()
    }
}

impl Layout {
    /// Detects the layout from `/proc/self/mountinfo`.
    pub fn detect() -> Result<Self> {
        let mounts =
            read_file("/proc/self/mountinfo".as_ref()).context(|| "find the cgroup hierarchies")?;
        let mut layout = Self::parse(&mounts);
        if let Some(hierarchy) = &mut layout.v2 {
            let names = read_file(&hierarchy.mount.join("cgroup.controllers"))?;
            hierarchy.controllers = names.split_whitespace().map(String::from).collect();
        }
        Ok(layout)
    }

    /// The layout available for cgroups under `parent`. Without root, this is only what is delegated to the
    /// user.
    pub fn for_parent(parent: &str) -> Result<Self> {
        let mut layout = Self::detect()?;
        if rustix::process::geteuid().is_root() && !orc_linux::userns::in_user_namespace() {
            return Ok(layout);
        }
        let delegated = |hierarchy: &Hierarchy| {
            let path = hierarchy.mount.join(parent.trim_start_matches('/'));
            let nearest = path.ancestors().find(|path| path.exists())?;
            rustix::fs::access(nearest, Access::WRITE_OK).ok()?;
            Some(nearest.to_owned())
        };
        layout.is_delegated = true;
        layout.v1.retain(|hierarchy| delegated(hierarchy).is_some());
        layout.v2 = layout.v2.take().and_then(|mut hierarchy| {
            let names = read_file(&delegated(&hierarchy)?.join("cgroup.controllers")).ok()?;
            hierarchy.controllers = names.split_whitespace().map(String::from).collect();
            Some(hierarchy)
        });
        Ok(layout)
    }

    /// Whether limits of this controller can be set.
    pub fn has_controller(&self, controller: &str) -> bool {
        self.hierarchy_of(controller).is_some()
    }

    /// Parses `/proc/self/mountinfo` (proc_pid_mountinfo(5)), which does not list the v2 controllers.
    pub(crate) fn parse(mountinfo: &str) -> Self {
        let mut layout = Self::default();
        for line in mountinfo.lines() {
            let Some((left, right)) = line.split_once(" - ") else {
                continue;
            };
            let (Some(mount), mut right) = (left.split(' ').nth(4), right.split(' ')) else {
                continue;
            };
            let (fs_type, options) = (right.next(), right.nth(1).unwrap_or(""));
            let mount = unescape(mount.as_bytes());
            match fs_type {
                Some("cgroup2") if layout.v2.is_none() => {
                    layout.nsdelegate = options.split(',').any(|option| option == "nsdelegate");
                    layout.v2 = Some(Hierarchy {
                        mount,
                        controllers: Vec::new(),
                        unified: true,
                    });
                }
                Some("cgroup") => layout.add_v1(mount, options),
                _ => {}
            }
        }
        layout
    }

    fn add_v1(&mut self, mount: PathBuf, options: &str) {
        const NOT_CONTROLLERS: [&str; 7] = [
            "rw",
            "ro",
            "xattr",
            "noprefix",
            "clone_children",
            "cpuset_v2_mode",
            "favordynmods",
        ];
        let controllers: Vec<String> = options
            .split(',')
            .filter(|option| !NOT_CONTROLLERS.contains(option))
            .filter(|option| !option.contains('=') || option.starts_with("name="))
            .map(String::from)
            .collect();
        let is_duplicate = self
            .v1
            .iter()
            .any(|hierarchy| hierarchy.controllers == controllers);
        if !controllers.is_empty() && !is_duplicate {
            self.v1.push(Hierarchy {
                mount,
                controllers,
                unified: false,
            });
        }
    }

    pub(crate) fn v1(&self) -> impl Iterator<Item = &Hierarchy> {
        self.v1.iter()
    }

    pub(crate) fn unified(&self) -> Option<&Hierarchy> {
        self.v2.as_ref()
    }

    pub(crate) fn hierarchies(&self) -> impl Iterator<Item = &Hierarchy> {
        self.v1.iter().chain(&self.v2)
    }

    /// The hierarchy that has `controller`. v1 is checked first, since a controller mounted there is
    /// unavailable in v2.
    pub(crate) fn hierarchy_of(&self, controller: &str) -> Option<&Hierarchy> {
        self.hierarchies()
            .find(|hierarchy| hierarchy.has_controller(controller))
    }

    pub(crate) fn v1_hierarchy_of(&self, controller: &str) -> Option<&Hierarchy> {
        self.v1
            .iter()
            .find(|hierarchy| hierarchy.has_controller(controller))
    }

    /// The host's layout without its v1 hierarchies.
    #[cfg(test)]
    pub(crate) fn v2_only() -> Option<Self> {
        let mut layout = Self::detect().expect("detect the cgroup layout");
        layout.v1.clear();
        layout.v2.is_some().then_some(layout)
    }

    /// A layout with the given controllers, for tests that do not touch the kernel.
    #[cfg(test)]
    pub(crate) fn fake(v1: &[&str], v2: Option<&[&str]>) -> Self {
        let hierarchy = |controllers: &[&str], unified| Hierarchy {
            mount: PathBuf::from("/sys/fs/cgroup"),
            controllers: controllers.iter().map(|name| name.to_string()).collect(),
            unified,
        };
        Self {
            v1: v1.iter().map(|name| hierarchy(&[name], false)).collect(),
            v2: v2.map(|names| hierarchy(names, true)),
            ..Self::default()
        }
    }
}

/// Decodes a mountinfo path, in which whitespace and backslashes are escaped as `\` and three octal digits.
pub(crate) fn unescape(text: &[u8]) -> PathBuf {
    use std::os::unix::ffi::OsStrExt;
    let mut bytes = Vec::with_capacity(text.len());
    let mut rest = text;
    while let Some((first, more)) = rest.split_first() {
        let code = more.get(..3).filter(|_| *first == b'\\');
        let code = code.and_then(|digits| std::str::from_utf8(digits).ok());
        match code.and_then(|digits| u8::from_str_radix(digits, 8).ok()) {
            Some(byte) => {
                bytes.push(byte);
                rest = &more[3..];
            }
            None => {
                bytes.push(*first);
                rest = more;
            }
        }
    }
    std::ffi::OsStr::from_bytes(&bytes).into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_hybrid_layout() {
        let layout = Layout::parse(
            "30 25 0:26 / /sys/fs/cgroup rw - tmpfs tmpfs rw,mode=755\n\
             31 30 0:27 / /sys/fs/cgroup/cpu,cpuacct rw,relatime shared:9 - cgroup cgroup rw,cpu,cpuacct\n\
             32 30 0:28 / /sys/fs/cgroup/memory rw - cgroup cgroup rw,memory\n\
             33 30 0:29 / /sys/fs/cgroup/systemd rw - cgroup cgroup rw,xattr,release_agent=/lib/x,name=systemd\n\
             34 30 0:30 / /sys/fs/cgroup/uni\\040fied rw - cgroup2 cgroup2 rw,nsdelegate\n\
             35 30 0:28 / /mnt/again rw - cgroup cgroup rw,memory\n\
             garbage\n",
        );
        let names: Vec<String> = layout.v1().map(Hierarchy::name).collect();
        assert_eq!(names, ["cpu,cpuacct", "memory", "systemd"]);
        assert_eq!(
            layout.unified().unwrap().mount,
            PathBuf::from("/sys/fs/cgroup/uni fied")
        );
        assert!(layout.hierarchy_of("cpuacct").is_some() && layout.hierarchy_of("pids").is_none());
        assert_eq!(
            layout.hierarchy_of("memory").unwrap().mount,
            PathBuf::from("/sys/fs/cgroup/memory")
        );
    }

    #[test]
    fn parses_v2_layout() {
        let layout = Layout::parse(
            "26 22 0:22 / /sys/fs/cgroup rw,nosuid - cgroup2 cgroup2 rw,nsdelegate\n",
        );
        assert_eq!(layout.v1().count(), 0);
        assert!(layout.unified().is_some());
    }
}
