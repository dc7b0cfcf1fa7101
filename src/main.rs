//! orc: a container engine with built-in Compose, Swarm and Kubernetes.
//!
//! On Linux, this binary is the command line (`orc-cli`), the daemon and all the daemon's helper processes.
//! Elsewhere, and without the feature `daemon`, it is only the command line.

#[cfg(all(target_os = "linux", feature = "daemon"))]
mod daemon;

#[cfg(all(target_os = "linux", feature = "daemon"))]
use daemon::cli::Builtin as Local;
#[cfg(not(all(target_os = "linux", feature = "daemon")))]
use orc_cli::external::ExternalDaemon as Local;

fn main() {
    let words: Vec<std::ffi::OsString> = std::env::args_os().collect();
    #[cfg(all(target_os = "linux", feature = "daemon"))]
    daemon::helpers::run_if_requested(&words);
    orc_base::commit::set(env!("ORC_COMMIT"));
    orc_cli::command::main(&orc_cli::docker_compose::expand(words), &Local)
}
