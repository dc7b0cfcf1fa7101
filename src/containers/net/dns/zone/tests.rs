//! Tests which answer each client gets.

use std::net::Ipv4Addr;

use super::*;
use crate::addressing::address::Mac;
use crate::model::{Endpoint, IpamConfig, Ipv6Endpoint, Link};

/// Networks `front` (10.0.0.0/24), `back` (10.0.1.0/24) and the internal `inner` (10.0.2.0/24).
struct Fixture {
    networks: BTreeMap<Id, Network>,
    sandboxes: BTreeMap<Id, Sandbox>,
    ids: [Id; 3],
}

impl Fixture {
    fn new() -> Self {
        let ids = [Id::random(), Id::random(), Id::random()];
        let networks = ["Front", "back", "inner"]
            .iter()
            .zip(&ids)
            .enumerate()
            .map(|(index, (name, id))| {
                let network = Network {
                    id: id.clone(),
                    name: name.parse().unwrap(),
                    internal: index == 2,
                    subnet: format!("10.0.{index}.0/24").parse().unwrap(),
                    ip_range: None,
                    gateway: Ipv4Addr::new(10, 0, index as u8, 1),
                    mtu: 1500,
                    bridge: format!("br{index}"),
                    underlay: None,
                    sealed: false,
                    masquerade: true,
                    ipv6: None,
                    reserved: vec![],
                    isolated: false,
                    host_ip: None,
                };
                (id.clone(), network)
            })
            .collect();
        Self {
            networks,
            sandboxes: BTreeMap::new(),
            ids,
        }
    }

    /// Adds a container to the networks with these indexes. `host` is the last byte of its address on
    /// each.
    fn with_container(mut self, name: &str, host: u8, networks: &[usize], names: &[&str]) -> Self {
        let endpoint = |index: &usize| Endpoint {
            network: self.ids[*index].clone(),
            interface: "eth0".into(),
            veth: "v".into(),
            underlay: None,
            address: Ipv4Addr::new(10, 0, *index as u8, host),
            prefix: 24,
            gateway: (*index != 2).then(|| Ipv4Addr::new(10, 0, *index as u8, 1)),
            resolver: Ipv4Addr::new(10, 0, *index as u8, 1),
            mac: Mac::from_address(Ipv4Addr::new(10, 0, *index as u8, host)),
            names: names.iter().map(ToString::to_string).collect(),
            ipv6: None,
            link_local: vec![],
            links: vec![],
        };
        let container = Id::random();
        let sandbox = Sandbox {
            container: container.clone(),
            name: name.parse().unwrap(),
            namespace: "/x".into(),
            endpoints: networks.iter().map(endpoint).collect(),
            ports: vec![],
            dns: vec![],
            forwards: false,
            relayed: vec![],
        };
        self.sandboxes.insert(container, sandbox);
        self
    }

    /// Adds fd00::/64 to network `front`. Containers keep the same last byte.
    fn with_ipv6(mut self) -> Self {
        let front = self.networks.get_mut(&self.ids[0]).unwrap();
        front.ipv6 = Some(IpamConfig {
            subnet: "fd00::/64".parse().unwrap(),
            ip_range: None,
            gateway: "fd00::1".parse().unwrap(),
        });
        for sandbox in self.sandboxes.values_mut() {
            for endpoint in &mut sandbox.endpoints {
                let last = endpoint.address.octets()[3];
                endpoint.ipv6 = (endpoint.network == self.ids[0]).then(|| Ipv6Endpoint {
                    address: format!("fd00::{last}").parse().unwrap(),
                    prefix: 64,
                    gateway: None,
                });
            }
        }
        self
    }

    /// Gives container `name` these `(peer, alias)` links on all its networks.
    fn with_links(mut self, name: &str, links: &[(&str, &str)]) -> Self {
        let mut sandboxes = self.sandboxes.values_mut();
        let sandbox = sandboxes.find(|sandbox| &*sandbox.name == name).unwrap();
        for endpoint in &mut sandbox.endpoints {
            let link = |(peer, alias): &(&str, &str)| Link {
                alias: (*alias).to_owned(),
                peer: (*peer).to_owned(),
            };
            endpoint.links = links.iter().map(link).collect();
        }
        self
    }

