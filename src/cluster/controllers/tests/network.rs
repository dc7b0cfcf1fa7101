//! Tests of how a node's network is derived from the cluster's objects.

use k8s_openapi::api::discovery::v1::EndpointSlice;
use orc_host::network::cluster::{
    ClusterNetwork, Ipv6Prefix, NameTarget, NodePortClients, ServicePort,
};
use orc_kube::node_keys::ADDRESS;
use orc_reconcile::fake::{object, reference};
use orc_reconcile::informer::CacheUpdate;
use orc_reconcile::operation::Action;
use orc_reconcile::reference::{Kind, Ref};
use serde_json::json;

use crate::control::Controller as _;
use crate::control::service::EndpointsController;
use crate::network::tracker::Tracker;
use crate::network::{NodeAddressing, Update};

/// The tracker of `n1` in a two-node cluster with the objects in `state`.
fn tracker(state: &str) -> Tracker {
    let nodes = [1, 2].map(|n| {
        format!("node n{n} annotation:{ADDRESS}=192.0.2.{n}:2377 spec:podCIDR=10.244.{n}.0/24\n")
    });
    let mut tracker = Tracker::new(NodeAddressing {
        data_port: None,
        encrypted: false,
        ipv6: Some(Ipv6Prefix("fd00::".parse().unwrap())),
        node: "n1".into(),
        pod_cidr: "10.244.0.0/16".parse().unwrap(),
        domain: "cluster.local".into(),
    });
    for line in (nodes.concat() + state)
        .lines()
        .map(str::trim)
        .filter(|line| !line.is_empty())
    {
        let (kind, value) = object(line);
        tracker.apply(CacheUpdate::Upsert(kind, value));
    }
    tracker
}

fn full_update(tracker: &mut Tracker) -> ClusterNetwork {
    match tracker.update() {
        Some(Update::Full(network)) => *network,
        other => panic!("{other:?}"),
    }
}

/// Renders the network of `n1`, with one line per service port, DNS name and overlay network.
fn render_network(state: &str) -> String {
    let mut tracker = tracker(state);
    // Run the Service controller to create the EndpointSlices.
    for line in state.lines().map(str::trim) {
        if !line.starts_with("svc ") {
            continue;
        }
        let name = line.split_whitespace().nth(1).unwrap();
        let decision = EndpointsController.decide(
            &tracker.cache,
            &reference(&format!("svc {name}")),
            super::now(),
        );
        for action in decision
            .operations
            .into_iter()
            .flat_map(|operation| operation.actions)
        {
            if let Action::Create { target, object } = action {
                tracker.apply(CacheUpdate::Upsert(target.kind, object));
            }
        }
    }
    let network = full_update(&mut tracker);
    assert_eq!(network.peers.len(), 1);
    lines(&network).join("\n")
}

fn lines(network: &ClusterNetwork) -> Vec<String> {
    let joined = |all: Vec<String>| all.join(" ");
    let port = |port: &ServicePort| {
        let cluster_ports = port
            .addresses
            .iter()
            .map(|ip| format!("{ip}:{}", port.port));
        let clients = if port.clients == NodePortClients::Pods {
            "pods"
        } else {
            "*"
        };
        let node = port.node_port.map(|port| format!("{clients}:{port}"));
        let from = joined(cluster_ports.chain(node).collect());
        let to = port.endpoints.iter().map(ToString::to_string);
        let line = format!("{from} -> {}", joined(to.collect()));
        line.trim_end().to_owned()
    };
    let mut all: Vec<String> = network.services.iter().map(port).collect();
    for name in &network.names {
        let target = match &name.target {
            NameTarget::Addresses(all) => joined(all.iter().map(ToString::to_string).collect()),
            NameTarget::Name(other) => other.clone(),
            NameTarget::Hosts => {
                let hosts = name.hosts.iter().map(|host| match &host.name {
                    Some(name) => format!("{name}={}", host.address),
                    None => host.address.to_string(),
                });
                joined(hosts.collect())
            }
        };
        all.push(format!("{} is {target}", name.name).trim_end().to_owned());
    }
    for segment in &network.segments {
        let kind = if segment.internal { "internal " } else { "" };
        let pods = joined(segment.pods.iter().map(ToString::to_string).collect());
        all.push(format!("{kind}{} has {pods}", segment.name));
    }
    all
}

