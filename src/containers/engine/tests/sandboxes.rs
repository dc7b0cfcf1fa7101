//! Sandbox tests with real namespaces, mounts and networks.

use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::Stdio;
use std::sync::Arc;
use std::time::{Duration, Instant};

use orc_base::Kind;
use orc_engine::Engine;
use orc_host::container::sandbox::{Sandbox, SandboxSpec};
use orc_host::container::stop::StopOptions;
use orc_host::container::{ContainerSpec, NetworkMode, State};
use orc_host::network::{EndpointSpec, PortBinding};
use orc_host::{Containers as _, Sandboxes as _};
use tokio::io::AsyncReadExt;

use crate::fixture::{Fixture, exec, open_at, remove, remove_all, run, run_to_completion, shell};

/// The spec of a sandbox on the default network.
fn pod(name: &str) -> SandboxSpec {
    SandboxSpec {
        name: name.into(),
        networks: vec![EndpointSpec {
            network: "bridge".into(),
            ..EndpointSpec::default()
        }],
        ..SandboxSpec::default()
    }
}

fn port(host: u16) -> PortBinding {
    PortBinding {
        port: "80".parse().expect("parse the port"),
        host_ip: None,
        host_ports: Some((host, host)),
    }
}

/// The spec of a container that runs a shell command in `sandbox`.
fn in_sandbox(sandbox: &str, script: &str) -> ContainerSpec {
    ContainerSpec {
        sandbox: Some(sandbox.into()),
        ..shell(script)
    }
}

const SERVER: &str = "while true; do echo hello | nc -l -p 80; done";

