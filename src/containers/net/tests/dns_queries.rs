//! Tests name resolution with real DNS queries from inside containers.

use std::io::{Read, Write};
use std::net::{Ipv4Addr, TcpStream, UdpSocket};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use hickory_proto::op::{Message, MessageType, OpCode, Query, ResponseCode};
use hickory_proto::rr::{Name, RData, Record, RecordType};
use orc_base::Id;
use orc_host::network::cluster::{NameTarget, PortName, ServiceName};

use super::harness::{TestEnv, in_namespace, with_test_env};
use crate::ClusterNames;
use crate::dns::resolv::EMBEDDED_DNS_ADDRESS;
use crate::model::{EndpointSpec, Ipv6Spec, Protocol};

/// Generous, because other tests may be running in parallel.
const QUERY_TIMEOUT: Duration = Duration::from_secs(10);

fn build_query(name: &str, kind: RecordType) -> Message {
    let mut message = Message::new(4711, MessageType::Query, OpCode::Query);
    message.metadata.recursion_desired = true;
    message.add_query(Query::query(Name::from_ascii(name).unwrap(), kind));
    message
}

/// Queries `server` from inside `namespace`.
pub(super) fn query_udp(
    namespace: &Path,
    server: Ipv4Addr,
    name: &str,
    kind: RecordType,
) -> Message {
    in_namespace(namespace, || {
        let socket = UdpSocket::bind("0.0.0.0:0")?;
        socket.set_read_timeout(Some(QUERY_TIMEOUT))?;
        socket.connect((server, 53))?;
        socket.send(&build_query(name, kind).to_vec().unwrap())?;
        let mut buffer = [0; 4096];
        let length = socket.recv(&mut buffer)?;
        Ok(Message::from_vec(&buffer[..length]).unwrap())
    })
    .unwrap()
}

pub(super) fn query_tcp(
    namespace: &Path,
    server: Ipv4Addr,
    name: &str,
    kind: RecordType,
) -> Message {
    in_namespace(namespace, || {
        let mut stream = TcpStream::connect((server, 53))?;
        stream.set_read_timeout(Some(QUERY_TIMEOUT))?;
        let message = build_query(name, kind).to_vec().unwrap();
        stream.write_all(&(message.len() as u16).to_be_bytes())?;
        stream.write_all(&message)?;
        let mut length = [0; 2];
        stream.read_exact(&mut length)?;
        let mut answer = vec![0; usize::from(u16::from_be_bytes(length))];
        stream.read_exact(&mut answer)?;
        Ok(Message::from_vec(&answer).unwrap())
    })
    .unwrap()
}

pub(super) fn addresses(message: &Message) -> Vec<Ipv4Addr> {
    assert_eq!(message.metadata.response_code, ResponseCode::NoError);
    message
        .answers
        .iter()
        .map(|record| match &record.data {
            RData::A(address) => address.0,
            other => panic!("{other}"),
        })
        .collect()
}

fn response_code(message: &Message) -> ResponseCode {
    message.metadata.response_code
}

/// Starts a fake upstream server on the host's loopback that returns one fixed address. Returns its query
/// counter.
fn start_upstream(env: &TestEnv) -> Arc<AtomicUsize> {
    let upstream_queries = Arc::new(AtomicUsize::new(0));
    let udp = UdpSocket::bind("127.0.0.1:53").unwrap();
    let tcp = std::net::TcpListener::bind("127.0.0.1:53").unwrap();
    udp.set_nonblocking(true).unwrap();
    tcp.set_nonblocking(true).unwrap();
    let answer_with = |bytes: &[u8], last: u8| {
        let mut message = Message::from_vec(bytes).unwrap();
        message.metadata.message_type = MessageType::Response;
        let name = message.queries[0].name().clone();
        if name.to_ascii().starts_with("refused") {
            message.metadata.response_code = ResponseCode::Refused;
        }
        let address = RData::A(Ipv4Addr::new(198, 51, 100, last).into());
        message.add_answer(Record::from_rdata(name, 60, address));
        message.to_vec().unwrap()
    };
    let answer = move |bytes: &[u8]| answer_with(bytes, 7);
    let count = Arc::clone(&upstream_queries);
    env.spawn(async move {
        let udp = tokio::net::UdpSocket::from_std(udp).unwrap();
        let mut buffer = [0; 4096];
        while let Ok((length, client)) = udp.recv_from(&mut buffer).await {
            count.fetch_add(1, Ordering::SeqCst);
            // Send forged responses first: one with the wrong ID, then one with the wrong question.
            let mut forged = answer_with(&buffer[..length], 66);
            forged[0] ^= 1;
            udp.send_to(&forged, client).await.unwrap();
            let mut forged = answer_with(&buffer[..length], 66);
            forged[13] ^= 1;
            udp.send_to(&forged, client).await.unwrap();
            udp.send_to(&answer(&buffer[..length]), client)
                .await
                .unwrap();
        }
    });
    let count = Arc::clone(&upstream_queries);
    env.spawn(async move {
        use tokio::io::{AsyncReadExt, AsyncWriteExt};
        let tcp = tokio::net::TcpListener::from_std(tcp).unwrap();
        while let Ok((mut stream, _)) = tcp.accept().await {
            count.fetch_add(1, Ordering::SeqCst);
            let length = stream.read_u16().await.unwrap();
            let mut message = vec![0; usize::from(length)];
            stream.read_exact(&mut message).await.unwrap();
            let answer = answer(&message);
            stream.write_u16(answer.len() as u16).await.unwrap();
            stream.write_all(&answer).await.unwrap();
        }
    });
    upstream_queries
}

