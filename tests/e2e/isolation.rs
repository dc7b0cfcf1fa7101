//! Tests rootless daemons, user namespaces, alternative OCI runtimes and known container escapes.

use super::examples::{example, example_steps};
use crate::support::lab::Lab;
use crate::support::session;

const LOGIN_SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/e2e/isolation/login.sh");
const ROOT_SHELL: &[&str] = &["bash"];
pub(super) const USER_SHELL: &[&str] = &["unshare", "--mount", LOGIN_SCRIPT];
const BARE_USER_SHELL: &[&str] = &["unshare", "--mount", LOGIN_SCRIPT, "bare"];
const ESCAPES: &str = include_str!("isolation/escapes.txt");

fn replay(test: &str, shell: &[&str], texts: &[&str]) {
    replay_in(&Lab::new(test), shell, texts);
}

fn replay_in(lab: &Lab, shell: &[&str], texts: &[&str]) {
    let mut shell = lab.command(shell);
    shell.env("SOURCE", env!("CARGO_MANIFEST_DIR"));
    let all = [&[include_str!("isolation/prelude.txt")], texts].concat();
    let all: Vec<String> = all.into_iter().map(String::from).collect();
    session::replay(&mut shell, lab.path().into(), &all);
}

#[test]
fn known_escapes_fail_under_root() {
    replay("escapes", ROOT_SHELL, &[ESCAPES]);
}

#[test]
fn known_escapes_fail_in_a_user_namespace() {
    replay(
        "escapes-userns",
        ROOT_SHELL,
        &["$ MODE='--userns auto'", ESCAPES],
    );
}

#[test]
fn known_escapes_fail_rootless() {
    replay("escapes-rootless", USER_SHELL, &[ESCAPES]);
}

#[test]
fn user_namespaces() {
    replay("userns", ROOT_SHELL, &[include_str!("isolation/users.txt")]);
}

#[test]
fn limits_in_proc_bandwidth_and_other_runtimes() {
    let runtime = include_str!("isolation/runtime.txt");
    let texts = [
        include_str!("isolation/options.txt"),
        "$ RUNTIME=crun PROGRAM=crun",
        runtime,
        "$ RUNTIME=real-runc PROGRAM=runc",
        runtime,
    ];
    // crun refuses hybrid cgroups.
    let shell = "umount -q /sys/fs/cgroup/unified; exec bash";
    replay(
        "runtimes",
        &["unshare", "--mount", "sh", "-c", shell],
        &texts,
    );
}

#[test]
fn gvisor() {
    replay(
        "gvisor",
        ROOT_SHELL,
        &[include_str!("isolation/gvisor.txt")],
    );
}

#[test]
fn pods() {
    replay(
        "pod-userns",
        ROOT_SHELL,
        &[include_str!("isolation/pods.txt")],
    );
}

#[test]
fn rootless() {
    replay(
        "rootless",
        USER_SHELL,
        &[include_str!("isolation/rootless.txt")],
    );
}

#[test]
fn rootless_alongside_root_daemon() {
    let lab = Lab::new("shared");
    lab.script("orc swarm init --advertise-addr 127.0.0.1");
    lab.eventually("orc node ls | grep Ready");
    let shell = ["unshare", "--mount", LOGIN_SCRIPT, "shared"];
    replay_in(&lab, &shell, &[include_str!("isolation/shared.txt")]);
    lab.script("orc swarm leave --force");
}

#[test]
fn rootless_without_host_prerequisites() {
    replay(
        "bare",
        BARE_USER_SHELL,
        &[include_str!("isolation/bare.txt")],
    );
}

/// Compares only the examples' stdout, as when they run as root.
#[test]
fn examples_run_rootless() {
    let entries = std::fs::read_dir(example("")).expect("list the examples");
    let mut text =
        "$ image python example/python:bookworm; image redis example/redis:7\n".to_owned();
    for entry in entries.flatten().filter(|entry| entry.path().is_dir()) {
        let name = entry.file_name().to_string_lossy().into_owned();
        text += &format!("$ cp -r $SOURCE/compose-examples/{name} ~ && cd ~/{name}\n");
        for (command, output) in example_steps(&name) {
            // Without root, routes are on unprivileged ports.
            let command = command.replace("shop.localhost/", "shop.localhost:8443/");
            let command = command.replace('\'', r"'\''");
            text += &format!("$ sh -c '{command}' 2>~/errors || ! cat ~/errors\n{output}");
        }
    }
    replay("examples-rootless", USER_SHELL, &[&text]);
}
