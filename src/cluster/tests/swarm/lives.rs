//! Services from their beginning to their end, with controllers, scheduler and nodes at work.

use std::time::Duration;

use futures_util::StreamExt as _;
use orc_base::Kind;
use orc_host::container::RestartPolicy;
use orc_host::stream::LogOptions;
use orc_host::swarm::{
    FailureAction, LogsOf, STACK, ServiceMode, Services as _, UpdatePolicy, UpdateState,
};
use orc_kube::kinds::NAMESPACE;
use orc_kube::{ListOptions, Objects as _, Scope};

use super::town::{Town, service};

#[tokio::test]
async fn a_service_is_made_scaled_updated_and_ended() {
    let mut town = Town::new(2).await;
    let mut spec = service("web", "web:1");
    spec.mode = ServiceMode::Replicated(2);
    town.swarm.create_service(&spec).await.unwrap();
    town.pass(3).await;
    assert_eq!(town.state("web").await, "2/2");
    assert_eq!(
        town.tasks("web").await,
        ["1 Running web:1", "2 Running web:1"]
    );

    town.update("web", |spec| spec.mode = ServiceMode::Replicated(3))
        .await;
    town.pass(3).await;
    assert_eq!(town.state("web").await, "3/3");

    town.update("web", |spec| spec.task.container.image = "web:2".into())
        .await;
    assert!(town.state("web").await.ends_with("update in progress"));
    town.pass(20).await;
    assert_eq!(town.state("web").await, "3/3 Completed: update completed");
    assert_eq!(
        town.tasks("web").await,
        ["1 Running web:2", "2 Running web:2", "3 Running web:2"]
    );

    let own = town.swarm.inspect_service("web").await.unwrap();
    town.swarm
        .roll_back_service("web", own.version)
        .await
        .unwrap();
    town.pass(20).await;
    assert_eq!(
        town.state("web").await,
        "3/3 RollbackCompleted: rollback completed"
    );
    assert_eq!(town.tasks("web").await[0], "1 Running web:1");

    town.swarm.remove_service("web").await.unwrap();
    town.pass(3).await;
    assert!(town.swarm.list_tasks().await.unwrap().is_empty());
}

#[tokio::test]
async fn an_update_that_fails_stops_or_goes_back() {
    for image in ["broken", "crash"] {
        let mut town = Town::new(2).await;
        let mut spec = service("web", "web:1");
        spec.mode = ServiceMode::Replicated(3);
        town.swarm.create_service(&spec).await.unwrap();
        town.pass(3).await;
        town.update("web", |spec| spec.task.container.image = image.into())
            .await;
        town.pass(5).await;
        let paused = "2/3 Paused: update paused due to failure or early termination";
        assert_eq!(town.state("web").await, paused, "{image}");
        town.pass(30).await;
        assert_eq!(town.state("web").await, paused, "it stays so");
        // The next update goes on from there.
        town.update("web", |spec| {
            spec.task.container.image = "web:2".into();
            spec.update = Some(UpdatePolicy {
                parallelism: 1,
                monitor: Duration::from_secs(5),
                on_failure: FailureAction::Rollback,
                ..UpdatePolicy::default()
            });
        })
        .await;
        town.pass(20).await;
        assert_eq!(town.state("web").await, "3/3 Completed: update completed");
        town.update("web", |spec| spec.task.container.image = image.into())
            .await;
        town.pass(2).await;
        assert_eq!(
            town.state("web").await.split_once(' ').unwrap().1,
            "RollbackStarted: update rolled back due to failure or early termination"
        );
        town.pass(20).await;
        assert_eq!(
            town.state("web").await,
            "3/3 RollbackCompleted: rollback completed"
        );
        assert_eq!(town.tasks("web").await[2], "3 Running web:2");
    }
}

#[tokio::test]
async fn a_global_service_is_on_every_node_and_goes_back_too() {
    let mut town = Town::new(3).await;
    let mut spec = service("logs", "logs:1");
    spec.mode = ServiceMode::Global;
    spec.task.constraints = vec!["node.labels.zone != a".into()];
    town.swarm.create_service(&spec).await.unwrap();
    town.pass(3).await;
    assert_eq!(town.state("logs").await, "2/2");
    assert_eq!(
        town.tasks("logs").await,
        ["0 Running logs:1", "0 Running logs:1"]
    );
    town.update("logs", |spec| {
        spec.task.container.image = "broken".into();
        spec.update = Some(UpdatePolicy {
            parallelism: 1,
            on_failure: FailureAction::Rollback,
            ..UpdatePolicy::default()
        });
    })
    .await;
    town.pass(20).await;
    assert_eq!(
        town.state("logs").await,
        "2/2 RollbackCompleted: rollback completed"
    );
    town.update("logs", |spec| spec.task.container.image = "broken".into())
        .await;
    town.pass(5).await;
    assert!(town.state("logs").await.starts_with("1/2 Paused"));
}

