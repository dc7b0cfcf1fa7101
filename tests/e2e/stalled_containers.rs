//! Stops the launcher and a container's own processes with SIGSTOP, and starves the daemon of descriptors.

use super::project::host;

#[test]
fn a_stalled_launcher_is_replaced() {
    host("../stalled_containers/launcher");
}

#[test]
fn a_stalled_shim_is_named_and_killed_only_by_a_stop() {
    host("../stalled_containers/shims");
}

#[test]
fn trouble_of_the_daemon_does_not_count_against_a_container() {
    host("../stalled_containers/probes");
}