#[track_caller]
fn check(state: &str, expected: &str) {
    let expected = expected.lines().map(str::trim);
    let expected: Vec<&str> = expected.filter(|line| !line.is_empty()).collect();
    assert_eq!(render_network(state), expected.join("\n"));
}

const PODS: &str = "
    pod default/a label:app=web node=n1 ip=10.244.1.2 phase=Running ready
    pod default/b label:app=web node=n2 ip=10.244.2.2 phase=Running ready
    pod default/c label:app=web node=n2 ip=10.244.2.3 phase=Running";

#[test]
fn ports_forward_to_ready_endpoints() {
    check(
        &format!("svc default/web pick:app=web serves=80:8080 spec:clusterIP=10.96.0.7 {PODS}"),
        "10.96.0.7:80 -> 10.244.1.2:8080 10.244.2.2:8080
         web is 10.96.0.7",
    );
    check(
        "svc default/web pick:app=web serves=80 spec:clusterIP=10.96.0.7",
        "10.96.0.7:80 ->
         web is 10.96.0.7",
    );
}

#[test]
fn terminating_pod_serves_if_none_is_ready() {
    let service = "svc default/web pick:app=web serves=80 spec:clusterIP=10.96.0.7
        pod default/a label:app=web node=n1 ip=10.244.1.2 phase=Running ready leaving";
    check(
        service,
        "10.96.0.7:80 -> 10.244.1.2:80
         web is 10.96.0.7",
    );
    let other = "pod default/b label:app=web node=n1 ip=10.244.1.3 phase=Running ready";
    check(
        &format!("{service}\n{other}"),
        "10.96.0.7:80 -> 10.244.1.3:80
         web is 10.96.0.7",
    );
}

#[test]
fn local_traffic_stays_on_the_node() {
    let service = "svc default/web pick:app=web serves=80 spec:clusterIP=10.96.0.7 \
        spec:ports.0.nodePort=30080";
    check(
        &format!("{service} spec:externalTrafficPolicy=Local {PODS}"),
        "10.96.0.7:80 -> 10.244.1.2:80 10.244.2.2:80
         *:30080 -> 10.244.1.2:80
         pods:30080 -> 10.244.1.2:80 10.244.2.2:80
         192.0.2.2:30080 10.244.2.0:30080 10.244.2.1:30080 -> 10.244.2.2:80
         web is 10.96.0.7",
    );
    check(
        &format!("{service} spec:internalTrafficPolicy=Local {PODS}"),
        "10.96.0.7:80 -> 10.244.1.2:80
         *:30080 -> 10.244.1.2:80 10.244.2.2:80
         web is 10.96.0.7",
    );
    let both = "spec:internalTrafficPolicy=Local spec:externalTrafficPolicy=Local";
    check(
        &format!("{service} {both} {PODS}"),
        "10.96.0.7:80 *:30080 -> 10.244.1.2:80
         pods:30080 -> 10.244.1.2:80 10.244.2.2:80
         192.0.2.2:30080 10.244.2.0:30080 10.244.2.1:30080 -> 10.244.2.2:80
         web is 10.96.0.7",
    );
}

#[test]
fn local_policy_does_not_apply_to_pods_at_a_load_balancer() {
    check(
        r#"svc default/web pick:app=web serves=80 spec:clusterIP=10.96.0.7 spec:type=LoadBalancer spec:externalTrafficPolicy=Local status:loadBalancer.ingress=[{"ip":"203.0.113.1"}]
           pod default/b label:app=web node=n2 ip=10.244.2.2 phase=Running ready"#,
        "10.96.0.7:80 -> 10.244.2.2:80
         203.0.113.1:80 ->
         203.0.113.1:80 -> 10.244.2.2:80
         web is 10.96.0.7",
    );
}

