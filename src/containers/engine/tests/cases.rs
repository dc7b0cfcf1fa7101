//! Engine tests with real containers, and the runner that executes all cases sequentially.

use std::collections::BTreeMap;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use orc_base::Kind;
use orc_host::container::stop::StopOptions;
use orc_host::container::{
    ContainerSpec, HealthStatus, Mount, RestartPolicy, RestartTiming, State, Submounts,
};
use orc_host::image::Healthcheck;
use orc_host::stream::Begin;
use orc_host::{Containers as _, Images as _, Networks as _, Volumes as _};

use crate::cluster::node_applies_cluster_services_and_names;
use crate::fixture::{
    Fixture, exec, log, port, read_output, remove, remove_all, run as start, run_to_completion,
    shell, wait_until,
};
use crate::recovery::{
    adopted_containers_restart_after_teardown, containers_survive_engine_restart,
    damaged_record_does_not_affect_other_containers, exits_during_downtime_are_processed,
    reboot_applies_restart_policy, recovery_removes_incomplete_container,
};
use crate::sandboxes::{
    containers_share_sandbox_namespaces, killed_engine_leaves_no_partial_sandboxes,
    print_sandbox_timings, reboot_removes_sandboxes_but_keeps_containers,
    recovery_removes_incomplete_sandbox, sandbox_with_host_network,
    sandboxes_survive_engine_restart,
};

type CaseFuture = Pin<Box<dyn Future<Output = ()> + Send>>;

const CASE_TIMEOUT: Duration = Duration::from_secs(90);

macro_rules! cases {
    ($($name:ident)*) => {
        const CASES: &[(&str, fn(Arc<Fixture>) -> CaseFuture)] =
            &[$((stringify!($name), |fixture| Box::pin($name(fixture)))),*];
    };
}

cases! {
    passes_host_contract
    container_gets_hostname_env_and_user
    failed_create_and_start_leak_nothing
    volumes_are_populated_from_the_image
    nested_and_read_only_mounts_work
    containers_survive_engine_restart
    exits_during_downtime_are_processed
    recovery_removes_incomplete_container
    hanging_probe_is_killed
    followed_logs_contain_complete_lines
    concurrent_operations_leak_nothing
    restart_policy_honours_delay_and_max_attempts
    reboot_applies_restart_policy
    damaged_record_does_not_affect_other_containers
    adopted_containers_restart_after_teardown
    container_names_resolve_on_a_network
    attach_to_terminal
    image_save_and_load_round_trip
    print_container_timings
    containers_share_sandbox_namespaces
    sandboxes_survive_engine_restart
    recovery_removes_incomplete_sandbox
    killed_engine_leaves_no_partial_sandboxes
    reboot_removes_sandboxes_but_keeps_containers
    sandbox_with_host_network
    print_sandbox_timings
    node_applies_cluster_services_and_names
}

/// Runs the cases whose names contain one of `filters`, and returns the number of failures.
pub(crate) fn run(filters: &[String]) -> usize {
    let mut failed = 0;
    for (name, case) in CASES {
        if !filters.is_empty() && !filters.iter().any(|filter| name.contains(filter.as_str())) {
            continue;
        }
        let start_time = Instant::now();
        let result = std::thread::spawn(move || run_case(*case)).join();
        let verdict = if result.is_ok() { "ok" } else { "FAILED" };
        println!("case {name} ... {verdict} ({:.2?})", start_time.elapsed());
        failed += usize::from(result.is_err());
    }
    failed
}

fn run_case(case: fn(Arc<Fixture>) -> CaseFuture) {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .enable_all()
        .build()
        .expect("build the tokio runtime");
    let fixture = Arc::new(Fixture::new());
    let result = runtime.block_on(async {
        let case = tokio::spawn(case(fixture.clone()));
        let result = tokio::time::timeout(CASE_TIMEOUT, case).await;
        // Clean up with a new engine, even after a failure.
        let engine = fixture.open().await;
        remove_all(&engine).await;
        if matches!(result, Ok(Ok(()))) {
            fixture.assert_clean().await;
        }
        result
    });
    drop(runtime);
    drop(fixture);
    match result {
        Ok(Ok(())) => {}
        Ok(Err(panic)) => std::panic::resume_unwind(panic.into_panic()),
        Err(_) => panic!("timed out after {CASE_TIMEOUT:?}"),
    }
}

