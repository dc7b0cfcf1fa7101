//! The cases in `testdata/workloads/`. Their expected values come from Kubernetes' controllers.
//!
//! A case is a line `## TITLE`, the cluster state, and its assertions. The first object is reconciled. The
//! decision must contain the texts of the `=` lines, in their order, and none of those of the `!` lines. A line
//! `$NAME TEXT` before the first case defines an abbreviation, and `$HASH` is the hash of the first object's
//! template.

use std::fmt::Write as _;

use orc_reconcile::fake::{cache, object, reference};
use orc_reconcile::names::short_hash;
use orc_reconcile::operation::{Action, Decision};
use orc_reconcile::reference::Ref;

use super::now;
use crate::control::Controller;
use crate::control::cron_job::CronJobController;
use crate::control::daemon_set::DaemonSetController;
use crate::control::deployment::DeploymentController;
use crate::control::job::JobController;
use crate::control::replica_set::ReplicaSetController;
use crate::control::stateful_set::StatefulSetController;

/// The operations, with the objects that they create and their Events.
fn render(decision: &Decision) -> String {
    let mut text = String::new();
    for operation in &decision.operations {
        writeln!(text, "{operation}").unwrap();
        for action in &operation.actions {
            if let Action::Create { object, .. } = action {
                writeln!(text, "  {object}").unwrap();
            }
        }
        if let Some(event) = &operation.event {
            let kind = if event.warning { "Warning" } else { "Normal" };
            writeln!(text, "  {kind} {}: {}", event.reason, event.message).unwrap();
        }
    }
    if let Some(time) = decision.requeue_time {
        writeln!(text, "look again in {} s", time.since(now()).as_secs()).unwrap();
    }
    text
}

/// The line `refused MESSAGE` says that the API refused the controller's last write.
fn decide(controller: &dyn Controller, state: &[&str]) -> String {
    let words = Vec::from_iter(state[0].split(' ').take(2));
    let subject = reference(&words.join(" "));
    let (refusals, objects): (Vec<&str>, Vec<&str>) =
        state.iter().partition(|line| line.starts_with("refused "));
    let mut cache = cache(&objects.join("\n"));
    for line in refusals {
        let key = (controller.name(), subject.clone());
        cache
            .create_errors
            .insert(key, line.replace("refused ", ""));
    }
    render(&controller.decide(&cache, &subject, now()))
}

fn template_hash(line: &str) -> String {
    let template = object(line).1["spec"]["template"].take();
    let template: Option<k8s_openapi::api::core::v1::PodTemplateSpec> =
        serde_json::from_value(template).unwrap();
    short_hash(&template, None).unwrap()
}

/// Describes the first assertion that does not hold.
fn violation(actual: &str, assertions: &[&str]) -> Option<String> {
    let mut rest = actual;
    for line in assertions {
        match line.split_at(2) {
            ("! ", text) if actual.contains(text) => return Some(format!("unexpected: {text}")),
            ("! ", _) => {}
            (_, text) => match rest.split_once(text) {
                Some((_, after)) => rest = after,
                None => return Some(format!("missing: {text}")),
            },
        }
    }
    None
}

fn run(controller: &dyn Controller, file: &str) {
    let mut parts = file.split("\n## ");
    let header = parts.next().unwrap().lines();
    let abbreviations = Vec::from_iter(header.filter(|line| line.starts_with('$')).rev());
    let mut failures = String::new();
    for case in parts {
        let (title, body) = case.split_once('\n').unwrap();
        let body = abbreviations.iter().fold(body.to_owned(), |body, line| {
            let (name, text) = line.split_once(' ').unwrap();
            body.replace(name, text)
        });
        let first = body.lines().next().unwrap().replace("$HASH", "");
        let body = body.replace("$HASH", &template_hash(&first));
        let lines = body.lines().filter(|line| !line.is_empty());
        let (assertions, state): (Vec<_>, Vec<_>) =
            lines.partition(|line| line.starts_with(['=', '!']));
        assert!(!assertions.is_empty(), "{title}: no assertion");
        let actual = decide(controller, &state);
        if let Some(violation) = violation(&actual, &assertions) {
            writeln!(failures, "## {title}\n{violation}\n{actual}").unwrap();
        }
    }
    assert!(failures.is_empty(), "{failures}");
}

#[test]
fn replica_sets() {
    let cases = include_str!("../testdata/workloads/replica_set.txt");
    run(&ReplicaSetController::REPLICA_SETS, cases);
}

#[test]
fn deployments() {
    run(
        &DeploymentController,
        include_str!("../testdata/workloads/deployment.txt"),
    );
}

#[test]
fn stateful_sets() {
    run(
        &StatefulSetController,
        include_str!("../testdata/workloads/stateful_set.txt"),
    );
}

#[test]
fn daemon_sets() {
    run(
        &DaemonSetController,
        include_str!("../testdata/workloads/daemon_set.txt"),
    );
}

#[test]
fn jobs() {
    run(
        &JobController,
        include_str!("../testdata/workloads/job.txt"),
    );
}

#[test]
fn cron_jobs() {
    run(
        &CronJobController,
        include_str!("../testdata/workloads/cron_job.txt"),
    );
}

#[test]
fn an_orphan_wakes_the_daemon_set_that_selects_it() {
    let mut cache = cache("ds default/agent\nds default/other");
    for orphan in [
        "pod default/a label:app=agent",
        "rev default/a label:app=agent",
    ] {
        let (kind, orphan) = object(orphan);
        let change = cache.set(kind, &orphan).unwrap();
        let expected: [Ref; 1] = [reference("ds default/agent")];
        assert_eq!(DaemonSetController.affected(&cache, &change), expected);
    }
}

#[test]
fn revision_history_annotation_is_bounded() {
    let history = Vec::from_iter((1000..1400).map(|revision| revision.to_string())).join(",");
    let set = "app=web owner=deploy/web annotation:deployment.kubernetes.io/revision";
    let state = [
        "deploy default/web",
        &format!(
            "rs default/a {set}=1400 annotation:deployment.kubernetes.io/revision-history={history}"
        ),
        &format!("rs default/b {set}=1401 image=web:2"),
    ];
    let actual = decide(&DeploymentController, &state);
    assert!(actual.contains(r#"history":"1001,"#), "{actual}");
    assert!(actual.contains(r#",1399,1400""#), "{actual}");
}
