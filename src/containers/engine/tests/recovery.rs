//! Tests of recovery after an engine restart, a reboot or a damaged record.

use std::sync::Arc;
use std::time::{Duration, Instant};

use orc_host::container::stop::StopOptions;
use orc_host::container::{ContainerSpec, HealthStatus, RestartPolicy, State};
use orc_host::image::Healthcheck;
use orc_host::{Containers as _, Volumes as _};

use crate::fixture::{
    Fixture, exec, log, port, remove, remove_all, run as start, shell, wait_until,
};

pub(crate) async fn containers_survive_engine_restart(fixture: Arc<Fixture>) {
    let engine = fixture.open_with_image().await;
    let spec = ContainerSpec {
        ports: vec![port(18_182)],
        healthcheck: Some(Healthcheck {
            test: vec!["CMD".into(), "true".into()],
            interval: Some(Duration::from_millis(50)),
            ..Healthcheck::default()
        }),
        ..shell("i=0; while true; do i=$((i+1)); echo line $i; sleep 0.01; done")
    };
    start(&engine, "writer", &spec).await;
    let web = ContainerSpec {
        ports: vec![port(18_183)],
        ..shell("while true; do echo hello | nc -l -p 80; done")
    };
    start(&engine, "web", &web).await;
    wait_until(&engine, "writer", |container| {
        container
            .health
            .as_ref()
            .is_some_and(|health| health.status == HealthStatus::Healthy)
    })
    .await;
    let before = engine
        .inspect_container("writer")
        .await
        .expect("inspect the container");
    drop(engine);
    tokio::time::sleep(Duration::from_millis(300)).await;

    let start_time = Instant::now();
    let engine = fixture.open().await;
    println!("  reopened in {:?}", start_time.elapsed());
    let after = engine
        .inspect_container("writer")
        .await
        .expect("inspect the container");
    assert_eq!(after.state, before.state);
    assert_eq!(after.endpoints, before.endpoints);
    assert_eq!(after.published, before.published);
    let health = after
        .health
        .expect("health status should survive the restart");
    assert_eq!(health.status, HealthStatus::Healthy);
    wait_until(&engine, "writer", |container| {
        container.health.as_ref().is_some_and(|health| {
            health
                .log
                .last()
                .is_some_and(|probe| probe.start > before.created.plus(start_time.elapsed()))
        })
    })
    .await;
    let response = read_from("127.0.0.1:18183").await;
    assert_eq!(response, "hello\n");
    let (code, text) = exec(&engine, "writer", "echo $HOSTNAME").await;
    assert_eq!((code, text.trim()), (Some(0), &before.id[..12]));
    engine
        .stop_container("writer", &StopOptions::default())
        .await
        .expect("stop");
    let text = log(&engine, "writer").await;
    let numbers: Vec<u64> = text
        .lines()
        .filter_map(|line| line.strip_prefix("line ")?.parse().ok())
        .collect();
    let expected: Vec<u64> = (1..=numbers.len() as u64).collect();
    assert_eq!(
        numbers, expected,
        "no log line should be lost or duplicated"
    );
    remove_all(&engine).await;
}

