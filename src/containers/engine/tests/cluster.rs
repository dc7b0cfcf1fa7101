//! Tests a node's cluster network configuration with real bridges and firewall rules.

use std::net::{Ipv4Addr, SocketAddrV4};
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use orc_base::Kind;
use orc_host::container::sandbox::SandboxSpec;
use orc_host::network::cluster::{
    ClusterNetwork, EndpointName, Member, NameTarget, POD_NETWORK, Segment, ServiceName,
    ServicePort,
};
use orc_host::network::{EndpointSpec, Protocol};
use orc_host::{Networks as _, Sandboxes as _};

use crate::fixture::{Fixture, remove_all, run, run_to_completion, shell};

const NODE: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 1);
const SERVICE: Ipv4Addr = Ipv4Addr::new(10, 96, 0, 7);

/// Adds an interface with the node's address, and a default route, to this network namespace.
fn add_uplink() {
    for line in [
        "link add wire0 mtu 1400 type veth peer name wire1",
        "address add 192.0.2.1/24 dev wire0",
        "link set wire0 up",
        "link set wire1 up",
        "route add default via 192.0.2.9",
    ] {
        let result = Command::new("ip").args(line.split(' ')).status();
        assert!(result.is_ok_and(|status| status.success()), "ip {line}");
    }
}

fn remove_uplink() {
    let result = Command::new("ip")
        .args(["link", "delete", "wire0"])
        .status();
    assert!(result.is_ok_and(|status| status.success()));
}

/// A two-node cluster with the service `web` in the namespace `shop`.
fn cluster(pods: &str, endpoints: &[Ipv4Addr]) -> ClusterNetwork {
    let subnet = |text: &str| text.parse().expect("parse the subnet");
    ClusterNetwork {
        policies: Default::default(),
        pods: subnet("10.244.0.0/16"),
        local_node: Member {
            address: NODE,
            pods: subnet(pods),
            key: None,
        },
        peers: vec![Member {
            address: Ipv4Addr::new(192, 0, 2, 2),
            pods: subnet("10.244.9.0/24"),
            key: None,
        }],
        data_port: None,
        encrypted: false,
        ipv6: None,
        services: vec![ServicePort {
            addresses: vec![SERVICE],
            port: 80,
            protocol: Protocol::Tcp,
            node_port: Some(30_080),
            loopback: false,
            relays_ipv6: false,
            endpoints: endpoints
                .iter()
                .map(|address| SocketAddrV4::new(*address, 8080))
                .collect(),
            session_affinity: false,
            affinity_seconds: None,
            clients: Default::default(),
        }],
        domain: "cluster.local".into(),
        names: vec![ServiceName {
            namespace: "shop".into(),
            name: "web".into(),
            target: NameTarget::Addresses(vec![SERVICE]),
            ports: Vec::new(),
            hosts: endpoints
                .iter()
                .map(|address| EndpointName {
                    address: *address,
                    name: None,
                })
                .collect(),
        }],
        segments: Vec::new(),
    }
}

fn pod(name: &str) -> SandboxSpec {
    SandboxSpec {
        name: name.into(),
        networks: vec![EndpointSpec {
            network: POD_NETWORK.into(),
            ..EndpointSpec::default()
        }],
        dns_search: vec!["shop.svc.cluster.local".into()],
        dns_options: vec!["ndots:5".into()],
        ..SandboxSpec::default()
    }
}

/// Connects to the service by name from the pod `client`, and returns the output.
async fn query_service(engine: &orc_engine::Engine, client: &str) -> String {
    let script = "for i in 1 2 3 4 5 6 7 8 9; do nc web 80 && exit 0; sleep 0.1; done; exit 1";
    let spec = orc_host::container::ContainerSpec {
        sandbox: Some(client.into()),
        ..shell(script)
    };
    run_to_completion(engine, &spec).await.1
}

