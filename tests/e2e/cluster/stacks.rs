//! Tests Compose files on a cluster: `orc stack`, `docker stack` and `orc up --cluster`.

use crate::e2e::cluster::CLUSTER;
use crate::e2e::examples::example_steps;
use crate::support::cluster::{BUSYBOX, Cluster};
use crate::support::lab::{Lab, wait_until};

/// The examples that `make slow` runs on a cluster as well as on a host.
pub(crate) const EXAMPLES_ON_BOTH: &str =
    "networks hooks overrides sidecar provider health secrets scale rolling contexts watch";

/// A wrapper that adds `--cluster` to the commands that may create or remove a project. Other commands detect
/// that the project is on the cluster.
const CLUSTER_WRAPPER: &str = r#"#!/bin/sh
case " $* " in
  *" compose run "*) shift 2; set -- compose run --cluster "$@" ;;
  *" up "* | *" watch "* | *" down "*) set -- "$@" --cluster ;;
esac
exec "$ORC" "$@"
"#;

/// Commands containing these strings are skipped. They inspect the containers, volumes, images or addresses
/// of a single host, or expect Ctrl-C to stop the project, which it does not on a cluster.
const SINGLE_HOST_ONLY: [&str; 11] = [
    "Ctrl-C has stopped them",
    "fd17:30:7::10",
    "ping -6",
    "orc inspect",
    "orc ps",
    "orc volume",
    "orc image",
    "orc save",
    "orc builder",
    "ip route",
    "grep -c 172.30.7.10",
];

/// A service with a task on both workers.
const WATCH_COMPOSE: &str = "
services:
  web:
    build: .
    init: true
    command: sh -c 'cp /settings /read-at-start; exec sleep 1000'
    deploy: { mode: global, placement: { constraints: [node.role==worker] } }
    develop:
      watch:
        - { action: sync, path: page, target: /page, initial_sync: true }
        - { action: sync+restart, path: settings, target: /settings }
        - { action: rebuild, path: Dockerfile }
";

/// Runs an example on the cluster, and compares what it prints with its `expect.txt`.
fn check_example(cluster: &Cluster, name: &str) {
    let host = cluster.host();
    let mut bash = host.command(["orc", "lab", "exec", "n1", "--", "bash"]);
    let mut shell = orc_transcript::Shell::new(&mut bash, &host.path().join("on-cluster"));
    shell.replay(&format!("$ SOURCE='{}'", crate::REPOSITORY));
    shell.replay("$ export ORC=$(command -v orc) PATH=$PWD:$PATH");
    let mut steps = example_steps(name);
    steps.retain(|step| {
        !SINGLE_HOST_ONLY
            .iter()
            .any(|text| step.command.contains(text))
    });
    shell.run(&steps);
}

/// The examples publish the same ports, so they run sequentially. `make soak` runs all of them.
#[test]
#[ignore = "slow: `make slow` runs it"]
fn examples_do_the_same_on_a_cluster() {
    let cluster = CLUSTER.get();
    let directory = cluster.host().path().join("on-cluster");
    std::fs::create_dir(&directory).expect("create the directory");
    cluster.write_file("on-cluster/orc", CLUSTER_WRAPPER);
    cluster.sh("chmod +x on-cluster/orc").ok();
    let mut names = EXAMPLES_ON_BOTH.to_owned();
    if std::env::var_os("EXAMPLES").is_some_and(|value| value == "all") {
        cluster.import_as("n1", "redis", "example/redis:7");
        cluster.import_as("n1", "python", "example/python:bookworm");
        names += " ipv6 profiles hello monitoring counter volumes visits limits migrate reuse workers flask-dev";
    }
    for name in names.split(' ') {
        check_example(&cluster, name);
    }
}

/// Sync, restart and rebuild actions reach the tasks on all nodes, and a new task receives the files synced
/// before it started.
#[test]
fn compose_watch_reaches_all_nodes() {
    let cluster = CLUSTER.get();
    let sh = |script: &str| cluster.sh(&format!("mkdir -p watched; cd watched; {script}"));
    sh(&format!(
        "printf 'FROM {BUSYBOX}\\nENV BUILD=one\\n' >Dockerfile; echo old >page; echo old >settings"
    ))
    .ok();
    cluster.write_file("watched/compose.yaml", WATCH_COMPOSE);
    let watcher = sh("timeout 200 orc compose watch --cluster >../watched.log 2>&1 & echo $!").ok();
    let ids =
        "docker inspect -f {{.Status.ContainerStatus.ContainerID}} $(orc compose ps -q --cluster)";
    let wait_for_output = |script: &str, expected: &str| {
        wait_until(&format!("`{script}` says {expected} everywhere"), || {
            let output = sh(&format!(
                "for id in $({ids}); do docker exec $id {script}; done"
            ));
            (output.stdout == format!("{expected}\n").repeat(2)).then_some(())
        });
    };
    wait_for_output("cat /page", "old");
    sh("echo new >page; echo new >settings").ok();
    wait_for_output("cat /page", "new");
    wait_for_output("cat /read-at-start", "new");
    sh("sed -i s/one/two/ Dockerfile").ok();
    wait_for_output("sh -c 'echo $BUILD'", "two");
    wait_for_output("cat /page", "new");
    sh(&format!(
        "kill {}; orc down --cluster --rmi local",
        watcher.trim()
    ))
    .ok();
}

