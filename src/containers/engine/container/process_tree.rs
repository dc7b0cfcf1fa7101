//! Kills a probe that has timed out, with the processes that it started.

use std::collections::BTreeMap;
use std::time::Duration;

use orc_base::Id;
use orc_runtime::Exec;
use rustix::process::{Pid, Signal, kill_process};

use crate::core::Core;

/// Limits the effort spent on a deep tree, or on a script that keeps forking.
const MAX_ROUNDS: usize = 25;
/// The time for a parent to reap its children.
const REAP_DELAY: Duration = Duration::from_millis(20);

struct Process {
    parent: i32,
    session: i32,
}

/// Kills children before their parents, so that the parents reap them. An orphan would remain a zombie if PID
/// 1 is not an init process.
pub(crate) async fn kill(core: &Core, container: &Id, exec: &Exec) {
    // Kept across rounds: a zombie is no longer in the cgroup, but its parent must live until it is reaped.
    let mut tree = BTreeMap::new();
    for round in 1..=MAX_ROUNDS {
        let cgroup = core.runtime.cgroup(&core.cgroup_of(container));
        let running = cgroup
            .and_then(|cgroup| cgroup.processes())
            .unwrap_or_default();
        tree = descendants(exec.pid(), running.into_iter().chain(tree.into_keys()));
        if tree.is_empty() {
            break;
        }
        let should_kill =
            |pid: &&i32| round == MAX_ROUNDS || !tree.values().any(|parent| parent == *pid);
        for pid in tree
            .keys()
            .filter(should_kill)
            .filter_map(|pid| Pid::from_raw(*pid))
        {
            let _ = kill_process(pid, Signal::KILL);
        }
        tokio::time::sleep(REAP_DELAY).await;
    }
    let _ = exec.signal(orc_runtime::signal::KILL);
}

/// Maps PID to parent PID for each candidate that is in the session of `leader` or descends from a process
/// that is.
fn descendants(leader: i32, candidates: impl Iterator<Item = i32>) -> BTreeMap<i32, i32> {
    let all: BTreeMap<i32, Process> = candidates
        .filter_map(|pid| Some((pid, read_stat(pid)?)))
        .collect();
    let descends = |process| {
        std::iter::successors(Some(process), |ancestor: &&Process| {
            all.get(&ancestor.parent)
        })
        .take(all.len())
        .any(|ancestor| ancestor.session == leader || ancestor.parent == leader)
    };
    all.iter()
        .filter(|(_, process)| descends(process))
        .map(|(pid, process)| (*pid, process.parent))
        .collect()
}

/// See `proc_pid_stat(5)`. The command name may contain any bytes.
fn read_stat(pid: i32) -> Option<Process> {
    let bytes = std::fs::read(format!("/proc/{pid}/stat")).ok()?;
    let text = String::from_utf8_lossy(&bytes);
    let mut fields = text.rsplit_once(')')?.1.split_whitespace();
    Some(Process {
        parent: fields.nth(1)?.parse().ok()?,
        session: fields.nth(1)?.parse().ok()?,
    })
}
