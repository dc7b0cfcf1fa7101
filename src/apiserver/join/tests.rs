//! Managers of a real store that let machines in, over real TLS.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;

use orc_base::clock::SystemClock;
use orc_base::{Clock, Kind};
use orc_store::{ClusterId, Options, RaftStore};
use tokio::net::TcpListener;
use tokio::sync::watch;

use super::{JoinResponse, JoinServer, ListenAddress, Manager, PROTOCOL};
use crate::local::{LocalObjects, Settings};
use crate::membership::{Founding, Known, Members, Networks};
use crate::port::{self, AlpnHandler};
use crate::raft_transport::{self, Link, MemberAddress};
use orc_kube::kinds::NODE;
use orc_kube::pki::identity::Role;
use orc_kube::pki::live::Live;
use orc_kube::pki::tls::{self, ClientCertificates};
use orc_kube::pki::token::JoinToken;
use orc_kube::pki::trust::{Trust, open_gate};
use orc_kube::{Objects, Target};

fn clock() -> Arc<dyn Clock> {
    Arc::new(SystemClock)
}

/// What a machine that is let in has.
struct Machine {
    welcome: JoinResponse,
    live: Arc<Live>,
    trust: Arc<Trust>,
}

impl Machine {
    fn new(welcome: JoinResponse, key: &str) -> Self {
        Self {
            live: Arc::new(Live::new(&welcome.answer.chain, key).unwrap()),
            trust: Arc::new(Trust::new([welcome.answer.roots.as_str()]).unwrap()),
            welcome,
        }
    }

    fn tls(&self) -> rustls::ClientConfig {
        let shown = Some(self.live.clone());
        tls::client(shown, self.trust.clone(), open_gate(), &[], clock()).unwrap()
    }

    fn door(&self) -> super::ManagerClient {
        super::ManagerClient {
            cluster: self.welcome.answer.cluster.clone(),
            tls: self.tls(),
            managers: self.welcome.managers.clone(),
        }
    }
}

struct Running {
    store: RaftStore,
    objects: Arc<dyn Objects>,
    members: Members,
    _known: Known,
    _stop: watch::Sender<bool>,
}

/// A manager that listens.
async fn serve(machine: &Machine, listener: TcpListener, directory: &std::path::Path) -> Running {
    let store = open(machine, directory).await;
    let shared: Arc<dyn orc_store::Store> = Arc::new(store.clone());
    let members = Members::new(shared.clone(), clock());
    let objects = Arc::new(LocalObjects::new(
        shared.clone(),
        clock(),
        Settings::default(),
    ));
    let known = Known::follow(shared);
    let tls = |protocol: &'static str, gate, clients| {
        let (live, trust) = (machine.live.clone(), machine.trust.clone());
        Arc::new(tls::server(live, trust, gate, clients, &[protocol], clock()).unwrap())
    };
    let porter = JoinServer {
        members: members.clone(),
        store: store.clone(),
        objects: objects.clone(),
    };
    let doors = vec![
        AlpnHandler {
            protocols: &[PROTOCOL],
            tls: tls(PROTOCOL, open_gate(), ClientCertificates::Accepted),
            answer: Arc::new(porter),
        },
        AlpnHandler {
            protocols: &[raft_transport::PROTOCOL],
            tls: tls(
                raft_transport::PROTOCOL,
                known.raft_gate(),
                ClientCertificates::Required,
            ),
            answer: Arc::new(raft_transport::Serve(Arc::new(store.clone()))),
        },
    ];
    let stop = watch::Sender::new(false);
    tokio::spawn(port::serve(listener, doors, stop.subscribe().into()));
    Running {
        store,
        objects,
        members,
        _known: known,
        _stop: stop,
    }
}

async fn open(machine: &Machine, directory: &std::path::Path) -> RaftStore {
    let number = machine.welcome.member.unwrap();
    let node = &machine.welcome.managers;
    let place = machine.welcome.address;
    let node = node
        .iter()
        .find(|manager| manager.address == place)
        .unwrap();
    let cluster: ClusterId = machine.welcome.answer.cluster.parse().unwrap();
    let mut options = Options::new(number, cluster, directory.join(number.to_string()));
    options.address = MemberAddress {
        node: node.node.clone(),
        place,
    }
    .to_string();
    let link = Link::new(number, &machine.welcome.answer.cluster, machine.tls());
    RaftStore::open(options, Arc::new(link)).await.unwrap()
}