#[test]
fn local_policy_falls_back_to_a_terminating_pod_of_the_node() {
    let pods = PODS.replace("1.2 phase=Running ready", "1.2 phase=Running ready leaving");
    check(
        &format!(
            "svc default/web pick:app=web serves=80 spec:clusterIP=10.96.0.7 spec:internalTrafficPolicy=Local {pods}"
        ),
        "10.96.0.7:80 -> 10.244.1.2:80
         web is 10.96.0.7",
    );
}

#[test]
fn traffic_distribution_prefers_near_endpoints() {
    let node = |n, zone: &str| {
        format!(
            "\nnode n{n} annotation:{ADDRESS}=192.0.2.{n}:2377 spec:podCIDR=10.244.{n}.0/24 label:topology.kubernetes.io/zone={zone}"
        )
    };
    let (near, all) = ("10.244.1.2:80", "10.244.1.2:80 10.244.2.2:80");
    for (distribution, zones, pods, expected) in [
        ("PreferSameNode", ["a", "a"], PODS, near),
        ("PreferSameZone", ["a", "a"], PODS, all),
        ("PreferSameZone", ["a", "b"], PODS, near),
        ("PreferClose", ["a", "b"], PODS, near),
        // One endpoint without a hint disables them all.
        ("PreferSameZone", ["a", ""], PODS, all),
        (
            "PreferSameNode",
            ["a", "b"],
            &PODS.replace("1.2 phase=Running ready", "1.2"),
            "10.244.2.2:80",
        ),
    ] {
        let nodes = node(1, zones[0]) + &node(2, zones[1]);
        check(
            &format!(
                "svc default/web pick:app=web serves=80 spec:clusterIP=10.96.0.7 spec:trafficDistribution={distribution} {pods} {nodes}"
            ),
            &format!("10.96.0.7:80 -> {expected}\nweb is 10.96.0.7"),
        );
    }
}

#[test]
fn hints_of_any_slice_are_followed() {
    let endpoint = |host, node| json!({ "addresses": [format!("10.0.0.{host}"), "10.9.9.9"], "hints": { "forNodes": [{ "name": node }] } });
    let endpoints = json!([endpoint(1, "n2"), endpoint(2, "n1")]);
    check(
        &format!(
            r#"svc default/web serves=80 spec:clusterIP=10.96.0.7
               slice default/own label:kubernetes.io/service-name=web :ports=[{{"port":80}}] :endpoints={endpoints}"#
        ),
        "10.96.0.7:80 -> 10.0.0.2:80
         web is 10.96.0.7",
    );
}

#[test]
fn a_service_of_another_proxy_only_has_a_name() {
    check(
        &format!(
            "svc default/web pick:app=web serves=80 spec:clusterIP=10.96.0.7 label:service.kubernetes.io/service-proxy-name=other {PODS}"
        ),
        "web is 10.96.0.7",
    );
}

#[test]
fn resolves_headless_and_external_name_services() {
    let pod = "pod default/a label:app=web node=n1 ip=10.244.1.2 phase=Running ready";
    check(
        &format!(
            "svc default/db pick:app=web serves=80 spec:clusterIP=None
             {pod} spec:hostname=db-0 spec:subdomain=db
             svc default/away spec:type=ExternalName spec:externalName=example.com"
        ),
        "away is example.com
         db is db-0=10.244.1.2",
    );
}

#[test]
fn aliases_resolve_to_tasks() {
    check(
        "svc default/db pick:app=web spec:clusterIP=None annotation:orc.dev/aliases=db.example,db_1
         pod default/a label:app=web node=n1 ip=10.244.1.2 phase=Running ready",
        "db is 10.244.1.2
         db.example is 10.244.1.2
         db_1 is 10.244.1.2",
    );
}

