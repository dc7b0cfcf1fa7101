//! Tests of the join protocol against managers with a real raft store and real TLS.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;

use orc_base::clock::SystemClock;
use orc_base::{Clock, Kind};
use orc_store::{ClusterId, Options, RaftStore};
use tokio::net::TcpListener;
use tokio::sync::watch;

use super::{JoinResponse, JoinServer, ListenAddress, Manager, PROTOCOL};
use crate::local::{LocalObjects, Settings};
use crate::membership::{ClusterInit, Membership, MembershipCache, Networks};
use crate::port::{self, AlpnHandler};
use crate::raft_transport::{self, MemberAddress, RaftClient};
use orc_kube::kinds::NODE;
use orc_kube::pki::identity::Role;
use orc_kube::pki::reloadable::ReloadableCert;
use orc_kube::pki::tls::{self, ClientAuth};
use orc_kube::pki::token::JoinToken;
use orc_kube::pki::trust::{TrustStore, allow_all_peers};
use orc_kube::{Objects, Target};

fn clock() -> Arc<dyn Clock> {
    Arc::new(SystemClock)
}

/// The credentials of a node that has joined.
struct JoinedNode {
    response: JoinResponse,
    certificate: Arc<ReloadableCert>,
    trust: Arc<TrustStore>,
}

impl JoinedNode {
    fn new(response: JoinResponse, key: &str) -> Self {
        Self {
            certificate: Arc::new(ReloadableCert::new(&response.grant.chain, key).unwrap()),
            trust: Arc::new(TrustStore::new([response.grant.roots.as_str()]).unwrap()),
            response,
        }
    }

    fn tls(&self) -> rustls::ClientConfig {
        let certificate = Some(self.certificate.clone());
        tls::client_config(
            certificate,
            self.trust.clone(),
            allow_all_peers(),
            &[],
            clock(),
        )
        .unwrap()
    }

    fn client(&self) -> super::ManagerClient {
        super::ManagerClient {
            cluster: self.response.grant.cluster.clone(),
            tls: self.tls(),
            managers: self.response.managers.clone(),
        }
    }
}

struct RunningManager {
    store: RaftStore,
    objects: Arc<dyn Objects>,
    members: Membership,
    _cache: MembershipCache,
    _stop: watch::Sender<bool>,
}

async fn start_manager(
    joined_node: &JoinedNode,
    listener: TcpListener,
    directory: &std::path::Path,
) -> RunningManager {
    let store = open_store(joined_node, directory).await;
    let shared: Arc<dyn orc_store::Store> = Arc::new(store.clone());
    let members = Membership::new(shared.clone(), clock());
    let objects = Arc::new(LocalObjects::new(
        shared.clone(),
        clock(),
        Settings::default(),
    ));
    let cache = MembershipCache::start(shared);
    let tls = |protocol: &'static str, peer_check, clients| {
        let (certificate, trust) = (joined_node.certificate.clone(), joined_node.trust.clone());
        Arc::new(
            tls::server_config(
                certificate,
                trust,
                peer_check,
                clients,
                &[protocol],
                clock(),
            )
            .unwrap(),
        )
    };
    let join_server = JoinServer {
        members: members.clone(),
        store: store.clone(),
        objects: objects.clone(),
        node: "manager".to_owned(),
        hints: raft_transport::AddressHints::default(),
    };
    let handlers = vec![
        AlpnHandler {
            protocols: &[PROTOCOL],
            tls: tls(PROTOCOL, allow_all_peers(), ClientAuth::Optional),
            handler: Arc::new(join_server),
        },
        AlpnHandler {
            protocols: &[raft_transport::PROTOCOL],
            tls: tls(
                raft_transport::PROTOCOL,
                cache.raft_peer_check(),
                ClientAuth::Required,
            ),
            handler: Arc::new(raft_transport::RaftServer(Arc::new(store.clone()))),
        },
    ];
    let stop = watch::Sender::new(false);
    tokio::spawn(port::serve(listener, handlers, stop.subscribe().into()));
    RunningManager {
        store,
        objects,
        members,
        _cache: cache,
        _stop: stop,
    }
}

async fn open_store(joined_node: &JoinedNode, directory: &std::path::Path) -> RaftStore {
    let number = joined_node.response.member.unwrap();
    let node = &joined_node.response.managers;
    let listen_address = joined_node.response.address;
    let node = node
        .iter()
        .find(|manager| manager.address == listen_address)
        .unwrap();
    let cluster: ClusterId = joined_node.response.grant.cluster.parse().unwrap();
    let mut options = Options::new(number, cluster, directory.join(number.to_string()));
    options.address = MemberAddress {
        node: node.node.clone(),
        socket: listen_address,
    }
    .to_string();
    let link = RaftClient::new(
        number,
        &joined_node.response.grant.cluster,
        joined_node.tls(),
    );
    RaftStore::open(options, Arc::new(link)).await.unwrap()
}

