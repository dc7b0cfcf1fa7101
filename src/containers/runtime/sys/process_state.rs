//! Resets what a process inherits across execve(2), so that a daemon and its containers do not
//! depend on the command that started it.
//!
//! Steps that need a capability are best effort: inside a container, root may lack it.

use orc_base::{Context, Result};
use rustix::process::{Gid, Resource, Rlimit, getrlimit, setrlimit};

use crate::sys::linux::{self, SingleThreaded};

const OOM_SCORE_FILE: &str = "/proc/self/oom_score_adj";
/// As in Docker's systemd unit.
const DAEMON_OOM_SCORE: &str = "-500";

/// Soft and hard limits as in `orc.service`; `None` is unlimited.
const LIMITS: [(Resource, Option<u64>, Option<u64>); 16] = [
    (Resource::As, None, None),
    (Resource::Core, Some(0), None),
    (Resource::Cpu, None, None),
    (Resource::Data, None, None),
    (Resource::Fsize, None, None),
    (Resource::Locks, None, None),
    (Resource::Memlock, Some(8 << 20), Some(8 << 20)),
    (Resource::Msgqueue, Some(819_200), Some(819_200)),
    (Resource::Nice, Some(0), Some(0)),
    (Resource::Nofile, Some(1 << 20), Some(1 << 20)),
    (Resource::Nproc, None, None),
    (Resource::Rss, None, None),
    (Resource::Rtprio, Some(0), Some(0)),
    (Resource::Rttime, None, None),
    (Resource::Sigpending, Some(1 << 16), Some(1 << 16)),
    (Resource::Stack, Some(8 << 20), None),
];

/// Resets the session, descriptors, signals, groups, scheduling and resource limits. Call it before
/// the process starts a thread or opens a file.
pub fn reset() -> Result<()> {
    linux::close_from(&SingleThreaded::verify()?, 3)
        .context(|| "close inherited file descriptors")?;
    // Fails only for a process that already leads its process group.
    let _ = rustix::process::setsid();
    for signal in (1..=linux::LAST_SIGNAL).filter(|signal| *signal != libc::SIGPIPE) {
        linux::default_signal(signal);
    }
    linux::unblock_signals().context(|| "unblock signals")?;
    let _ = rustix::thread::set_thread_groups(&[]);
    let _ = rustix::thread::set_thread_gid(Gid::ROOT);
    linux::reset_scheduling();
    let _ = rustix::process::setpriority_process(None, 0);
    let _ = std::fs::write(OOM_SCORE_FILE, DAEMON_OOM_SCORE)
        .or_else(|_| std::fs::write(OOM_SCORE_FILE, "0"));
    for (resource, current, maximum) in LIMITS {
        if setrlimit(resource, Rlimit { current, maximum }).is_err() {
            let _ =
                crate::process::process_limits::set_capped(resource, Rlimit { current, maximum });
        }
    }
    Ok(())
}

/// Copies the CPU affinity of PID 1, which excludes the host's isolated CPUs.
pub fn reset_affinity() {
    let cpus = rustix::thread::sched_getaffinity(Some(rustix::process::Pid::INIT));
    let _ = cpus.and_then(|cpus| rustix::thread::sched_setaffinity(None, &cpus));
}

/// Raises the soft open file limit to the hard limit, since each published port takes a descriptor.
pub fn raise_file_limit() {
    let maximum = getrlimit(Resource::Nofile).maximum;
    let _ = setrlimit(
        Resource::Nofile,
        Rlimit {
            current: maximum,
            maximum,
        },
    );
}

/// Drops the daemon's protection from the OOM killer, which containers must not inherit.
pub(crate) fn reset_oom_score() {
    let _ = std::fs::write(OOM_SCORE_FILE, "0");
}

/// Returns the free pages of the heap to the kernel.
pub fn trim_heap() {
    #[cfg(target_env = "gnu")]
    linux::malloc_trim();
}
