//! Detects and kills a helper process that is alive but does not respond.
//!
//! Wall-clock time would also blame a process that only waits for a CPU, and every process after the watcher itself
//! was paused. So time counts only in ticks that the watcher observes, and only while the process sleeps, is stopped
//! or uses the CPU.

use std::path::{Path, PathBuf};
use std::pin::pin;
use std::time::Duration;

use rustix::process::{Pid, Signal};

use crate::task::blocking;

/// A process is killed once it has left a request unanswered for this long.
pub const LIMIT: Duration = Duration::from_secs(8);
const TICK: Duration = Duration::from_millis(250);
/// The unit of CPU times in proc_pid_stat(5): `USER_HZ` is 100 on x86-64 and arm64.
const CPU_TICK: Duration = Duration::from_millis(10);

/// Waits until `request` to a helper ends, or kills the helper. `find` lists its processes, and is called only once
/// the response is late. `on_late` then gets the time that has counted so far.
pub async fn kill_unless_answered(
    name: &str,
    request: impl Future,
    find: impl Fn() -> Vec<Pid> + Clone + Send + 'static,
    mut on_late: impl FnMut(Duration),
) {
    let (mut request, mut silence) = (pin!(request), Silence::default());
    let mut processes = Vec::new();
    // After a pause of this process, the response is read before anything is decided.
    while tokio::time::timeout(TICK, &mut request).await.is_err() {
        if silence.counted >= LIMIT {
            for &pid in &processes {
                match rustix::process::kill_process(pid, Signal::KILL) {
                    Ok(()) => tracing::warn!(%pid, "killed {name}: no response within {LIMIT:?}"),
                    Err(error) => tracing::warn!(%pid, %error, "kill {name}, which has stalled"),
                }
            }
            return;
        }
        let find = find.clone();
        let observed = blocking(move || {
            let processes = find();
            Ok((Usage::of(&processes), processes))
        });
        if let Ok((usage, found)) = observed.await {
            processes = found;
            silence.add(usage);
            on_late(silence.counted);
        }
    }
}

/// The processes whose arguments after the program's name start with `arguments`, and whose directory in `/proc`
/// `is_ours` accepts. The arguments alone could be those of another daemon's helper, in a container or a lab.
pub fn find(arguments: &[&str], is_ours: impl Fn(&Path) -> bool) -> Vec<Pid> {
    let process = |directory: PathBuf| {
        let pid = Pid::from_raw(directory.file_name()?.to_str()?.parse().ok()?)?;
        let line = std::fs::read(directory.join("cmdline")).ok()?;
        let actual = line.split(|byte| *byte == 0).skip(1).take(arguments.len());
        let expected = arguments.iter().map(|argument| argument.as_bytes());
        (actual.eq(expected) && is_ours(&directory)).then_some(pid)
    };
    entries("/proc".as_ref()).filter_map(process).collect()
}

/// Whether a signal or a debugger has stopped the process.
pub fn is_stopped(pid: Pid) -> bool {
    stat(format!("/proc/{pid}").as_ref()).is_some_and(|(state, _)| matches!(state, 'T' | 't'))
}

/// The paths in a directory of `/proc`, which may vanish at any time.
pub fn entries(directory: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    let entries = std::fs::read_dir(directory).into_iter().flatten();
    entries.flatten().map(|entry| entry.path())
}

/// The state and the CPU time of a process or thread.
fn stat(directory: &Path) -> Option<(char, Duration)> {
    let text = std::fs::read_to_string(directory.join("stat")).ok()?;
    let mut fields = text.rsplit_once(')')?.1.split_whitespace();
    let state = fields.next()?.chars().next()?;
    let (user, system): (u32, u32) = (fields.nth(10)?.parse().ok()?, fields.next()?.parse().ok()?);
    Some((state, CPU_TICK * user + CPU_TICK * system))
}

#[derive(Debug, Clone, Copy, Default)]
struct Usage {
    is_runnable: bool,
    cpu: Duration,
}

impl Usage {
    fn of(processes: &[Pid]) -> Self {
        let mut usage = Self::default();
        for pid in processes {
            let threads = entries(format!("/proc/{pid}/task").as_ref());
            for (state, cpu) in threads.filter_map(|thread| stat(&thread)) {
                usage.is_runnable |= state == 'R';
                usage.cpu += cpu;
            }
        }
        usage
    }
}

/// The time in which a process could have responded.
#[derive(Debug, Default)]
struct Silence {
    counted: Duration,
    cpu: Option<Duration>,
}

impl Silence {
    fn add(&mut self, usage: Usage) {
        let before = self.cpu.replace(usage.cpu).unwrap_or(usage.cpu);
        self.counted += if usage.is_runnable {
            usage.cpu.saturating_sub(before).min(TICK)
        } else {
            TICK
        };
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::process::ExitStatusExt as _;

    use super::*;

    #[test]
    fn waiting_for_a_cpu_does_not_count() {
        for (is_runnable, cpu_per_tick, ticks) in [
            (false, Duration::ZERO, 11),
            (true, Duration::ZERO, 0),
            (true, TICK / 10, 1),
            (true, TICK, 10),
            // The watcher was paused between its ticks.
            (true, TICK * 100, 10),
        ] {
            let mut silence = Silence::default();
            for tick in 0..11 {
                let cpu = LIMIT + cpu_per_tick * tick;
                silence.add(Usage { is_runnable, cpu });
            }
            assert_eq!(silence.counted, TICK * ticks, "{cpu_per_tick:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_process_that_misses_the_limit_is_killed() {
        let mut child = std::process::Command::new("sleep")
            .arg("987.6")
            .spawn()
            .unwrap();
        let pid = Pid::from_child(&child);
        let own = move || find(&["987.6"], |path| path.ends_with(pid.to_string()));
        let wait = |time| kill_unless_answered("sleep", tokio::time::sleep(time), own, drop);
        wait(LIMIT - TICK).await;
        assert!(child.try_wait().unwrap().is_none() && !is_stopped(pid));
        rustix::process::kill_process(pid, Signal::STOP).unwrap();
        wait(LIMIT * 100).await;
        assert_eq!(child.wait().unwrap().signal(), Some(libc::SIGKILL));
    }

    #[tokio::test(start_paused = true)]
    async fn a_pause_of_the_watcher_counts_as_one_tick() {
        let mut counted = Duration::ZERO;
        let request = async {
            tokio::time::advance(LIMIT * 10).await;
            tokio::time::sleep(TICK * 2).await;
        };
        kill_unless_answered("none", request, Vec::new, |time| counted = time).await;
        assert!((TICK..=TICK * 4).contains(&counted), "{counted:?}");
    }
}
