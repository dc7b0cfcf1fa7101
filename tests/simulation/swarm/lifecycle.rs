//! Service lifecycle tests, with running controllers, scheduler and fake nodes.

use std::time::Duration;

use futures_util::StreamExt as _;
use orc_base::Kind;
use orc_host::container::RestartPolicy;
use orc_host::stream::LogOptions;
use orc_host::swarm::{
    FailureAction, LogTarget, STACK, ServiceMode, Services as _, UpdatePolicy, UpdateState,
};
use orc_kube::kinds::NAMESPACE;
use orc_kube::{ListOptions, Objects as _, Scope};

use super::harness::{TestCluster, service};

#[tokio::test]
async fn service_is_created_scaled_updated_and_removed() {
    let mut cluster = TestCluster::new(2).await;
    let mut spec = service("web", "web:1");
    spec.mode = ServiceMode::Replicated(2);
    cluster.swarm.create_service(&spec).await.unwrap();
    cluster.advance(3).await;
    assert_eq!(cluster.state("web").await, "2/2");
    assert_eq!(
        cluster.tasks("web").await,
        ["1 Running web:1", "2 Running web:1"]
    );

    cluster
        .update("web", |spec| spec.mode = ServiceMode::Replicated(3))
        .await;
    cluster.advance(3).await;
    assert_eq!(cluster.state("web").await, "3/3");

    cluster
        .update("web", |spec| spec.task.container.image = "web:2".into())
        .await;
    assert!(cluster.state("web").await.ends_with("update in progress"));
    cluster.advance(20).await;
    assert_eq!(
        cluster.state("web").await,
        "3/3 Completed: update completed"
    );
    assert_eq!(
        cluster.tasks("web").await,
        ["1 Running web:2", "2 Running web:2", "3 Running web:2"]
    );

    let inspected = cluster.swarm.inspect_service("web").await.unwrap();
    cluster
        .swarm
        .roll_back_service("web", inspected.version)
        .await
        .unwrap();
    cluster.advance(20).await;
    assert_eq!(
        cluster.state("web").await,
        "3/3 RollbackCompleted: rollback completed"
    );
    assert_eq!(cluster.tasks("web").await[0], "1 Running web:1");

    cluster.swarm.remove_service("web").await.unwrap();
    cluster.advance(3).await;
    assert!(cluster.swarm.list_tasks().await.unwrap().is_empty());
}

#[tokio::test]
async fn failed_update_pauses_or_rolls_back() {
    for image in ["broken", "crash"] {
        let mut cluster = TestCluster::new(2).await;
        let mut spec = service("web", "web:1");
        spec.mode = ServiceMode::Replicated(3);
        cluster.swarm.create_service(&spec).await.unwrap();
        cluster.advance(3).await;
        cluster
            .update("web", |spec| spec.task.container.image = image.into())
            .await;
        cluster.advance(5).await;
        let paused = "2/3 Paused: update paused due to failure or early termination";
        assert_eq!(cluster.state("web").await, paused, "{image}");
        cluster.advance(30).await;
        assert_eq!(
            cluster.state("web").await,
            paused,
            "the update should stay paused"
        );
        // The next update continues from the paused state.
        cluster
            .update("web", |spec| {
                spec.task.container.image = "web:2".into();
                spec.update = Some(UpdatePolicy {
                    parallelism: 1,
                    monitor: Duration::from_secs(5),
                    on_failure: FailureAction::Rollback,
                    ..UpdatePolicy::default()
                });
            })
            .await;
        cluster.advance(20).await;
        assert_eq!(
            cluster.state("web").await,
            "3/3 Completed: update completed"
        );
        cluster
            .update("web", |spec| spec.task.container.image = image.into())
            .await;
        cluster.advance(2).await;
        assert_eq!(
            cluster.state("web").await.split_once(' ').unwrap().1,
            "RollbackStarted: update rolled back due to failure or early termination"
        );
        cluster.advance(20).await;
        assert_eq!(
            cluster.state("web").await,
            "3/3 RollbackCompleted: rollback completed"
        );
        assert_eq!(cluster.tasks("web").await[2], "3 Running web:2");
    }
}

#[tokio::test]
async fn global_service_runs_on_eligible_nodes_and_rolls_back() {
    let mut cluster = TestCluster::new(3).await;
    let mut spec = service("logs", "logs:1");
    spec.mode = ServiceMode::Global;
    spec.task.constraints = vec!["node.labels.zone != a".into()];
    cluster.swarm.create_service(&spec).await.unwrap();
    cluster.advance(3).await;
    assert_eq!(cluster.state("logs").await, "2/2");
    assert_eq!(
        cluster.tasks("logs").await,
        ["0 Running logs:1", "0 Running logs:1"]
    );
    cluster
        .update("logs", |spec| {
            spec.task.container.image = "broken".into();
            spec.update = Some(UpdatePolicy {
                parallelism: 1,
                on_failure: FailureAction::Rollback,
                ..UpdatePolicy::default()
            });
        })
        .await;
    cluster.advance(20).await;
    assert_eq!(
        cluster.state("logs").await,
        "2/2 RollbackCompleted: rollback completed"
    );
    cluster
        .update("logs", |spec| spec.task.container.image = "broken".into())
        .await;
    cluster.advance(5).await;
    assert!(cluster.state("logs").await.starts_with("1/2 Paused"));
}

