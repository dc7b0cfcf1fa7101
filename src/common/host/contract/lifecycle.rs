//! Contract tests for the container lifecycle: create, start, stop, restart, remove, inspect and events.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::StreamExt;
use orc_base::Kind;

use crate::container::stop::StopOptions;
use crate::container::update::ContainerUpdate;
use crate::container::{
    ContainerFilter, ContainerSpec, HealthStatus, Mount, RemoveOptions, Resources, RestartPolicy,
    State, Ulimit, WaitFor,
};
use crate::contract::fixture::{Fixture, expect_error, wait_until};
use crate::event::{EventFilter, Subject};
use crate::image::Healthcheck;
use crate::network::{EndpointSpec, NetworkSpec, PortBinding};
use crate::volume::VolumeSpec;

pub(crate) async fn a_created_container_is_not_running(fixture: Fixture) {
    let name = fixture.name("c");
    let spec = fixture.spec(&["sleep", "1000"]);
    let created = fixture
        .host
        .create_container(Some(&name), &spec)
        .await
        .expect("create");
    assert_eq!(created.id.len(), 64);
    let container = fixture
        .host
        .inspect_container(&name)
        .await
        .expect("inspect by name");
    assert_eq!(
        (container.id.as_str(), container.name.as_str()),
        (created.id.as_str(), name.as_str())
    );
    assert_eq!(container.state, State::Created { exit: None });
    assert_eq!(container.args, ["sleep", "1000"]);
    assert_eq!(container.hostname, created.id[..12]);
    let by_prefix = fixture
        .host
        .inspect_container(&created.id[..12])
        .await
        .expect("inspect by short id");
    assert_eq!(by_prefix.id, created.id);
    fixture.remove(&name).await;
    expect_error(fixture.host.inspect_container(&name).await, Kind::NotFound);
}

pub(crate) async fn spec_round_trips(fixture: Fixture) {
    let spec = ContainerSpec {
        entrypoint: Some(vec!["sh".into(), "-c".into()]),
        env: vec!["A=1".into(), "B=two words".into()],
        working_dir: Some("/tmp".into()),
        user: Some("1000:1000".into()),
        groups: vec!["20".into()],
        hostname: Some("web".into()),
        domainname: Some("example".into()),
        annotations: BTreeMap::from([("note".into(), "x".into())]),
        stop_signal: Some("SIGQUIT".into()),
        stop_timeout: Some(Duration::from_secs(3)),
        healthcheck: Some(Healthcheck {
            test: vec!["CMD".into(), "true".into()],
            interval: Some(Duration::from_millis(1500)),
            timeout: Some(Duration::from_secs(2)),
            start_period: Some(Duration::from_secs(4)),
            start_interval: Some(Duration::from_secs(1)),
            retries: Some(5),
        }),
        exposed_ports: ["81/tcp".parse().expect("parse the port")].into(),
        mounts: vec![Mount::Tmpfs {
            target: "/scratch".into(),
            size_bytes: Some(1 << 20),
            mode: Some(0o700),
            options: vec![],
        }],
        ports: vec![PortBinding {
            port: "80/tcp".parse().expect("parse the port"),
            host_ip: Some("127.0.0.1".parse().expect("parse the address")),
            host_ports: Some((38_080, 38_080)),
        }],
        networks: vec![EndpointSpec {
            network: "bridge".into(),
            aliases: vec!["alias".into()],
            ..EndpointSpec::default()
        }],
        dns: vec!["192.0.2.1".into()],
        dns_search: vec!["example".into()],
        dns_options: vec!["ndots:1".into()],
        extra_hosts: vec![("db".into(), "192.0.2.2".into())],
        restart: RestartPolicy::OnFailure {
            max_retries: Some(4),
        },
        read_only: true,
        init: true,
        cap_add: vec!["NET_ADMIN".into()],
        cap_drop: vec!["CHOWN".into()],
        no_new_privileges: true,
        resources: Resources {
            memory_bytes: Some(64 << 20),
            nano_cpus: Some(500_000_000),
            pids: Some(100),
            ..Resources::default()
        },
        ulimits: vec![Ulimit {
            name: "nofile".into(),
            soft: 512,
            hard: 1024,
        }],
        sysctls: BTreeMap::from([("net.ipv4.ip_unprivileged_port_start".into(), "0".into())]),
        shm_bytes: Some(1 << 20),
        ..fixture.spec(&["true"])
    };
    let name = fixture.create("c", &spec).await;
    let container = fixture
        .host
        .inspect_container(&name)
        .await
        .expect("inspect");
    assert_eq!(container.spec, spec);
    assert_eq!(container.args, ["sh", "-c", "true"]);
    assert_eq!(container.stop_signal, "SIGQUIT");
    assert!(
        container.env.contains(&"B=two words".to_string()),
        "{:?}",
        container.env
    );
    fixture.remove(&name).await;
}

