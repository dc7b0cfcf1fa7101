//! The reasons that `up` and `plan` show for waits, failures and operations.

use orc_host::Containers as _;
use orc_host::container::HealthStatus;
use orc_host::fake::FakeHost;
use orc_host::image::ImageConfig;
use parking_lot::Mutex;

use super::support::{assert_plan, fake_host, observed_state, plan_of, project, project_up, up};
use crate::converge::{Observer, OperationEvent, Phase, converge};
use crate::plan::{self, Plan, PullPolicy, Up};

/// Records wait messages and warnings.
#[derive(Default)]
struct MessageRecorder(Mutex<Vec<String>>);

impl Observer for MessageRecorder {
    fn event(&self, event: OperationEvent) {
        if let Phase::Waiting(text) | Phase::Warning(text) = event.phase {
            self.0.lock().push(text);
        }
    }
}

impl MessageRecorder {
    fn contains(&self, text: &str) -> bool {
        self.0.lock().iter().any(|note| note == text)
    }
}

const HEALTHY: &str = "
services:
  web:
    image: busybox
    command: httpd
    depends_on: {db: {condition: service_healthy}}
  db:
    image: busybox
    command: [sh, -c, 'echo one; echo two >&2; sleep 9']
    healthcheck: {test: [CMD, '/bin/probe'], retries: 10}
";

/// Yields to other tasks until `condition` holds. Panics after a bounded number of attempts.
async fn wait_until(condition: impl AsyncFn() -> bool) {
    for _ in 0..100_000 {
        if condition().await {
            return;
        }
        tokio::task::yield_now().await;
    }
    panic!("timed out waiting for the condition");
}

#[tokio::test]
async fn health_wait_reports_probe_count_and_output() {
    let host = fake_host();
    let project = project(HEALTHY);
    let plan = plan_of(&host, &project, &up()).await.unwrap();
    let messages = MessageRecorder::default();
    let scenario = async {
        wait_until(async || messages.contains("db: not healthy yet (no probe yet)")).await;
        host.fail_probe("demo-db-1", "\n connection refused \nmore\n")
            .unwrap();
        wait_until(async || {
            messages.contains("db: not healthy yet (probe 1 of 10: connection refused)")
        })
        .await;
        host.fail_probe("demo-db-1", "").unwrap();
        wait_until(async || messages.contains("db: not healthy yet (probe 2 of 10: exit code 1)"))
            .await;
        host.set_health("demo-db-1", HealthStatus::Healthy).unwrap();
    };
    let (result, ()) = tokio::join!(converge(&plan, &host, &messages), scenario);
    result.unwrap();
}

#[tokio::test]
async fn health_wait_names_each_replica() {
    let host = fake_host();
    let project = project(&HEALTHY.replace("  db:\n", "  db:\n    scale: 2\n"));
    let plan = plan_of(&host, &project, &up()).await.unwrap();
    let messages = MessageRecorder::default();
    let scenario = async {
        for name in ["demo-db-1", "demo-db-2"] {
            wait_until(async || {
                messages.contains(&format!("{name}: not healthy yet (no probe yet)"))
            })
            .await;
            host.set_health(name, HealthStatus::Healthy).unwrap();
        }
    };
    let (result, ()) = tokio::join!(converge(&plan, &host, &messages), scenario);
    result.unwrap();
}

#[tokio::test]
async fn unhealthy_dependency_reports_probe_and_log_tail() {
    let host = fake_host();
    let project = project(HEALTHY);
    let plan = plan_of(&host, &project, &up()).await.unwrap();
    let messages = MessageRecorder::default();
    let scenario = async {
        wait_until(async || messages.contains("db: not healthy yet (no probe yet)")).await;
        host.fail_probe("demo-db-1", "connection refused").unwrap();
        wait_until(async || {
            messages.contains("db: not healthy yet (probe 1 of 10: connection refused)")
        })
        .await;
        host.set_health("demo-db-1", HealthStatus::Unhealthy)
            .unwrap();
    };
    let (result, ()) = tokio::join!(converge(&plan, &host, &messages), scenario);
    assert_eq!(
        result.unwrap_err().to_string(),
        "db (web depends on it): demo-db-1 is unhealthy\nlast log lines of demo-db-1:\n| one\n| two"
    );
}

