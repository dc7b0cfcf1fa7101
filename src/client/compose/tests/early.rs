//! Which waits end on an early health probe, and what else they wait for.

use super::support::{fake_host, plan_of, project, project_up, up};
use crate::plan::{Action, Goal, Plan, Up, head_start};

/// One line for each wait: the containers with a head start, or `regular`.
fn waits(plan: &Plan) -> Vec<String> {
    let describe = |step| {
        let starts = head_start::steps(plan, step).into_iter();
        let mut names = Vec::from_iter(starts.filter_map(|start| start.service.as_deref()));
        names.sort_unstable();
        names.join(" ")
    };
    let lines = plan
        .operations()
        .iter()
        .filter_map(|step| match &step.action {
            Action::Wait {
                service,
                until,
                early,
                ..
            } => {
                let others = early.map_or("regular".to_owned(), |_| describe(step));
                Some(format!("{service} {}: {others}", until.as_str()))
            }
            _ => None,
        });
    let mut lines = Vec::from_iter(lines);
    lines.sort();
    lines
}

#[tokio::test]
async fn a_head_start_follows_the_intervals() {
    // With Docker's timing, worker starts after 5 seconds, api after 10 and proxy after 11.
    let mut project = project(
        "
services:
  db: {image: busybox, healthcheck: {test: pg_isready, interval: 10s}}
  queue: {image: busybox, healthcheck: {test: redis-cli ping, interval: 5s}}
  cache: {image: busybox}
  worker: {image: busybox, depends_on: {queue: {condition: service_healthy}}}
  api: {image: busybox, depends_on: {db: {condition: service_healthy}}, healthcheck: {test: wget a, interval: 1s}}
  proxy: {image: busybox, depends_on: {api: {condition: service_healthy}}}
",
    );
    let host = fake_host();
    assert_eq!(
        waits(&plan_of(&host, &project, &up()).await.unwrap()),
        [
            "api healthy: api cache db queue worker",
            "db healthy: cache db queue worker",
            "queue healthy: cache db queue",
        ]
    );
    project.as_docker = true;
    assert_eq!(
        waits(&plan_of(&host, &project, &up()).await.unwrap()),
        [
            "api healthy: regular",
            "db healthy: regular",
            "queue healthy: regular"
        ]
    );
}

#[tokio::test]
async fn a_replacement_needs_a_regular_probe() {
    let host = fake_host();
    project_up(&host, "services: {old: {image: busybox, command: sleep 1}}").await;
    let changed =
        project("services: {old: {image: busybox, command: httpd}, new: {image: busybox}}");
    let goal = Goal::Up(Up {
        wait: true,
        ..Up::default()
    });
    assert_eq!(
        waits(&plan_of(&host, &changed, &goal).await.unwrap()),
        ["new ready: ", "old ready: regular"]
    );
}