#[test]
fn containers_resolve_only_on_shared_networks() {
    with_test_env(|env| {
        let (front, back) = (env.network("front"), env.network("back"));
        let web = env.container("web", &[&front]);
        let db = env.container("db", &[&back]);
        let mut request = env.request("api-1", &[&front, &back]);
        for endpoint in &mut request.endpoints {
            endpoint.names = vec!["api".into()];
        }
        let api = env.run(env.net.attach(request)).unwrap();
        let lookup = |namespace: &Path, server, name: &str| {
            query_udp(namespace, server, name, RecordType::A)
        };
        let (web_ns, db_ns) = (&web.namespace, &db.namespace);
        for name in ["api", "API.", "api-1", api.container.short(), "api.front"] {
            let answer = lookup(web_ns, EMBEDDED_DNS_ADDRESS, name);
            assert_eq!(addresses(&answer), [api.endpoints[0].address], "{name}");
        }
        let answer = lookup(db_ns, EMBEDDED_DNS_ADDRESS, "api");
        assert_eq!(addresses(&answer), [api.endpoints[1].address]);
        assert_eq!(
            response_code(&lookup(web_ns, EMBEDDED_DNS_ADDRESS, "db")),
            ResponseCode::NXDomain
        );
        // A container sees all its networks, whichever listener it queries.
        for server in [EMBEDDED_DNS_ADDRESS, front.gateway, back.gateway] {
            assert_eq!(
                addresses(&lookup(&api.namespace, server, "db")),
                [db.endpoints[0].address]
            );
        }
        // Over TCP, for other record types, in reverse, and from the host.
        let answer = query_tcp(web_ns, EMBEDDED_DNS_ADDRESS, "api", RecordType::A);
        assert_eq!(addresses(&answer), [api.endpoints[0].address]);
        let empty = query_udp(web_ns, EMBEDDED_DNS_ADDRESS, "api", RecordType::AAAA);
        assert_eq!(
            (response_code(&empty), empty.answers.len()),
            (ResponseCode::NoError, 0)
        );
        let [a, b, c, d] = api.endpoints[0].address.octets();
        let reverse = format!("{d}.{c}.{b}.{a}.in-addr.arpa.");
        let answer = query_udp(web_ns, EMBEDDED_DNS_ADDRESS, &reverse, RecordType::PTR);
        assert_eq!(answer.answers[0].data.to_string(), "api-1.front.");
        assert_eq!(
            addresses(&lookup(&env.host_namespace(), front.gateway, "web")).len(),
            1
        );

        // Records follow connect, disconnect and detach.
        env.run(
            env.net
                .connect(&web.container, EndpointSpec::new(back.id.clone())),
        )
        .unwrap();
        assert_eq!(
            addresses(&lookup(web_ns, EMBEDDED_DNS_ADDRESS, "db")),
            [db.endpoints[0].address]
        );
        env.run(env.net.disconnect(&web.container, &back.id))
            .unwrap();
        assert_eq!(
            response_code(&lookup(web_ns, EMBEDDED_DNS_ADDRESS, "db")),
            ResponseCode::NXDomain
        );
        env.run(env.net.detach(&api.container)).unwrap();
        assert_eq!(
            response_code(&lookup(web_ns, EMBEDDED_DNS_ADDRESS, "api")),
            ResponseCode::NXDomain
        );
    });
}

