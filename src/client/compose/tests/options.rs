//! How global and per-command flags affect a plan and its execution.

use std::sync::atomic::{AtomicUsize, Ordering};

use super::support::{
    fake_host, load_with, observed_state, options, plan_and_apply, plan_of, project, project_up, up,
};
use crate::converge::{Observer, OperationEvent, Phase, converge};
use crate::load::LoadOptions;
use crate::plan::{Goal, Recreate, Up, plan};

const WEB_AND_DB: &str = "
services:
  web: {image: busybox, command: httpd, depends_on: [db]}
  db: {image: busybox, command: sleep 1}
";

#[tokio::test]
async fn compatibility_mode_uses_underscores() {
    let host = fake_host();
    let old = LoadOptions {
        compatibility: true,
        ..options()
    };
    let text = "services:\n  web: {image: busybox}\n  own: {build: .}\n";
    let project = load_with(text, &[], &old).unwrap().project;
    assert_eq!(project.services["own"].image_name("demo"), "demo_own");
    let only = Goal::Up(Up {
        services: vec!["web".into()],
        ..Up::default()
    });
    let plan = plan_of(&host, &project, &only).await.unwrap();
    assert_eq!(plan.started().collect::<Vec<_>>(), ["demo_web_1"]);
}

#[tokio::test]
async fn force_recreate_applies_to_named_services() {
    let host = fake_host();
    let project = project_up(&host, WEB_AND_DB).await;
    let replaced = |options: Up| {
        let (host, project) = (&host, &project);
        async move {
            let plan = plan_of(host, project, &Goal::Up(options)).await.unwrap();
            let text = plan.to_string();
            ["web", "db"]
                .into_iter()
                .filter(|name| text.contains(&format!("remove demo-{name}-1")))
                .collect::<Vec<_>>()
        }
    };
    let forced = Up {
        recreate: Recreate::Force,
        ..Up::default()
    };
    let web = Up {
        services: vec!["web".into()],
        ..Up::default()
    };
    assert_eq!(replaced(forced.clone()).await, ["web", "db"]);
    let web_forced = Up {
        recreate: Recreate::Force,
        ..web.clone()
    };
    assert_eq!(replaced(web_forced.clone()).await, ["web"]);
    let dependencies = Up {
        recreate_dependencies: Recreate::Force,
        ..web
    };
    assert_eq!(replaced(dependencies).await, ["db"]);
}

#[tokio::test]
async fn ignore_orphans_suppresses_the_warning() {
    let host = fake_host();
    project_up(&host, WEB_AND_DB).await;
    let text = "services:\n  db: {image: busybox, command: sleep 1}\n";
    let observed = observed_state(&host, &project(text)).await;
    let warning_count = |value: Option<&str>| {
        let mut load_options = options();
        if let Some(value) = value {
            let name = "COMPOSE_IGNORE_ORPHANS".to_owned();
            load_options.environment.insert(name, value.into());
        }
        let project = load_with(text, &[], &load_options).unwrap().project;
        plan(&project, &observed, &up()).unwrap().warnings.len()
    };
    assert_eq!(
        (
            warning_count(None),
            warning_count(Some("0")),
            warning_count(Some("TRUE"))
        ),
        (1, 1, 0)
    );
}

/// Tracks the peak number of concurrent operations.
#[derive(Default)]
struct ConcurrencyTracker {
    current: AtomicUsize,
    peak: AtomicUsize,
}

impl Observer for ConcurrencyTracker {
    fn event(&self, event: OperationEvent) {
        match event.phase {
            Phase::Started => {
                let current = self.current.fetch_add(1, Ordering::Relaxed) + 1;
                self.peak.fetch_max(current, Ordering::Relaxed);
            }
            Phase::Done | Phase::Failed(_) => drop(self.current.fetch_sub(1, Ordering::Relaxed)),
            _ => {}
        }
    }
}

#[tokio::test]
async fn parallelism_is_limited() {
    let host = fake_host();
    let text = "services:\n  a: {image: busybox, command: sleep 1000, scale: 12}\n";
    let project = project(text);
    let mut plan = plan_of(&host, &project, &up()).await.unwrap();
    plan.max_parallel = Some(2);
    let tracker = ConcurrencyTracker::default();
    converge(&plan, &host, &tracker).await.unwrap();
    assert!(tracker.peak.load(Ordering::Relaxed) <= 2);
    plan_and_apply(&host, &project, &up()).await.unwrap();
    assert_eq!(observed_state(&host, &project).await.containers.len(), 12);
}
