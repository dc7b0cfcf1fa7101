//! `RemoteObjects` passes the contract suite of `Objects`, and its errors explain rejections and unreachable
//! managers.

use std::sync::Arc;

use futures_util::StreamExt as _;
use futures_util::future::{join_all, try_join_all};
use orc_base::clock::SystemClock;
use orc_base::{Clock as _, Time};
use orc_kube::kinds::{CONFIG_MAP, NODE};
use orc_kube::pki::ca::DEFAULT_NODE_VALIDITY;
use orc_kube::pki::identity::{NodeIdentity, Role, Subject};
use orc_kube::pki::reloadable::ReloadableCert;
use orc_kube::pki::tls;
use orc_kube::pki::trust::allow_all_peers;
use orc_kube::remote::{Member, RemoteObjects};
use orc_kube::{Object, Objects, Reason, Scope, Target, WatchOptions, WriteOptions, contract};

use crate::cluster::{Cluster, PORT, run_isolated};

/// Two manager addresses, of which the first is unreachable.
fn members(name: &str) -> Vec<Member> {
    let member = |port: u16| Member {
        address: ([127, 0, 0, 1], port).into(),
        name: name.to_owned().try_into().unwrap(),
    };
    vec![member(1), member(PORT)]
}

fn objects(cluster: &Cluster, subject: &Subject) -> RemoteObjects {
    connect(cluster, cluster.certificate(subject))
}

fn connect(cluster: &Cluster, certificate: Arc<ReloadableCert>) -> RemoteObjects {
    let protocols = tls::API_PROTOCOLS;
    let clock = Arc::new(SystemClock);
    let tls = tls::client_config(
        Some(certificate),
        cluster.trust(),
        allow_all_peers(),
        protocols,
        clock,
    )
    .unwrap();
    RemoteObjects::new(members("m1.node.test.orc.internal"), tls)
}

fn worker() -> Subject {
    Subject::Node {
        identity: NodeIdentity::new("test", "w1", Role::Worker).unwrap(),
        names: vec![],
    }
}

fn administrator() -> Subject {
    Subject::User {
        name: "admin".to_owned(),
        groups: vec!["system:masters".to_owned()],
    }
}

#[test]
fn passes_contract_suite() {
    run_isolated(|cluster| async move {
        cluster.create_namespace("suite").await;
        let objects = objects(&cluster, &administrator());
        contract::check(&objects, "suite").await;
    });
}

/// With this many watches, a node gets its events in batches. These fill several frames.
#[test]
fn batched_watches_deliver_every_event_in_order() {
    run_isolated(|cluster| async move {
        let (remote, scope) = (objects(&cluster, &worker()), Scope::all(&NODE));
        let (all, options) = (WatchOptions::default(), WriteOptions::by("test"));
        let watches = try_join_all((0..80).map(|_| remote.watch(&scope, &all)))
            .await
            .unwrap();
        let names = Vec::from_iter((0..20).map(|number| format!("n{number}")));
        for name in &names {
            let mut node = Object::new("v1", "Node", "", name);
            node.set(&["metadata", "annotations", "fill"], "x".repeat(8 << 10));
            cluster
                .objects
                .create(&scope, node, &options)
                .await
                .unwrap();
        }
        let received = watches.into_iter().map(|watch| {
            watch
                .take(names.len())
                .map(|event| event.unwrap().object().name().to_owned())
                .collect::<Vec<_>>()
        });
        assert_eq!(join_all(received).await, vec![names; 80]);
    });
}

#[test]
fn a_watch_ends_with_its_certificate_and_resumes_only_with_a_renewed_one() {
    run_isolated(|cluster| async move {
        let now = SystemClock.now();
        let validity = i64::try_from(DEFAULT_NODE_VALIDITY.as_secs()).unwrap();
        let old = cluster.issue(&worker(), Time::from_secs(now.secs() - validity + 15));
        let certificate = Arc::new(ReloadableCert::new(&old.certificate, &old.key).unwrap());
        let remote = connect(&cluster, certificate.clone());
        let (scope, options) = (Scope::all(&NODE), WatchOptions::default());
        let mut watch = remote.watch(&scope, &options).await.unwrap();
        let last = watch.next().await;
        assert!(last.is_none(), "{last:?}");
        remote.watch(&scope, &options).await.unwrap_err();
        let new = cluster.issue(&worker(), now);
        certificate.replace(&new.certificate, &new.key).unwrap();
        drop(remote.watch(&scope, &options).await.unwrap());
    });
}

#[test]
fn errors_name_the_manager_and_cause() {
    run_isolated(|cluster| async move {
        let remote = objects(&cluster, &worker());
        let options = WriteOptions::by("w1");
        let node = |name| Object::new("v1", "Node", "", name);
        let scope = Scope::all(&NODE);
        let own = remote.create(&scope, node("w1"), &options).await.unwrap();
        assert!(own.created);
        let other = remote
            .create(&scope, node("w2"), &options)
            .await
            .unwrap_err();
        assert_eq!(other.reason(), Reason::Forbidden, "{other}");

        let admin = objects(&cluster, &administrator());
        let target = Target::new(&CONFIG_MAP, "default", "none");
        let not_found = admin.get(&target, "").await.unwrap_err();
        assert_eq!(not_found.to_string(), "configmaps \"none\" not found");
        let mut bad_name = Object::new("v1", "ConfigMap", "default", "Upper");
        bad_name.set(&["data", "k"], "v");
        let scope = Scope::namespaced(&CONFIG_MAP, "default");
        let invalid = admin.create(&scope, bad_name, &options).await.unwrap_err();
        assert_eq!(invalid.reason(), Reason::Invalid);
        assert_eq!(invalid.causes()[0].field, "metadata.name");

        // First a server whose certificate has another name, then no reachable server at all.
        let tls = |subject| {
            let certificate = Some(cluster.certificate(subject));
            let clock = Arc::new(SystemClock);
            tls::client_config(
                certificate,
                cluster.trust(),
                allow_all_peers(),
                tls::API_PROTOCOLS,
                clock,
            )
            .unwrap()
        };
        let admin = administrator();
        let wrong_server_name =
            RemoteObjects::new(members("m2.node.test.orc.internal"), tls(&admin));
        let rejected = wrong_server_name.get(&target, "").await.unwrap_err();
        assert!(
            rejected
                .message()
                .contains("certificate was issued for a different node"),
            "{rejected}"
        );
        let unreachable = RemoteObjects::new(
            members("m1.node.test.orc.internal")[..1].to_vec(),
            tls(&admin),
        );
        let unavailable = unreachable.get(&target, "").await.unwrap_err();
        assert_eq!(
            unavailable.reason(),
            Reason::ServiceUnavailable,
            "{unavailable}"
        );
    });
}
