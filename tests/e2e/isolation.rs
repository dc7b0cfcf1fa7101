//! Tests rootless daemons, user namespaces, alternative OCI runtimes and known container escapes.

use orc_transcript::Shell;

use super::examples::{example, example_steps};
use crate::support::lab::Lab;

pub(super) const LOGIN_SCRIPT: &str =
    concat!(env!("CARGO_MANIFEST_DIR"), "/tests/e2e/isolation/login.sh");
const ROOT_SHELL: &[&str] = &["bash"];
pub(super) const USER_SHELL: &[&str] = &["unshare", "--mount", LOGIN_SCRIPT];
const BARE_USER_SHELL: &[&str] = &["unshare", "--mount", LOGIN_SCRIPT, "bare"];
const DEBUG: &str = include_str!("isolation/debug.txt");
const ESCAPES: &str = include_str!("isolation/escapes.txt");

pub(super) fn replay(test: &str, shell: &[&str], texts: &[&str]) {
    replay_in(&Lab::new(test), shell, texts);
}

fn replay_in(lab: &Lab, shell: &[&str], texts: &[&str]) -> Shell {
    let mut shell = lab.command(shell);
    shell.env("SOURCE", env!("CARGO_MANIFEST_DIR"));
    let mut shell = Shell::new(&mut shell, lab.path());
    shell.replay(include_str!("isolation/prelude.txt"));
    for text in texts {
        shell.replay(text);
    }
    shell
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
fn worktrees_rootless() {
    let texts = [
        "$ TARGET=host",
        include_str!("project/prelude.txt"),
        include_str!("project/worktrees.txt"),
    ];
    replay("worktrees-rootless", USER_SHELL, &texts);
}

#[test]
fn user_namespaces() {
    replay("userns", ROOT_SHELL, &[include_str!("isolation/users.txt")]);
}

#[test]
fn debug_in_a_user_namespace() {
    replay(
        "debug-userns",
        ROOT_SHELL,
        &["$ MODE='--userns auto'", DEBUG],
    );
}

#[test]
fn debug_rootless() {
    replay("debug-rootless", USER_SHELL, &[DEBUG]);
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

const NAMES: [&str; 2] = [
    include_str!("names/host.txt"),
    include_str!("names/services.txt"),
];

#[test]
fn the_host_and_services_have_names() {
    replay("names", ROOT_SHELL, &NAMES);
}

#[test]
fn the_host_and_services_have_names_rootless() {
    replay("names-rootless", USER_SHELL, &NAMES);
}

#[test]
fn old_code_is_named_rootless() {
    let texts = [
        "$ cd; TARGET=host",
        include_str!("project/prelude.txt"),
        include_str!("project/old_code.txt"),
        include_str!("project/old_code.host.txt"),
        "$ project watched/shop",
        include_str!("project/watch_edits.txt"),
    ];
    replay("old-code-rootless", USER_SHELL, &texts);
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

#[test]
#[ignore = "slow: `make slow` runs it"]
fn examples_run_rootless() {
    let entries = std::fs::read_dir(example("")).expect("list the examples");
    let lab = Lab::new("examples-rootless");
    let images = "$ image python example/python:bookworm\n$ image redis example/redis:7\n$ cd";
    let mut shell = replay_in(&lab, USER_SHELL, &[images]);
    for entry in entries.flatten().filter(|entry| entry.path().is_dir()) {
        let mut steps = example_steps(&entry.file_name().to_string_lossy());
        for step in &mut steps {
            // Without root, routes are on unprivileged ports.
            step.command = step
                .command
                .replace("shop.localhost/", "shop.localhost:8443/");
        }
        shell.run(&steps);
    }
}
