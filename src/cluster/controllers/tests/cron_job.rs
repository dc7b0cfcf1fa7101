//! CronJob controller tests. The time is 00:10, and the schedule is every four minutes.

use super::stateful::steps;
use crate::control::cron_job::CronJobController;
use crate::control::job::JobController;

#[test]
fn latest_missed_run_starts_once() {
    // Kubernetes names a Job after its scheduled time in minutes since the Unix epoch.
    let start = "create c-29453768, status c";
    let active = "job default/c-29453764 owner=cj/c \
        annotation:batch.kubernetes.io/cronjob-scheduled-timestamp=2026-01-01T00:04:00Z";
    let listed = r#"status:active=[{"apiVersion":"batch/v1","kind":"Job","namespace":"default","name":"c-29453764","uid":"job-c-29453764"}]"#;
    for (fields, jobs, expected) in [
        ("age=3600", "", start),
        ("age=60", "", ""),
        (
            "age=3600 status:lastScheduleTime=2026-01-01T00:04:00Z",
            "",
            start,
        ),
        (
            "age=3600 status:lastScheduleTime=2026-01-01T00:08:00Z",
            "",
            "",
        ),
        ("age=3600 suspend", "", ""),
        ("age=3600 spec:startingDeadlineSeconds=119", "", ""),
        ("age=3600 spec:startingDeadlineSeconds=120", "", start),
        // Kathmandu is 5:45 ahead, so its minute 52 was at 00:07.
        (
            "age=3600 spec:timeZone=Asia/Kathmandu",
            "",
            "create c-29453767, status c",
        ),
        ("age=3600", active, start),
        ("age=3600 spec:concurrencyPolicy=Forbid", active, ""),
        (
            "age=3600 spec:concurrencyPolicy=Replace",
            active,
            "delete c-29453764, create c-29453768, status c",
        ),
        (
            "spec:failedJobsHistoryLimit=1",
            "job default/a owner=cj/c age=9 condition:Failed=True\njob default/b owner=cj/c age=5 condition:Failed=True",
            "delete a",
        ),
    ] {
        let status = if jobs == active { listed } else { "" };
        let state = format!("cj default/c {fields} {status}\n{jobs}");
        assert_eq!(
            steps(&CronJobController, "cj default/c", &state),
            expected,
            "{state}"
        );
    }
}

/// A decision depends only on stored objects, so a new leader would make the same one.
#[test]
fn scheduled_service_runs_once_without_overlap() {
    let service = "label:com.docker.swarm.service.name=shop_j";
    let pod = |fields: &str| {
        format!(
            "pod default/p {service} annotation:batch.kubernetes.io/job-completion-index=0 {fields}"
        )
    };
    let has_run = "annotation:orc.dev/last-schedule-time=2026-01-01T00:00:01Z";
    let retries = format!("{has_run} spec:backoffLimitPerIndex=1");
    for (fields, pods, starts) in [
        ("", String::new(), 1),
        (has_run, String::new(), 0),
        ("age=60", String::new(), 0),
        ("completions=0", String::new(), 0),
        ("completions=2", String::new(), 2),
        ("", pod("owner=job/j phase=Succeeded"), 1),
        ("", pod("owner=job/j phase=Running"), 0),
        ("", pod("owner=job/replaced phase=Running leaving"), 0),
        (has_run, pod("owner=job/j phase=Failed ended=30"), 0),
        (
            retries.as_str(),
            pod("owner=job/j phase=Failed ended=30"),
            1,
        ),
    ] {
        let state = format!(
            "job default/j {service} annotation:orc.dev/schedule=@hourly suspend age=86400 completions=1 {fields}\n{pods}"
        );
        let steps = steps(&JobController, "job default/j", &state);
        assert_eq!(steps.matches("create").count(), starts, "{state}: {steps}");
    }
}