#[tokio::test]
async fn a_job_is_complete_as_soon_as_its_tasks_are() {
    let replicated = ServiceMode::ReplicatedJob {
        concurrent: 2,
        completions: 2,
    };
    for mode in [replicated, ServiceMode::GlobalJob] {
        let mut town = Town::new(2).await;
        let mut spec = service("sums", "ends");
        spec.mode = mode;
        spec.task.container.restart = RestartPolicy::No;
        town.swarm.create_service(&spec).await.unwrap();
        town.drive().await;
        // The controllers do not run again, as during a leader election.
        town.run_pods().await;
        assert_eq!(town.state("sums").await, "0/0 (2 done)", "{mode:?}");
    }
}

#[tokio::test]
async fn jobs_end_and_begin_anew() {
    let mut town = Town::new(2).await;
    let mut spec = service("sums", "ends");
    spec.mode = ServiceMode::ReplicatedJob {
        concurrent: 2,
        completions: 5,
    };
    spec.task.container.restart = RestartPolicy::OnFailure { max_retries: None };
    let made = town.swarm.create_service(&spec).await.unwrap();
    town.pass(5).await;
    assert_eq!(town.state("sums").await, "0/0 (5 done)");
    let tasks = town.tasks("sums").await;
    let slots = ["1", "2", "3", "4", "5"].map(|slot| format!("{slot} Complete ends"));
    assert_eq!(tasks, slots);

    town.update("sums", |spec| {
        spec.task.container.env = vec!["A=1".into()];
    })
    .await;
    let own = town.swarm.inspect_service("sums").await.unwrap();
    assert_eq!((own.id, own.completed), (made.id, 0), "it begins anew");
    town.pass(5).await;
    assert_eq!(town.state("sums").await, "0/0 (5 done)");

    // Who may not try again fails alone.
    let mut spec = service("fails", "crash");
    spec.mode = ServiceMode::ReplicatedJob {
        concurrent: 0,
        completions: 2,
    };
    spec.task.container.restart = RestartPolicy::No;
    town.swarm.create_service(&spec).await.unwrap();
    town.pass(60).await;
    assert_eq!(
        town.tasks("fails").await,
        [
            "1 Failed crash: task: non-zero exit (1)",
            "2 Failed crash: task: non-zero exit (1)"
        ]
    );
}

#[tokio::test]
async fn a_global_job_runs_once_on_every_node() {
    let mut town = Town::new(3).await;
    let mut spec = service("clean", "ends");
    spec.mode = ServiceMode::GlobalJob;
    town.swarm.create_service(&spec).await.unwrap();
    town.pass(30).await;
    assert_eq!(town.state("clean").await, "0/0 (3 done)");
    let before = town.tasks("clean").await;
    assert_eq!(before, ["0 Complete ends"; 3]);
    let ids = |tasks: Vec<orc_host::swarm::Task>| {
        tasks.into_iter().map(|task| task.id).collect::<Vec<_>>()
    };
    let first = ids(town.swarm.list_tasks().await.unwrap());
    town.update("clean", |_| {}).await;
    town.pass(30).await;
    assert_eq!(town.state("clean").await, "0/0 (3 done)");
    let second = ids(town.swarm.list_tasks().await.unwrap());
    assert!(second.len() == 3 && !second.iter().any(|id| first.contains(id)));
}

#[tokio::test]
async fn a_task_that_may_end_is_not_replaced() {
    let mut town = Town::new(1).await;
    let mut spec = service("once", "ends");
    spec.task.container.restart = RestartPolicy::No;
    town.swarm.create_service(&spec).await.unwrap();
    town.pass(30).await;
    assert_eq!(town.state("once").await, "0/1");
    assert_eq!(town.swarm.list_tasks().await.unwrap().len(), 1);
    // A new template takes its place all the same.
    town.update("once", |spec| spec.task.container.image = "web:1".into())
        .await;
    town.pass(20).await;
    assert_eq!(town.tasks("once").await, ["1 Running web:1"]);
}

#[tokio::test]
async fn a_stack_has_a_namespace_while_it_is_there() {
    let mut town = Town::new(1).await;
    let mut spec = service("shop_web", "web:1");
    spec.labels.insert(STACK.into(), "shop".into());
    let namespaces = async |town: &Town| {
        let (scope, options) = (Scope::all(&NAMESPACE), ListOptions::default());
        let items = town.objects.list(&scope, &options).await.unwrap().items;
        items.iter().any(|one| one.name() == "shop")
    };
    town.swarm.create_service(&spec).await.unwrap();
    town.pass(20).await;
    assert!(namespaces(&town).await);
    assert_eq!(town.state("shop_web").await, "1/1");
    town.swarm.remove_service("shop_web").await.unwrap();
    town.pass(5).await;
    // Deployed anew before its place is gone.
    town.swarm.create_service(&spec).await.unwrap();
    town.pass(30).await;
    assert_eq!(town.state("shop_web").await, "1/1");
    town.swarm.remove_service("shop_web").await.unwrap();
    town.pass(30).await;
    assert!(!namespaces(&town).await);
}

