//! Tests what lets orc stand in for Docker. `tests/vm/as-docker.sh` has the parts that need systemd.

use super::isolation::{LOGIN_SCRIPT, USER_SHELL, replay};

const HOST: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/e2e/as_docker/host.sh");
const DEFAULTS: &str = include_str!("as_docker/defaults.txt");

#[test]
fn links_of_the_system() {
    let shell = ["unshare", "--mount", HOST, "bash"];
    replay("as-docker", &shell, &[include_str!("as_docker/system.txt")]);
}

#[test]
fn links_of_a_user() {
    let shell = ["unshare", "--mount", HOST, LOGIN_SCRIPT];
    replay(
        "as-docker-user",
        &shell,
        &[include_str!("as_docker/user.txt")],
    );
}

#[test]
fn builder_names() {
    replay(
        "builders",
        &["bash"],
        &[include_str!("as_docker/builders.txt")],
    );
}

#[test]
fn defaults_of_daemon_json() {
    replay("defaults", &["bash"], &[DEFAULTS]);
}

#[test]
fn defaults_of_daemon_json_rootless() {
    replay("defaults-rootless", USER_SHELL, &[DEFAULTS]);
}
