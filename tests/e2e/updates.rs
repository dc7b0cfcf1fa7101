//! Tests rolling updates of a project on a single host, automatic rollback on failure, and `compose history`
//! and `rollback`.

use std::path::Path;

use crate::support::lab::Lab;

/// Returns a Compose file with two replicas. `update` is the content of its `update_config`.
fn compose_file(command: &str, update: &str) -> String {
    format!(
        "
services:
  web:
    image: example/busybox:1
    command: [sh, -c, '{command}']
    stop_signal: SIGKILL
    healthcheck: {{test: [CMD, test, -e, /up], interval: 1s, start_period: 5s, start_interval: 50ms, retries: 2}}
    deploy:
      replicas: 2
      update_config: {{{update}}}
"
    )
}

const HEALTHY_COMMAND: &str = "touch /up; exec sleep 1000";

/// Returns the name and command of each of the project's containers, sorted by name.
fn running(lab: &Lab, directory: &Path) -> Vec<String> {
    let names = lab
        .sh(directory, "orc compose ps --format '{{.Name}}'")
        .ok();
    let command = |name: &str| {
        let line = format!("orc inspect --format '{{{{.Name}}}} {{{{.Config.Cmd}}}}' {name}");
        lab.sh(directory, &line).ok().trim().to_owned()
    };
    names.lines().map(command).collect()
}

#[test]
fn start_first_update_keeps_container_names() {
    let lab = Lab::with_busybox("update");
    let before = lab.snapshot();
    let update = "order: start-first";
    let directory = lab.project("demo", &compose_file(HEALTHY_COMMAND, update));
    lab.sh(&directory, "orc up -d --wait").ok();
    let changed = format!("echo new; {HEALTHY_COMMAND}");
    lab.project("demo", &compose_file(&changed, update));
    let output = lab.sh(&directory, "orc up -d");
    let normalize = |line: &str| line.split_whitespace().collect::<Vec<_>>().join(" ");
    let lines: Vec<String> = output.stderr.lines().map(normalize).collect();
    let position = |suffix: &str| {
        let found = lines.iter().position(|line| line.ends_with(suffix));
        found.unwrap_or_else(|| panic!("no line ends with {suffix}: {output}"))
    };
    assert!(position(" demo-web-1 (new) Ready") < position("Container demo-web-1 Stopping"));
    assert!(position(" demo-web-1 Recreated") < position(" demo-web-2 Creating"));
    let containers = running(&lab, &directory);
    assert_eq!(containers.len(), 2, "{containers:?}");
    for (number, line) in containers.iter().enumerate() {
        assert!(
            line.starts_with(&format!("/demo-web-{} ", number + 1)),
            "{containers:?}"
        );
        assert!(line.contains("echo new"), "{containers:?}");
    }
    // The names resolve to the new containers, and the plan is empty.
    let lookup = "orc compose exec -T web nslookup demo-web-2";
    lab.sh(&directory, lookup).ok();
    assert_eq!(lab.sh(&directory, "orc plan -q").code, 0);
    lab.sh(&directory, "orc down").ok();
    before.assert_no_leaks(&lab);
}

#[test]
fn failed_update_is_rolled_back() {
    let lab = Lab::with_busybox("back");
    for order in ["start-first", "stop-first"] {
        let update = format!("order: {order}, failure_action: rollback");
        let directory = lab.project(order, &compose_file(HEALTHY_COMMAND, &update));
        lab.sh(&directory, "orc up -d --wait").ok();
        let good = running(&lab, &directory);
        lab.project(order, &compose_file("echo no disk left; exit 3", &update));
        let output = lab.sh(&directory, "orc up -d");
        assert_eq!(output.code, 1, "{output}");
        for expected in [
            "web was rolled back to revision 1",
            "update of web, 1 of 2",
            "exited with code 3",
            "| no disk left",
        ] {
            assert!(output.stderr.contains(expected), "{expected}: {output}");
        }
        assert_eq!(running(&lab, &directory), good);
        let states = lab.sh(
            &directory,
            "orc compose ps -a --format '{{.State}} {{.Health}}'",
        );
        assert_eq!(states.ok(), "running healthy\nrunning healthy\n");
        lab.sh(&directory, "orc down").ok();
    }
}

#[test]
fn history_lists_revisions_and_rollback_restores_them() {
    let lab = Lab::with_busybox("history");
    let text = |word: &str| {
        format!(
            "services: {{a: {{image: 'demo/a:1', command: sleep 1000, stop_signal: KILL, environment: {{WORD: '{word}$$'}}}}}}"
        )
    };
    let directory = lab.project("demo", &text("one"));
    lab.orc_line("tag example/busybox:1 demo/a:1").ok();
    lab.sh(&directory, "orc up -d").ok();
    // An unchanged `up` adds no revision.
    lab.sh(&directory, "orc up -d").ok();
    lab.project("demo", &text("two"));
    lab.sh(&directory, "orc up -d").ok();
    // The same file with a different image adds one.
    lab.import("busybox", "demo/a:1");
    lab.sh(&directory, "orc up -d").ok();
    let list = "orc compose history --format '{{.Revision}} {{.By}} {{.Changes}}'";
    assert_eq!(
        lab.sh(&directory, list).ok(),
        "3 up a (image)\n2 up a (configuration)\n1 up a (new)\n"
    );
    let revision = lab.sh(&directory, "orc compose history 1").ok();
    assert!(revision.contains("WORD: one$$"), "{revision}");
    assert!(revision.starts_with("# a: demo/a:1 (sha256:"), "{revision}");
    let word = "orc compose exec -T a sh -c 'echo $WORD'";
    let image = "orc inspect --format '{{.Image}}' demo-a-1";
    let new_image = lab.sh(&directory, image).ok();

    let plan = lab.sh(&directory, "orc compose --dry-run rollback 1").ok();
    assert!(
        plan.contains("stop demo-a-1  (configuration changed)"),
        "{plan}"
    );
    lab.sh(&directory, "orc compose rollback 1").ok();
    assert_eq!(lab.sh(&directory, word).ok(), "one$\n");
    assert_ne!(lab.sh(&directory, image).ok(), new_image);
    // Only a number undoes a rollback. The Compose file is not modified.
    lab.sh(&directory, "orc compose rollback").expect_failure();
    lab.sh(&directory, "orc compose rollback 3").ok();
    assert_eq!(lab.sh(&directory, word).ok(), "two$\n");
    assert_eq!(lab.sh(&directory, image).ok(), new_image);
    assert_eq!(lab.sh(&directory, "orc plan -q").code, 0);
    let numbers = lab.sh(&directory, "orc compose history -q").ok();
    assert_eq!(numbers, "5\n4\n3\n2\n1\n");
    // The history outlives `down` until it is cleared.
    lab.sh(&directory, "orc down").ok();
    lab.sh(&directory, "orc compose rollback 1").ok();
    assert_eq!(lab.sh(&directory, word).ok(), "one$\n");
    lab.sh(&directory, "orc down").ok();
    let unknown = lab
        .sh(&directory, "orc compose rollback 77")
        .expect_failure();
    assert!(unknown.contains("revision 77 not found"), "{unknown}");
    lab.sh(&directory, "orc compose history --clear").ok();
    let none = lab.sh(&directory, "orc compose rollback").expect_failure();
    assert!(
        none.contains("no previous revision to roll back to"),
        "{none}"
    );
}
