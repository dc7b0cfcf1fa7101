//! Tests `orc lab`, which simulates several nodes on one host: creation, fault injection, reboots and
//! removal.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use crate::support::cluster::Cluster;
use crate::support::lab::{Lab, wait_until};
use crate::support::leaks::Snapshot;

/// Returns a host with a running daemon, and a snapshot taken before any lab exists.
fn start_host(test: &str) -> (Lab, Snapshot) {
    let host = Lab::new(test);
    host.orc_line("ps").ok();
    let before = host.snapshot();
    (host, before)
}

/// Starts a web server on a lab node that serves the node's host name, with `--restart always`.
fn serve(host: &Lab, node: &str) {
    let archive = Path::new(env!("CARGO_MANIFEST_DIR")).join("target/images/busybox.tar");
    let archive = archive.display().to_string();
    let exec = ["lab", "exec", node, "--", "orc"];
    host.orc(
        exec.into_iter()
            .chain(["import", &archive, "example/busybox:1"]),
    )
    .ok();
    let run = "run -d --name web --restart always --network host example/busybox:1 httpd -f -p 80 -h /etc";
    host.orc(exec.into_iter().chain(run.split(' '))).ok();
}

fn status(host: &Lab, node: &str) -> String {
    let rows = host
        .orc(["lab", "ls", "--format", "{{.Node}} {{.Status}}"])
        .ok();
    let row = rows
        .lines()
        .find_map(|row| row.strip_prefix(&format!("{node} ")));
    row.unwrap_or_default().to_owned()
}

const KIND_CONFIG: &str = "\
kind: Cluster
apiVersion: kind.x-k8s.io/v1alpha4
name: shop
nodes:
- role: worker
- role: control-plane
  extraPortMappings:
  - containerPort: 80
    hostPort: 8080
    listenAddress: 127.0.0.1
";

#[test]
fn nodes_behave_like_separate_hosts() {
    let (host, before) = start_host("lab-machines");
    let help = host.orc_line("lab").ok();
    assert!(help.contains("orc lab create"), "{help}");
    let file = host.path().join("kind.yaml");
    std::fs::write(&file, KIND_CONFIG).expect("write the kind config");
    host.orc_line("lab create --no-cluster --config kind.yaml")
        .ok();
    let rows = host
        .orc([
            "lab",
            "ls",
            "--format",
            "{{.Node}} {{.Role}} {{.Status}} {{.Ports}}",
        ])
        .ok();
    assert_eq!(
        rows,
        "n1 manager running 127.0.0.1:8080->80/tcp\nn2 worker running \n"
    );

    let hostname = host.orc_line("lab exec n2 -- hostname").ok();
    assert_eq!(hostname, "n2\n");
    let exited = host.orc(["lab", "exec", "shop/n2", "--", "sh", "-c", "pwd; exit 7"]);
    assert_eq!(
        (exited.code, exited.stdout),
        (7, format!("{}\n", host.path().display()))
    );
    let missing = host.orc_line("lab exec n2 -- no-such-program");
    assert_eq!(missing.code, 127);
    assert!(missing.expect_failure().contains("no-such-program"));
    // Each node has its own boot ID and its own containers.
    let first = host
        .orc_line("lab exec n1 -- cat /proc/sys/kernel/random/boot_id")
        .ok();
    let other = host
        .orc_line("lab exec n2 -- cat /proc/sys/kernel/random/boot_id")
        .ok();
    assert_ne!(first, other);

    serve(&host, "n1");
    assert_eq!(
        host.http("http://127.0.0.1:8080/hostname").ok().trim(),
        "n1"
    );
    assert_eq!(
        host.http("http://localhost:8080/hostname").ok().trim(),
        "n1"
    );
    assert_eq!(
        host.orc_line("lab exec n2 -- curl -sS http://n1/hostname")
            .ok()
            .trim(),
        "n1"
    );
    assert_eq!(
        host.orc_line("lab exec n1 -- docker ps -q")
            .ok()
            .lines()
            .count(),
        1
    );
    assert_eq!(host.orc_line("lab exec n2 -- docker ps -q").ok(), "");
    assert_eq!(host.orc_line("ps -q").ok(), "");

    let error = host
        .orc_line("lab create shop --no-cluster")
        .expect_failure();
    assert!(error.contains("orc lab rm shop"), "{error}");
    std::fs::write(&file, KIND_CONFIG.replace("shop", "other")).expect("write the kind config");
    let error = host
        .orc_line("lab create --no-cluster --config kind.yaml")
        .expect_failure();
    assert!(
        error.contains("8080/tcp on 127.0.0.1 is already published by lab `shop`"),
        "{error}"
    );

    host.orc_line("lab rm").ok();
    std::fs::remove_file(file).expect("remove the kind config");
    before.assert_no_leaks(&host);
}