/// Deploys a stack with each CLI and checks that both report it identically.
#[test]
fn stack_deploy_list_and_remove() {
    let cluster = CLUSTER.get();
    let file = format!(
        "services:\n  web:\n    image: {BUSYBOX}\n    command: httpd -f -h /run/secrets\n    secrets: [word]\n    \
         deploy:\n      replicas: 2\n  ask:\n    image: {BUSYBOX}\n    command: sh -c 'until wget -qO- http://web/word; do sleep 0.2; done; sleep 1000'\n\
         secrets:\n  word:\n    file: ./stack-word\n"
    );
    cluster.write_file("stack.yaml", &format!("version: \"3.8\"\n{file}"));
    cluster.write_file("stack-word", "swordfish\n");
    for cli in ["docker", "orc"] {
        let name = format!("stack-{cli}");
        let line = |line: &str| cluster.run_line(&format!("{cli} stack {line}"));
        line(&format!("deploy -c stack.yaml {name}")).ok();
        let services = format!("stack services {name} --format {{{{.Name}}}}:{{{{.Replicas}}}}");
        wait_until("all tasks are running", || {
            let output = cluster.run_line(&format!("{cli} {services}")).ok();
            (output == format!("{name}_ask:1/1\n{name}_web:2/2\n")).then_some(())
        });
        for line in [
            services,
            format!("stack ps {name} --format {{{{.Name}}}}:{{{{.Node}}}}"),
            format!("stack services -q {name}"),
        ] {
            let [docker, orc] =
                ["docker", "orc"].map(|cli| cluster.run_line(&format!("{cli} {line}")).ok());
            assert_eq!(docker, orc, "docker and orc differ for {line}");
        }
        let all = line("ls --format {{.Name}}:{{.Services}}").ok();
        assert!(all.contains(&format!("{name}:2\n")), "{all}");
        wait_until("one service reaches the other", || {
            let logs = format!("{cli} service logs --raw {name}_ask");
            (cluster.run_line(&logs).ok().lines().last() == Some("swordfish")).then_some(())
        });
        line(&format!("rm {name}")).ok();
        assert!(!line("ls").ok().contains(&name));
        let error = cluster
            .run_line(&format!("orc stack ps {name}"))
            .expect_failure();
        assert!(error.contains("nothing found in stack"), "{error}");
    }
}

/// The Docker API has no service fields for these settings, so `docker` sends the service back without them.
#[test]
fn docker_service_scale_keeps_compose_settings() {
    let cluster = CLUSTER.get();
    let sh = |script: &str| cluster.sh(&format!("mkdir -p scaled; cd scaled; {script}"));
    sh("true").ok();
    let file = format!(
        "services:\n  app:\n    image: {BUSYBOX}\n    init: true\n    command: sleep 1000\n    \
         shm_size: 200m\n    cpuset: '0'\n    devices: ['/dev/zero:/dev/mine']\n"
    );
    cluster.write_file("scaled/compose.yaml", &file);
    sh("orc up -d --wait --cluster").ok();
    let ids = "docker inspect -f {{.Status.ContainerStatus.ContainerID}} $(docker service ps -q scaled_app)";
    let first = sh(ids).ok();
    sh("docker service scale -d scaled_app=2").ok();
    let check = "df -k /dev/shm | grep -o 204800 | head -n 1; grep Cpus_allowed_list /proc/self/status; ls /dev/mine";
    wait_until("both tasks have the settings", || {
        let output = sh(&format!(
            "for id in $({ids}); do docker exec $id sh -c '{check}'; done"
        ));
        (output.stdout == "204800\nCpus_allowed_list:\t0\n/dev/mine\n".repeat(2)).then_some(())
    });
    assert!(
        sh(ids).ok().contains(&first),
        "the first task should not be replaced"
    );
    sh("orc down --cluster").ok();
}

/// `orc apply` on a host that is not in a cluster creates a single-node cluster.
#[test]
fn apply_creates_single_node_cluster() {
    let lab = Lab::with_busybox("apply");
    let pod = format!(
        "apiVersion: v1\nkind: Pod\nmetadata: {{name: one}}\nspec:\n  restartPolicy: Never\n  containers:\n  \
         - {{name: one, image: \"{BUSYBOX}\", command: [echo, hello]}}\n"
    );
    std::fs::write(lab.path().join("pod.yaml"), pod).expect("write pod.yaml");
    let applied = lab.orc_line("apply -f pod.yaml");
    assert!(applied.stderr.contains("No cluster found"), "{applied}");
    assert!(applied.ok().contains("pod/one created"));
    wait_until("the pod has logged its output", || {
        (lab.orc_line("kube logs one").stdout == "hello\n").then_some(())
    });
    assert_eq!(lab.docker("node ls --format {{.Self}}").ok(), "true\n");
    lab.orc_line("swarm leave --force").ok();
}