async fn passes_host_contract(fixture: Arc<Fixture>) {
    let engine = fixture.open_with_image().await;
    orc_host::contract::run_all(engine.clone(), crate::fixture::IMAGE).await;
    orc_host::contract::run_sandboxes(engine, crate::fixture::IMAGE).await;
}

async fn container_gets_hostname_env_and_user(fixture: Arc<Fixture>) {
    let engine = fixture.open_with_image().await;
    let spec = ContainerSpec {
        hostname: Some("web".into()),
        env: vec!["A=1".into()],
        working_dir: Some("/tmp".into()),
        user: Some("7:8".into()),
        extra_hosts: vec![("db".into(), "10.9.9.9".into())],
        ..shell(
            "hostname; echo $A $HOSTNAME; cat /etc/hosts /etc/resolv.conf; id -u; id -g; echo $PWD; cat /proc/self/limits | grep 'open files' || true; echo oops >&2",
        )
    };
    let (code, text) = run_to_completion(&engine, &spec).await;
    assert_eq!(code, 0, "{text}");
    for line in [
        "web\n",
        "1 web\n",
        "10.9.9.9\tdb\n",
        "nameserver 1",
        "\n7\n8\n/tmp\n",
        "! oops\n",
    ] {
        assert!(text.contains(line), "missing {line:?} in {text}");
    }
}

async fn failed_create_and_start_leak_nothing(fixture: Arc<Fixture>) {
    let engine = fixture.open_with_image().await;
    let program = |program: &str| ContainerSpec {
        command: Some(vec![program.into()]),
        ..shell("")
    };
    for (path, kind, code, expected) in [
        (
            "/bin/nope",
            Kind::NotFound,
            127,
            "no such file or directory",
        ),
        ("/etc/notexec", Kind::Denied, 126, "permission denied"),
    ] {
        engine
            .create_container(Some("c"), &program(path))
            .await
            .expect("create");
        let error = engine
            .start_container("c")
            .await
            .expect_err("start should fail");
        assert_eq!(error.kind(), kind, "{error}");
        assert!(
            error.to_string().contains(expected) && error.to_string().contains(path),
            "{error}"
        );
        let State::Created { exit: Some(exit) } = engine
            .inspect_container("c")
            .await
            .expect("inspect the container")
            .state
        else {
            panic!("expected State::Created with an exit status")
        };
        assert_eq!(exit.code, code);
        remove(&engine, "c").await;
    }
    let missing = ContainerSpec {
        mounts: vec![Mount::Bind {
            source: fixture.path("nope"),
            target: "/x".into(),
            read_only: false,
            propagation: None,
            create_source: false,
            submounts: Submounts::Follow,
        }],
        ..shell("true")
    };
    let error = engine
        .create_container(Some("c"), &missing)
        .await
        .expect_err("a missing bind source should be rejected");
    assert!(error.to_string().contains("nope"), "{error}");
    let unknown = ContainerSpec {
        image: "nobody/nothing:1".into(),
        ..shell("true")
    };
    let error = engine
        .create_container(Some("c"), &unknown)
        .await
        .expect_err("an unknown image should be rejected");
    assert_eq!(error.kind(), Kind::NotFound);
    let busy = ContainerSpec {
        ports: vec![port(18_181)],
        ..shell("sleep 1000")
    };
    start(&engine, "one", &busy).await;
    engine
        .create_container(Some("two"), &busy)
        .await
        .expect("create");
    let error = engine
        .start_container("two")
        .await
        .expect_err("start should fail while the port is in use");
    assert_eq!(error.kind(), Kind::Conflict, "{error}");
    assert!(error.to_string().contains("one"), "{error}");
    remove(&engine, "one").await;
    engine
        .start_container("two")
        .await
        .expect("start after the port is released");
    remove(&engine, "two").await;
    fixture.assert_clean().await;
}

fn volume(name: &str, target: &str) -> Mount {
    Mount::Volume {
        name: name.into(),
        target: target.into(),
        read_only: false,
        no_copy: false,
        subpath: None,
        labels: BTreeMap::new(),
        driver: String::new(),
        options: BTreeMap::new(),
    }
}