#[test]
fn partition_pause_and_kill_nodes() {
    let (host, before) = start_host("lab-cuts");
    host.orc_line("lab create --no-cluster --managers 1 --workers 2")
        .ok();
    serve(&host, "n1");
    let n1 = host.orc(["lab", "ls", "--format", "{{.Address}}"]).ok();
    let n1 = n1
        .lines()
        .next()
        .expect("the node has no address")
        .to_owned();
    let reachable_from = |node: &str| {
        let args = [
            "lab",
            "exec",
            node,
            "--",
            "curl",
            "-sS",
            "-m",
            "1",
            "http://n1/hostname",
        ];
        host.orc(args).stdout.trim() == "n1"
    };
    let reachable_from_host = || host.http(&format!("http://{n1}/hostname")).stdout.trim() == "n1";
    assert!(reachable_from("n2") && reachable_from("n3") && reachable_from_host());

    host.orc_line("lab partition n1,n3").ok();
    assert!(!reachable_from("n2") && reachable_from("n3") && reachable_from_host());
    assert_eq!(status(&host, "n2"), "running, partitioned from n1, n3");
    host.orc_line("lab heal").ok();
    host.orc_line("lab partition --one-way n2 n1").ok();
    assert!(!reachable_from("n2") && reachable_from("n3"));

    host.orc_line("lab pause n1").ok();
    assert_eq!(status(&host, "n1"), "paused, partitioned from n2");
    assert!(!reachable_from("n3"));
    assert!(
        host.orc_line("lab exec n1 -- true")
            .expect_failure()
            .contains("orc lab unpause n1")
    );
    host.orc_line("lab unpause").ok();
    assert!(reachable_from("n3"));

    // Killing a node keeps its files but not its processes. A partition persists across the restart.
    let boot = host
        .orc_line("lab exec n1 -- cat /proc/sys/kernel/random/boot_id")
        .ok();
    host.orc_line("lab pause n1").ok();
    assert_eq!(host.orc_line("lab kill n1").ok(), "n1\n");
    assert_eq!(status(&host, "n1"), "off, partitioned from n2");
    assert!(
        host.orc_line("lab exec n1 -- true")
            .expect_failure()
            .contains("orc lab start n1")
    );
    assert_eq!(host.orc_line("lab start").ok(), "n1\n");
    assert_ne!(
        host.orc_line("lab exec n1 -- cat /proc/sys/kernel/random/boot_id")
            .ok(),
        boot
    );
    wait_until("the container runs again", || {
        reachable_from("n3").then_some(())
    });
    assert!(!reachable_from("n2") && reachable_from_host());
    host.orc_line("lab heal n1").ok();
    assert!(reachable_from("n2"));

    // A node restarts its daemon after a kill, and its containers keep running.
    let pid = host.orc_line("lab exec n1 -- cat /orc/run/orc.lock").ok();
    host.orc(["lab", "exec", "n1", "--", "kill", "-9", pid.trim()])
        .ok();
    let new = wait_until("a new daemon is running", || {
        let new = host.orc_line("lab exec n1 -- cat /orc/run/orc.lock").ok();
        (new != pid && !new.trim().is_empty()).then_some(new)
    });
    assert!(reachable_from("n2"), "{new}");
    let uptime = host
        .orc_line("lab exec n1 -- docker ps --format {{.Status}}")
        .ok();
    assert!(uptime.starts_with("Up"), "{uptime}");

    // A node dies although one of its containers is frozen.
    host.script("orc lab exec n1 -- sh -c 'orc pause $(orc ps -q)'");
    host.orc_line("lab kill n1").ok();
    host.orc_line("lab start n1").ok();

    host.orc_line("lab kill n2").ok();
    host.orc_line("lab pause n3").ok();
    host.orc_line("lab rm").ok();
    before.assert_no_leaks(&host);
}