/// Begins a cluster whose first manager is `m1`.
async fn found(directory: &std::path::Path) -> (Running, SocketAddr) {
    let cluster = ClusterId::random();
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
    let address = listener.local_addr().unwrap();
    let networks = Networks::default();
    let founding = Founding::new(
        &cluster.to_string(),
        "m1",
        1,
        address,
        networks,
        None,
        clock().now(),
    );
    let Founding { answer, key, .. } = founding.as_ref().unwrap();
    let manager = Manager {
        node: "m1".to_owned(),
        address,
    };
    let welcome = JoinResponse {
        unlock_key: None,
        answer: answer.clone(),
        address,
        member: Some(1),
        store: cluster.to_string(),
        networks,
        managers: vec![manager],
    };
    let running = serve(&Machine::new(welcome, key), listener, directory).await;
    running.store.found().await.unwrap();
    running
        .members
        .found(founding.as_ref().unwrap())
        .await
        .unwrap();
    (running, address)
}

fn here(port: u16) -> ListenAddress {
    ListenAddress {
        address: None,
        port,
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn machines_join_renew_and_leave() {
    let directory = tempfile::tempdir().unwrap();
    let (first, address) = found(directory.path()).await;
    let token = first
        .members
        .create_token(Role::Worker, None, None)
        .await
        .unwrap();
    let joined = super::join(&token, address, "w1", here(4000), clock()).await;
    let (welcome, key) = joined.unwrap();
    assert_eq!(welcome.address, (Ipv4Addr::LOCALHOST, 4000).into());
    assert_eq!((welcome.member, welcome.managers.len()), (None, 1));
    let node = Target::new(&NODE, "", "w1");
    let node = first.objects.get(&node, "").await.unwrap();
    assert_eq!(node.text(&["spec", "podCIDR"]), "10.244.1.0/24");
    let worker = Machine::new(welcome, &key);
    let place = ListenAddress {
        address: Some(IpAddr::from([10, 0, 0, 9])),
        port: 4001,
    };
    let (welcome, key) = super::renew(&worker.door(), place).await.unwrap().unwrap();
    assert_eq!(welcome.address, ([10, 0, 0, 9], 4001).into());
    let worker = Machine::new(welcome, &key);
    let seat = super::take_seat(&worker.door()).await.unwrap_err();
    assert!(
        seat.to_string().contains("node w1 is not a manager"),
        "{seat}"
    );
    super::leave(&worker.door()).await.unwrap();
    let again = super::leave(&worker.door()).await.unwrap_err();
    assert_eq!(again.kind(), Kind::Denied, "{again}");
    assert!(super::renew(&worker.door(), place).await.unwrap().is_none());

    let token = first
        .members
        .create_token(Role::Manager, None, None)
        .await
        .unwrap();
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
    let port = listener.local_addr().unwrap().port();
    let joined = super::join(&token, address, "m2", here(port), clock()).await;
    let (welcome, key) = joined.unwrap();
    let machine = Machine::new(welcome, &key);
    let second = serve(&machine, listener, directory.path()).await;
    super::take_seat(&machine.door()).await.unwrap();
    let voters = |status: &orc_store::Status| {
        let members = status.members.iter();
        members
            .filter(|member| member.role == orc_store::Role::Voter)
            .count()
            == 2
    };
    second.store.wait(voters).await.unwrap();
    assert_eq!(second.members.nodes().await.unwrap().len(), 2);
}

#[tokio::test]
async fn a_machine_is_told_why_it_cannot_join() {
    let directory = tempfile::tempdir().unwrap();
    let (first, address) = found(directory.path()).await;
    let token = first
        .members
        .create_token(Role::Worker, None, None)
        .await
        .unwrap();
    let refusal = async |token: &JoinToken, to| {
        let joined = super::join(token, to, "w1", here(1), clock()).await;
        joined.err().unwrap()
    };
    let elsewhere = found(&directory.path().join("other")).await;
    let foreign = elsewhere.0.members.create_token(Role::Worker, None, None);
    let error = refusal(&foreign.await.unwrap(), address).await.to_string();
    assert!(error.contains("the token was not sent"), "{error}");
    let rotated = first.members.rotate_token(Role::Worker, None, None);
    rotated.await.unwrap();
    let error = refusal(&token, address).await;
    assert_eq!(error.kind(), Kind::Denied);
    let nobody = refusal(&token, (Ipv4Addr::LOCALHOST, 1).into()).await;
    assert_eq!(nobody.kind(), Kind::Unavailable);
    // What only a newer orc asks.
    let tls = tls::joining(token.digest, &[PROTOCOL], clock()).unwrap();
    let question = serde_json::json!({ "Dance": {} });
    let answer = super::client::ask::<()>(address, address.ip().into(), tls, &question).await;
    let error = answer.unwrap_err().to_string();
    assert!(error.contains("runs a different orc version"), "{error}");
}
