//! Failover and health between the members of a federation.

use orc_host::ingress::access::BackendTls;
use orc_host::ingress::federation::{Federation, SERVER_NAME};
use orc_host::ingress::table::{ListenerKind, Upstream};

use super::support::{Proxy, echo_server, key_pair, table, upstream};
use crate::table::Table;

#[tokio::test]
async fn requests_fail_over_only_within_their_namespace() {
    let (mut eu, mut us) = (table(&[]), table(&[echo_server("us").address]));
    for member in [&mut eu, &mut us] {
        member.routes[0].name = "ingress/shop/web".into();
        member.routes[0].policy.failover = true;
        member.federation = Some(Federation {
            token: "token".into(),
            peers: vec!["peer".into()],
            ..Federation::default()
        });
    }
    us.certificates
        .insert(SERVER_NAME.into(), key_pair(SERVER_NAME));
    us.routes.push(us.routes[0].clone());
    us.routes[1].matcher.listener = ListenerKind::Https;
    let receiver = Proxy::start(&us).await;
    let tls = Some(BackendTls {
        server_name: SERVER_NAME.into(),
        insecure: true,
        ..BackendTls::default()
    });
    eu.upstreams.insert(
        "peer".into(),
        Upstream {
            tls,
            ..upstream(&[receiver.https])
        },
    );
    let sender = Proxy::start(&eu).await;
    for (name, outcome) in [
        ("httproute/shop/new", "200 us"),
        ("ingress/blog/web", "503"),
    ] {
        us.routes[0].name = name.into();
        receiver.configure(&us).await;
        let reply = sender.get("/").await;
        assert_eq!(reply.outcome(), outcome);
        assert_eq!(reply.header("seen-x-orc-namespace"), "");
    }
}

#[tokio::test]
async fn health_follows_wildcards_and_certificates() {
    let stored = include_str!("../../../../tests/fixtures/optional-members/federated-hosts.json");
    let stored: serde_json::Value = serde_json::from_str(stored).unwrap();
    let mut spec = table(&[echo_server("a").address]);
    spec.federation = serde_json::from_value(stored["federation"].clone()).unwrap();
    spec.routes.push(spec.routes[0].clone());
    spec.routes[0].matcher.host = "*.shop.test".into();
    spec.routes[1].matcher.host = "new.shop.test".into();
    let health = Table::default().updated(&spec).health().unwrap();
    assert_eq!(
        Vec::from_iter(health.hosts),
        ["*.shop.test", "www.shop.test"]
    );
    assert_eq!(health.owners["www.shop.test"], "a");
}