    fn query(&self, from: &str, kind: RecordType, name: &str) -> Answer {
        self.query_with_rotation(from, kind, name, 0)
    }

    fn query_with_rotation(
        &self,
        from: &str,
        kind: RecordType,
        name: &str,
        rotation: usize,
    ) -> Answer {
        let zone = Zone::new(&self.networks, &self.sandboxes, None);
        let name = Name::from_ascii(format!("{name}.")).unwrap();
        let query = Query::query(name, kind);
        zone.resolve(Source::Address(from.parse().unwrap()), &query, rotation)
    }
}

fn addresses(texts: &[&str]) -> Answer {
    Answer::Addresses(texts.iter().map(|text| text.parse().unwrap()).collect())
}

#[test]
fn a_stopping_replica_keeps_only_its_own_names() {
    let fixture = Fixture::new()
        .with_container("old", 2, &[0], &["web"])
        .with_container("new", 3, &[0], &["web"]);
    let build = || Zone::new(&fixture.networks, &fixture.sandboxes, None);
    let resolve = |zone: &Zone, name: &str| {
        let query = Query::query(Name::from_ascii(name).unwrap(), RecordType::A);
        zone.resolve(Source::Address([10, 0, 0, 1].into()), &query, 0)
    };
    let mut sandboxes = fixture.sandboxes.values();
    let old = sandboxes.find(|sandbox| &*sandbox.name == "old").unwrap();
    let mut zone = build();
    zone.mark_stopping(old);
    zone.replace(build());
    assert_eq!(resolve(&zone, "web."), addresses(&["10.0.0.3"]));
    assert_eq!(resolve(&zone, "old."), addresses(&["10.0.0.2"]));
    zone.remove(old);
    zone.add(old);
    assert!(matches!(resolve(&zone, "web."), Answer::Addresses(all) if all.len() == 2));
}

#[test]
fn a_replacement_is_left_out_while_its_predecessor_serves() {
    let fixture = Fixture::new()
        .with_container("old", 2, &[0], &["web"])
        .with_container("0123456789ab_old", 3, &[0], &["web"]);
    let query = Query::query(Name::from_ascii("web.").unwrap(), RecordType::A);
    let resolve = |zone: &Zone| zone.resolve(Source::Address([10, 0, 0, 1].into()), &query, 0);
    let mut zone = Zone::new(&fixture.networks, &fixture.sandboxes, None);
    assert_eq!(resolve(&zone), addresses(&["10.0.0.2"]));
    zone.mark_stopping(
        fixture
            .sandboxes
            .values()
            .find(|sandbox| &*sandbox.name == "old")
            .unwrap(),
    );
    assert_eq!(resolve(&zone), addresses(&["10.0.0.3"]));
}

#[test]
fn resolves_names_aliases_and_short_ids() {
    let fixture = Fixture::new()
        .with_container("web", 2, &[0], &[])
        .with_container("Demo-db-1", 3, &[0], &["db", "store.local"]);
    let short = fixture
        .sandboxes
        .values()
        .find(|sandbox| &*sandbox.name == "Demo-db-1")
        .unwrap()
        .container
        .short()
        .to_owned();
    for name in ["db", "DB", "demo-db-1", "store.local", "db.front", &short] {
        let answer = fixture.query("10.0.0.2", RecordType::A, name);
        assert_eq!(answer, addresses(&["10.0.0.3"]), "{name}");
    }
    // A container resolves its own name, and the host can query from the bridge's address.
    assert_eq!(
        fixture.query("10.0.0.2", RecordType::A, "web"),
        addresses(&["10.0.0.2"])
    );
    assert_eq!(
        fixture.query("10.0.0.1", RecordType::A, "db"),
        addresses(&["10.0.0.3"])
    );
    assert_eq!(
        fixture.query("10.0.0.1", RecordType::A, "example.com"),
        Answer::Refused
    );
}