/// Segment rules must apply to a new pod before the cluster configuration lists its address.
async fn check_new_pod_is_isolated_immediately(engine: &orc_engine::Engine, server: Ipv4Addr) {
    let mut network = cluster("10.244.1.0/24", &[server]);
    network.segments.push(Segment {
        name: "back".into(),
        pods: vec![server],
        ..Segment::default()
    });
    engine
        .set_cluster_network(Some(network))
        .await
        .expect("engine call failed");
    for (name, segment, internal, target, is_reachable) in [
        ("friend", "back", false, server, true),
        ("stranger", "front", false, server, false),
        ("free", "front", false, NODE, true),
        ("locked", "vault", true, NODE, false),
    ] {
        let spec = SandboxSpec {
            segments: [(segment.to_owned(), internal)].into(),
            ..pod(name)
        };
        engine
            .create_sandbox(&spec)
            .await
            .expect("create the sandbox");
        let probe = orc_host::container::ContainerSpec {
            sandbox: Some(name.into()),
            ..shell(&format!("nc -w 1 {target} 9"))
        };
        let (_, text) = run_to_completion(engine, &probe).await;
        assert_eq!(text.contains("refused"), is_reachable, "{name}: {text}");
    }
}

pub(crate) async fn node_applies_cluster_services_and_names(fixture: Arc<Fixture>) {
    add_uplink();
    let engine = fixture.open_with_image().await;
    let apply = |network| engine.set_cluster_network(Some(network));
    apply(cluster("10.244.1.0/24", &[]))
        .await
        .expect("apply the cluster network");
    let network = engine
        .inspect_network(POD_NETWORK)
        .await
        .expect("engine call failed");
    let options = &network.spec.options;
    assert_eq!(options["com.docker.network.driver.mtu"], "1350");
    let error = engine.remove_network(POD_NETWORK).await;
    assert_eq!(
        error
            .expect_err("the pod network should not be removable")
            .kind(),
        Kind::Conflict
    );

    let server = engine
        .create_sandbox(&pod("server"))
        .await
        .expect("engine call failed");
    let address = server.endpoints[0]
        .address
        .expect("the sandbox should have an address");
    assert!(address.octets().starts_with(&[10, 244, 1]), "{address}");
    engine
        .create_sandbox(&pod("client"))
        .await
        .expect("engine call failed");
    let serve = orc_host::container::ContainerSpec {
        sandbox: Some("server".into()),
        ..shell("while true; do echo hello | nc -l -p 8080; done")
    };
    run(&engine, "server", &serve).await;
    assert!(query_service(&engine, "client").await.contains("refused"));
    apply(cluster("10.244.1.0/24", &[address]))
        .await
        .expect("add a service endpoint");
    assert_eq!(query_service(&engine, "client").await, "hello\n");

    check_new_pod_is_isolated_immediately(&engine, address).await;

    // The next daemon restores the configuration by itself.
    drop(engine);
    tokio::time::sleep(Duration::from_millis(100)).await;
    let engine = fixture.open().await;
    assert_eq!(query_service(&engine, "client").await, "hello\n");
    let lookup = orc_host::container::ContainerSpec {
        sandbox: Some("client".into()),
        ..shell("nslookup web; nslookup tasks.web.shop.svc.cluster.local; nc shop_web 80")
    };
    let (_, text) = run_to_completion(&engine, &lookup).await;
    let found = |address: Ipv4Addr| text.contains(&format!("Address: {address}\n"));
    assert!(found(address) && found(SERVICE), "{text}");
    assert!(text.ends_with("hello\n"), "{text}");

    let apply = |network| engine.set_cluster_network(network);
    let moved = Some(cluster("10.244.2.0/24", &[]));
    let error = apply(moved.clone())
        .await
        .expect_err("the change should be rejected while pods exist");
    assert_eq!(error.kind(), Kind::Conflict, "{error}");
    let error = apply(None)
        .await
        .expect_err("the change should be rejected while pods exist");
    assert_eq!(error.kind(), Kind::Conflict, "{error}");
    remove_all(&engine).await;
    apply(moved).await.expect("change the pod subnet");
    let network = engine
        .inspect_network(POD_NETWORK)
        .await
        .expect("engine call failed");
    assert_eq!(
        network.spec.ipam[0].subnet.as_deref(),
        Some("10.244.2.0/24")
    );
    apply(None).await.expect("remove the cluster network");
    apply(None).await.expect("removal should be idempotent");
    let removed = engine.inspect_network(POD_NETWORK).await;
    assert_eq!(
        removed
            .expect_err("the pod network should have been removed")
            .kind(),
        Kind::NotFound
    );
    engine.close().await;
    assert_eq!(fixture.interface_count(), 0, "leaked a bridge");
    remove_uplink();
    fixture.assert_clean().await;
}