#[tokio::test]
async fn job_is_complete_as_soon_as_its_tasks_are() {
    let replicated = ServiceMode::ReplicatedJob {
        concurrent: 2,
        completions: 2,
    };
    for mode in [replicated, ServiceMode::GlobalJob] {
        let mut cluster = TestCluster::new(2).await;
        let mut spec = service("sums", "ends");
        spec.mode = mode;
        spec.task.container.restart = RestartPolicy::No;
        cluster.swarm.create_service(&spec).await.unwrap();
        cluster.drive().await;
        // The controllers do not run again, as during a leader election.
        cluster.run_pods().await;
        assert_eq!(cluster.state("sums").await, "0/0 (2 done)", "{mode:?}");
    }
}

#[tokio::test]
async fn job_completes_and_reruns_on_update() {
    let mut cluster = TestCluster::new(2).await;
    let mut spec = service("sums", "ends");
    spec.mode = ServiceMode::ReplicatedJob {
        concurrent: 2,
        completions: 5,
    };
    spec.task.container.restart = RestartPolicy::OnFailure { max_retries: None };
    let created = cluster.swarm.create_service(&spec).await.unwrap();
    cluster.advance(5).await;
    assert_eq!(cluster.state("sums").await, "0/0 (5 done)");
    let tasks = cluster.tasks("sums").await;
    let slots = ["1", "2", "3", "4", "5"].map(|slot| format!("{slot} Complete ends"));
    assert_eq!(tasks, slots);

    cluster
        .update("sums", |spec| {
            spec.task.container.env = vec!["A=1".into()];
        })
        .await;
    let inspected = cluster.swarm.inspect_service("sums").await.unwrap();
    assert_eq!(
        (inspected.id, inspected.completed),
        (created.id, 0),
        "the job should restart with no completions"
    );
    cluster.advance(5).await;
    assert_eq!(cluster.state("sums").await, "0/0 (5 done)");

    // Without a restart policy, each task fails once and independently of the others.
    let mut spec = service("fails", "crash");
    spec.mode = ServiceMode::ReplicatedJob {
        concurrent: 0,
        completions: 2,
    };
    spec.task.container.restart = RestartPolicy::No;
    cluster.swarm.create_service(&spec).await.unwrap();
    cluster.advance(60).await;
    assert_eq!(
        cluster.tasks("fails").await,
        [
            "1 Failed crash: task: non-zero exit (1)",
            "2 Failed crash: task: non-zero exit (1)"
        ]
    );
}

#[tokio::test]
async fn global_job_runs_once_on_every_node() {
    let mut cluster = TestCluster::new(3).await;
    let mut spec = service("clean", "ends");
    spec.mode = ServiceMode::GlobalJob;
    cluster.swarm.create_service(&spec).await.unwrap();
    cluster.advance(30).await;
    assert_eq!(cluster.state("clean").await, "0/0 (3 done)");
    let before = cluster.tasks("clean").await;
    assert_eq!(before, ["0 Complete ends"; 3]);
    let ids = |tasks: Vec<orc_host::swarm::Task>| {
        tasks.into_iter().map(|task| task.id).collect::<Vec<_>>()
    };
    let first = ids(cluster.swarm.list_tasks().await.unwrap());
    cluster.update("clean", |_| {}).await;
    cluster.advance(30).await;
    assert_eq!(cluster.state("clean").await, "0/0 (3 done)");
    let second = ids(cluster.swarm.list_tasks().await.unwrap());
    assert!(second.len() == 3 && !second.iter().any(|id| first.contains(id)));
}

#[tokio::test]
async fn task_without_restart_policy_is_not_replaced() {
    let mut cluster = TestCluster::new(1).await;
    let mut spec = service("once", "ends");
    spec.task.container.restart = RestartPolicy::No;
    cluster.swarm.create_service(&spec).await.unwrap();
    cluster.advance(30).await;
    assert_eq!(cluster.state("once").await, "0/1");
    assert_eq!(cluster.swarm.list_tasks().await.unwrap().len(), 1);
    // An update still replaces the finished task.
    cluster
        .update("once", |spec| spec.task.container.image = "web:1".into())
        .await;
    cluster.advance(20).await;
    assert_eq!(cluster.tasks("once").await, ["1 Running web:1"]);
}

