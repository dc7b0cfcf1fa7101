//! Applies resource limits to a cgroup, at start and on update.
//!
//! `limits` computes the writes; this module handles those that the kernel rejects.

use std::path::Path;

use orc_base::{Error, Kind, Result};

use crate::cgroup::files::{read_file, write_file};
use crate::cgroup::layout::Hierarchy;
use crate::cgroup::limits::{LimitWrite, RT_RUNTIME_FILE, Requirement, SOFT_LIMIT_FILE};
use crate::cgroup::{Cgroup, NOT_DELEGATED, limits};
use crate::spec::{BlockDevices, Resources};

impl Cgroup {
    /// Limits the parent, and creates this cgroup empty, which keeps the parent while it has no other child.
    pub fn limit_parent(&self, resources: &Resources) -> Result<()> {
        let devices = BlockDevices::default();
        self.check_delegated(resources, &devices)?;
        self.layout
            .hierarchies()
            .try_for_each(|hierarchy| self.create_in(hierarchy))?;
        let mut parent = self.clone();
        parent.path.pop();
        parent.update(resources, &devices).map(drop)
    }

    /// Updates the limits of a running container. Some pairs of limits must be written in an order that
    /// depends on whether they rise or fall, so rejected writes are retried after the others. Returns
    /// warnings like `Cgroup::configure`.
    pub fn update(&self, resources: &Resources, devices: &BlockDevices) -> Result<Vec<String>> {
        let (mut warnings, mut rejected) = (Vec::new(), Vec::new());
        let writes = limits::plan_writes(&self.layout, resources, devices)?;
        for write in &writes {
            match self.apply_limit(write) {
                // An optional limit may also have failed only because of the order.
                Err(_) | Ok(Some(_)) => rejected.push(write),
                Ok(None) => {}
            }
        }
        for write in rejected {
            warnings.extend(self.apply_limit(write)?);
        }
        Ok(warnings)
    }

    /// Returns a warning for each limit in `resources` that the host's cgroups do not support. Creates the
    /// cgroup's parents, because the root cgroup does not have these files.
    pub fn unsupported_limits(
        &self,
        resources: &Resources,
        devices: &BlockDevices,
    ) -> Result<Vec<String>> {
        let mut warnings = Vec::new();
        let writes = limits::plan_writes(&self.layout, resources, devices)?;
        for write in writes
            .iter()
            .filter(|write| write.requirement == Requirement::IfSupported)
        {
            let supported = match self.layout.hierarchy_of(write.controller) {
                Some(hierarchy) => {
                    self.create_parents(hierarchy)?;
                    let parent = hierarchy
                        .mount
                        .join(self.path.parent().unwrap_or(&self.path));
                    let fallback = write.fallback.as_ref().map(|(file, _)| *file);
                    [Some(write.file), fallback]
                        .into_iter()
                        .flatten()
                        .any(|file| is_effective(&parent.join(file)))
                }
                None => false,
            };
            if !supported {
                warnings.push(unsupported_warning(write));
            }
        }
        warnings.dedup();
        Ok(warnings)
    }

    /// Rejects limits whose controller is not delegated to a rootless daemon. CPU shares are exempt: they are
    /// not a limit, and every pod has them.
    pub fn check_delegated(&self, resources: &Resources, devices: &BlockDevices) -> Result<()> {
        if !self.layout.is_delegated {
            return Ok(());
        }
        let limits = Resources {
            cpu_shares: None,
            pids: resources.pids.filter(|pids| *pids > 0),
            ..resources.clone()
        };
        let writes = limits::plan_writes(&self.layout, &limits, devices)?;
        let mut controllers = writes.iter().map(|write| write.controller);
        let Some(controller) = controllers.find(|name| !self.layout.has_controller(name)) else {
            return Ok(());
        };
        let options = match controller {
            "memory" => "`--memory`, `mem_limit`",
            "cpu" => "`--cpus`, `cpus`",
            "cpuset" => "`--cpuset-cpus`, `cpuset`",
            "pids" => "`--pids-limit`, `pids_limit`",
            _ => "`--device-write-bps`, `blkio_config`",
        };
        Err(Error::unsupported(format!(
            "cannot set the {controller} limit ({options}): the cgroup controller `{controller}` is not {NOT_DELEGATED}"
        )))
    }

    /// Writes one limit. Returns a warning if an optional limit cannot be applied.
    pub(super) fn apply_limit(&self, write: &LimitWrite) -> Result<Option<String>> {
        let Some(hierarchy) = self.layout.hierarchy_of(write.controller) else {
            if self.layout.is_delegated {
                // `check_delegated` has already rejected the limits that the user set.
                return Ok(None);
            }
            let error = Error::unsupported(format!(
                "cannot apply limit `{write}`: cgroup controller `{0}` is not available on this host; remove the limit, or boot with `cgroup_enable={0}`",
                write.controller
            ));
            return match write.requirement {
                Requirement::Required => Err(error),
                Requirement::IfSupported | Requirement::BestEffort => Ok(Some(error.to_string())),
            };
        };
        if write.file == RT_RUNTIME_FILE {
            self.raise_parent_rt_runtime(hierarchy, &write.value);
        }
        let result = match (
            self.write(hierarchy, write.file, &write.value),
            &write.fallback,
        ) {
            (Err(error), Some((file, value))) if error.kind() == Kind::NotFound => {
                self.write(hierarchy, file, value)
            }
            (result, _) => result,
        };
        match (result, write.requirement) {
            (Err(error), Requirement::IfSupported) if error.kind() == Kind::NotFound => {
                Ok(Some(unsupported_warning(write)))
            }
            (Err(error), Requirement::BestEffort) => Ok(Some(error.to_string())),
            (result, _) => result.map(|()| None),
        }
    }

    /// A v1 cgroup can have real-time runtime only if all its ancestors have at least as much. Failures here
    /// surface when the cgroup's own value is written.
    fn raise_parent_rt_runtime(&self, hierarchy: &Hierarchy, runtime: &str) {
        let enough = |current: &str| match (current.trim().parse::<i64>(), runtime.parse::<i64>()) {
            (Ok(current), Ok(runtime)) => current == -1 || current >= runtime,
            _ => true,
        };
        let root_runtime = read_file(&hierarchy.mount.join(RT_RUNTIME_FILE)).unwrap_or_default();
        let mut directory = hierarchy.mount.clone();
        for part in self.path.parent().into_iter().flatten() {
            directory.push(part);
            let file = directory.join(RT_RUNTIME_FILE);
            let current = read_file(&file).unwrap_or_default();
            if !enough(&current) {
                let _ =
                    write_file(&file, root_runtime.trim()).or_else(|_| write_file(&file, runtime));
            }
        }
    }
}

/// Whether a limit's file exists and retains the values written to it.
fn is_effective(file: &Path) -> bool {
    if !file.ends_with(SOFT_LIMIT_FILE) {
        return file.exists();
    }
    // Probe with a value that is effectively unlimited, and the same for concurrent probes.
    let huge = 1_u64 << 62;
    let current = || read_file(file).ok()?.trim().parse::<u64>().ok();
    if current().is_some_and(|bytes| bytes > huge) {
        let _ = write_file(file, &huge.to_string());
    }
    current().is_some_and(|bytes| bytes <= huge)
}

fn unsupported_warning(write: &LimitWrite) -> String {
    format!(
        "limit `{write}` is ignored: this host's cgroups do not support `{}`",
        write.file
    )
}