pub(crate) async fn duplicate_name_conflicts(fixture: Fixture) {
    let spec = fixture.spec(&["true"]);
    let name = fixture.create("c", &spec).await;
    let message = expect_error(
        fixture.host.create_container(Some(&name), &spec).await,
        Kind::Conflict,
    );
    assert!(message.contains(&name), "{message}");
    fixture.remove(&name).await;
    let again = fixture.create("c", &spec).await;
    fixture.remove(&again).await;
}

pub(crate) async fn unknown_objects_are_not_found(fixture: Fixture) {
    let host = &fixture.host;
    let missing = fixture.name("nope");
    expect_error(host.inspect_container(&missing).await, Kind::NotFound);
    expect_error(host.start_container(&missing).await, Kind::NotFound);
    expect_error(
        host.stop_container(&missing, &StopOptions::default()).await,
        Kind::NotFound,
    );
    expect_error(host.kill_container(&missing, None).await, Kind::NotFound);
    expect_error(
        host.remove_container(&missing, RemoveOptions::default())
            .await,
        Kind::NotFound,
    );
    expect_error(
        host.wait_container(&missing, WaitFor::NotRunning).await,
        Kind::NotFound,
    );
    expect_error(host.inspect_network(&missing).await, Kind::NotFound);
    expect_error(host.remove_network(&missing).await, Kind::NotFound);
    expect_error(host.inspect_volume(&missing).await, Kind::NotFound);
    expect_error(host.remove_volume(&missing, false).await, Kind::NotFound);
    expect_error(host.inspect_image(&missing).await, Kind::NotFound);
    expect_error(host.inspect_exec(&missing).await, Kind::NotFound);
    let spec = ContainerSpec {
        image: missing.clone(),
        ..fixture.spec(&["true"])
    };
    let message = expect_error(host.create_container(None, &spec).await, Kind::NotFound);
    assert!(message.contains(&missing), "{message}");
    let spec = ContainerSpec {
        networks: vec![EndpointSpec {
            network: missing.clone(),
            ..EndpointSpec::default()
        }],
        ..fixture.spec(&["true"])
    };
    let message = match host.create_container(Some(&missing), &spec).await {
        // Docker resolves the network only when the container starts.
        Ok(_) => expect_error(host.start_container(&missing).await, Kind::NotFound),
        result => expect_error(result, Kind::NotFound),
    };
    assert!(message.contains(&missing), "{message}");
}

pub(crate) async fn a_bad_name_is_invalid(fixture: Fixture) {
    for bad in ["../x", "-rf", "a b", "a/b"] {
        let spec = fixture.spec(&["true"]);
        expect_error(
            fixture.host.create_container(Some(bad), &spec).await,
            Kind::Invalid,
        );
        let volume = VolumeSpec {
            name: bad.into(),
            ..VolumeSpec::default()
        };
        expect_error(fixture.host.create_volume(&volume).await, Kind::Invalid);
        let network = NetworkSpec {
            name: bad.into(),
            ..NetworkSpec::default()
        };
        expect_error(fixture.host.create_network(&network).await, Kind::Invalid);
    }
}

pub(crate) async fn exit_code_is_recorded(fixture: Fixture) {
    let name = fixture
        .start("c", &fixture.spec(&["sh", "-c", "exit 7"]))
        .await;
    assert_eq!(fixture.exit_code(&name).await, 7);
    let State::Exited { exit } = fixture.state(&name).await else {
        panic!("expected State::Exited");
    };
    assert_eq!(exit.code, 7);
    let started = exit.started_at.expect("started_at should be set");
    assert!(exit.finished_at >= started);
    fixture.remove(&name).await;
}