#[test]
fn resolves_ipv6_and_renamed_containers() {
    with_test_env(|env| {
        let front = env.network_with("front", |spec| spec.ipv6 = Some(Ipv6Spec::default()));
        let web = env.container("web", &[&front]);
        let peer = env.container("peer", &[&front]);
        let namespace = &peer.namespace;
        let lookup = |name: &str, kind| query_udp(namespace, EMBEDDED_DNS_ADDRESS, name, kind);
        let web_ipv6 = web.endpoints[0].ipv6.unwrap().address;
        let answer = lookup("web", RecordType::AAAA);
        assert_eq!(answer.answers[0].data, RData::AAAA(web_ipv6.into()));
        assert_eq!(answer.answers.len(), 1);
        let digits: String = web_ipv6
            .octets()
            .iter()
            .map(|byte| format!("{byte:02x}"))
            .collect();
        let labels: Vec<String> = digits.chars().rev().map(String::from).collect();
        let reverse = format!("{}.ip6.arpa.", labels.join("."));
        let answer = lookup(&reverse, RecordType::PTR);
        assert_eq!(answer.answers[0].data.to_string(), "web.front.");
        // A rename takes effect immediately.
        env.run(env.net.rename(&web.container, "site".parse().unwrap()))
            .unwrap();
        assert_eq!(
            addresses(&lookup("site", RecordType::A)),
            [web.endpoints[0].address]
        );
        assert_eq!(
            response_code(&lookup("web", RecordType::A)),
            ResponseCode::NXDomain
        );
        env.run(env.net.rename(&Id::random(), "nobody".parse().unwrap()))
            .unwrap();
    });
}

#[test]
fn unknown_clients_are_refused() {
    with_test_env(|env| {
        let upstream_queries = start_upstream(env);
        let neighbour = env.neighbour();
        let front = env.network("front");
        env.container("web", &[&front]);
        for name in ["web", "example.com"] {
            let answer = query_udp(&neighbour, front.gateway, name, RecordType::A);
            assert_eq!(response_code(&answer), ResponseCode::Refused);
        }
        assert_eq!(upstream_queries.load(Ordering::SeqCst), 0);
    });
}

#[test]
fn external_names_are_forwarded() {
    with_test_env(|env| {
        let upstream_queries = start_upstream(env);
        let front = env.network("front");
        let web = env.container("web", &[&front]);
        let namespace = &web.namespace;
        let answer = query_udp(
            namespace,
            EMBEDDED_DNS_ADDRESS,
            "Example.com",
            RecordType::A,
        );
        assert_eq!(answer.metadata.id, 4711);
        assert_eq!(addresses(&answer), [Ipv4Addr::new(198, 51, 100, 7)]);
        let answer = query_tcp(
            namespace,
            EMBEDDED_DNS_ADDRESS,
            "example.com",
            RecordType::A,
        );
        assert_eq!(addresses(&answer), [Ipv4Addr::new(198, 51, 100, 7)]);
        assert_eq!(upstream_queries.load(Ordering::SeqCst), 2);
        // An upstream error is passed on if no other server does better.
        let answer = query_udp(
            namespace,
            EMBEDDED_DNS_ADDRESS,
            "refused.example",
            RecordType::A,
        );
        assert_eq!(response_code(&answer), ResponseCode::Refused);
        // A name without a dot is forwarded too. If the server fails, it is taken for a missing container.
        let answer = query_udp(namespace, EMBEDDED_DNS_ADDRESS, "nas", RecordType::A);
        assert_eq!(addresses(&answer), [Ipv4Addr::new(198, 51, 100, 7)]);
        let answer = query_udp(namespace, EMBEDDED_DNS_ADDRESS, "refused", RecordType::A);
        assert_eq!(response_code(&answer), ResponseCode::NXDomain);
    });
}

