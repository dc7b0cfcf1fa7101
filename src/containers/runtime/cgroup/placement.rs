//! Moves orc's own processes (daemon, launcher, shims) into a cgroup that they share.

use std::time::Duration;

use orc_base::Result;

use crate::cgroup::files::{read_file, write_file};
use crate::cgroup::{Cgroup, create_directory, inherit_cpuset};

/// How long [`Cgroup::leave`] waits for a launcher, which exits just after its daemon.
const LEAVE_ATTEMPTS: u32 = 20;
const LEAVE_INTERVAL: Duration = Duration::from_millis(5);

impl Cgroup {
    /// Moves a process into this cgroup in every hierarchy, and creates the cgroup if it is missing.
    pub fn add_process(&self, pid: u32) -> Result<()> {
        for hierarchy in self.layout.hierarchies() {
            let mut directory = hierarchy.mount.clone();
            for part in &self.path {
                directory.push(part);
                if create_directory(&directory)?
                    && hierarchy.has_controller("cpuset")
                    && !hierarchy.is_unified()
                {
                    inherit_cpuset(&directory)?;
                }
            }
            self.write(hierarchy, "cgroup.procs", &pid.to_string())?;
        }
        Ok(())
    }

    /// Moves all processes of the parent cgroup into this one, so that the parent can enable v2 controllers.
    pub fn add_processes_of_parent(&self) -> Result<()> {
        let Some(hierarchy) = self.layout.unified() else {
            return Ok(());
        };
        let pids = read_file(
            &hierarchy
                .mount
                .join(self.path.with_file_name("cgroup.procs")),
        )?;
        let mut pids = pids.lines().filter_map(|pid| pid.parse().ok());
        pids.try_for_each(|pid| self.add_process(pid))
    }

    /// For a process that is about to exit: moves it to the root cgroup, and removes this cgroup and
    /// its parent unless they are still in use.
    pub fn leave(&self) {
        for hierarchy in self.layout.hierarchies() {
            let _ = write_file(&hierarchy.mount.join("cgroup.procs"), "0");
        }
        for _ in 0..LEAVE_ATTEMPTS {
            if self.processes().is_ok_and(|pids| pids.is_empty()) {
                break;
            }
            std::thread::sleep(LEAVE_INTERVAL);
        }
        for hierarchy in self.layout.hierarchies() {
            for path in self.path.ancestors().take(2) {
                let _ = std::fs::remove_dir(hierarchy.mount.join(path));
            }
        }
    }
}