pub(crate) async fn exits_during_downtime_are_processed(fixture: Arc<Fixture>) {
    let engine = fixture.open_with_image().await;
    start(&engine, "ends", &shell("sleep 0.3; exit 9")).await;
    let restarting = ContainerSpec {
        restart: RestartPolicy::Always,
        ..shell("sleep 0.3; exit 1")
    };
    start(&engine, "again", &restarting).await;
    let auto_removed = ContainerSpec {
        auto_remove: true,
        ..shell("sleep 0.3")
    };
    start(&engine, "itself", &auto_removed).await;
    drop(engine);
    tokio::time::sleep(Duration::from_millis(800)).await;
    let engine = fixture.open().await;
    let State::Exited { exit } = engine
        .inspect_container("ends")
        .await
        .expect("inspect the container")
        .state
    else {
        panic!("expected State::Exited");
    };
    assert_eq!(exit.code, 9);
    wait_until(&engine, "again", |container| {
        container.restart_count > 0 && container.state.is_running()
    })
    .await;
    for _ in 0..500 {
        if engine.inspect_container("itself").await.is_err() {
            break;
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    engine
        .inspect_container("itself")
        .await
        .expect_err("the container should have been auto-removed");
    remove_all(&engine).await;
}

pub(crate) async fn recovery_removes_incomplete_container(fixture: Arc<Fixture>) {
    let engine = fixture.open_with_image().await;
    start(&engine, "kept", &shell("sleep 1000")).await;
    let kept = engine
        .inspect_container("kept")
        .await
        .expect("inspect the complete container");
    let spec = ContainerSpec {
        anonymous_volumes: ["/data".to_owned()].into(),
        ..shell("sleep 1000")
    };
    start(&engine, "half", &spec).await;
    let incomplete = engine
        .inspect_container("half")
        .await
        .expect("inspect the container to damage");
    drop(engine);
    tokio::time::sleep(Duration::from_millis(100)).await;
    // Simulate a create that never completed, leaving a running process without an owner.
    let directory = fixture.path("data/containers").join(&incomplete.id);
    for file in ["container.json", "created", "state.json", "logs/log"] {
        std::fs::remove_file(directory.join(file)).expect(file);
    }
    std::fs::create_dir_all(fixture.path("run/containers").join("0".repeat(64)))
        .expect("create an orphaned run directory");

    let engine = fixture.open().await;
    engine
        .inspect_container("half")
        .await
        .expect_err("the incomplete container should have been removed");
    assert!(
        !std::path::Path::new(&format!(
            "/proc/{}",
            incomplete
                .state
                .pid()
                .expect("a running container has a PID")
        ))
        .exists()
    );
    assert!(
        engine
            .list_volumes()
            .await
            .expect("list volumes")
            .is_empty()
    );
    let recovered = engine
        .inspect_container("kept")
        .await
        .expect("inspect the complete container");
    assert_eq!(recovered.state, kept.state);
    remove(&engine, "kept").await;
    fixture.assert_clean().await;
}

pub(crate) async fn reboot_applies_restart_policy(fixture: Arc<Fixture>) {
    let engine = fixture.open_with_image().await;
    let mut ids = Vec::new();
    for (name, restart) in [("no", RestartPolicy::No), ("always", RestartPolicy::Always)] {
        let spec = ContainerSpec {
            restart,
            ..shell("sleep 1000")
        };
        start(&engine, name, &spec).await;
        ids.push(
            engine
                .inspect_container(name)
                .await
                .expect("inspect the container")
                .id,
        );
    }
    drop(engine);
    tokio::time::sleep(Duration::from_millis(100)).await;
    for id in &ids {
        simulate_reboot(&fixture, id);
    }
    let engine = fixture.open().await;
    wait_until(&engine, "always", |container| container.state.is_running()).await;
    let State::Exited { exit } = engine
        .inspect_container("no")
        .await
        .expect("inspect the container")
        .state
    else {
        panic!("a container without a restart policy should stay exited");
    };
    assert_eq!(exit.code, 137);
    remove_all(&engine).await;
}

pub(crate) async fn damaged_record_does_not_affect_other_containers(fixture: Arc<Fixture>) {
    let engine = fixture.open_with_image().await;
    for name in ["damaged", "whole"] {
        start(&engine, name, &shell("sleep 1000")).await;
    }
    let damaged = engine
        .inspect_container("damaged")
        .await
        .expect("inspect the container");
    let record = fixture
        .path("data/containers")
        .join(&damaged.id)
        .join("container.json");
    let text = std::fs::read(&record).expect("read or write the record");
    drop(engine);
    tokio::time::sleep(Duration::from_millis(100)).await;
    std::fs::write(&record, b"{").expect("read or write the record");
    let engine = fixture.open().await;
    engine
        .inspect_container("damaged")
        .await
        .expect_err("a container with a damaged record should not load");
    assert!(
        engine
            .inspect_container("whole")
            .await
            .expect("inspect the container")
            .state
            .is_running()
    );
    drop(engine);
    tokio::time::sleep(Duration::from_millis(100)).await;
    std::fs::write(&record, text).expect("read or write the record");
    let engine = fixture.open().await;
    let restored = engine
        .inspect_container("damaged")
        .await
        .expect("the container should load once its record is restored");
    assert_eq!(restored.state, damaged.state);
    remove_all(&engine).await;
}

pub(crate) async fn adopted_containers_restart_after_teardown(fixture: Arc<Fixture>) {
    const COUNT: usize = 8;
    let engine = fixture.open_with_image().await;
    let names: Vec<String> = (0..COUNT).map(|number| format!("c{number}")).collect();
    for name in &names {
        start(&engine, name, &shell("sleep 1000")).await;
    }
    drop(engine);
    tokio::time::sleep(Duration::from_millis(100)).await;
    let engine = fixture.open().await;
    let no_grace = &StopOptions::with_timeout(Some(Duration::ZERO));
    let restarts = names
        .iter()
        .map(|name| engine.restart_container(name, no_grace));
    for restarted in futures_util::future::join_all(restarts).await {
        restarted.expect("restart the adopted container");
    }
    remove_all(&engine).await;
}

/// Changes the boot ID in a container's state file.
fn simulate_reboot(fixture: &Fixture, id: &str) {
    let path = fixture.path("data/containers").join(id).join("state.json");
    let text = std::fs::read_to_string(&path).expect("read or write state.json");
    let boot =
        std::fs::read_to_string("/proc/sys/kernel/random/boot_id").expect("read the boot ID");
    assert!(text.contains(boot.trim()));
    // A record without the trailing checksum line is accepted unverified.
    let record = text.lines().next().unwrap_or_default();
    std::fs::write(&path, record.replace(boot.trim(), "another"))
        .expect("read or write state.json");
}

async fn read_from(address: &str) -> String {
    use tokio::io::AsyncReadExt;
    for _ in 0..100 {
        if let Ok(mut stream) = tokio::net::TcpStream::connect(address).await {
            let mut text = String::new();
            if stream.read_to_string(&mut text).await.is_ok() && !text.is_empty() {
                return text;
            }
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    panic!("timed out connecting to {address}");
}