pub(crate) async fn missing_executable_fails_start(fixture: Fixture) {
    let name = fixture.create("c", &fixture.spec(&["/bin/nope"])).await;
    let message = expect_error(fixture.host.start_container(&name).await, Kind::NotFound);
    assert!(message.contains("/bin/nope"), "{message}");
    assert!(message.contains("no such file or directory"), "{message}");
    let container = fixture
        .host
        .inspect_container(&name)
        .await
        .expect("inspect");
    assert!(!container.state.is_running());
    assert_eq!(
        container
            .state
            .exit()
            .expect("a failed start should record an exit")
            .code,
        127
    );
    fixture.remove(&name).await;
}

pub(crate) async fn a_running_container_does_not_start_again(fixture: Fixture) {
    let name = fixture.start("c", &fixture.spec(&["sleep", "1000"])).await;
    assert!(fixture.state(&name).await.is_running());
    expect_error(fixture.host.start_container(&name).await, Kind::Unchanged);
    let message = expect_error(
        fixture
            .host
            .remove_container(&name, RemoveOptions::default())
            .await,
        Kind::Conflict,
    );
    assert!(message.contains("running"), "{message}");
    fixture.remove(&name).await;
}

pub(crate) async fn a_stopped_container_starts_again(fixture: Fixture) {
    let name = fixture.start("c", &fixture.spec(&["sleep", "1000"])).await;
    fixture
        .host
        .stop_container(&name, &StopOptions::with_timeout(Some(Duration::ZERO)))
        .await
        .expect("stop");
    assert_eq!(
        fixture
            .state(&name)
            .await
            .exit()
            .expect("the container should have exited")
            .code,
        137
    );
    let bad_signal = StopOptions {
        signal: Some("SIGNOSUCH".into()),
        timeout: None,
    };
    expect_error(
        fixture.host.stop_container(&name, &bad_signal).await,
        Kind::Invalid,
    );
    expect_error(
        fixture
            .host
            .stop_container(&name, &StopOptions::default())
            .await,
        Kind::Unchanged,
    );
    fixture
        .host
        .start_container(&name)
        .await
        .expect("start again");
    assert!(fixture.state(&name).await.is_running());
    let before = fixture.state(&name).await;
    fixture
        .host
        .restart_container(&name, &StopOptions::with_timeout(Some(Duration::ZERO)))
        .await
        .expect("restart");
    let after = fixture.state(&name).await;
    assert!(after.is_running());
    assert_ne!(before, after);
    fixture.remove(&name).await;
}

pub(crate) async fn kill_terminates_container(fixture: Fixture) {
    let name = fixture.start("c", &fixture.spec(&["sleep", "1000"])).await;
    expect_error(
        fixture.host.kill_container(&name, Some("SIGNOPE")).await,
        Kind::Invalid,
    );
    fixture
        .host
        .kill_container(&name, Some("KILL"))
        .await
        .expect("kill");
    assert_eq!(fixture.exit_code(&name).await, 137);
    expect_error(
        fixture.host.kill_container(&name, None).await,
        Kind::Conflict,
    );
    fixture.remove(&name).await;
}

pub(crate) async fn lists_are_filtered(fixture: Fixture) {
    let running = fixture
        .start("running", &fixture.spec(&["sleep", "1000"]))
        .await;
    let created = fixture.create("created", &fixture.spec(&["true"])).await;
    let names = |containers: Vec<crate::container::Container>| -> Vec<String> {
        containers
            .into_iter()
            .map(|container| container.name)
            .collect()
    };
    let by_label = ContainerFilter::labelled("contract", &fixture.prefix);
    let all = fixture.host.list_containers(&by_label).await.expect("list");
    assert_eq!(
        names(all),
        [created.clone(), running.clone()],
        "newest first"
    );
    let only_running = ContainerFilter {
        all: false,
        ..by_label.clone()
    };
    let found = fixture
        .host
        .list_containers(&only_running)
        .await
        .expect("list");
    assert_eq!(names(found), std::slice::from_ref(&running));
    let by_status = ContainerFilter {
        statuses: vec!["created".into()],
        ..by_label.clone()
    };
    let found = fixture
        .host
        .list_containers(&by_status)
        .await
        .expect("list");
    assert_eq!(names(found), std::slice::from_ref(&created));
    let by_name = ContainerFilter {
        names: vec![running.clone()],
        ..by_label
    };
    let found = fixture.host.list_containers(&by_name).await.expect("list");
    assert_eq!(names(found), std::slice::from_ref(&running));
    let none = ContainerFilter::labelled("contract", "nobody");
    assert!(
        fixture
            .host
            .list_containers(&none)
            .await
            .expect("list")
            .is_empty()
    );
    fixture.remove(&running).await;
    fixture.remove(&created).await;
}