#[test]
fn host_servers_are_reloaded_and_can_be_overridden() {
    with_test_env(|env| {
        let upstream_queries = start_upstream(env);
        let front = env.network("front");
        let web = env.container("web", &[&front]);
        let custom_dns = {
            let mut request = env.request("own", &[&front]);
            request.dns = vec!["127.0.0.1".parse().unwrap()];
            env.run(env.net.attach(request)).unwrap()
        };
        let file = env.dir.path("resolv.conf");
        // Nothing listens on this address, so forwarding fails immediately.
        std::fs::write(&file, "nameserver 127.0.0.99\n").unwrap();
        let answer = query_udp(
            &web.namespace,
            EMBEDDED_DNS_ADDRESS,
            "example.com",
            RecordType::A,
        );
        assert_eq!(response_code(&answer), ResponseCode::ServFail);
        let answer = query_udp(
            &custom_dns.namespace,
            EMBEDDED_DNS_ADDRESS,
            "example.com",
            RecordType::A,
        );
        assert_eq!(response_code(&answer), ResponseCode::NoError);
        std::fs::write(&file, "nameserver 127.0.0.99\nnameserver 127.0.0.1\n").unwrap();
        let start = Instant::now();
        loop {
            let answer = query_udp(
                &web.namespace,
                EMBEDDED_DNS_ADDRESS,
                "example.com",
                RecordType::A,
            );
            if response_code(&answer) == ResponseCode::NoError {
                break;
            }
            assert!(
                start.elapsed() < QUERY_TIMEOUT,
                "timed out waiting for a query to the new servers"
            );
            std::thread::sleep(Duration::from_millis(50));
        }
        assert_eq!(upstream_queries.load(Ordering::SeqCst), 2);
    });
}

#[test]
fn internal_networks_do_not_forward() {
    with_test_env(|env| {
        let upstream_queries = start_upstream(env);
        let inner = env.network_with("inner", |spec| spec.internal = true);
        let mut request = env.request("vault", &[&inner]);
        request.dns = vec!["127.0.0.1".parse().unwrap()];
        let vault = env.run(env.net.attach(request)).unwrap();
        let peer = env.container("peer", &[&inner]);
        for sandbox in [&vault, &peer] {
            let namespace = &sandbox.namespace;
            for kind in [RecordType::A, RecordType::TXT, RecordType::AAAA] {
                let answer = query_udp(namespace, EMBEDDED_DNS_ADDRESS, "secret.example.com", kind);
                assert_eq!(response_code(&answer), ResponseCode::Refused);
            }
            let answer = query_tcp(
                namespace,
                EMBEDDED_DNS_ADDRESS,
                "secret.example.com",
                RecordType::A,
            );
            assert_eq!(response_code(&answer), ResponseCode::Refused);
            assert_eq!(
                addresses(&query_udp(
                    namespace,
                    EMBEDDED_DNS_ADDRESS,
                    "vault",
                    RecordType::A
                ))
                .len(),
                1
            );
        }
        assert_eq!(upstream_queries.load(Ordering::SeqCst), 0);
    });
}

#[test]
fn idle_connections_do_not_block_clients() {
    with_test_env(|env| {
        let front = env.network("front");
        let web = env.container("web", &[&front]);
        let other = env.container("other", &[&front]);
        let start = Instant::now();
        let idle: Vec<TcpStream> = in_namespace(&web.namespace, || {
            (0..200)
                .map(|_| Ok(TcpStream::connect((EMBEDDED_DNS_ADDRESS, 53))?))
                .collect()
        })
        .unwrap();
        for namespace in [&web.namespace, &other.namespace] {
            for _ in 0..20 {
                let answer = query_tcp(namespace, EMBEDDED_DNS_ADDRESS, "web", RecordType::A);
                assert_eq!(addresses(&answer).len(), 1);
                let answer = query_udp(namespace, EMBEDDED_DNS_ADDRESS, "web", RecordType::A);
                assert_eq!(addresses(&answer).len(), 1);
            }
        }
        // All but a few were evicted long before the idle timeout.
        let is_open = |stream: &TcpStream| {
            stream.set_nonblocking(true).unwrap();
            let read = (&mut &*stream).read(&mut [0]);
            read.is_err_and(|error| error.kind() == std::io::ErrorKind::WouldBlock)
        };
        if start.elapsed() < Duration::from_secs(4) {
            assert!(idle.iter().any(&is_open));
        } else {
            orc_base::skip_test("the host is too slow to tell eviction from the idle timeout");
        }
        assert!(idle.iter().filter(|stream| is_open(stream)).count() <= 16);
        super::harness::wait_until("idle connections are closed", || !idle.iter().any(&is_open));
    });
}

