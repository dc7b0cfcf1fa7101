//! Tests reaching pods from other pods, nodes and outside the cluster: by pod IP, Service, DNS name, node
//! port and host port.

use std::collections::BTreeMap;

use crate::e2e::cluster::CLUSTER;
use crate::e2e::cluster::pods::TestNamespace;
use crate::support::lab::wait_until;

/// A web server DaemonSet and the Services in front of it.
const WEB: &str = include_str!("network.yaml");

/// Defines the shell function `ask HOST PORT`, which prints the responding node and the client address it
/// saw, e.g. `n3 10.244.1.2`.
const REQUEST_FUNCTION: &str =
    r#"ask() { printf 'GET /cgi-bin/who HTTP/1.0\r\n\r\n' | nc -w 5 $1 $2 2>&1 | tail -n 1; }"#;

/// Counts the responses from each node.
fn count_by_node(responses: &str) -> BTreeMap<&str, usize> {
    let mut counts = BTreeMap::new();
    for line in responses.lines() {
        let (node, _) = line.split_once(' ').unwrap_or((line, ""));
        *counts.entry(node).or_default() += 1;
    }
    counts
}

#[test]
fn pods_and_services_are_reachable() {
    let cluster = CLUSTER.get();
    let namespace = TestNamespace::new(&cluster, "pods-network", WEB);
    namespace.kubectl("rollout status daemonset/web --timeout=60s");
    let all = "{range .items[*]}{.spec.nodeName} {.metadata.name} {.status.podIP} {.status.hostIP}{'\\n'}{end}";
    let all = [
        "kubectl",
        "-n",
        namespace.name,
        "get",
        "pods",
        "-l",
        "app=web",
        "-o",
    ]
    .into_iter()
    .map(str::to_owned)
    .chain([format!("jsonpath={}", all.replace('\'', "\""))]);
    let all = cluster.run_on("n1", all).ok();
    let pods: Vec<Vec<&str>> = all.lines().map(|line| line.split(' ').collect()).collect();
    assert_eq!(pods.len(), 5, "{all}");
    let client = pods.iter().find(|pod| pod[0] == "n4").unwrap();
    let run_in_client =
        |script: &str| namespace.exec(client[1], &format!("{REQUEST_FUNCTION}; {script}"));

    // Pod-to-pod traffic is not NATed.
    let addresses: Vec<&str> = pods.iter().map(|pod| pod[2]).collect();
    let found = run_in_client(&format!(
        "for ip in {}; do ask $ip 8080; done",
        addresses.join(" ")
    ));
    let expected: String = pods
        .iter()
        .map(|pod| format!("{} {}\n", pod[0], client[2]))
        .collect();
    assert_eq!(found, expected);

    // Services balance round-robin, also through an alias. The rotation restarts whenever another test
    // changes a Service, so retry.
    for name in ["web", "alias"] {
        wait_until("requests are spread evenly over the nodes", || {
            let found = run_in_client(&format!("for i in 1 2 3 4 5; do ask {name} 80; done"));
            count_by_node(&found).values().eq([&1; 5]).then_some(())
        });
    }
    // Session affinity and local traffic policy. Each Service has its own EndpointSlices, which reach the
    // nodes at different times.
    wait_until(
        "session affinity sends all requests to one endpoint",
        || {
            let found = run_in_client("for i in 1 2 3 4 5; do ask sticky 80; done");
            (found.starts_with('n') && count_by_node(&found).len() == 1).then_some(())
        },
    );
    wait_until("session affinity expires", || {
        let found = run_in_client("ask brief 80; ask brief 80; sleep 2; ask brief 80");
        let nodes = Vec::from_iter(found.lines().filter(|line| line.starts_with('n')));
        matches!(nodes[..], [a, b, c] if a == b && b != c).then_some(())
    });
    wait_until("all requests reach the node-local endpoint", || {
        let found = run_in_client("for i in 1 2 3; do ask local 80; done");
        (count_by_node(&found) == [("n4", 3)].into()).then_some(())
    });

    // Headless Services resolve to all pod addresses.
    for name in ["peers", "host.peers"] {
        let count =
            format!("nslookup {name}.pods-network.svc.cluster.local | grep -c 'Address: 10'");
        wait_until("the name resolves to all five addresses", || {
            (run_in_client(&format!("{count}; true")) == "5\n").then_some(())
        });
    }

    // A connection with no backend is rejected immediately instead of timing out.
    let found = run_in_client("ask web 81; ask idle 80");
    assert_eq!(found.matches("refused").count(), 2, "{found}");

    // Every node serves the node port. With a local traffic policy it uses only its own pods and preserves
    // the client address.
    let port =
        |service: &str| namespace.field(&format!("service/{service}"), ".spec.ports[0].nodePort");
    let (cluster_port, local_port) = (port("web"), port("local"));
    let url = |ip: &str, port: &str| format!("http://{ip}:{port}/cgi-bin/who");
    let get = |ip: &str, port: &str| cluster.host().http(&url(ip, port)).stdout;
    for pod in &pods {
        wait_until("an endpoint on another node responds", || {
            let found = get(pod[3], &cluster_port);
            (found.starts_with('n') && !found.starts_with(pod[0])).then_some(())
        });
        let response = wait_until("the node port responds", || {
            Some(get(pod[3], &local_port)).filter(|found| !found.is_empty())
        });
        assert!(
            response.starts_with(&format!("{} 172.", pod[0])),
            "{response}"
        );
    }
    // Node ports also work on a node's loopback address.
    cluster
        .run_on(
            "n2",
            ["curl", "-sS", "-m", "5", &url("127.0.0.1", &cluster_port)],
        )
        .ok();

    // A pod that no longer matches the selector stops receiving traffic. Its replacement must not start.
    namespace.kubectl("delete daemonset web --cascade=orphan");
    namespace.kubectl(&format!("label pod {} app-", client[1]));
    wait_until("the relabelled pod receives no traffic", || {
        let found = run_in_client("for i in 1 2 3 4 5; do ask web 80; done");
        (!count_by_node(&found).contains_key("n4")).then_some(())
    });

    // A recreated Service has a new cluster IP under the same name.
    let before = namespace.field("service/web", ".spec.clusterIP");
    namespace.kubectl("delete service web");
    namespace.apply(WEB);
    assert_ne!(namespace.field("service/web", ".spec.clusterIP"), before);
    wait_until("the Service responds at its new address", || {
        run_in_client("ask web 80").starts_with('n').then_some(())
    });
}