/// Initializes a cluster whose first manager is `m1`.
async fn init_cluster(directory: &std::path::Path) -> (RunningManager, SocketAddr) {
    let cluster = ClusterId::random();
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
    let address = listener.local_addr().unwrap();
    let networks = Networks::default();
    let founding = ClusterInit::new(
        &cluster.to_string(),
        "m1",
        1,
        address,
        networks,
        None,
        clock().now(),
    );
    let ClusterInit {
        grant: answer, key, ..
    } = founding.as_ref().unwrap();
    let manager = Manager {
        node: "m1".to_owned(),
        address,
    };
    let response = JoinResponse {
        unlock_key: None,
        grant: answer.clone(),
        address,
        member: Some(1),
        store: cluster.to_string(),
        networks,
        managers: vec![manager],
    };
    let manager = start_manager(&JoinedNode::new(response, key), listener, directory).await;
    manager.store.bootstrap().await.unwrap();
    manager
        .members
        .initialize(founding.as_ref().unwrap())
        .await
        .unwrap();
    (manager, address)
}

fn listen_on(port: u16) -> ListenAddress {
    ListenAddress {
        address: None,
        port,
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn nodes_join_renew_and_leave() {
    let directory = tempfile::tempdir().unwrap();
    let (first, address) = init_cluster(directory.path()).await;
    let token = first
        .members
        .create_token(Role::Worker, None, None)
        .await
        .unwrap();
    let joined = super::join(&token, address, "w1", listen_on(4000), clock()).await;
    let (response, key) = joined.unwrap();
    assert_eq!(response.address, (Ipv4Addr::LOCALHOST, 4000).into());
    assert_eq!((response.member, response.managers.len()), (None, 1));
    let node = Target::new(&NODE, "", "w1");
    let node = first.objects.get(&node, "").await.unwrap();
    assert_eq!(node.text(&["spec", "podCIDR"]), "10.244.1.0/24");
    let worker = JoinedNode::new(response, &key);
    let listen_address = ListenAddress {
        address: Some(IpAddr::from([10, 0, 0, 9])),
        port: 4001,
    };
    let (response, key) = super::renew(&worker.client(), listen_address)
        .await
        .unwrap()
        .unwrap();
    assert_eq!(response.address, ([10, 0, 0, 9], 4001).into());
    let worker = JoinedNode::new(response, &key);
    let error = super::join_raft(&worker.client()).await.unwrap_err();
    assert!(
        error.to_string().contains("node w1 is not a manager"),
        "{error}"
    );
    super::leave(&worker.client()).await.unwrap();
    let again = super::leave(&worker.client()).await.unwrap_err();
    assert_eq!(again.kind(), Kind::Denied, "{again}");
    assert!(
        super::renew(&worker.client(), listen_address)
            .await
            .unwrap()
            .is_none()
    );

    let token = first
        .members
        .create_token(Role::Manager, None, None)
        .await
        .unwrap();
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
    let port = listener.local_addr().unwrap().port();
    let joined = super::join(&token, address, "m2", listen_on(port), clock()).await;
    let (response, key) = joined.unwrap();
    let joined_node = JoinedNode::new(response, &key);
    let second = start_manager(&joined_node, listener, directory.path()).await;
    super::join_raft(&joined_node.client()).await.unwrap();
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
async fn join_failures_explain_the_cause() {
    let directory = tempfile::tempdir().unwrap();
    let (first, address) = init_cluster(directory.path()).await;
    let token = first
        .members
        .create_token(Role::Worker, None, None)
        .await
        .unwrap();
    let join_error = async |token: &JoinToken, to| {
        let joined = super::join(token, to, "w1", listen_on(1), clock()).await;
        joined.err().unwrap()
    };
    let other_cluster = init_cluster(&directory.path().join("other")).await;
    let foreign = other_cluster
        .0
        .members
        .create_token(Role::Worker, None, None);
    let error = join_error(&foreign.await.unwrap(), address)
        .await
        .to_string();
    assert!(error.contains("the token was not sent"), "{error}");
    let rotated = first.members.rotate_token(Role::Worker, None, None);
    rotated.await.unwrap();
    let error = join_error(&token, address).await;
    assert_eq!(error.kind(), Kind::Denied);
    let unreachable = join_error(&token, (Ipv4Addr::LOCALHOST, 1).into()).await;
    assert_eq!(unreachable.kind(), Kind::Unavailable);
    // A request that only a newer version of orc would send.
    let tls = tls::join_client_config(token.digest, &[PROTOCOL], clock()).unwrap();
    let request = serde_json::json!({ "Dance": {} });
    let result = super::client::call::<()>(address, address.ip().into(), tls, &request).await;
    let error = result.unwrap_err().to_string();
    assert!(error.contains("runs a different orc version"), "{error}");
}
