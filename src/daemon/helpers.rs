//! The helper processes that the daemon and labs start from this binary.
//!
//! They are recognized before anything else is set up: they, and the shims that the launcher forks, have to stay small.

use std::ffi::OsString;

use orc_net::cluster::wireguard;

use crate::daemon::rootless::keeper;

#[global_allocator]
static ALLOCATOR: orc_membership::allocator::Allocator = orc_membership::allocator::Allocator;

/// Runs the helper that the first argument names, then exits. Returns if it names no helper.
pub(crate) fn run_if_requested(args: &[OsString]) {
    // The launcher needs this too, because its log shippers resolve host names.
    #[cfg(target_env = "gnu")]
    crate::daemon::nss::use_builtin_services();
    std::process::exit(match args.get(1).and_then(|arg| arg.to_str()) {
        Some("launcher") => orc_runtime::run_launcher(),
        Some(orc_lab::boot::INIT_ARG) => orc_lab::boot::run(),
        Some(wireguard::process::SUBCOMMAND) => wireguard::process::run(),
        Some(keeper::SUBCOMMAND) => keeper::run(args.get(2).map(Into::into)),
        Some(orc_engine::WATCHDOG_SUBCOMMAND) => orc_engine::run_watchdog(&args[2..]),
        _ => return,
    })
}
