//! Makes build steps yield CPU and memory to containers. None of this is part of a cache key.

use orc_base::Error;
use orc_host::container::ContainerSpec;
use rustix::process::{Pid, setpriority_pgrp};

use crate::core::Core;

/// A container has 1024. The kernel's minimum would stall a build on a busy host.
const CPU_SHARES: u64 = 32;
/// The scheduler gives it about the same weight as [`CPU_SHARES`].
const NICE: i32 = 15;
/// The maximum. Raising the score needs no privilege.
const OOM_SCORE_ADJ: i32 = 1000;

fn has_cpu_controller(core: &Core) -> bool {
    core.runtime.layout().has_controller("cpu")
}

/// Keeps the CPU shares that the user has asked for.
pub(super) fn lower(core: &Core, spec: &mut ContainerSpec) {
    spec.oom_score_adj = Some(OOM_SCORE_ADJ);
    if has_cpu_controller(core) && spec.resources.cpu_shares.unwrap_or(0) == 0 {
        spec.resources.cpu_shares = Some(CPU_SHARES);
    }
}

/// The fallback for a daemon without the CPU controller, such as many rootless ones. `pid` leads the step's session.
pub(super) fn renice(core: &Core, pid: i32) {
    if let Some(group) = Pid::from_raw(pid).filter(|_| !has_cpu_controller(core)) {
        // The step may have exited already.
        let _ = setpriority_pgrp(Some(group), NICE);
        // With autogroups, a nice value counts only within its session: see sched(7).
        let _ = std::fs::write(format!("/proc/{pid}/autogroup"), NICE.to_string());
    }
}

/// The error of a step that failed after the OOM killer had ended one of its processes.
pub(super) fn out_of_memory(spec: &ContainerSpec, code: i32) -> Error {
    let advice = match spec.resources.memory_bytes {
        Some(1..) => "raise the build's `--memory` limit",
        _ => {
            "builds are killed before containers, so free some memory, or build on another host with `orc up --build-on CONTEXT`"
        }
    };
    Error::exhausted(format!("ran out of memory (exit code: {code}): {advice}"))
}