#[test]
fn partially_created_labs_are_removed() {
    let (host, before) = start_host("lab-half");
    for milliseconds in [5, 20, 40, 60, 90, 130, 180] {
        let create = ["orc", "lab", "create", "--no-cluster", "--managers", "2"];
        let mut create = host.spawn(create);
        std::thread::sleep(Duration::from_millis(milliseconds));
        create.kill().expect("kill `orc lab create`");
        create.wait().expect("wait for `orc lab create`");
        host.orc_line("lab ls").ok();
        host.orc_line("lab rm --all").ok();
        before.assert_no_leaks(&host);
    }
    // A timed kill rarely lands between creating these directories and writing the lab's record.
    for directory in [
        host.data_root().join("labs"),
        host.data_root().join("labs/lab"),
        host.run_root().join("labs"),
    ] {
        std::fs::create_dir_all(directory).expect("create the directory");
        host.orc_line("lab rm --all").ok();
        before.assert_no_leaks(&host);
    }
    // On Ctrl-C, `lab create` cleans up by itself.
    let mut create = host.spawn(["orc", "lab", "create", "--no-cluster", "--managers", "3"]);
    std::thread::sleep(Duration::from_millis(40));
    let pid = create.id().to_string();
    Command::new("kill")
        .args(["-INT", &pid])
        .status()
        .expect("run kill");
    create.wait().expect("wait for `orc lab create`");
    before.assert_no_leaks(&host);
}

/// Simulates a host reboot by removing the labs' processes, namespaces, bridges and run directory.
fn reboot(host: &Lab) {
    let groups = host.cgroups();
    let groups = groups
        .iter()
        .filter(|path| path.components().any(|part| part.as_os_str() == "labs"));
    for group in groups {
        let pids = std::fs::read_to_string(group.join("cgroup.procs")).unwrap_or_default();
        for pid in pids.lines() {
            let _ = Command::new("kill").args(["-9", pid]).status();
        }
    }
    let run = host.run_root().join("labs");
    wait_until("all nodes are stopped", || {
        let remaining = host.cgroups();
        let mut remaining = remaining.iter().filter(|path| path.ends_with("machine"));
        remaining.next().is_none().then_some(())
    });
    for lab in std::fs::read_dir(&run).into_iter().flatten().flatten() {
        for pinned in std::fs::read_dir(lab.path().join("ns"))
            .into_iter()
            .flatten()
            .flatten()
            .filter(|entry| entry.file_name() != "orc_forwarding")
        {
            host.exec(["umount", &pinned.path().display().to_string()])
                .ok();
        }
    }
    std::fs::remove_dir_all(run).expect("remove the run root");
    host.sh(
        host.path(),
        "for link in $(ip -o link show type bridge | grep lab_ | cut -d: -f2); do ip link delete $link; done
         for table in $(nft list tables | grep lab_ | sed 's/table //; s/ /+/'); do
            nft delete table $(echo $table | tr + ' ')
         done",
    )
    .ok();
}

