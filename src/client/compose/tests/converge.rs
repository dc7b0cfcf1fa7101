//! Plan execution: ordering, waiting for dependencies, and failures.

use std::time::Duration;

use orc_base::Kind;
use orc_host::Containers as _;
use orc_host::container::{Content, FileSource, HealthStatus, InjectedFile};
use orc_host::image::ImageConfig;
use parking_lot::Mutex;

use super::support::{fake_host, observed_state, plan_and_apply, plan_of, project, project_up, up};
use crate::converge::{Observer, OperationEvent, Phase, converge};
use crate::plan::{Goal, Up};

#[derive(Default)]
struct EventRecorder(Mutex<Vec<OperationEvent>>);

impl Observer for EventRecorder {
    fn event(&self, event: OperationEvent) {
        self.0.lock().push(event);
    }
}

impl EventRecorder {
    fn lines(&self) -> Vec<String> {
        let events = self.0.lock();
        events
            .iter()
            .map(|event| format!("{} {}", event.subject, event.text))
            .collect()
    }

    fn failures(&self) -> Vec<String> {
        let events = self.0.lock();
        events
            .iter()
            .filter_map(|event| match &event.phase {
                Phase::Failed(text) => Some(text.clone()),
                _ => None,
            })
            .collect()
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
    command: sleep 1
    healthcheck: {test: 'true'}
";

#[tokio::test]
async fn reports_progress_events() {
    let host = fake_host();
    host.add_remote_image("redis", ImageConfig::default());
    let project = project("services: {a: {image: redis, command: sleep 1}}");
    let plan = plan_of(&host, &project, &up()).await.unwrap();
    let recorder = EventRecorder::default();
    converge(&plan, &host, &recorder).await.unwrap();
    let lines = recorder.lines();
    for line in [
        "Network demo_default Creating",
        "Network demo_default Created",
        "Image redis Pulling",
        "Image redis Pulled",
        "Container demo-a-1 Created",
        "Container demo-a-1 Starting",
        "Container demo-a-1 Started",
    ] {
        assert!(lines.iter().any(|found| found == line), "{line}: {lines:?}");
    }
    assert_eq!(
        lines.last().map(String::as_str),
        Some("Container demo-a-1 Started")
    );
}

#[tokio::test]
async fn dependent_starts_after_dependency_is_healthy() {
    let host = fake_host();
    let project = project(HEALTHY);
    let plan = plan_of(&host, &project, &up()).await.unwrap();
    let watcher = host.clone();
    let healthy = async move {
        loop {
            let running = watcher.inspect_container("demo-db-1").await;
            if running.is_ok_and(|db| db.state.is_running()) {
                break;
            }
            tokio::task::yield_now().await;
        }
        assert!(!watcher.calls().contains(&"start demo-web-1".to_owned()));
        watcher
            .set_health("demo-db-1", HealthStatus::Healthy)
            .unwrap();
    };
    let recorder = EventRecorder::default();
    let (result, ()) = tokio::join!(converge(&plan, &host, &recorder), healthy);
    result.unwrap();
    assert_eq!(
        host.calls().last().map(String::as_str),
        Some("start demo-web-1")
    );
}

#[tokio::test]
async fn unhealthy_dependency_error_names_both_services() {
    let host = fake_host();
    let project = project(HEALTHY);
    let plan = plan_of(&host, &project, &up()).await.unwrap();
    let watcher = host.clone();
    let unhealthy = async move {
        while watcher
            .set_health("demo-db-1", HealthStatus::Unhealthy)
            .is_err()
        {
            tokio::task::yield_now().await;
        }
    };
    let recorder = EventRecorder::default();
    let (result, ()) = tokio::join!(converge(&plan, &host, &recorder), unhealthy);
    let error = result.unwrap_err();
    assert_eq!(error.kind(), Kind::Conflict);
    assert!(
        error
            .to_string()
            .starts_with("db (web depends on it): demo-db-1 is unhealthy"),
        "{error}"
    );
    assert!(!host.calls().contains(&"start demo-web-1".to_owned()));
    assert_eq!(recorder.failures().len(), 1);
}

#[tokio::test]
async fn failed_job_error_includes_log_tail() {
    let host = fake_host();
    let project = project(
        "
services:
  web:
    image: busybox
    command: httpd
    depends_on: {job: {condition: service_completed_successfully}}
  job: {image: busybox, command: [sh, -c, 'echo no disk left; exit 3']}
",
    );
    let error = plan_and_apply(&host, &project, &up())
        .await
        .unwrap_err()
        .to_string();
    assert_eq!(
        error,
        "job (web depends on it): demo-job-1 did not complete successfully: exit code 3\nlast log lines of demo-job-1:\n| no disk left"
    );
}

#[tokio::test]
async fn an_optional_dependency_may_fail() {
    let host = fake_host();
    let project = project(
        "
services:
  web:
    image: busybox
    command: httpd
    depends_on: {job: {condition: service_completed_successfully, required: false}}
  job: {image: busybox, command: [sh, -c, 'exit 3']}
",
    );
    plan_and_apply(&host, &project, &up()).await.unwrap();
    assert!(host.calls().contains(&"start demo-web-1".to_owned()));
}

#[tokio::test]
async fn service_healthy_requires_a_healthcheck() {
    let host = fake_host();
    let project = project(&HEALTHY.replace("    healthcheck: {test: 'true'}\n", ""));
    let error = plan_and_apply(&host, &project, &up()).await.unwrap_err();
    assert!(
        error.to_string().contains("demo-db-1 has no healthcheck"),
        "{error}"
    );
}

#[tokio::test]
async fn wait_accepts_successful_exit() {
    let host = fake_host();
    let project = project(
        "services: {a: {image: busybox, command: 'true'}, b: {image: busybox, command: sleep 1}}",
    );
    let wait = Goal::Up(Up {
        wait: true,
        ..Up::default()
    });
    plan_and_apply(&host, &project, &wait).await.unwrap();
}

#[tokio::test]
async fn wait_fails_on_nonzero_exit() {
    let host = fake_host();
    let project = project("services: {a: {image: busybox, command: 'false'}}");
    let wait = Goal::Up(Up {
        wait: true,
        ..Up::default()
    });
    let error = plan_and_apply(&host, &project, &wait)
        .await
        .unwrap_err()
        .to_string();
    assert!(error.contains("demo-a-1 exited with code 1"), "{error}");
}

#[tokio::test]
async fn wait_times_out() {
    let host = fake_host();
    let project =
        project("services: {a: {image: busybox, command: sleep 1, healthcheck: {test: 'true'}}}");
    let wait = Goal::Up(Up {
        wait: true,
        wait_timeout: Some(Duration::from_millis(50)),
        ..Up::default()
    });
    let error = plan_and_apply(&host, &project, &wait).await.unwrap_err();
    assert_eq!(error.kind(), Kind::Timeout);
    assert!(
        error
            .to_string()
            .contains("demo-a-1 is starting and not ready after 50ms"),
        "{error}"
    );
}

#[tokio::test]
async fn unknown_image_creates_no_container() {
    let host = fake_host();
    let project = project("services: {a: {image: nope}, b: {image: busybox, depends_on: [a]}}");
    let error = plan_and_apply(&host, &project, &up()).await.unwrap_err();
    assert!(
        error
            .to_string()
            .starts_with("pull nope:latest: manifest unknown"),
        "{error}"
    );
    assert_eq!(host.calls(), ["pull nope:latest"]);
}

#[tokio::test]
async fn start_error_names_the_container() {
    let host = fake_host();
    let text = "services: {a: {image: busybox, command: /bin/nope}}";
    let error = plan_and_apply(&host, &project(text), &up())
        .await
        .unwrap_err();
    assert!(error.to_string().starts_with("start demo-a-1: "), "{error}");
    // A retry with a valid command succeeds.
    let fixed = project("services: {a: {image: busybox, command: sleep 1}}");
    plan_and_apply(&host, &fixed, &up()).await.unwrap();
}

#[tokio::test]
async fn inline_secrets_are_injected_and_never_printed() {
    let host = fake_host();
    let text = "
services:
  a:
    image: busybox
    command: sleep 1
    configs: [c, {source: f, mode: 0440}]
    secrets: [{source: s, target: token, uid: '7', gid: '8', mode: 0400}, p]
configs: {c: {content: hello}, f: {file: ./f.conf}}
secrets: {s: {environment: TOKEN}, p: {file: ./plain}}
";
    let options = crate::load::LoadOptions {
        environment: [("TOKEN".to_owned(), "geheim".to_owned())].into(),
        ..super::support::options()
    };
    let files = [("f.conf", "x"), ("plain", "y")];
    let project = super::support::load_with(text, &files, &options)
        .unwrap()
        .project;
    let plan = plan_of(&host, &project, &up()).await.unwrap();
    assert!(!format!("{plan} {plan:?}").contains("geheim"));
    plan_and_apply(&host, &project, &up()).await.unwrap();
    let container = host.inspect_container("demo-a-1").await.unwrap();
    let file = |target: &str, source, uid, gid, mode| InjectedFile {
        target: target.into(),
        source,
        uid,
        gid,
        mode,
    };
    let content = |text: &str| FileSource::Content(Content(text.into()));
    assert_eq!(
        container.spec.files,
        [
            file("/run/secrets/token", content("geheim"), 7, 8, 0o400),
            file("/c", content("hello"), 0, 0, 0o444),
            file(
                "/f",
                FileSource::Path("/home/demo/f.conf".into()),
                0,
                0,
                0o440
            ),
        ]
    );
    // A file that needs no change of owner or mode is bind-mounted.
    let mounts: Vec<_> = container.mounts.iter().map(|point| &point.target).collect();
    assert_eq!(mounts, ["/run/secrets/p"]);
    // Changing the content recreates the container.
    let changed = crate::load::LoadOptions {
        environment: [("TOKEN".to_owned(), "anders".to_owned())].into(),
        ..super::support::options()
    };
    let project = super::support::load_with(text, &files, &changed)
        .unwrap()
        .project;
    let plan = plan_of(&host, &project, &up()).await.unwrap();
    assert!(
        plan.to_string()
            .contains("(secret, config, seccomp profile or provider variable changed)"),
        "{plan}"
    );
}

#[tokio::test]
async fn failed_up_keeps_running_and_replacement_containers() {
    let host = fake_host();
    let text = "services: {a: {image: busybox, command: sleep 1, volumes: [/v]}, b: {image: busybox, command: sleep 1}}";
    project_up(&host, text).await;
    let broken = project(&text.replacen("sleep 1", "/bin/nope", 1));
    plan_and_apply(&host, &broken, &up()).await.unwrap_err();
    let remaining = observed_state(&host, &broken).await;
    assert_eq!(remaining.containers.len(), 2);
    assert!(remaining.networks.contains_key("demo_default"));
    assert!(remaining.volumes.values().any(|volume| volume.anonymous));
    plan_and_apply(&host, &project(text), &up()).await.unwrap();
}