/// Reads the response from a port inside a sandbox, retrying until a server listens.
async fn read_from_sandbox(engine: &Engine, sandbox: &str, port: u16) -> String {
    for _ in 0..200 {
        match engine
            .connect_to_sandbox(
                sandbox,
                orc_host::container::sandbox::Destination::LoopbackOrSandbox,
                port,
            )
            .await
        {
            Ok(mut connection) => {
                let mut text = String::new();
                let read = connection.read_to_string(&mut text).await;
                read.expect("read the response");
                return text;
            }
            Err(error) => assert_eq!(error.kind(), Kind::Unavailable, "{error}"),
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    panic!("timed out connecting to sandbox {sandbox}");
}

async fn read_from_host_port(port: u16) -> String {
    for _ in 0..200 {
        if let Ok(mut stream) = tokio::net::TcpStream::connect(("127.0.0.1", port)).await {
            let mut text = String::new();
            if stream.read_to_string(&mut text).await.is_ok() && !text.is_empty() {
                return text;
            }
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    panic!("timed out connecting to port {port}");
}

pub(crate) async fn containers_share_sandbox_namespaces(fixture: Arc<Fixture>) {
    let engine = fixture.open_with_image().await;
    let spec = SandboxSpec {
        hostname: "web-0".into(),
        domain: "web.shop.svc.cluster.local".into(),
        ports: vec![port(18_190)],
        dns_search: vec!["shop.svc.cluster.local".into()],
        dns_options: vec!["ndots:5".into()],
        extra_hosts: vec![("db".into(), "10.9.9.9".into())],
        sysctls: [("kernel.shmmni".to_owned(), "99".to_owned())].into(),
        shm_bytes: Some(1 << 20),
        ..pod("pod")
    };
    let sandbox = engine
        .create_sandbox(&spec)
        .await
        .expect("create the sandbox");
    let address = sandbox.endpoints[0]
        .address
        .expect("the sandbox should have an address");
    run(&engine, "server", &in_sandbox("pod", SERVER)).await;
    assert_eq!(read_from_sandbox(&engine, "pod", 80).await, "hello\n");
    assert_eq!(read_from_host_port(18_190).await, "hello\n");

    let script = "hostname; cat /etc/hostname /etc/hosts /etc/resolv.conf /proc/sys/kernel/shmmni";
    let (code, text) = run_to_completion(&engine, &in_sandbox("pod", script)).await;
    assert_eq!(code, 0, "{text}");
    let hosts_line = format!("\n{address}\tweb-0.web.shop.svc.cluster.local web-0\n");
    for line in [
        "web-0\nweb-0\n",
        "\n10.9.9.9\tdb\n",
        "\nsearch shop.svc.cluster.local\noptions ndots:5\n",
        "\n99\n",
        &hosts_line,
    ] {
        assert!(text.contains(line), "missing {line:?} in {text}");
    }
    let write = "echo mine > /dev/shm/note; nc 127.0.0.1 80";
    let (_, text) = run_to_completion(&engine, &in_sandbox("pod", write)).await;
    assert_eq!(text, "hello\n");
    let (_, text) = exec(&engine, "server", "cat /dev/shm/note; echo $HOSTNAME").await;
    assert_eq!(text, "mine\nweb-0\n");
    let joined = ContainerSpec {
        network_mode: NetworkMode::Container("server".into()),
        ..shell("cat /etc/hosts; nc 127.0.0.1 80")
    };
    let (_, text) = run_to_completion(&engine, &joined).await;
    assert!(
        text.contains(&hosts_line) && text.ends_with("hello\n"),
        "{text}"
    );

    let no_grace = StopOptions::with_timeout(Some(Duration::ZERO));
    let restarted = engine.restart_container("server", &no_grace).await;
    restarted.expect("restart the container");
    assert_eq!(read_from_host_port(18_190).await, "hello\n");
    let listed = engine.list_sandboxes().await.expect("list sandboxes");
    assert_eq!(listed, std::slice::from_ref(&sandbox));
    remove(&engine, "server").await;
    engine.remove_sandbox("pod").await.expect("remove");
    fixture.assert_clean().await;
}

pub(crate) async fn sandboxes_survive_engine_restart(fixture: Arc<Fixture>) {
    let engine = fixture.open_with_image().await;
    let spec = SandboxSpec {
        ports: vec![port(18_191)],
        ..pod("pod")
    };
    let sandbox = engine
        .create_sandbox(&spec)
        .await
        .expect("create the sandbox");
    let empty = engine
        .create_sandbox(&pod("empty"))
        .await
        .expect("create the second sandbox");
    run(&engine, "server", &in_sandbox("pod", SERVER)).await;
    drop(engine);
    tokio::time::sleep(Duration::from_millis(100)).await;

    let engine = fixture.open().await;
    let listed = engine.list_sandboxes().await.expect("list sandboxes");
    assert_eq!(listed, [empty, sandbox]);
    assert_eq!(read_from_host_port(18_191).await, "hello\n");
    let (_, text) = run_to_completion(&engine, &in_sandbox("pod", "nc 127.0.0.1 80")).await;
    assert_eq!(text, "hello\n");
    let (code, text) = run_to_completion(&engine, &in_sandbox("empty", "nslookup pod")).await;
    assert_eq!(code, 0, "{text}");
    let error = engine
        .create_sandbox(&spec)
        .await
        .expect_err("a duplicate name should be rejected");
    assert_eq!(error.kind(), Kind::Conflict);
    remove_all(&engine).await;
    fixture.assert_clean().await;
}

fn record_path(fixture: &Fixture, sandbox: &Sandbox) -> std::path::PathBuf {
    let directory = fixture.path("run/sandboxes").join(&sandbox.id);
    directory.join("sandbox.json")
}

pub(crate) async fn recovery_removes_incomplete_sandbox(fixture: Arc<Fixture>) {
    let engine = fixture.open_with_image().await;
    let incomplete = engine
        .create_sandbox(&pod("half"))
        .await
        .expect("create the sandbox");
    let complete = engine
        .create_sandbox(&pod("whole"))
        .await
        .expect("create the sandbox");
    drop(engine);
    tokio::time::sleep(Duration::from_millis(100)).await;
    std::fs::remove_file(record_path(&fixture, &incomplete)).expect("remove the sandbox record");

    let engine = fixture.open().await;
    let listed = engine.list_sandboxes().await.expect("list sandboxes");
    assert_eq!(listed, std::slice::from_ref(&complete));
    let again = engine.create_sandbox(&pod("half")).await;
    again.expect("recreate the sandbox");
    remove_all(&engine).await;
    fixture.assert_clean().await;
}

pub(crate) async fn reboot_removes_sandboxes_but_keeps_containers(fixture: Arc<Fixture>) {
    let engine = fixture.open_with_image().await;
    let sandbox = engine
        .create_sandbox(&pod("pod"))
        .await
        .expect("create the sandbox");
    run(&engine, "c", &in_sandbox("pod", "exit 4")).await;
    let exit = engine.wait_container("c", Default::default()).await;
    assert_eq!(exit.expect("wait for the container").code, 4);
    drop(engine);
    tokio::time::sleep(Duration::from_millis(100)).await;
    let path = record_path(&fixture, &sandbox);
    let text = std::fs::read_to_string(&path).expect("read or write the record");
    let boot =
        std::fs::read_to_string("/proc/sys/kernel/random/boot_id").expect("read the boot ID");
    assert!(text.contains(boot.trim()));
    // A record without the trailing checksum line is accepted unverified.
    let json = text.lines().next().unwrap_or_default();
    std::fs::write(&path, json.replace(boot.trim(), "another")).expect("read or write the record");

    let engine = fixture.open().await;
    assert!(
        engine
            .list_sandboxes()
            .await
            .expect("list sandboxes")
            .is_empty()
    );
    let container = engine
        .inspect_container("c")
        .await
        .expect("the container should survive the reboot");
    assert!(matches!(container.state, State::Exited { .. }));
    let error = engine
        .start_container("c")
        .await
        .expect_err("start should fail without the sandbox");
    assert_eq!(error.kind(), Kind::Conflict, "{error}");
    assert!(
        error.to_string().contains("sandbox no longer exists"),
        "{error}"
    );
    let again = engine.create_sandbox(&pod("pod")).await;
    again.expect("reuse the sandbox name");
    remove_all(&engine).await;
    fixture.assert_clean().await;
}

pub(crate) async fn sandbox_with_host_network(fixture: Arc<Fixture>) {
    let engine = fixture.open_with_image().await;
    let spec = SandboxSpec {
        name: "host".into(),
        hostname: "node-1".into(),
        host_network: true,
        ..SandboxSpec::default()
    };
    engine
        .create_sandbox(&spec)
        .await
        .expect("create the sandbox");
    let script = "hostname; while true; do echo hello | nc -l -p 18192; done";
    run(&engine, "server", &in_sandbox("host", script)).await;
    assert_eq!(read_from_host_port(18_192).await, "hello\n");
    assert_eq!(read_from_sandbox(&engine, "host", 18_192).await, "hello\n");
    let (_, text) = exec(&engine, "server", "hostname").await;
    assert_eq!(text, "node-1\n");
    let invalid = SandboxSpec {
        name: "bad".into(),
        sysctls: [("net.ipv4.ip_forward".to_owned(), "0".to_owned())].into(),
        ..spec
    };
    let error = engine
        .create_sandbox(&invalid)
        .await
        .expect_err("a network sysctl should be rejected with host networking");
    assert_eq!(error.kind(), Kind::Invalid, "{error}");
    remove_all(&engine).await;
    fixture.assert_clean().await;
}

/// Creates and removes sandboxes with running containers in a loop, until the process is killed.
pub(crate) fn run_crash_worker(directory: &Path, parent: &str) -> ! {
    let runtime = tokio::runtime::Runtime::new().expect("build the tokio runtime");
    runtime.block_on(async {
        let engine = open_at(directory, parent).await;
        println!("open");
        let work = |name: &'static str| {
            let engine = engine.clone();
            async move {
                loop {
                    engine.create_sandbox(&pod(name)).await.expect("create");
                    run(&engine, name, &in_sandbox(name, "sleep 1000")).await;
                    remove(&engine, name).await;
                    engine.remove_sandbox(name).await.expect("remove");
                }
            }
        };
        let ((), ()) = tokio::join!(work("one"), work("two"));
    });
    unreachable!("the crash worker loops until it is killed")
}

pub(crate) async fn killed_engine_leaves_no_partial_sandboxes(fixture: Arc<Fixture>) {
    drop(fixture.open_with_image().await);
    let (mut survivors, rounds) = (0, 16);
    for round in 0..rounds {
        tokio::time::sleep(Duration::from_millis(50)).await;
        let mut worker = fixture.crash_worker();
        let mut worker = worker
            .stdout(Stdio::piped())
            .spawn()
            .expect("spawn the crash worker");
        let mut output = BufReader::new(worker.stdout.take().expect("stdout is piped"));
        output
            .read_line(&mut String::new())
            .expect("wait for the worker to open its engine");
        std::thread::sleep(Duration::from_millis(7 * round));
        worker.kill().expect("kill the worker");
        worker.wait().expect("wait for the worker");
        let engine = fixture.open().await;
        let sandboxes = engine.list_sandboxes().await.expect("list sandboxes");
        for sandbox in &sandboxes {
            let (code, _) =
                run_to_completion(&engine, &in_sandbox(&sandbox.id, "nslookup one || true")).await;
            assert_eq!(
                code, 0,
                "round {round}: a recovered sandbox should be usable"
            );
        }
        survivors += sandboxes.len();
        remove_all(&engine).await;
        fixture.assert_clean().await;
        engine.close().await;
        assert_eq!(fixture.mount_count(), 0, "round {round}");
        assert_eq!(
            fixture.interface_count(),
            0,
            "round {round}: leaked a bridge"
        );
    }
    println!("  {survivors} sandboxes were whole in {rounds} rounds");
}

/// Prints the latency of sandbox operations and container starts. It asserts nothing about time, because the
/// host may be busy.
pub(crate) async fn print_sandbox_timings(fixture: Arc<Fixture>) {
    let engine = fixture.open_with_image().await;
    let mut steps = [const { Vec::new() }; 4];
    let no_network = ContainerSpec {
        network_mode: NetworkMode::None,
        ..shell("true")
    };
    for _ in 0..30 {
        let start_time = Instant::now();
        engine.create_sandbox(&pod("quick")).await.expect("create");
        steps[0].push(start_time.elapsed());
        for (step, spec) in [(1, &in_sandbox("quick", "true")), (2, &no_network)] {
            let created = engine.create_container(Some("c"), spec).await;
            created.expect("create");
            let start_time = Instant::now();
            engine.start_container("c").await.expect("start");
            steps[step].push(start_time.elapsed());
            remove(&engine, "c").await;
        }
        let start_time = Instant::now();
        engine.remove_sandbox("quick").await.expect("remove");
        steps[3].push(start_time.elapsed());
    }
    for (name, mut step) in ["create", "start in it", "start without network", "remove"]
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