#[test]
fn names_are_scoped_to_networks() {
    let fixture = Fixture::new()
        .with_container("web", 2, &[0], &[])
        .with_container("api", 3, &[0, 1], &[])
        .with_container("db", 4, &[1], &[]);
    assert_eq!(
        fixture.query("10.0.0.2", RecordType::A, "db"),
        Answer::Forward(Upstream::Host)
    );
    assert_eq!(
        fixture.query("10.0.0.2", RecordType::A, "db.back"),
        Answer::Forward(Upstream::Host)
    );
    // A container sees all its networks, whichever source address it uses.
    for from in ["10.0.0.3", "10.0.1.3"] {
        assert_eq!(
            fixture.query(from, RecordType::A, "db"),
            addresses(&["10.0.1.4"])
        );
        assert_eq!(
            fixture.query(from, RecordType::A, "web"),
            addresses(&["10.0.0.2"])
        );
    }
    assert_eq!(
        fixture.query("10.0.0.2", RecordType::A, "api"),
        addresses(&["10.0.0.3"])
    );
    assert_eq!(
        fixture.query("10.0.1.4", RecordType::A, "api"),
        addresses(&["10.0.1.3"])
    );
    // Unknown source addresses are refused.
    assert_eq!(
        fixture.query("10.0.0.99", RecordType::A, "web"),
        Answer::Refused
    );
    assert_eq!(
        fixture.query("192.0.2.1", RecordType::A, "web"),
        Answer::Refused
    );
}

#[test]
fn shared_alias_rotates_addresses() {
    let fixture = Fixture::new()
        .with_container("web-1", 2, &[0], &["web"])
        .with_container("web-2", 3, &[0], &["web"])
        .with_container("web-3", 4, &[0], &["web"]);
    let mut firsts = Vec::new();
    for rotation in 0..3 {
        match fixture.query_with_rotation("10.0.0.2", RecordType::A, "web", rotation) {
            Answer::Addresses(all) => {
                assert_eq!(all.len(), 3);
                firsts.push(all[0]);
            }
            other => panic!("{other:?}"),
        }
    }
    firsts.sort();
    firsts.dedup();
    assert_eq!(firsts.len(), 3);
}

#[test]
fn known_names_have_no_other_records() {
    let fixture = Fixture::new().with_container("web", 2, &[0], &[]);
    for kind in [
        RecordType::AAAA,
        RecordType::MX,
        RecordType::TXT,
        RecordType::SRV,
        RecordType::HTTPS,
    ] {
        assert_eq!(fixture.query("10.0.0.2", kind, "web"), Answer::NoData);
    }
}

#[test]
fn only_external_names_are_forwarded() {
    let fixture = Fixture::new()
        .with_container("web", 2, &[0], &[])
        .with_container("vault", 2, &[2], &[])
        .with_container("both", 3, &[0, 2], &[]);
    for kind in [RecordType::A, RecordType::AAAA] {
        for name in ["nas", "example.com"] {
            let answer = fixture.query("10.0.0.2", kind, name);
            assert_eq!(answer, Answer::Forward(Upstream::Host));
        }
        assert_eq!(fixture.query("10.0.2.2", kind, "nas"), Answer::NxDomain);
    }
    // A DNSSEC query for a top-level domain is forwarded.
    assert_eq!(
        fixture.query("10.0.0.2", RecordType::DS, "com"),
        Answer::Forward(Upstream::Host)
    );
    assert_eq!(
        fixture.query("10.0.2.2", RecordType::A, "example.com"),
        Answer::Refused
    );
    assert_eq!(
        fixture.query("10.0.2.2", RecordType::A, "both"),
        addresses(&["10.0.2.3"])
    );
    let answer = fixture.query("10.0.2.3", RecordType::A, "example.com");
    assert_eq!(answer, Answer::Forward(Upstream::Host));
}