#[test]
fn large_answers_need_tcp_and_rotate() {
    with_test_env(|env| {
        let front = env.network("front");
        let mut expected = Vec::new();
        for number in 1..=40 {
            let mut request = env.request(&format!("web-{number}"), &[&front]);
            request.endpoints[0].names = vec!["web".into()];
            let sandbox = env.run(env.net.attach(request)).unwrap();
            expected.push(sandbox.endpoints[0].address);
        }
        let namespace = env.net.sandboxes()[0].namespace.clone();
        let short = query_udp(&namespace, EMBEDDED_DNS_ADDRESS, "web", RecordType::A);
        assert!(short.metadata.truncation && !short.answers.is_empty());
        let mut firsts = std::collections::BTreeSet::new();
        // Other tests' queries advance the same counter, so 40 queries may not see every rotation.
        for _ in 0..1000 {
            let mut all = addresses(&query_tcp(
                &namespace,
                EMBEDDED_DNS_ADDRESS,
                "web",
                RecordType::A,
            ));
            firsts.insert(all[0]);
            all.sort();
            assert_eq!(all, expected);
            if firsts.len() == expected.len() {
                break;
            }
        }
        assert_eq!(firsts.len(), expected.len());
    });
}

#[test]
fn resolves_cluster_services() {
    with_test_env(|env| {
        let upstream_queries = start_upstream(env);
        let (front, inner) = (
            env.network("front"),
            env.network_with("inner", |spec| spec.internal = true),
        );
        let web = env.container("web", &[&front]);
        let internal_only = env.container("alone", &[&inner]);
        let external = ServiceName {
            name: "away".into(),
            namespace: "default".into(),
            target: NameTarget::Name("example.com".into()),
            ports: vec![],
            hosts: vec![],
        };
        let names = ClusterNames {
            domain: "cluster.local".into(),
            ipv6: None,
            networks: Default::default(),
            services: vec![
                external,
                ServiceName {
                    name: "shop".into(),
                    namespace: "default".into(),
                    target: NameTarget::Addresses(vec![Ipv4Addr::new(10, 96, 0, 7)]),
                    ports: vec![PortName {
                        name: "http".into(),
                        protocol: Protocol::Tcp,
                        port: 80,
                    }],
                    hosts: vec![],
                },
            ],
        };
        env.run(env.net.set_cluster_names(Some(names))).unwrap();
        let shop = "shop.default.svc.cluster.local.";
        let lookup = |name: &str, kind| {
            let message = query_udp(&web.namespace, EMBEDDED_DNS_ADDRESS, name, kind);
            let all = message.answers.iter().map(|record| record.data.to_string());
            all.collect::<Vec<_>>().join(", ")
        };
        assert_eq!(lookup(shop, RecordType::A), "10.96.0.7");
        let port = format!("_http._tcp.{shop}");
        assert_eq!(lookup(&port, RecordType::SRV), format!("0 100 80 {shop}"));
        assert_eq!(lookup("7.0.96.10.in-addr.arpa.", RecordType::PTR), shop);
        assert_eq!(
            lookup("dns-version.cluster.local.", RecordType::TXT),
            "1.1.0"
        );
        // An external name, expanded by the search list.
        let searched = "example.com.default.svc.cluster.local.";
        let empty = query_udp(
            &web.namespace,
            EMBEDDED_DNS_ADDRESS,
            searched,
            RecordType::A,
        );
        assert_eq!(response_code(&empty), ResponseCode::NXDomain);
        assert_eq!(upstream_queries.load(Ordering::SeqCst), 0);
        // An `ExternalName` service.
        let external = "away.default.svc.cluster.local.";
        assert_eq!(lookup(external, RecordType::A), "198.51.100.7");
        let by_tcp = query_tcp(
            &web.namespace,
            EMBEDDED_DNS_ADDRESS,
            external,
            RecordType::A,
        );
        assert_eq!(addresses(&by_tcp), [Ipv4Addr::new(198, 51, 100, 7)]);
        let refused = query_udp(
            &internal_only.namespace,
            EMBEDDED_DNS_ADDRESS,
            shop,
            RecordType::A,
        );
        assert_eq!(response_code(&refused), ResponseCode::Refused);
        env.run(env.net.set_cluster_names(None)).unwrap();
        let forwarded = query_udp(&web.namespace, EMBEDDED_DNS_ADDRESS, shop, RecordType::A);
        assert_eq!(addresses(&forwarded), [Ipv4Addr::new(198, 51, 100, 7)]);
    });
}
