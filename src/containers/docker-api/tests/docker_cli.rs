//! Runs the real docker CLI against the server, for the features that the fake host supports.

use std::path::Path;
use std::time::Duration;

use orc_host::Containers as _;
use orc_host::container::{ContainerFilter, NetworkMode};

use crate::tests::docker::{COMMAND_TIMEOUT, Docker, decode_output};
use crate::tests::support::Server;

#[tokio::test(flavor = "multi_thread")]
async fn system_commands() {
    let server = Server::start();
    let docker = Docker::new(&server).await;
    assert!(docker.ok(&["version"]).await.contains("Server: orc"));
    assert!(
        docker
            .ok(&["info"])
            .await
            .contains("Storage Driver: overlayfs")
    );
    assert!(docker.ok(&["images"]).await.contains("busybox"));
    assert!(docker.ok(&["network", "ls"]).await.contains("bridge"));
    assert!(docker.ok(&["system", "df"]).await.contains("Local Volumes"));
    docker
        .assert_fails(&["node", "ls"], 1, "not a swarm manager")
        .await;
    docker
        .assert_fails(&["ps", "--filter", "x=y"], 1, "invalid filter 'x'")
        .await;
    docker
        .assert_fails(&["search", "x"], 1, "endpoint is not supported by orc")
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn run_and_update() {
    let server = Server::start();
    let docker = Docker::new(&server).await;
    assert_eq!(docker.ok(&["run", "busybox", "echo", "hi"]).await, "hi\n");
    let both = docker
        .run(&[
            "run",
            "busybox",
            "sh",
            "-c",
            "echo out; echo err >&2; exit 7",
        ])
        .await;
    assert_eq!(
        (both.code, both.stdout.as_str(), both.stderr.as_str()),
        (7, "out\n", "err\n")
    );
    assert_eq!(
        docker
            .run_with_stdin(&["run", "-i", "busybox", "cat"], b"a\0b")
            .await
            .stdout,
        "a\0b"
    );
    docker
        .assert_fails(
            &["run", "busybox", "/bin/nope"],
            127,
            "no such file or directory",
        )
        .await;
    docker
        .assert_fails(
            &["run", "--storage-opt", "size=1G", "busybox", "true"],
            125,
            "HostConfig.StorageOpt",
        )
        .await;
    docker
        .assert_fails(&["run", "nope:1", "true"], 125, "manifest unknown")
        .await;
    let weight_args = [
        "run",
        "--name",
        "w",
        "--blkio-weight",
        "10",
        "busybox",
        "true",
    ];
    let output = docker.run(&weight_args).await;
    assert_eq!((output.code, output.stderr.as_str()), (0, ""));
    let changed = docker
        .run(&["update", "--pids-limit", "7", "--restart", "always", "w"])
        .await;
    assert_eq!((changed.code, changed.stdout.as_str()), (0, "w\n"));
    let spec = server.host.inspect_container("w").await.unwrap().spec;
    assert_eq!(spec.resources.block_io.weight, Some(10));
    assert_eq!(spec.resources.pids, Some(7));
    assert_eq!(spec.restart, orc_host::container::RestartPolicy::Always);
    server.host.add_remote_image("there:1", Default::default());
    assert_eq!(
        docker.ok(&["run", "there:1", "echo", "pulled"]).await,
        "pulled\n"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn container_lifecycle() {
    let server = Server::start();
    let docker = Docker::new(&server).await;
    let script = "echo one; echo two; sleep 1000";
    docker
        .ok(&[
            "run", "-d", "--name", "web", "-p", "8080:80", "busybox", "sh", "-c", script,
        ])
        .await;
    let ps = docker
        .ok(&["ps", "--format", "{{.Names}} {{.Ports}} {{.State}}"])
        .await;
    assert_eq!(ps, "web 0.0.0.0:8080->80/tcp running\n");
    assert_eq!(
        docker.ok(&["port", "web"]).await,
        "80/tcp -> 0.0.0.0:8080\n"
    );
    assert_eq!(docker.ok(&["logs", "--tail", "1", "web"]).await, "two\n");
    let stamped = docker.ok(&["logs", "-t", "web"]).await;
    assert!(
        stamped
            .lines()
            .all(|line| line.len() > 30 && line[..4].parse::<u32>().is_ok()),
        "{stamped}"
    );
    assert_eq!(docker.ok(&["exec", "web", "echo", "hey"]).await, "hey\n");
    assert_eq!(
        docker
            .run(&["exec", "web", "sh", "-c", "exit 3"])
            .await
            .code,
        3
    );
    assert_eq!(docker.run(&["exec", "web", "/bin/nope"]).await.code, 127);
    assert!(docker.ok(&["top", "web"]).await.contains("PID"));
    let format = "{{.State.Status}} {{.HostConfig.NetworkMode}} {{.Config.Image}} {{.NetworkSettings.Networks.bridge.IPAddress}}";
    let inspected = docker.ok(&["inspect", "-f", format, "web"]).await;
    assert!(
        inspected.starts_with("running bridge busybox 172."),
        "{inspected}"
    );
    docker.ok(&["pause", "web"]).await;
    assert!(docker.ok(&["ps"]).await.contains("(Paused)"));
    docker.ok(&["unpause", "web"]).await;
    docker.ok(&["restart", "-t", "0", "web"]).await;
    let follow = docker.command(&["logs", "-f", "web"]).spawn().unwrap();
    docker.ok(&["stop", "-t", "0", "web"]).await;
    let followed = tokio::time::timeout(COMMAND_TIMEOUT, follow.wait_with_output()).await;
    assert!(
        decode_output(
            &followed
                .expect("timed out waiting for `docker logs -f` to exit")
                .unwrap()
        )
        .stdout
        .starts_with("one\ntwo\n")
    );
    // Stopping a stopped container succeeds, but killing it fails.
    docker.ok(&["stop", "web"]).await;
    docker
        .assert_fails(&["kill", "web"], 1, "is not running")
        .await;
    assert_eq!(docker.ok(&["wait", "web"]).await, "137\n");
    docker.ok(&["rename", "web", "old"]).await;
    docker.ok(&["rm", "old"]).await;
    docker.assert_fails(&["inspect", "old"], 1, "No such").await;
    assert!(
        server
            .host
            .list_containers(&ContainerFilter::everything())
            .await
            .unwrap()
            .is_empty()
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn create_flags_reach_the_spec() {
    let server = Server::start();
    let docker = Docker::new(&server).await;
    docker
        .ok(&["network", "create", "--subnet", "10.9.0.0/24", "front"])
        .await;
    docker
        .ok(&[
            "create",
            "--name",
            "web",
            "--network",
            "front",
            "--network-alias",
            "w",
            "--ip",
            "10.9.0.7",
            "-v",
            "/srv:/s:ro",
            "-v",
            "data:/d",
            "-v",
            "/anon",
            "--tmpfs",
            "/t:size=1m",
            "--mount",
            "type=bind,src=/etc,dst=/e,readonly",
            "-e",
            "A=b",
            "-l",
            "x=y",
            "-u",
            "1:2",
            "-w",
            "/w",
            "-h",
            "name",
            "--entrypoint",
            "sh",
            "--restart",
            "on-failure:3",
            "-m",
            "64m",
            "--cpus",
            "1.5",
            "--pids-limit",
            "9",
            "--cap-add",
            "NET_ADMIN",
            "--cap-drop",
            "ALL",
            "--read-only",
            "--init",
            "--security-opt",
            "no-new-privileges",
            "--ulimit",
            "nofile=5:6",
            "--sysctl",
            "net.core.somaxconn=9",
            "--add-host",
            "db:192.0.2.1",
            "--dns",
            "192.0.2.2",
            "--health-cmd",
            "true",
            "--health-interval",
            "3s",
            "--stop-signal",
            "SIGINT",
            "--stop-timeout",
            "4",
            "--shm-size",
            "1m",
            "--device",
            "/dev/null:/dev/x:r",
            "busybox",
            "-c",
            "true",
        ])
        .await;
    let spec = server.host.inspect_container("web").await.unwrap().spec;
    assert_eq!(spec.network_mode, NetworkMode::Networks);
    assert_eq!(spec.networks[0].aliases, ["w"]);
    assert_eq!(spec.networks[0].ipv4, Some("10.9.0.7".parse().unwrap()));
    let mut targets: Vec<_> = spec.mounts.iter().map(|mount| mount.target()).collect();
    // The docker CLI sends the `-v` mounts in arbitrary order.
    targets[..2].sort_unstable();
    assert_eq!(targets, ["/d", "/s", "/e", "/t"]);
    assert_eq!(spec.anonymous_volumes, ["/anon".to_owned()].into());
    assert_eq!(spec.entrypoint.unwrap(), ["sh"]);
    assert_eq!(spec.command.unwrap(), ["-c", "true"]);
    assert_eq!(spec.resources.nano_cpus, Some(1_500_000_000));
    assert_eq!(
        (spec.resources.memory_bytes, spec.resources.pids),
        (Some(64 << 20), Some(9))
    );
    assert!(spec.read_only && spec.init && spec.no_new_privileges);
    assert_eq!(
        spec.healthcheck.unwrap().interval,
        Some(Duration::from_secs(3))
    );
    assert_eq!(spec.stop_timeout, Some(Duration::from_secs(4)));
    assert_eq!(
        (spec.devices[0].target.as_str(), spec.ulimits[0].hard),
        ("/dev/x", 6)
    );
    assert_eq!(spec.extra_hosts, [("db".into(), "192.0.2.1".into())]);
}

#[tokio::test(flavor = "multi_thread")]
async fn volume_network_and_image_commands() {
    let server = Server::start();
    let docker = Docker::new(&server).await;
    docker.ok(&["volume", "create", "data"]).await;
    assert!(
        docker
            .ok(&["volume", "inspect", "data"])
            .await
            .contains("\"Scope\": \"local\"")
    );
    docker.ok(&["network", "create", "front"]).await;
    docker
        .ok(&[
            "run", "-d", "--name", "web", "-v", "data:/d", "busybox", "sleep", "9",
        ])
        .await;
    docker
        .ok(&["network", "connect", "--alias", "w", "front", "web"])
        .await;
    assert!(
        docker
            .ok(&["network", "inspect", "front"])
            .await
            .contains("\"Name\": \"web\"")
    );
    docker
        .assert_fails(&["network", "rm", "front"], 1, "is used by container web")
        .await;
    docker.ok(&["network", "disconnect", "front", "web"]).await;
    docker
        .assert_fails(&["volume", "rm", "data"], 1, "is used by container web")
        .await;
    docker.assert_fails(&["rm", "web"], 1, "is running").await;
    docker.ok(&["rm", "-f", "web"]).await;
    docker.ok(&["volume", "rm", "data"]).await;
    docker.ok(&["network", "rm", "front"]).await;

    docker.ok(&["tag", "busybox", "other:1"]).await;
    assert!(
        docker
            .ok(&["rmi", "other:1"])
            .await
            .contains("Untagged: other:1")
    );
    docker.ok(&["history", "busybox"]).await;
    let tar = docker.config.path().join("image.tar");
    docker.ok(&["save", "-o", path_str(&tar), "busybox"]).await;
    assert_eq!(
        docker.ok(&["load", "-i", path_str(&tar)]).await,
        "Loaded image: busybox:latest\n"
    );
    let imported = docker
        .run_with_stdin(&["import", "-", "made:1"], b"a tar")
        .await;
    assert!(
        imported.stdout.starts_with("sha256:"),
        "{}",
        imported.stderr
    );
    docker
        .assert_fails(&["pull", "nope:1"], 1, "manifest unknown")
        .await;
    assert!(
        docker
            .ok(&["events", "--since", "1h", "--until", "4102444800"])
            .await
            .contains("container start")
    );
    assert!(
        docker
            .ok(&["system", "prune", "-f", "--volumes"])
            .await
            .contains("Total reclaimed space")
    );
}

fn path_str(path: &Path) -> &str {
    path.to_str().unwrap()
}
