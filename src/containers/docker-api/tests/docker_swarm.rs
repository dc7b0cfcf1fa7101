//! Runs the real docker CLI against an in-memory cluster: `swarm`, `node`, `service`, `secret`, `config` and
//! `stack`.

use orc_host::container::Content;
use orc_host::swarm::{
    InitSpec, Membership, NodeState, ServiceMode, ServiceSpec, Services, SourceKind, TaskState,
};

use crate::tests::docker::Docker;
use crate::tests::support::Server;

async fn start_manager() -> Server {
    let server = Server::start();
    server.cluster.init(&InitSpec::default()).await.unwrap();
    server
}

#[tokio::test(flavor = "multi_thread")]
async fn swarm_init_join_and_leave() {
    let server = Server::start();
    let docker = Docker::new(&server).await;
    docker
        .assert_fails(&["node", "ls"], 1, "not a swarm manager")
        .await;
    assert!(docker.ok(&["info"]).await.contains("Swarm: inactive"));
    let init_output = docker
        .ok(&["swarm", "init", "--advertise-addr", "192.0.2.7"])
        .await;
    let cluster = server.cluster.cluster().await.unwrap();
    let line = format!(
        "docker swarm join --token {} 192.0.2.7:2377",
        cluster.worker_token
    );
    assert!(init_output.contains(&line), "{init_output}");
    docker
        .assert_fails(&["swarm", "init"], 1, "already part of a swarm")
        .await;
    let token = docker.ok(&["swarm", "join-token", "-q", "manager"]).await;
    assert_eq!(token.trim(), cluster.manager_token);
    docker
        .ok(&["swarm", "join-token", "--rotate", "worker"])
        .await;
    let rotated = server.cluster.cluster().await.unwrap();
    assert_ne!(rotated.worker_token, cluster.worker_token);
    assert_eq!(docker.ok(&["swarm", "ca"]).await, rotated.root_certificates);
    docker.ok(&["swarm", "ca", "--rotate", "-q"]).await;
    assert_ne!(
        server.cluster.cluster().await.unwrap().root_certificates,
        rotated.root_certificates
    );
    let info = docker.ok(&["info"]).await;
    for line in [
        "Swarm: active",
        "Is Manager: true",
        "Default Address Pool: 10.244.0.0/16",
        "Expiry Duration: 4 weeks",
    ] {
        assert!(info.contains(line), "{line}: {info}");
    }
    for (args, message) in [
        (&["swarm", "unlock-key"][..], "no unlock key"),
        (
            &["swarm", "unlock-key", "--rotate"],
            "autolock is not turned on",
        ),
        (&["swarm", "leave"], "--force"),
    ] {
        docker.assert_fails(args, 1, message).await;
    }
    docker.ok(&["swarm", "leave", "--force"]).await;
    docker
        .assert_fails(
            &["swarm", "join", "--token", "x", "192.0.2.9:2377"],
            1,
            "invalid join token",
        )
        .await;
    let join = ["swarm", "join", "--token", "SWMTKN-1-x", "192.0.2.9:2377"];
    assert!(docker.ok(&join).await.contains("as a worker"));
    docker
        .assert_fails(&["service", "ls"], 1, "not a swarm manager")
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn node_commands() {
    let server = start_manager().await;
    let docker = Docker::new(&server).await;
    let local_node = server.cluster.nodes().await.unwrap().remove(0).id;
    let other = server.cluster.add_node("n2", false);
    let format =
        "{{.Hostname}} {{.Self}} {{.Status}} {{.Availability}} {{.ManagerStatus}} {{.TLSStatus}}";
    assert_eq!(
        docker.ok(&["node", "ls", "--format", format]).await,
        "machine true Ready Active Leader Ready\nn2 false Ready Active  Ready\n"
    );
    for (filter, expected) in [
        ("role=worker", vec![&other]),
        ("name=mach", vec![&local_node]),
        ("membership=pending", vec![]),
    ] {
        let listed = docker.ok(&["node", "ls", "-q", "--filter", filter]).await;
        assert_eq!(listed.lines().collect::<Vec<_>>(), expected, "{filter}");
    }
    docker.ok(&["node", "promote", "n2"]).await;
    assert!(docker.ok(&["node", "ls"]).await.contains("Reachable"));
    docker.ok(&["node", "demote", "n2"]).await;
    docker
        .ok(&[
            "node",
            "update",
            "--label-add",
            "zone=a",
            "--availability",
            "drain",
            "n2",
        ])
        .await;
    let pretty = docker.ok(&["node", "inspect", "--pretty", "n2"]).await;
    let words: Vec<&str> = pretty.split_whitespace().collect();
    let pretty = words.join(" ");
    for part in [
        "- zone=a",
        "Availability: Drain",
        "Architecture: x86_64",
        "TrustRoot: root 1",
    ] {
        assert!(pretty.contains(part), "{part}: {pretty}");
    }
    docker
        .assert_fails(&["node", "rm", "n2"], 1, "is not down")
        .await;
    server.cluster.set_state("n2", NodeState::Down);
    docker.ok(&["node", "rm", "n2"]).await;
    docker
        .assert_fails(&["node", "inspect", "n2"], 1, "node n2 not found")
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn service_lifecycle() {
    let server = start_manager().await;
    let docker = Docker::new(&server).await;
    server.cluster.add_node("n2", false);
    docker
        .ok(&["network", "create", "-d", "overlay", "front"])
        .await;
    for kind in ["secret", "config"] {
        let created = docker
            .run_with_stdin(&[kind, "create", "thing", "-"], b"geheim")
            .await;
        assert_eq!(created.code, 0, "{}", created.stderr);
    }
    docker
        .ok(&[
            "service",
            "create",
            "--detach",
            "--name",
            "web",
            "--replicas",
            "3",
            "--network",
            "front",
            "--secret",
            "thing",
            "--config",
            "source=thing,target=/etc/thing",
            "-p",
            "8080:80",
            "--env",
            "A=b",
            "--constraint",
            "node.role==worker",
            "--limit-memory",
            "64m",
            "--mount",
            "type=volume,src=data,dst=/d",
            "busybox",
            "sleep",
            "1000",
        ])
        .await;
    let service = server.cluster.inspect_service("web").await.unwrap();
    assert_eq!(service.spec.mode, ServiceMode::Replicated(3));
    assert_eq!(service.spec.task.secrets[0].target, "/run/secrets/thing");
    assert_eq!(service.spec.task.configs[0].target, "/etc/thing");
    let network = server.cluster.list_networks().await.unwrap().remove(0);
    assert_eq!(service.spec.task.container.networks[0].network, network.id);
    assert_eq!(
        docker
            .ok(&[
                "service",
                "ls",
                "--format",
                "{{.Name}} {{.Mode}} {{.Replicas}} {{.Image}} {{.Ports}}"
            ])
            .await,
        "web replicated 3/3 busybox:latest *:8080->80/tcp\n"
    );
    let tasks = docker
        .ok(&[
            "service",
            "ps",
            "web",
            "--format",
            "{{.Name}} {{.Node}} {{.DesiredState}}",
        ])
        .await;
    assert_eq!(tasks.lines().count(), 3, "{tasks}");
    assert!(tasks.contains("web.1 machine Running"), "{tasks}");
    let pretty = docker.ok(&["service", "inspect", "--pretty", "web"]).await;
    for part in [
        "node.role==worker",
        "front",
        "Replicas:\t3",
        "64MiB",
        "Secrets:\n Target:\tthing",
        "PublishedPort = 8080",
    ] {
        assert!(pretty.contains(part), "{part}: {pretty}");
    }
    let logs = docker.ok(&["service", "logs", "web"]).await;
    assert!(
        logs.contains("web.1.") && logs.contains("@machine    | web-1 says hello"),
        "{logs}"
    );

    // Without `--detach`, the CLI would wait for the tasks to converge and for the monitoring period.
    docker.ok(&["service", "scale", "--detach", "web=2"]).await;
    docker
        .ok(&[
            "service",
            "update",
            "-d",
            "--env-add",
            "C=d",
            "--secret-rm",
            "thing",
            "--network-rm",
            "front",
            "--publish-rm",
            "80",
            "web",
        ])
        .await;
    let mut updated = server.cluster.inspect_service("web").await.unwrap();
    // The docker CLI sends the variables in arbitrary order.
    updated.spec.task.container.env.sort();
    assert_eq!(updated.spec.mode, ServiceMode::Replicated(2));
    assert_eq!(updated.spec.task.container.env, ["A=b", "C=d"]);
    assert!(updated.spec.task.secrets.is_empty() && updated.spec.ports.is_empty());
    assert!(updated.spec.task.container.networks.is_empty());
    docker.ok(&["service", "rollback", "-d", "web"]).await;
    let rolled_back = server.cluster.inspect_service("web").await.unwrap();
    assert_eq!(rolled_back.spec.task.container.env, ["A=b"]);
    docker
        .assert_fails(
            &["secret", "rm", "thing"],
            1,
            "in use by the following services: web",
        )
        .await;
    docker
        .assert_fails(&["network", "rm", "front"], 1, "in use")
        .await;
    docker.ok(&["service", "rm", "web"]).await;
    docker
        .assert_fails(&["service", "inspect", "web"], 1, "no such service: web")
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn scaling_preserves_the_task_spec() {
    let server = start_manager().await;
    let docker = Docker::new(&server).await;
    let mut spec = ServiceSpec {
        name: "web".into(),
        ..ServiceSpec::default()
    };
    let container = &mut spec.task.container;
    container.image = "busybox".into();
    container.shm_bytes = Some(200 << 20);
    container.resources.cpuset_cpus = Some("0".into());
    server.cluster.create_service(&spec).await.unwrap();
    docker.ok(&["service", "scale", "-d", "web=2"]).await;
    spec.mode = ServiceMode::Replicated(2);
    let mut scaled = server.cluster.inspect_service("web").await.unwrap().spec;
    // This only records how the client spelled its request.
    scaled.task.verbatim.clear();
    assert_eq!(scaled, spec);
}

#[tokio::test(flavor = "multi_thread")]
async fn cli_waits_for_convergence() {
    let server = start_manager().await;
    let docker = Docker::new(&server).await;
    let args = [
        "service",
        "create",
        "--name",
        "w",
        "--update-monitor",
        "100ms",
        "--replicas",
        "2",
        "busybox",
    ];
    let created = docker.ok(&args).await;
    assert!(created.contains("converged"), "{created}");
    docker
        .ok(&["service", "update", "--env-add", "A=b", "w"])
        .await;
    let job = docker
        .ok(&[
            "service",
            "create",
            "--name",
            "j",
            "--mode",
            "replicated-job",
            "--replicas",
            "2",
            "busybox",
        ])
        .await;
    assert!(job.contains("job complete"), "{job}");
    let replicas = docker
        .ok(&[
            "service",
            "ls",
            "--filter",
            "mode=replicated-job",
            "--format",
            "{{.Replicas}}",
        ])
        .await;
    assert!(replicas.contains("2/2 completed"), "{replicas}");
    docker
        .ok(&[
            "service",
            "create",
            "--name",
            "g",
            "--mode",
            "global",
            "--update-monitor",
            "100ms",
            "busybox",
        ])
        .await;
    let tasks = server.cluster.list_tasks().await.unwrap();
    assert!(tasks.iter().any(|task| task.state == TaskState::Complete));
}

#[tokio::test(flavor = "multi_thread")]
async fn secret_and_config_commands() {
    let server = start_manager().await;
    let docker = Docker::new(&server).await;
    for kind in ["secret", "config"] {
        let created = docker
            .run_with_stdin(&[kind, "create", "--label", "a=b", "it", "-"], b"geheim")
            .await;
        let id = created.stdout.trim().to_owned();
        assert_eq!(
            docker
                .ok(&[kind, "ls", "-q", "--filter", "label=a"])
                .await
                .trim(),
            id
        );
        assert_eq!(
            docker.ok(&[kind, "ls", "-q", "--filter", "name=x"]).await,
            ""
        );
        let inspected = docker.ok(&[kind, "inspect", "it"]).await;
        assert_eq!(
            inspected.contains("Z2VoZWlt"),
            kind == "config",
            "{inspected}"
        );
        docker.ok(&[kind, "inspect", "--pretty", &id[..8]]).await;
        let again = docker
            .run_with_stdin(&[kind, "create", "it", "-"], b"x")
            .await;
        assert!(again.stderr.contains("already exists"), "{}", again.stderr);
        docker.ok(&[kind, "rm", "it"]).await;
        assert_eq!(docker.run(&[kind, "inspect", "it"]).await.code, 1);
    }
}

const STACK: &str = r#"
services:
  web:
    image: busybox
    command: sleep 1000
    ports: ["8080:80"]
    networks: [default, back]
    secrets: [key]
    configs: [{source: conf, target: /etc/conf}]
    volumes: ["data:/d"]
    deploy: {replicas: 2, labels: {x: y}, restart_policy: {condition: on-failure}}
  db:
    image: busybox
    networks: {back: {aliases: [store]}}
    deploy: {endpoint_mode: dnsrr, update_config: {order: start-first}}
secrets: {key: {file: ./key}}
configs: {conf: {file: ./conf}}
networks: {back: {}}
volumes: {data: {}}
"#;

#[tokio::test(flavor = "multi_thread")]
async fn stack_commands() {
    let server = start_manager().await;
    let docker = Docker::new(&server).await;
    let directory = docker.config.path().to_owned();
    let file = directory.join("stack.yaml");
    for (name, text) in [("stack.yaml", STACK), ("key", "geheim"), ("conf", "plain")] {
        std::fs::write(directory.join(name), text).unwrap();
    }
    let deploy = [
        "stack",
        "deploy",
        "--detach=true",
        "-c",
        file.to_str().unwrap(),
        "demo",
    ];
    let first = docker.ok(&deploy).await;
    for created in [
        "network demo_back",
        "secret demo_key",
        "config demo_conf",
        "service demo_web",
    ] {
        assert!(first.contains(&format!("Creating {created}")), "{first}");
    }
    let again = docker.ok(&deploy).await;
    assert!(
        again.contains("Updating service demo_web") && !again.contains("Creating"),
        "{again}"
    );
    let db = server
        .cluster
        .inspect_service("demo_db")
        .await
        .unwrap()
        .spec;
    let mut aliases = db.task.container.networks[0].aliases.clone();
    // The docker CLI sends the aliases in arbitrary order.
    aliases.sort_unstable();
    assert_eq!(aliases, ["db", "store"]);
    let secrets = server
        .cluster
        .list_sources(SourceKind::Secret)
        .await
        .unwrap();
    assert_eq!(secrets[0].spec.data, Content::default());
    assert_eq!(
        docker
            .ok(&["stack", "ls", "--format", "{{.Name}} {{.Services}}"])
            .await,
        "demo 2\n"
    );
    let services = docker
        .ok(&[
            "stack",
            "services",
            "--format",
            "{{.Name}} {{.Replicas}}",
            "demo",
        ])
        .await;
    assert_eq!(services, "demo_db 1/1\ndemo_web 2/2\n");
    let tasks = docker.ok(&["stack", "ps", "-q", "demo"]).await;
    assert_eq!(tasks.lines().count(), 3, "{tasks}");

    std::fs::write(directory.join("key"), "other").unwrap();
    docker
        .assert_fails(&deploy, 1, "only updates to Labels are allowed")
        .await;
    docker.ok(&["stack", "rm", "demo"]).await;
    assert_eq!(
        docker.ok(&["stack", "ls", "--format", "{{.Name}}"]).await,
        ""
    );
    assert!(server.cluster.list_networks().await.unwrap().is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn local_and_overlay_networks() {
    let server = start_manager().await;
    let docker = Docker::new(&server).await;
    docker.ok(&["network", "create", "here"]).await;
    docker
        .ok(&[
            "network",
            "create",
            "-d",
            "overlay",
            "--attachable",
            "there",
        ])
        .await;
    let format = "{{.Name}} {{.Driver}} {{.Scope}}";
    let list = docker.ok(&["network", "ls", "--format", format]).await;
    assert!(
        list.contains("here bridge local") && list.contains("there overlay swarm"),
        "{list}"
    );
    let list = docker
        .ok(&[
            "network",
            "ls",
            "--format",
            format,
            "--filter",
            "scope=swarm",
        ])
        .await;
    assert_eq!(list, "there overlay swarm\n");
    // Local projects list only this host's networks.
    let client = server.client().await;
    let local_networks = orc_host::Networks::list_networks(&client).await.unwrap();
    assert!(
        local_networks
            .iter()
            .all(|network| network.spec.name != "there")
    );
    // An external network is looked up by name, and may be an overlay.
    let overlay = orc_host::Networks::inspect_network(&client, "there").await;
    assert_eq!(overlay.unwrap().spec.driver, "overlay");
    let create = ["network", "create", "-d", "overlay"];
    let encrypted = [&create[..], &["--opt", "encrypted", "sealed"]].concat();
    docker.ok(&encrypted).await;
    docker.ok(&["network", "rm", "sealed"]).await;
    docker
        .ok(&[&create[..], &["--internal", "vault"]].concat())
        .await;
    let internal = ["network", "inspect", "--format", "{{.Internal}}"];
    let internal = [&internal[..], &["there", "vault"]].concat();
    assert_eq!(docker.ok(&internal).await, "false\ntrue\n");
    docker.ok(&["network", "rm", "vault"]).await;
    docker.ok(&["network", "rm", "here", "there"]).await;
}