#[test]
fn lab_survives_host_reboot() {
    let (host, before) = start_host("lab-reboot");
    host.orc_line("lab create --no-cluster --managers 1 --workers 1")
        .ok();
    serve(&host, "n2");
    let address = |host: &Lab| host.orc(["lab", "ls", "--format", "{{.Address}}"]).ok();
    let addresses = address(&host);
    reboot(&host);
    assert_eq!(status(&host, "n1"), "off");
    assert_eq!(host.orc_line("lab start").ok(), "n1\nn2\n");
    assert_eq!(address(&host), addresses);
    let curl = [
        "lab",
        "exec",
        "n1",
        "--",
        "curl",
        "-sS",
        "-m",
        "1",
        "http://n2/hostname",
    ];
    wait_until("the container runs again", || {
        (host.orc(curl).stdout.trim() == "n2").then_some(())
    });
    reboot(&host);
    host.orc_line("lab rm").ok();
    before.assert_no_leaks(&host);
}

/// A kind configuration creates a cluster with the same nodes, and its port mappings reach the cluster's
/// services.
#[test]
fn kind_config_creates_cluster() {
    let host = Lab::new("lab-kind");
    std::fs::write(host.path().join("kind.yaml"), KIND_CONFIG).expect("write the kind config");
    host.orc_line("lab create --config kind.yaml").ok();
    let nodes = host.orc_line("lab exec n1 -- kubectl get nodes -o name");
    assert_eq!(nodes.ok(), "node/n1\nnode/n2\n");
    let archive = Path::new(env!("CARGO_MANIFEST_DIR")).join("target/images/busybox.tar");
    let import = format!("lab exec n2 -- orc import {} web:1", archive.display());
    host.orc_line(&import).ok();
    // The task runs on the worker, while the host port is mapped to the manager.
    let create = "docker service create -q -p 80:80 --constraint node.role==worker web:1 httpd -f -h /var/www";
    host.orc_line(&format!("lab exec n1 -- {create}")).ok();
    let page = host.http("http://127.0.0.1:8080/").ok();
    assert_eq!(page, "<h1>Hello from orc</h1>\n");
}

/// Most cluster tests depend on this.
#[test]
fn default_lab_forms_a_working_cluster() {
    let cluster = Cluster::new("lab-cluster", 3, 2);
    let ready = |cluster: &Cluster, via: &str| {
        let args = ["kubectl", "get", "nodes", "--no-headers"];
        let nodes = cluster.run_on(via, args).stdout;
        let ready = nodes.lines().filter(|line| line.contains(" Ready "));
        ready.count()
    };
    // The API is reachable from a manager, from a worker and from the host.
    assert_eq!((ready(&cluster, "n1"), ready(&cluster, "n5")), (5, 5));
    let config = cluster.host().orc_line("lab kubeconfig").ok();
    cluster.write_file("kubeconfig", &config);
    let args = [
        "kubectl",
        "--kubeconfig",
        "kubeconfig",
        "get",
        "nodes",
        "-o",
        "name",
    ];
    assert_eq!(cluster.host().exec(args).ok().lines().count(), 5);
    assert_eq!(
        cluster.run_line("docker node ls -q").ok().lines().count(),
        5
    );
    assert_eq!(cluster.run_on("n2", ["docker", "images", "-q"]).ok(), "");

    // The cluster tolerates losing one of three managers, which rejoins when it is started again.
    cluster.host().orc_line("lab kill n1").ok();
    wait_until("the node is reported as not ready", || {
        (ready(&cluster, "n5") == 4).then_some(())
    });
    cluster
        .run_on("n2", ["kubectl", "create", "namespace", "after"])
        .ok();
    cluster.host().orc_line("lab start").ok();
    wait_until("the node is ready again", || {
        (ready(&cluster, "n1") == 5).then_some(())
    });
    cluster.kubectl("get namespace after").ok();

    // Kill and restart all nodes at once.
    cluster.host().orc_line("lab kill n1,n2,n3,n4,n5").ok();
    cluster.host().orc_line("lab start").ok();
    wait_until("all nodes are ready again", || {
        (ready(&cluster, "n3") == 5).then_some(())
    });
    cluster.kubectl("get namespace after").ok();
}