#[test]
fn forwards_to_the_containers_own_servers() {
    let mut fixture = Fixture::new().with_container("web", 2, &[0], &[]);
    let servers: [IpAddr; 1] = ["192.0.2.53".parse().unwrap()];
    for sandbox in fixture.sandboxes.values_mut() {
        sandbox.dns = servers.to_vec();
    }
    let answer = fixture.query("10.0.0.2", RecordType::A, "example.com");
    assert_eq!(
        answer,
        Answer::Forward(Upstream::Servers(servers.as_slice().into()))
    );
}

#[test]
fn answers_reverse_lookups() {
    let fixture = Fixture::new()
        .with_container("web", 2, &[0], &["www"])
        .with_container("db", 3, &[1], &[]);
    let query = |name: &str| fixture.query("10.0.0.2", RecordType::PTR, name);
    assert_eq!(
        query("2.0.0.10.in-addr.arpa"),
        Answer::Ptr("web.front".into())
    );
    assert_eq!(query("9.0.0.10.in-addr.arpa"), Answer::NxDomain);
    // An address on another network is neither revealed nor forwarded.
    assert_eq!(query("3.1.0.10.in-addr.arpa"), Answer::NxDomain);
    assert_eq!(
        query("1.2.0.192.in-addr.arpa"),
        Answer::Forward(Upstream::Host)
    );
}

#[test]
fn resolves_ipv6_addresses() {
    let fixture = Fixture::new()
        .with_container("web", 2, &[0], &["www"])
        .with_container("db", 3, &[1], &[])
        .with_ipv6();
    let query = |kind, name: &str| fixture.query("10.0.0.2", kind, name);
    assert_eq!(query(RecordType::A, "web"), addresses(&["10.0.0.2"]));
    assert_eq!(query(RecordType::AAAA, "www"), addresses(&["fd00::2"]));
    assert_eq!(
        query(RecordType::ANY, "web"),
        addresses(&["10.0.0.2", "fd00::2"])
    );
    let reverse = |last: char| format!("{last}{}{}.ip6.arpa", ".0".repeat(27), ".0.0.d.f");
    let web = Answer::Ptr("web.front".into());
    assert_eq!(query(RecordType::PTR, &reverse('2')), web);
    assert_eq!(query(RecordType::PTR, &reverse('9')), Answer::NxDomain);
    let external = reverse('2').replace("d.f", "e.f");
    assert_eq!(
        query(RecordType::PTR, &external),
        Answer::Forward(Upstream::Host)
    );
    // On an IPv4-only network the name exists but has no AAAA record.
    assert_eq!(
        fixture.query("10.0.1.3", RecordType::AAAA, "db"),
        Answer::NoData
    );
}

#[test]
fn link_aliases_are_private() {
    let links = [("db", "Base"), ("gone", "base2"), ("store", "web")];
    let fixture = Fixture::new()
        .with_container("app", 2, &[0, 1], &[])
        .with_container("web", 3, &[0], &[])
        .with_container("db", 4, &[1], &["store"])
        .with_container("other", 5, &[1], &[])
        .with_links("app", &links);
    let query = |from: &str, name: &str| fixture.query(from, RecordType::A, name);
    assert_eq!(query("10.0.0.2", "base"), addresses(&["10.0.1.4"]));
    assert_eq!(query("10.0.1.5", "base"), Answer::Forward(Upstream::Host));
    assert_eq!(query("10.0.0.2", "base2"), Answer::Forward(Upstream::Host));
    // A link alias takes precedence over a container name.
    assert_eq!(query("10.0.0.2", "web"), addresses(&["10.0.1.4"]));
    // A link can name its target by full ID.
    let (id, _) = fixture
        .sandboxes
        .iter()
        .find(|(_, sandbox)| &*sandbox.name == "other")
        .unwrap();
    let id = id.to_string();
    let fixture = fixture.with_links("app", &[(&id, "friend")]);
    assert_eq!(
        fixture.query("10.0.0.2", RecordType::A, "friend"),
        addresses(&["10.0.1.5"])
    );
}