#[tokio::test]
async fn says_why_a_task_does_not_run() {
    let mut town = Town::new(2).await;
    let mut lost = service("lost", "web:1");
    lost.task.constraints = vec!["node.hostname == nowhere".into()];
    let mut many = service("many", "web:1");
    many.mode = ServiceMode::Replicated(3);
    many.task.max_per_node = 1;
    for spec in [
        &lost,
        &many,
        &service("sick", "sick"),
        &service("bad", "broken"),
    ] {
        town.swarm.create_service(spec).await.unwrap();
    }
    town.pass(3).await;
    assert_eq!(
        town.tasks("lost").await,
        ["1 Pending web:1: no suitable node (0 of 2 nodes fit: 2 do not match the node affinity)"]
    );
    let many = town.tasks("many").await;
    let count = |state: &str| many.iter().filter(|task| task.contains(state)).count();
    let left = count(" Pending web:1: no suitable node");
    assert_eq!((count(" Running "), left), (2, 1), "{many:?}");
    assert_eq!(town.tasks("sick").await, ["1 Starting sick"]);
    assert_eq!(
        town.tasks("bad").await,
        ["1 Rejected broken: no such image: broken"]
    );
    let other = service("bad", "x");
    let late = town.swarm.update_service("bad", 0, &other);
    assert_eq!(late.await.unwrap_err().kind(), Kind::Conflict);
}

#[tokio::test]
async fn tasks_wait_for_what_they_depend_on() {
    let mut town = Town::new(1).await;
    let completes = ServiceMode::ReplicatedJob {
        concurrent: 1,
        completions: 1,
    };
    let db = "db:service_healthy:false";
    let both = format!("{db},migrate:service_completed_successfully:false");
    for (name, image, mode, after) in [
        (
            "shop_web",
            "web:1",
            ServiceMode::Replicated(1),
            both.as_str(),
        ),
        ("shop_migrate", "ends", completes, db),
        ("shop_db", "sick", ServiceMode::Replicated(1), ""),
    ] {
        let mut spec = service(name, image);
        spec.mode = mode;
        spec.labels.insert(STACK.into(), "shop".into());
        let labels = &mut spec.task.container.labels;
        labels.insert("com.docker.compose.depends_on".into(), after.into());
        town.swarm.create_service(&spec).await.unwrap();
    }
    town.pass(3).await;
    assert_eq!(
        town.tasks("shop_web").await,
        [
            "1 Pending web:1: waiting for shop_db to be healthy and shop_migrate to complete successfully"
        ]
    );
    assert_eq!(
        town.tasks("shop_migrate").await,
        ["1 Pending ends: waiting for shop_db to be healthy"]
    );
    town.update("shop_db", |spec| spec.task.container.image = "db:1".into())
        .await;
    town.pass(5).await;
    assert_eq!(town.tasks("shop_migrate").await, ["1 Complete ends"]);
    assert_eq!(town.tasks("shop_web").await, ["1 Running web:1"]);
}

#[tokio::test]
async fn tells_what_all_tasks_wrote() {
    let mut town = Town::new(2).await;
    let mut spec = service("web", "web:1");
    spec.mode = ServiceMode::Replicated(2);
    town.swarm.create_service(&spec).await.unwrap();
    town.pass(3).await;
    let read = async |town: &Town, options: LogOptions, count: usize| {
        let log = town.swarm.logs(LogsOf::Service("web"), &options).await;
        let lines: Vec<_> = log.unwrap().take(count).collect().await;
        let text = lines.into_iter().map(|line| {
            let line = line.unwrap();
            assert!(!line.task.is_empty() && !line.node.is_empty());
            String::from_utf8(line.line.bytes.to_vec()).unwrap()
        });
        text.collect::<String>()
    };
    assert_eq!(
        read(&town, LogOptions::default(), 100).await,
        "line 1 of 1\nline 1 of 2\nline 2 of 1\nline 2 of 2\n"
    );
    let follow = LogOptions {
        follow: true,
        tail: Some(1),
        ..LogOptions::default()
    };
    let log = town.swarm.logs(LogsOf::Service("web"), &follow).await;
    let mut log = log.unwrap();
    for _ in 0..2 {
        log.next().await.unwrap().unwrap();
    }
    // One that comes later joins, with all it has.
    town.update("web", |spec| spec.mode = ServiceMode::Replicated(3))
        .await;
    town.pass(3).await;
    for wanted in ["line 1 of 3\n", "line 2 of 3\n"] {
        assert_eq!(log.next().await.unwrap().unwrap().line.bytes, wanted);
    }
    let state = town.swarm.inspect_service("web").await.unwrap().update;
    assert!(state.is_none_or(|update| update.state != UpdateState::Paused));
}