#[tokio::test]
async fn stack_namespace_exists_while_it_has_services() {
    let mut cluster = TestCluster::new(1).await;
    let mut spec = service("shop_web", "web:1");
    spec.labels.insert(STACK.into(), "shop".into());
    let has_namespace = async |cluster: &TestCluster| {
        let (scope, options) = (Scope::all(&NAMESPACE), ListOptions::default());
        let items = cluster.objects.list(&scope, &options).await.unwrap().items;
        items.iter().any(|namespace| namespace.name() == "shop")
    };
    cluster.swarm.create_service(&spec).await.unwrap();
    cluster.advance(20).await;
    assert!(has_namespace(&cluster).await);
    assert_eq!(cluster.state("shop_web").await, "1/1");
    cluster.swarm.remove_service("shop_web").await.unwrap();
    cluster.advance(5).await;
    // Redeploy before the namespace is deleted.
    cluster.swarm.create_service(&spec).await.unwrap();
    cluster.advance(30).await;
    assert_eq!(cluster.state("shop_web").await, "1/1");
    cluster.swarm.remove_service("shop_web").await.unwrap();
    cluster.advance(30).await;
    assert!(!has_namespace(&cluster).await);
}

#[tokio::test]
async fn reports_why_task_is_not_running() {
    let mut cluster = TestCluster::new(2).await;
    let mut unschedulable = service("lost", "web:1");
    unschedulable.task.constraints = vec!["node.hostname == nowhere".into()];
    let mut many = service("many", "web:1");
    many.mode = ServiceMode::Replicated(3);
    many.task.max_per_node = 1;
    for spec in [
        &unschedulable,
        &many,
        &service("sick", "sick"),
        &service("bad", "broken"),
    ] {
        cluster.swarm.create_service(spec).await.unwrap();
    }
    cluster.advance(3).await;
    assert_eq!(
        cluster.tasks("lost").await,
        ["1 Pending web:1: no suitable node (0 of 2 nodes fit: 2 do not match the node affinity)"]
    );
    let many = cluster.tasks("many").await;
    let count = |state: &str| many.iter().filter(|task| task.contains(state)).count();
    let pending = count(" Pending web:1: no suitable node");
    assert_eq!((count(" Running "), pending), (2, 1), "{many:?}");
    assert_eq!(cluster.tasks("sick").await, ["1 Starting sick"]);
    assert_eq!(
        cluster.tasks("bad").await,
        ["1 Rejected broken: no such image: broken"]
    );
    let other = service("bad", "x");
    let stale_update = cluster.swarm.update_service("bad", 0, &other);
    assert_eq!(stale_update.await.unwrap_err().kind(), Kind::Conflict);
}

#[tokio::test]
async fn tasks_wait_for_dependencies() {
    let mut cluster = TestCluster::new(1).await;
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
        cluster.swarm.create_service(&spec).await.unwrap();
    }
    cluster.advance(3).await;
    assert_eq!(
        cluster.tasks("shop_web").await,
        [
            "1 Pending web:1: waiting for shop_db to be healthy and shop_migrate to complete successfully"
        ]
    );
    assert_eq!(
        cluster.tasks("shop_migrate").await,
        ["1 Pending ends: waiting for shop_db to be healthy"]
    );
    cluster
        .update("shop_db", |spec| spec.task.container.image = "db:1".into())
        .await;
    cluster.advance(5).await;
    assert_eq!(cluster.tasks("shop_migrate").await, ["1 Complete ends"]);
    assert_eq!(cluster.tasks("shop_web").await, ["1 Running web:1"]);
}

#[tokio::test]
async fn service_logs_merge_all_tasks() {
    let mut cluster = TestCluster::new(2).await;
    let mut spec = service("web", "web:1");
    spec.mode = ServiceMode::Replicated(2);
    cluster.swarm.create_service(&spec).await.unwrap();
    cluster.advance(3).await;
    let read = async |cluster: &TestCluster, options: LogOptions, count: usize| {
        let log = cluster
            .swarm
            .logs(LogTarget::Service("web"), &options)
            .await;
        let lines: Vec<_> = log.unwrap().take(count).collect().await;
        let text = lines.into_iter().map(|line| {
            let line = line.unwrap();
            assert!(!line.task.is_empty() && !line.node.is_empty());
            String::from_utf8(line.line.bytes.to_vec()).unwrap()
        });
        text.collect::<String>()
    };
    assert_eq!(
        read(&cluster, LogOptions::default(), 100).await,
        "line 1 of 1\nline 1 of 2\nline 2 of 1\nline 2 of 2\n"
    );
    let follow = LogOptions {
        follow: true,
        tail: Some(1),
        ..LogOptions::default()
    };
    let log = cluster.swarm.logs(LogTarget::Service("web"), &follow).await;
    let mut log = log.unwrap();
    for _ in 0..2 {
        log.next().await.unwrap().unwrap();
    }
    // A task that starts later joins the stream with its whole log.
    cluster
        .update("web", |spec| spec.mode = ServiceMode::Replicated(3))
        .await;
    cluster.advance(3).await;
    for expected in ["line 1 of 3\n", "line 2 of 3\n"] {
        assert_eq!(log.next().await.unwrap().unwrap().line.bytes, expected);
    }
    let state = cluster.swarm.inspect_service("web").await.unwrap().update;
    assert!(state.is_none_or(|update| update.state != UpdateState::Paused));
}