#[test]
fn overlays_contain_pods_of_their_services() {
    let service = |name: &str, networks: &str| {
        format!(
            "svc default/{name} pick:app={name} spec:clusterIP=None {networks}
             pod default/{name} label:app={name} node=n1 ip=10.244.1.{} phase=Running\n",
            name.len()
        )
    };
    check(
        &[
            service("web", "annotation:orc.dev/networks=back,front"),
            service(
                "store",
                "annotation:orc.dev/networks=back annotation:orc.dev/internal-networks=back",
            ),
            service("anyone", ""),
        ]
        .concat(),
        "anyone is
         store is
         web is
         internal back has 10.244.1.3 10.244.1.5
         front has 10.244.1.3",
    );
}

#[test]
fn virtual_ip_forwards_to_ready_tasks_and_joins_overlays() {
    let rendered = render_network(&format!(
        "svc default/web pick:app=web spec:clusterIP=None annotation:orc.dev/networks=back \
         annotation:orc.dev/virtual-ip=10.96.0.9 {PODS}"
    ));
    assert!(
        rendered.contains("10.96.0.9:0 -> 10.244.1.2:0 10.244.2.2:0\n"),
        "{rendered}"
    );
    assert!(
        rendered.ends_with("back has 10.96.0.9 10.244.1.2 10.244.2.2 10.244.2.3"),
        "{rendered}"
    );
}