async fn volumes_are_populated_from_the_image(fixture: Arc<Fixture>) {
    let engine = fixture.open_with_image().await;
    let spec = ContainerSpec {
        mounts: vec![volume("data", "/srv")],
        ..shell("cat /srv/file; stat -c %u:%g /srv; echo mine > /srv/file")
    };
    let (code, text) = run_to_completion(&engine, &spec).await;
    assert_eq!((code, text.as_str()), (0, "from the image\n33:34\n"));
    let (_, text) = run_to_completion(&engine, &spec).await;
    assert!(text.starts_with("mine\n"), "{text}");
    engine
        .remove_volume("data", false)
        .await
        .expect("remove the unused volume");
}

async fn nested_and_read_only_mounts_work(fixture: Arc<Fixture>) {
    let engine = fixture.open_with_image().await;
    let source = fixture.path("source");
    std::fs::create_dir(&source).expect("create the directory");
    std::fs::write(source.join("file"), "outside\n").expect("write the file");
    let bind = |source: std::path::PathBuf, target: &str, read_only| Mount::Bind {
        source,
        target: target.into(),
        read_only,
        propagation: None,
        create_source: false,
        submounts: Submounts::Follow,
    };
    let spec = ContainerSpec {
        mounts: vec![
            bind(source.clone(), "/a/b", false),
            bind(source.join("file"), "/one", true),
            Mount::Tmpfs {
                target: "/a".into(),
                size_bytes: Some(1 << 20),
                mode: None,
                options: Vec::new(),
            },
        ],
        read_only: true,
        ..shell(
            "cat /a/b/file /one; echo x > /a/b/new; echo x > /a/t; echo x > /one; echo x > /root-file",
        )
    };
    let (_, text) = run_to_completion(&engine, &spec).await;
    assert!(text.starts_with("outside\noutside\n"), "{text}");
    assert_eq!(text.matches("Read-only file system").count(), 2, "{text}");
    assert_eq!(
        std::fs::read_to_string(source.join("new"))
            .expect("read the file that the container wrote"),
        "x\n"
    );
}

async fn hanging_probe_is_killed(fixture: Arc<Fixture>) {
    let engine = fixture.open_with_image().await;
    let spec = ContainerSpec {
        healthcheck: Some(Healthcheck {
            test: vec!["CMD-SHELL".into(), "echo probing; sleep 1000".into()],
            interval: Some(Duration::from_millis(50)),
            timeout: Some(Duration::from_millis(200)),
            retries: Some(2),
            ..Healthcheck::default()
        }),
        ..shell("sleep 1000")
    };
    start(&engine, "sick", &spec).await;
    wait_until(&engine, "sick", |container| {
        container
            .health
            .as_ref()
            .is_some_and(|health| health.status == HealthStatus::Unhealthy)
    })
    .await;
    let health = engine
        .inspect_container("sick")
        .await
        .expect("inspect the container")
        .health;
    let probe = health
        .expect("health status should be set")
        .log
        .pop()
        .expect("the health log should have an entry");
    assert_eq!(probe.exit_code, -1);
    assert_eq!(
        probe.output,
        "Health check exceeded timeout (200ms): probing\n"
    );
    let top = engine.top("sick").await.expect("top");
    let probes = top
        .processes
        .iter()
        .filter(|row| row[7].contains("probing"));
    assert!(probes.count() <= 1, "{top:?}");
}