pub(crate) async fn wait_returns_next_exit(fixture: Fixture) {
    let name = fixture
        .create("c", &fixture.spec(&["sh", "-c", "exit 4"]))
        .await;
    let not_running = fixture
        .host
        .wait_container(&name, WaitFor::NotRunning)
        .await;
    not_running.expect("wait for a container that is not running");
    let (host, target) = (fixture.host.clone(), name.clone());
    let wait = tokio::spawn(async move { host.wait_container(&target, WaitFor::NextExit).await });
    // The wait must be registered first, because it only reports later exits.
    tokio::time::sleep(Duration::from_millis(200)).await;
    fixture.host.start_container(&name).await.expect("start");
    let exit = wait.await.expect("task panicked").expect("wait");
    assert_eq!(exit.code, 4);
    fixture.remove(&name).await;
}

pub(crate) async fn a_paused_container_is_running(fixture: Fixture) {
    let name = fixture.start("c", &fixture.spec(&["sleep", "1000"])).await;
    fixture.host.pause_container(&name).await.expect("pause");
    let state = fixture.state(&name).await;
    assert!(
        matches!(state, State::Paused { .. }) && state.is_running(),
        "{state:?}"
    );
    expect_error(fixture.host.pause_container(&name).await, Kind::Conflict);
    fixture
        .host
        .unpause_container(&name)
        .await
        .expect("unpause");
    assert!(matches!(fixture.state(&name).await, State::Running { .. }));
    expect_error(fixture.host.unpause_container(&name).await, Kind::Conflict);
    fixture.remove(&name).await;
}

pub(crate) async fn running_container_reports_stats(fixture: Fixture) {
    let name = fixture.start("c", &fixture.spec(&["sleep", "1000"])).await;
    let first = fixture.host.stats(&name).await.expect("stats");
    let second = fixture.host.stats(&name).await.expect("stats");
    assert!(second.read_at >= first.read_at && second.cpu_ns >= first.cpu_ns);
    assert!(first.memory_bytes.is_none_or(|bytes| bytes > 0));
    assert!(first.pids.is_none_or(|pids| pids > 0));
    assert!(first.memory_limit_bytes > 0 && first.cpus > 0);
    assert!(first.host_cpu_ns > 0);
    fixture
        .host
        .kill_container(&name, None)
        .await
        .expect("kill");
    fixture
        .host
        .wait_container(&name, WaitFor::NotRunning)
        .await
        .expect("wait");
    expect_error(fixture.host.stats(&name).await, Kind::Conflict);
    fixture.remove(&name).await;
    expect_error(fixture.host.stats(&name).await, Kind::NotFound);
}

pub(crate) async fn on_failure_policy_restarts(fixture: Fixture) {
    let spec = ContainerSpec {
        restart: RestartPolicy::OnFailure {
            max_retries: Some(2),
        },
        ..fixture.spec(&["false"])
    };
    let name = fixture.start("c", &spec).await;
    assert_eq!(fixture.exit_code(&name).await, 1);
    wait_until("two restarts", || async {
        let container = fixture
            .host
            .inspect_container(&name)
            .await
            .expect("inspect");
        container.restart_count == 2 && matches!(container.state, State::Exited { .. })
    })
    .await;
    let container = fixture.host.inspect_container(&name).await;
    let restarts = container.expect("inspect").details.restarts;
    assert_eq!(
        restarts.map(|last| (last.count, last.exit_code)),
        Some((2, 1))
    );
    fixture.remove(&name).await;
}