#[tokio::test]
async fn log_tail_is_limited_to_ten_lines() {
    let script: Vec<String> = (1..=30).map(|line| format!("echo line {line}")).collect();
    let host = fake_host();
    let project = project(&format!(
        "services:\n  web: {{image: busybox, command: httpd, depends_on: {{job: {{condition: service_completed_successfully, required: false}}}}}}\n  \
         job: {{image: busybox, command: [sh, -c, '{}; exit 3']}}\n",
        script.join("; ")
    ));
    let plan = plan_of(&host, &project, &up()).await.unwrap();
    let messages = MessageRecorder::default();
    converge(&plan, &host, &messages).await.unwrap();
    let expected: Vec<String> = (21..=30).map(|line| format!(" | line {line}")).collect();
    let warning = format!(
        "optional dependency: job (web depends on it): demo-job-1 did not complete successfully: \
         exit code 3 last log lines of demo-job-1:{}",
        expected.concat()
    );
    assert!(messages.contains(&warning), "{:?}", messages.0);
}

async fn preview(host: &FakeHost, text: &str, options: &Up) -> Plan {
    let project = project(text);
    let observed = observed_state(host, &project).await;
    plan::preview(&project, &observed, options).unwrap()
}

const TWO_SERVICES: &str = "
services:
  a: {image: busybox, command: sleep 1}
  b: {image: busybox, command: sleep 1, depends_on: [a]}
";

#[tokio::test]
async fn preview_lists_only_changes_with_their_cause() {
    let host = fake_host();
    project_up(&host, TWO_SERVICES).await;
    let same = preview(&host, TWO_SERVICES, &Up::default()).await;
    assert!(same.is_empty(), "{same}");
    let changed = TWO_SERVICES.replacen("sleep 1", "sleep 2", 1);
    let plan = preview(&host, &changed, &Up::default()).await;
    assert_plan(
        &plan,
        "
        0 create <id>_demo-a-1  (configuration changed)
        1 stop demo-a-1  (configuration changed)  after 0
        2 remove demo-a-1  (configuration changed)  after 1
        3 rename <id>_demo-a-1 to demo-a-1  (replaces the old container)  after 2
        4 start demo-a-1  (configuration changed)  after 3
        ",
    );
    assert!(
        host.calls().is_empty(),
        "a preview must not change the host"
    );
    assert_eq!(plan.operations()[0].action.verb(), "create");
    assert_eq!(plan.operations()[0].action.subject(), "Container demo-a-1");
}

#[tokio::test]
async fn preview_pulls_images_first_and_once() {
    let host = fake_host();
    host.add_remote_image("busybox", ImageConfig::default());
    let always = Up {
        pull: Some(PullPolicy::Always),
        ..Up::default()
    };
    let plan = preview(&host, TWO_SERVICES, &always).await;
    assert_plan(
        &plan,
        "
  0 pull busybox  (pull policy is always)
  1 create network demo_default  (network is missing)  after 0
  2 create demo-a-1  (does not exist)  after 1
  3 start demo-a-1  (not running)  after 2
  4 create demo-b-1  (does not exist)  after 1
  5 start demo-b-1  (not running)  after 3 4
",
    );
    assert_eq!(
        plan.warnings,
        ["image busybox will be pulled or rebuilt: its containers are recreated if it changes"]
    );
    // For a running project, only the pull is planned.
    project_up(&host, TWO_SERVICES).await;
    let plan = preview(&host, TWO_SERVICES, &always).await;
    assert_plan(&plan, "0 pull busybox  (pull policy is always)");
}

#[tokio::test]
async fn pull_policy_build_plans_one_build() {
    let host = fake_host();
    let text = "
services:
  a: {build: {context: ., dockerfile_inline: FROM busybox}, pull_policy: build, command: sleep 1}
";
    let plan = preview(&host, text, &Up::default()).await;
    let builds = plan.operations().iter();
    let builds: Vec<usize> = builds
        .filter(|step| step.action.verb() == "build")
        .map(|step| step.id)
        .collect();
    assert_eq!(builds, [0], "{plan}");
    let create = plan.operations().iter();
    let mut create = create.filter(|step| step.action.to_string() == "create demo-a-1");
    let after = &create.next().expect("the plan creates a container").after;
    assert!(after.contains(&0), "{plan}");
    assert!(host.inspect_container("demo-a-1").await.is_err());
}
