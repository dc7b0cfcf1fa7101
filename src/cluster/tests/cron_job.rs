//! Decisions about CronJobs. It is 00:10, and the schedule is every four minutes.

use super::stateful::steps;
use crate::control::cron_job::CronJobs;

#[test]
fn the_latest_missed_run_starts_once() {
    // Kubernetes names a Job after its minute since 1970.
    let start = "create c-29453768, status c";
    let active = "job default/old owner=cj/c";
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
        ("age=3600 spec:concurrencyPolicy=Forbid", active, "status c"),
        (
            "age=3600 spec:concurrencyPolicy=Replace",
            active,
            "delete old, create c-29453768, status c",
        ),
        (
            "spec:failedJobsHistoryLimit=1",
            "job default/a owner=cj/c age=9 condition:Failed=True\njob default/b owner=cj/c age=5 condition:Failed=True",
            "delete a",
        ),
    ] {
        let state = format!("cj default/c {fields}\n{jobs}");
        assert_eq!(
            steps(&CronJobs, "cj default/c", &state),
            expected,
            "{state}"
        );
    }
}
