//! Tests that the binary rejects resource-exhaustion Compose files (YAML bombs) within CPU and memory limits,
//! without starting a daemon or creating files.

#[path = "../../src/client/compose/tests/bombs/files.rs"]
mod files;

use std::os::unix::process::ExitStatusExt;
use std::path::Path;
use std::process::{Command, ExitStatus, Stdio};
use std::time::Duration;

/// Maximum CPU time for a rejection. Debug builds are tens of times slower.
fn cpu_time_limit() -> Duration {
    match env!("CARGO_BIN_EXE_orc").ends_with("/debug/orc") {
        true => Duration::from_secs(10),
        false => Duration::from_millis(200),
    }
}

/// How many times a slow run is retried.
const MAX_RETRIES: usize = 4;
/// The data segment limit (`ulimit -d`). A process that exceeds it aborts instead of exiting with 1.
const MEMORY_LIMIT_KIB: u32 = 64 << 10;

struct RunResult {
    status: ExitStatus,
    stderr: String,
    cpu_time: Duration,
}

#[test]
fn bombs_are_rejected_within_cpu_and_memory_limits() {
    for bomb in files::all() {
        let directory = tempfile::tempdir().expect("create a temporary directory");
        for (name, text) in &bomb.files {
            std::fs::write(directory.path().join(name), text).expect("create the file");
        }
        let mut result = run(directory.path(), MEMORY_LIMIT_KIB);
        // A loaded host makes some runs slow, but not all of them.
        for _ in 0..MAX_RETRIES {
            if result.cpu_time >= cpu_time_limit() {
                result = run(directory.path(), MEMORY_LIMIT_KIB);
            }
        }
        let RunResult {
            status,
            stderr,
            cpu_time,
        } = result;
        println!("{}: {cpu_time:?}", bomb.name);
        assert_eq!(status.code(), Some(1), "{}: {status}: {stderr}", bomb.name);
        let first = stderr.lines().next().unwrap_or_default();
        assert!(
            first.ends_with(bomb.expected_error),
            "{}: {first}",
            bomb.name
        );
        assert!(cpu_time < cpu_time_limit(), "{}: {cpu_time:?}", bomb.name);
        let entries = std::fs::read_dir(directory.path()).expect("list the directory");
        let entries = entries.count();
        assert_eq!(
            entries,
            bomb.files.len(),
            "{}: no files should be created",
            bomb.name
        );
    }
}

#[test]
fn memory_limit_is_enforced() {
    let directory = tempfile::tempdir().expect("create a temporary directory");
    let keys: String = (0..50_000)
        .map(|index| format!("  k{index}: v\n"))
        .collect();
    let text = format!("x-a:\n{keys}");
    std::fs::write(directory.path().join("compose.yaml"), text).expect("create the file");
    assert!(run(directory.path(), 1 << 20).status.success());
    assert!(!run(directory.path(), 8 << 10).status.success());
}

/// Runs `orc compose config`, which needs no daemon, under a memory limit.
#[expect(
    clippy::zombie_processes,
    reason = "`wait4` reaps the child and reports its CPU time"
)]
fn run(directory: &Path, memory_kib: u32) -> RunResult {
    let stderr = tempfile::NamedTempFile::new().expect("create the file");
    let line =
        format!("ulimit -c 0 && ulimit -d {memory_kib} && exec \"$0\" compose config --quiet");
    let child = Command::new("sh")
        .args(["-c", &line, env!("CARGO_BIN_EXE_orc")])
        .current_dir(directory)
        .env("ORC_RUN_ROOT", directory.join("none"))
        .stdout(Stdio::null())
        .stderr(stderr.reopen().expect("open the stderr file"))
        .spawn()
        .expect("spawn orc");
    let (status, cpu_time) = wait(child.id());
    let stderr = std::fs::read(stderr.path()).expect("open the stderr file");
    RunResult {
        status,
        stderr: String::from_utf8_lossy(&stderr).into_owned(),
        cpu_time,
    }
}

/// Waits for a child and returns its exit status and CPU time.
fn wait(pid: u32) -> (ExitStatus, Duration) {
    let pid = i32::try_from(pid).expect("the PID fits in an i32");
    let mut status = 0;
    // SAFETY: `rusage` contains only integers, so all zeros is a valid value.
    let mut usage: libc::rusage = unsafe { std::mem::zeroed() };
    // SAFETY: both pointers refer to live values of the right types, and nothing else waits for this child.
    let waited = unsafe { libc::wait4(pid, &raw mut status, 0, &raw mut usage) };
    assert_eq!(waited, pid);
    let to_duration = |spent: libc::timeval| {
        let micros = spent.tv_sec * 1_000_000 + spent.tv_usec;
        Duration::from_micros(u64::try_from(micros).unwrap_or_default())
    };
    let spent = to_duration(usage.ru_utime) + to_duration(usage.ru_stime);
    (ExitStatus::from_raw(status), spent)
}
