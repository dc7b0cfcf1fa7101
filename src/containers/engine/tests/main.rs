//! Integration tests of the engine with real containers: the `Host` contract suite, and engine-specific
//! cases.
//!
//! This is a custom test harness, because the binary also serves as the launcher. It runs in its own network
//! and mount namespaces, with temporary directories and a temporary cgroup parent. It needs root and a static
//! busybox.

mod cases;
mod cluster;
mod fixture;
mod recovery;
mod sandboxes;

use std::os::unix::process::CommandExt;
use std::process::Command;

/// Set once the binary has re-executed itself in its own namespaces.
const IN_NAMESPACES_ENV: &str = "ORC_ENGINE_TEST_INSIDE";

fn main() {
    let args: Vec<_> = std::env::args_os().collect();
    if args.get(1).is_some_and(|arg| arg == "launcher") {
        std::process::exit(orc_runtime::run_launcher());
    }
    if std::env::var_os(IN_NAMESPACES_ENV).is_none() {
        let error = Command::new("unshare")
            .args(["--net", "--mount", "--propagation", "private", "--"])
            .args(&args)
            .env(IN_NAMESPACES_ENV, "1")
            .exec();
        panic!("cannot run `unshare` (install util-linux): {error}");
    }
    if let [_, mode, directory, parent] = &args[..]
        && mode == fixture::CRASH_WORKER_ARG
    {
        sandboxes::run_crash_worker(directory.as_ref(), &parent.to_string_lossy());
    }
    let filters: Vec<String> = args[1..]
        .iter()
        .filter_map(|arg| arg.to_str())
        .filter(|arg| !arg.starts_with('-'))
        .map(str::to_owned)
        .collect();
    let up = Command::new("ip")
        .args(["link", "set", "lo", "up"])
        .status();
    assert!(
        up.is_ok_and(|status| status.success()),
        "cannot run `ip` (install iproute2)"
    );
    let failed = cases::run(&filters);
    std::process::exit(i32::from(failed > 0));
}