async fn followed_logs_contain_complete_lines(fixture: Arc<Fixture>) {
    use futures_util::StreamExt;
    let engine = fixture.open_with_image().await;
    let script = "printf begun; for i in 1 2 3; do echo $i >&2; done; while [ ! -e /go ]; do sleep 0.02; done; echo ' and ended'; echo last";
    start(&engine, "writer", &shell(script)).await;
    while !log(&engine, "writer").await.contains("! 3\n") {
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    let options = orc_host::stream::LogOptions {
        follow: true,
        tail: Some(2),
        ..Default::default()
    };
    let lines = engine.logs("writer", &options).await.expect("logs");
    exec(&engine, "writer", "echo > /go").await;
    let texts: Vec<String> = lines
        .map(|script| String::from_utf8_lossy(&script.expect("read a log line").bytes).into_owned())
        .collect()
        .await;
    assert_eq!(texts, ["2\n", "3\n", "begun and ended\n", "last\n"]);
    let since = engine
        .inspect_container("writer")
        .await
        .expect("inspect the container")
        .created;
    let options = orc_host::stream::LogOptions {
        since: Some(since.plus(Duration::from_secs(3600))),
        ..Default::default()
    };
    assert_eq!(
        engine
            .logs("writer", &options)
            .await
            .expect("logs")
            .count()
            .await,
        0
    );
}

async fn concurrent_operations_leak_nothing(fixture: Arc<Fixture>) {
    let engine = fixture.open_with_image().await;
    for round in 0..5 {
        let creations = (0..8).map(|_| {
            let engine = engine.clone();
            tokio::spawn(async move {
                let spec = shell("sleep 1000");
                engine.create_container(Some("one"), &spec).await
            })
        });
        let created = futures_util::future::join_all(creations).await;
        let (succeeded, rejected): (Vec<_>, Vec<_>) = created
            .into_iter()
            .map(|succeeded| succeeded.expect("task panicked"))
            .partition(Result::is_ok);
        assert_eq!(succeeded.len(), 1, "round {round}");
        assert!(rejected.iter().all(|succeeded| {
            succeeded
                .as_ref()
                .is_err_and(|error| error.kind() == Kind::Conflict)
        }));
        let operations = (0..12).map(|index| {
            let engine = engine.clone();
            tokio::spawn(async move {
                let no_grace = &StopOptions::with_timeout(Some(Duration::ZERO));
                // An operation that loses a race may fail, but nothing may hang or leak.
                let _ = match index % 4 {
                    0 => engine.start_container("one").await,
                    1 => engine.stop_container("one", no_grace).await,
                    2 => engine.restart_container("one", no_grace).await,
                    _ => engine.kill_container("one", None).await,
                };
            })
        });
        futures_util::future::join_all(operations).await;
        remove(&engine, "one").await;
        fixture.assert_clean().await;
    }
}

async fn restart_policy_honours_delay_and_max_attempts(fixture: Arc<Fixture>) {
    let engine = fixture.open_with_image().await;
    let spec = ContainerSpec {
        restart: RestartPolicy::Always,
        restart_pace: RestartTiming {
            delay: Some(Duration::from_millis(250)),
            window: Some(Duration::from_secs(60)),
            max_attempts: Some(2),
        },
        ..shell("echo run; exit 3")
    };
    let start_time = Instant::now();
    start(&engine, "tries", &spec).await;
    wait_until(&engine, "tries", |container| {
        matches!(container.state, State::Exited { .. })
    })
    .await;
    let elapsed = start_time.elapsed();
    assert!(elapsed >= Duration::from_millis(500), "{elapsed:?}");
    assert_eq!(log(&engine, "tries").await, "run\nrun\nrun\n");
    let container = engine.inspect_container("tries").await.expect("inspect");
    assert_eq!(container.restart_count, 2);
    assert_eq!(container.spec.restart_pace, spec.restart_pace);
    remove_all(&engine).await;
}

async fn container_names_resolve_on_a_network(fixture: Arc<Fixture>) {
    let engine = fixture.open_with_image().await;
    let network = orc_host::network::NetworkSpec {
        name: "front".into(),
        ..Default::default()
    };
    engine
        .create_network(&network)
        .await
        .expect("create the network");
    let with_alias = |alias: &str, spec: ContainerSpec| ContainerSpec {
        networks: vec![orc_host::network::EndpointSpec {
            network: "front".into(),
            aliases: vec![alias.into()],
            ..Default::default()
        }],
        ..spec
    };
    start(
        &engine,
        "server",
        &with_alias(
            "web",
            shell("while true; do echo hello | nc -l -p 80; done"),
        ),
    )
    .await;
    start(
        &engine,
        "client",
        &with_alias("client-1", shell("sleep 1000")),
    )
    .await;
    let line = "for i in 1 2 3 4 5 6 7 8 9; do nc web 80 && exit 0; sleep 0.1; done; exit 1";
    let (code, text) = exec(&engine, "client", line).await;
    assert_eq!((code, text.trim_end()), (Some(0), "hello"));
    let (code, text) = exec(&engine, "client", "nslookup server").await;
    assert_eq!(code, Some(0), "{text}");
    remove_all(&engine).await;
    engine
        .remove_network("front")
        .await
        .expect("remove the unused network");
    // Bridges are deleted asynchronously, so wait for that before the engine is dropped.
    engine.close().await;
    assert_eq!(fixture.interface_count(), 0, "leaked a bridge");
}

async fn attach_to_terminal(fixture: Arc<Fixture>) {
    use tokio::io::AsyncWriteExt;
    let engine = fixture.open_with_image().await;
    let spec = ContainerSpec {
        tty: true,
        open_stdin: true,
        stdin_once: true,
        ..shell("read line; stty size; echo got $line; exit 3")
    };
    engine
        .create_container(Some("tty"), &spec)
        .await
        .expect("create");
    let mut attached = engine
        .attach_container("tty", Begin::Now)
        .await
        .expect("attach");
    engine.start_container("tty").await.expect("start");
    let size = orc_host::stream::TerminalSize {
        rows: 30,
        columns: 100,
    };
    engine.resize_container("tty", size).await.expect("resize");
    let mut input = attached.input.take().expect("stdin should be attached");
    input.write_all(b"hello\n").await.expect("write to stdin");
    let text = read_output(attached).await;
    assert!(
        text.contains("30 100\r\n") && text.contains("got hello\r\n"),
        "{text:?}"
    );
    let exit = engine
        .wait_container("tty", Default::default())
        .await
        .expect("wait");
    assert_eq!(exit.code, 3);
}

async fn image_save_and_load_round_trip(fixture: Arc<Fixture>) {
    let engine = fixture.open_with_image().await;
    let id = engine
        .inspect_image(crate::fixture::IMAGE)
        .await
        .expect("inspect the image")
        .id;
    start(&engine, "user", &shell("sleep 1000")).await;
    let error = engine
        .remove_image(crate::fixture::IMAGE, false)
        .await
        .expect_err("an image in use should not be removed");
    assert_eq!(error.kind(), Kind::Conflict, "{error}");
    assert!(error.to_string().contains("container"), "{error}");
    let saved = engine
        .save_images(&[crate::fixture::IMAGE.into()])
        .await
        .expect("save");
    remove(&engine, "user").await;
    use futures_util::StreamExt;
    let saved: Vec<_> = saved.collect().await;
    engine
        .remove_image(crate::fixture::IMAGE, false)
        .await
        .expect("remove the unused image");
    engine
        .inspect_image(&id)
        .await
        .expect_err("the image should have been removed");
    let mut lines = engine
        .load_images(Box::pin(futures_util::stream::iter(saved)))
        .await
        .expect("load");
    let mut last = None;
    while let Some(line) = lines.next().await {
        last = Some(line.expect("read a log line"));
    }
    assert_eq!(last.and_then(|line| line.image), Some(id));
    let (code, _) = run_to_completion(&engine, &shell("true")).await;
    assert_eq!(code, 0);
}

/// Prints the latency of each lifecycle step. It asserts nothing about time, because the host may be busy.
async fn print_container_timings(fixture: Arc<Fixture>) {
    let engine = fixture.open_with_image().await;
    let spec = ContainerSpec {
        command: Some(vec!["true".into()]),
        ..shell("")
    };
    let mut steps = [const { Vec::new() }; 5];
    for _ in 0..30 {
        let start_time = Instant::now();
        engine
            .create_container(Some("quick"), &spec)
            .await
            .expect("create");
        let created = start_time.elapsed();
        engine.start_container("quick").await.expect("start");
        let started = start_time.elapsed();
        engine
            .wait_container("quick", Default::default())
            .await
            .expect("wait");
        let exited = start_time.elapsed();
        remove(&engine, "quick").await;
        let removed = start_time.elapsed();
        for (step, elapsed) in steps.iter_mut().zip([
            created,
            started - created,
            exited - started,
            removed - exited,
            removed,
        ]) {
            step.push(elapsed);
        }
    }
    for (name, mut step) in ["create", "start", "wait", "remove", "all"]
        .iter()
        .zip(steps)
    {
        step.sort();
        println!(
            "  {name}: median {:?}, best {:?}",
            step[step.len() / 2],
            step[0]
        );
    }
}
