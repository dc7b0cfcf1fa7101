//! Job controller tests.

use super::{check, decide};
use crate::control::job::JobController;

const CONTROLLER: JobController = JobController;
const JOB: &str = "job default/sum";
const STARTED: &str = "status:startTime=2026-01-01T00:09:00Z";
const POD: &str = "owner=job/sum finalizer=batch.kubernetes.io/job-tracking";

#[test]
fn respects_parallelism_and_completions() {
    check(
        &CONTROLLER,
        JOB,
        "job default/sum completions=5 parallelism=2",
        "?start",
    );
    let state = format!(
        "job default/sum completions=5 parallelism=2 {STARTED} status:succeeded=4
        pod default/a {POD} phase=Running"
    );
    let found = decide(&CONTROLLER, JOB, &state);
    assert!(
        !found.contains("create"),
        "the last completion already has a running pod: {found}"
    );
}

#[test]
fn counts_pods_and_removes_finalizers_atomically() {
    let state = format!(
        "job default/sum completions=5 parallelism=2 {STARTED} status:active=2
        pod default/a {POD} phase=Succeeded
        pod default/b {POD} phase=Running leaving
        pod default/c owner=job/sum phase=Succeeded"
    );
    check(&CONTROLLER, JOB, &state, "?count");
}

#[test]
fn backs_off_and_fails_at_backoff_limit() {
    let state = format!(
        "job default/sum {STARTED} status:failed=2
        pod default/a owner=job/sum phase=Failed ended=15"
    );
    check(&CONTROLLER, JOB, &state, "?backoff");
    let state = format!(
        "job default/sum {STARTED} spec:backoffLimit=2 status:failed=3 parallelism=2
        pod default/a {POD} phase=Running"
    );
    check(&CONTROLLER, JOB, &state, "?give-up");
    let state = format!("job default/sum {STARTED} spec:backoffLimit=2 status:failed=3");
    check(&CONTROLLER, JOB, &state, "?failed");
    // The Job becomes `Failed` only after its last pod has stopped.
    let state = format!("{state}\npod default/a owner=job/sum phase=Running leaving");
    let found = decide(&CONTROLLER, JOB, &state);
    assert!(
        found.contains(r#""type":"FailureTarget""#) && !found.contains(r#""type":"Failed""#),
        "{found}"
    );
}

#[test]
fn enforces_active_deadline_and_ttl() {
    let state = format!(
        "job default/sum {STARTED} spec:activeDeadlineSeconds=61
        pod default/a {POD} phase=Running"
    );
    let found = decide(&CONTROLLER, JOB, &state);
    assert!(found.ends_with("look again in 1 s"), "{found}");
    let found = decide(&CONTROLLER, JOB, &state.replace("=61", "=60"));
    assert!(
        found.contains("delete Pod default/a  (DeadlineExceeded)"),
        "{found}"
    );
    let done =
        format!("job default/sum {STARTED} completions=1 status:succeeded=1 status:active=1");
    check(&CONTROLLER, JOB, &done, "?done");
    let done = "job default/sum completions=1 spec:ttlSecondsAfterFinished=61 status:succeeded=1 condition:Complete=True";
    check(&CONTROLLER, JOB, done, "look again in 1 s");
    check(&CONTROLLER, JOB, &done.replace("=61", "=60"), "?ttl");
}

#[test]
fn indexed_job_creates_one_pod_per_index() {
    let state = format!(
        "job default/sum completions=4 parallelism=3 {STARTED} spec:completionMode=Indexed \
            status:completedIndexes=0,2 status:succeeded=2 status:active=1
        pod default/a {POD} annotation:batch.kubernetes.io/job-completion-index=1 phase=Running"
    );
    check(&CONTROLLER, JOB, &state, "?indexed");
    let state = state.replace("phase=Running", "phase=Succeeded");
    check(&CONTROLLER, JOB, &state, "?indexed-count");
}

#[test]
fn suspends_without_failing_and_releases_orphans() {
    let state = format!(
        "job default/sum suspend {STARTED} status:active=1
        pod default/a {POD} phase=Running"
    );
    check(&CONTROLLER, JOB, &state, "?suspend");
    check(
        &CONTROLLER,
        JOB,
        &format!("pod default/a {POD} phase=Running leaving"),
        "?orphan",
    );
}