#[test]
fn incremental_updates_match_full_recompute() {
    let overlay =
        "spec:clusterIP=None annotation:orc.dev/aliases=shared annotation:orc.dev/networks=back";
    let services = format!(
        "svc default/s0 serves=80 spec:clusterIP=10.96.0.7
         svc default/s1 {overlay}
         svc default/s2 {overlay},front
         svc default/s3 serves=80 spec:clusterIP=fd00::a60:8 spec:ipFamilies=[\"IPv6\"]
         svc default/s4 {overlay} annotation:orc.dev/virtual-ip=10.96.0.9"
    );
    let kind = Kind::of::<EndpointSlice>();
    let mut incremental = tracker(&services);
    let mut network = full_update(&mut incremental);
    let (mut random, mut partial) = (fastrand::Rng::with_seed(1), [0; 3]);
    for _ in 0..300 {
        let (name, service) = (format!("slice{}", random.u8(..8)), random.u8(..6));
        let prefix = if service == 3 { "fd00::" } else { "" };
        let endpoints = Vec::from_iter((0..random.u8(..4)).map(|_| {
            json!({ "addresses": [format!("{prefix}10.244.2.{}", random.u8(2..8))], "conditions": { "ready": random.bool() } })
        }));
        let slice = json!({
            "metadata": { "namespace": "default", "name": name, "labels": { "kubernetes.io/service-name": format!("s{service}") } },
            "addressType": if service == 3 { "IPv6" } else { "IPv4" },
            "ports": [{ "port": 80 }],
            "endpoints": endpoints,
        });
        incremental.apply(match random.u8(..5) {
            0 => CacheUpdate::Deleted {
                target: Ref::new::<EndpointSlice>("default", &name),
                uid: String::new(),
            },
            _ => CacheUpdate::Upsert(kind, slice),
        });
        match incremental.update() {
            Some(Update::Full(new)) => {
                // The only full update is for the virtual IP's port, which is added and removed.
                assert_ne!(new.services.len(), network.services.len());
                network = *new;
            }
            Some(Update::Endpoints(changes)) => {
                changes.apply(&mut network);
                partial[0] += changes.families[0].ports.len();
                partial[1] += changes.families[1].ports.len();
                partial[2] += changes.segments.len();
            }
            None => {}
        }
        let mut fresh = tracker(&services);
        for slice in incremental.cache.endpoint_slices.all() {
            fresh.apply(CacheUpdate::Upsert(kind, json!(**slice)));
        }
        assert_eq!(network, full_update(&mut fresh));
    }
    assert!(!partial.contains(&0), "{partial:?}");
}

#[test]
fn new_services_wait_without_delaying_other_changes() {
    let apply_line = |tracker: &mut Tracker, line: &str| {
        let (kind, value) = object(line);
        tracker.apply(CacheUpdate::Upsert(kind, value));
    };
    let slice = |service: &str| {
        let slice = json!({
            "metadata": { "namespace": "default", "name": service, "labels": { "kubernetes.io/service-name": service } },
            "addressType": "IPv4",
            "ports": [{ "port": 80 }],
            "endpoints": [{ "addresses": ["10.244.2.2"] }],
        });
        CacheUpdate::Upsert(Kind::of::<EndpointSlice>(), slice)
    };
    let service = |name: &str, host: u8| {
        format!("svc default/{name} serves=80 spec:clusterIP=10.96.0.{host}")
    };
    let mut incremental = tracker(&service("old", 7));
    full_update(&mut incremental);

    apply_line(&mut incremental, &service("new", 8));
    incremental.apply(slice("new"));
    assert!(incremental.update().is_none());
    incremental.apply(slice("old"));
    assert!(matches!(incremental.update(), Some(Update::Endpoints(_))));
    incremental.include_new_services();
    let ports = full_update(&mut incremental).services;
    assert_eq!(
        Vec::from_iter(ports.iter().map(|port| port.endpoints.len())),
        [1, 1]
    );
    assert!(!incremental.has_new_services);

    // These cannot wait: a change to a served Service, and a new Service that isolates pods.
    apply_line(&mut incremental, &service("new", 9));
    full_update(&mut incremental);
    apply_line(
        &mut incremental,
        "svc default/task spec:clusterIP=None annotation:orc.dev/networks=back",
    );
    assert_eq!(full_update(&mut incremental).segments.len(), 1);
}

#[test]
fn only_the_ports_of_routes_with_access_control_are_proxied() {
    let pods = r#"pod shop/api label:app=api spec:containers.0.ports=[{"name":"http","containerPort":8080}]
        pod shop/web label:app=web"#;
    let port = |target: &str| format!(r#"spec:ports=[{{"port":80,"targetPort":{target}}}]"#);
    let allow = r#"{"internal":true,"port":80,"allow":["web"]}"#;
    let diverted = r#"{"internal":"web","port":80,"allow_from":["10.0.0.0/8"]}"#;
    let public = r#"{"host":"shop.example","port":80,"allow_from":["10.0.0.0/8"]}"#;
    // The ports of api, of web, and of a pod that the node has not seen yet.
    for (route, ports, expected) in [
        (allow, String::new(), "{80} {} {80}"),
        (allow, port("8000"), "{8000} {} {8000}"),
        (allow, port(r#""http""#), "{8080} {} {}"),
        (diverted, String::new(), "{} {80} {80}"),
        (r#"{"internal":true,"port":80}"#, port("80"), "{} {} {}"),
        (public, port("80"), "{} {} {}"),
    ] {
        let mut tracker = tracker(&format!("{pods}\nsvc shop/web pick:app=web"));
        full_update(&mut tracker);
        let (kind, service) = object(&format!(
            "svc shop/api pick:app=api spec:clusterIP=10.96.0.7 {ports} annotation:orc.dev/route={route}"
        ));
        tracker.apply(CacheUpdate::Upsert(kind, service));
        // Only a Service that protects nothing may wait for a later update.
        let policies = match tracker.update() {
            Some(Update::Full(network)) => network.policies,
            _ => Default::default(),
        };
        let found = ["pod-api", "pod-web", "pod-new"]
            .map(|uid| format!("{:?}", policies.for_pod("shop", uid).proxied_ports));
        assert_eq!(found.join(" "), expected, "{route} {ports}");
    }
}