#[test]
fn node_port_does_not_shadow_host_listener() {
    let cluster = CLUSTER.get();
    // A host process already listens on the node port, as `sshd` might.
    let args = [
        "lab",
        "exec",
        "n2",
        "--",
        "python3",
        "-m",
        "http.server",
        "30922",
    ];
    let mut server = cluster.host().spawn(["orc"].into_iter().chain(args));
    let address = |node: &str| {
        let path = "jsonpath={.status.addresses[0].address}";
        cluster.kubectl(&format!("get node {node} -o {path}")).ok()
    };
    let get = |node: &str, port: u16| {
        let url = format!("http://{}:{port}/", address(node));
        cluster
            .host()
            .exec(["curl", "-sS", "--max-time", "5", &url])
    };
    wait_until("the host process is listening", || {
        (get("n2", 30922).code == 0).then_some(())
    });
    let namespace = TestNamespace::new(
        &cluster,
        "pods-ports",
        "
apiVersion: v1
kind: Pod
metadata: { name: web, labels: { app: web } }
spec:
  terminationGracePeriodSeconds: 0
  nodeName: n3
  containers:
  - name: web
    image: example/busybox:1
    command: [sh, -c, 'echo pod > /index.html; httpd -f -p 8080 -h /']
    ports: [{ containerPort: 8080, hostPort: 30923 }]
    readinessProbe: { tcpSocket: { port: 8080 }, periodSeconds: 1 }
---
apiVersion: v1
kind: Pod
metadata: { name: host }
spec:
  terminationGracePeriodSeconds: 0
  nodeName: n3
  hostNetwork: true
  containers:
  - name: web
    image: example/busybox:1
    command: [sh, -c, 'hostname > /index.html; httpd -f -p 30924 -h /']
    readinessProbe: { tcpSocket: { port: 30924 }, periodSeconds: 1 }
---
apiVersion: v1
kind: Service
metadata: { name: web }
spec: { type: NodePort, selector: { app: web }, ports: [{ port: 80, targetPort: 8080, nodePort: 30922 }] }
",
    );
    namespace.kubectl("wait --for=condition=Ready --timeout=60s pod --all");
    wait_until("the Service responds on n1", || {
        (get("n1", 30922).stdout == "pod\n").then_some(())
    });
    assert!(get("n2", 30922).ok().contains("Directory listing"));
    let events = "get events -n default --field-selector reason=NodePortTaken -o jsonpath={.items[*].message}";
    let events = wait_until("an event is recorded", || {
        Some(cluster.kubectl(events).ok()).filter(|events| !events.is_empty())
    });
    assert!(
        events.contains("port 30922/tcp") && events.contains("`python3`"),
        "{events}"
    );
    // `hostPort` and `hostNetwork`.
    assert_eq!(get("n3", 30923).ok(), "pod\n");
    assert_eq!(get("n3", 30924).ok(), "n3\n");
    assert_eq!(namespace.field("pod/host", ".status.podIP"), address("n3"));
    // `lab exec` forwards this signal.
    cluster
        .host()
        .exec(["sh", "-c", &format!("kill {}", server.id())])
        .ok();
    let _ = server.wait();
    wait_until("the Service takes over the released port", || {
        (get("n2", 30922).stdout == "pod\n").then_some(())
    });
}