pub(crate) async fn auto_remove_deletes_container(fixture: Fixture) {
    let spec = ContainerSpec {
        auto_remove: true,
        ..fixture.spec(&["sh", "-c", "exit 5"])
    };
    let name = fixture.create("c", &spec).await;
    let (host, target) = (fixture.host.clone(), name.clone());
    let wait = tokio::spawn(async move { host.wait_container(&target, WaitFor::Removed).await });
    tokio::time::sleep(Duration::from_millis(200)).await;
    fixture.host.start_container(&name).await.expect("start");
    assert_eq!(wait.await.expect("task panicked").expect("wait").code, 5);
    expect_error(fixture.host.inspect_container(&name).await, Kind::NotFound);
}

pub(crate) async fn health_is_probed(fixture: Fixture) {
    for (program, status) in [
        ("true", HealthStatus::Healthy),
        ("false", HealthStatus::Unhealthy),
    ] {
        let spec = ContainerSpec {
            healthcheck: Some(Healthcheck {
                test: vec!["CMD".into(), program.into()],
                interval: Some(Duration::from_millis(100)),
                retries: Some(1),
                ..Healthcheck::default()
            }),
            ..fixture.spec(&["sleep", "1000"])
        };
        let name = fixture.start(program, &spec).await;
        wait_until(status.as_str(), || async {
            let container = fixture
                .host
                .inspect_container(&name)
                .await
                .expect("inspect");
            container
                .health
                .is_some_and(|health| health.status == status)
        })
        .await;
        fixture.remove(&name).await;
    }
}

pub(crate) async fn a_container_is_renamed(fixture: Fixture) {
    let name = fixture.create("old", &fixture.spec(&["true"])).await;
    let other = fixture.create("other", &fixture.spec(&["true"])).await;
    let new = fixture.name("new");
    expect_error(
        fixture.host.rename_container(&name, &other).await,
        Kind::Conflict,
    );
    expect_error(
        fixture.host.rename_container(&name, "../x").await,
        Kind::Invalid,
    );
    fixture
        .host
        .rename_container(&name, &new)
        .await
        .expect("rename");
    expect_error(fixture.host.inspect_container(&name).await, Kind::NotFound);
    fixture.remove(&new).await;
    fixture.remove(&other).await;
}

pub(crate) async fn a_container_is_updated(fixture: Fixture) {
    let spec = ContainerSpec {
        restart: RestartPolicy::Always,
        ..fixture.spec(&["sleep", "1000"])
    };
    let name = fixture.start("c", &spec).await;
    let change = ContainerUpdate {
        resources: Resources {
            pids: Some(77),
            ..Resources::default()
        },
        restart: Some(RestartPolicy::No),
    };
    let warnings = fixture.host.update_container(&name, &change).await;
    assert_eq!(warnings.expect("update"), [""; 0]);
    let container = fixture
        .host
        .inspect_container(&name)
        .await
        .expect("inspect");
    assert_eq!(container.spec.resources.pids, Some(77));
    assert_eq!(container.spec.restart, RestartPolicy::No);
    assert_eq!(
        container.spec.command, spec.command,
        "other fields should be unchanged"
    );
    assert!(container.state.is_running());
    expect_error(
        fixture.host.update_container("no-such", &change).await,
        Kind::NotFound,
    );
    fixture.remove(&name).await;
}

pub(crate) async fn emits_lifecycle_events(fixture: Fixture) {
    let filter = EventFilter {
        subjects: vec![Subject::Container],
        labels: vec![("contract".into(), Some(fixture.prefix.clone()))],
        ..EventFilter::default()
    };
    let mut events = fixture.host.events(filter).await.expect("events");
    let name = fixture
        .start("c", &fixture.spec(&["sh", "-c", "exit 6"]))
        .await;
    fixture.exit_code(&name).await;
    fixture.remove(&name).await;
    let mut actions = Vec::new();
    while actions.last().is_none_or(|action| action != "destroy") {
        let event = events
            .next()
            .await
            .expect("the event stream ended early")
            .expect("read an event");
        assert_eq!(event.attributes["name"], name);
        if event.action == "die" {
            assert_eq!(event.attributes["exitCode"], "6");
        }
        actions.push(event.action);
    }
    assert_eq!(actions, ["create", "start", "die", "destroy"]);
}
