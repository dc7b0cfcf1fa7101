//! Restricts a container's CPU affinity to as many CPUs as its quota can keep busy.

use std::hash::{DefaultHasher, Hash, Hasher};

use orc_base::{Context, Result};
use rustix::process::Pid;
use rustix::thread::{CpuSet, sched_getaffinity, sched_setaffinity};

use crate::cgroup::Cgroup;

impl Cgroup {
    /// The IDs of the CPUs that the container sees, sorted. Containers start at different offsets so that
    /// they spread over the host.
    pub(crate) fn visible_cpus(&self) -> Vec<usize> {
        let mut cpus = self.cpuset().unwrap_or_else(|| {
            let affinity = sched_getaffinity(None).unwrap_or_else(|_| CpuSet::new());
            (0..CpuSet::MAX_CPU)
                .filter(|cpu| affinity.is_set(*cpu))
                .collect()
        });
        if let Some(count) = self.quota_cpus().filter(|count| *count < cpus.len()) {
            let mut hasher = DefaultHasher::new();
            self.path.hash(&mut hasher);
            let first = hasher.finish() as usize % cpus.len();
            cpus.rotate_left(first);
            cpus.truncate(count);
            cpus.sort_unstable();
        }
        cpus
    }

    /// Pins the calling thread to the visible CPUs. nproc(1) and language runtimes count the CPUs in the
    /// affinity mask.
    pub(crate) fn pin_self(&self) -> Result<()> {
        sched_setaffinity(None, &self.affinity_mask()).context(|| "set the CPU affinity")
    }

    /// Pins all threads of the cgroup to the visible CPUs, after its limits have changed.
    pub fn pin_all(&self) -> Result<()> {
        let mask = self.affinity_mask();
        for pid in self.processes()? {
            let tasks = std::fs::read_dir(format!("/proc/{pid}/task"));
            for task in tasks.into_iter().flatten().flatten() {
                let id = task.file_name().to_str().and_then(|id| id.parse().ok());
                // The thread may have exited.
                let _ = id
                    .and_then(Pid::from_raw)
                    .map(|id| sched_setaffinity(Some(id), &mask));
            }
        }
        Ok(())
    }

    fn affinity_mask(&self) -> CpuSet {
        let mut mask = CpuSet::new();
        self.visible_cpus()
            .into_iter()
            .for_each(|cpu| mask.set(cpu));
        mask
    }

    fn cpuset(&self) -> Option<Vec<usize>> {
        let hierarchy = self.layout.hierarchy_of("cpuset")?;
        let file = if hierarchy.is_unified() {
            "cpuset.cpus.effective"
        } else {
            "cpuset.effective_cpus"
        };
        let mut cpus = Vec::new();
        for range in self.read(hierarchy, file).ok()?.trim().split(',') {
            let (first, last) = range.split_once('-').unwrap_or((range, range));
            cpus.extend(first.parse::<usize>().ok()?..=last.parse().ok()?);
        }
        cpus.retain(|cpu| *cpu < CpuSet::MAX_CPU);
        Some(cpus)
    }

    fn quota_cpus(&self) -> Option<usize> {
        let hierarchy = self.layout.hierarchy_of("cpu")?;
        let read = |file| self.read(hierarchy, file).ok();
        let text = if hierarchy.is_unified() {
            read("cpu.max")?
        } else {
            read("cpu.cfs_quota_us")? + &read("cpu.cfs_period_us")?
        };
        let mut numbers = text.split_whitespace().map(str::parse::<usize>);
        Some(numbers.next()?.ok()?.div_ceil(numbers.next()?.ok()?.max(1)))
    }
}
