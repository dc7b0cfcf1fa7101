//! Issued credentials, from registration to revocation, as the authenticator and RBAC see them.

use std::sync::Arc;
use std::time::Duration;

use orc_base::clock::FakeClock;
use orc_base::{Clock as _, Kind, Time};
use orc_kube::credentials::{self, Credential, Role, State};
use orc_kube::kinds::{self, CLUSTER_ROLE, ROLE_BINDING};
use orc_kube::pki::ca::{BACKDATE, CertificateAuthority};
use orc_kube::pki::peer::Peer;
use orc_kube::pki::trust::allow_all_peers;
use orc_kube::{DeleteOptions, Object, Objects as _, Scope, Target, WriteOptions};
use orc_store::{Limits, MemoryStore};
use serde_json::{Value, json};

use crate::auth::authenticator::{self, Authenticator};
use crate::auth::jwt::Keys;
use crate::auth::rbac::Policy;
use crate::local::{LocalObjects, Settings};

const NAMESPACES: [&str; 2] = ["bank", "shop"];
const RBAC: &str = "rbac.authorization.k8s.io/v1";

fn day(number: u64) -> Time {
    let start: Time = "2027-01-01T00:00:00Z".parse().unwrap();
    start.plus(Duration::from_secs(number * 86_400))
}

pub(super) struct Cluster {
    pub(super) clock: Arc<FakeClock>,
    pub(super) objects: Arc<LocalObjects>,
    authenticator: Authenticator,
}

impl Cluster {
    pub(super) async fn start() -> Self {
        let clock = Arc::new(FakeClock::at(day(0)));
        let store = Arc::new(MemoryStore::new(Limits::default()));
        let objects = Arc::new(LocalObjects::new(store, clock.clone(), Settings::default()));
        let keys = Keys::load([Keys::generate().unwrap().as_slice()]).unwrap();
        let cluster = Self {
            authenticator: Authenticator::new(
                objects.clone(),
                keys,
                allow_all_peers(),
                clock.clone(),
            ),
            clock,
            objects,
        };
        for name in NAMESPACES {
            cluster
                .create(Object::new("v1", "Namespace", "", name))
                .await;
        }
        let mut role = Object::new(RBAC, CLUSTER_ROLE.kind, "", "edit");
        let rules = json!([{ "apiGroups": [""], "resources": ["secrets"], "verbs": ["get"] }]);
        role.set(&["rules"], rules);
        cluster.create(role).await;
        cluster
    }

    async fn create(&self, object: Object) {
        let kind = kinds::by_kind(object.api_version(), object.kind()).unwrap();
        let (scope, options) = (
            Scope::namespaced(kind, object.namespace()),
            WriteOptions::by("test"),
        );
        self.objects.create(&scope, object, &options).await.unwrap();
    }

    /// As an earlier release or a restore does.
    async fn bind(&self, namespace: &str, subject: &str) {
        let mut binding = Object::new(RBAC, ROLE_BINDING.kind, namespace, "orc:ci:edit");
        let role = json!({ "apiGroup": ROLE_BINDING.group, "kind": "ClusterRole", "name": "edit" });
        binding.set(&["roleRef"], role);
        binding.set(&["subjects"], json!([{ "kind": "User", "name": subject }]));
        self.create(binding).await;
    }

    async fn issue(&self, namespace: &str) -> Credential {
        let role = Role {
            name: "edit".into(),
            namespace: namespace.into(),
        };
        let credential = Credential::new("ci", Some(role), day(30));
        credentials::register(&*self.objects, &credential)
            .await
            .unwrap();
        credential
    }

    async fn revoke(&self, credential: &Credential) {
        // The client's clock is wrong.
        credentials::revoke(&*self.objects, credential, Time::EPOCH)
            .await
            .unwrap();
    }

    pub(super) async fn list(&self, now: Time) -> Vec<(Credential, State)> {
        credentials::list(&*self.objects, now).await.unwrap()
    }

    /// The namespaces in which a certificate of day 0 has rights.
    async fn access(&self, subject: &str) -> String {
        self.access_of(subject, day(0), day(30)).await
    }

    pub(super) async fn access_of(&self, subject: &str, issued: Time, expires: Time) -> String {
        let certificate = authenticator::Credential::Certificate(Box::new(Peer {
            common_name: subject.into(),
            organizations: Vec::new(),
            node: None,
            serial: "01".into(),
            not_before: Time::from_secs(issued.secs() - BACKDATE.as_secs() as i64),
            not_after: expires,
        }));
        let user = match self.authenticator.authenticate(&certificate).await {
            Err(error) if error.kind() == Kind::Denied => return "refused".into(),
            result => result.unwrap(),
        };
        let mut allowed = Vec::<&str>::new();
        for namespace in NAMESPACES {
            let rules = Policy::local(&*self.objects).rules(&user, namespace).await;
            allowed.extend(rules.unwrap().first().map(|_| namespace));
        }
        allowed.join(" ")
    }
}

#[tokio::test]
async fn each_file_keeps_its_rights_and_is_revoked_alone() {
    let cluster = Cluster::start().await;
    let mut files = Vec::new();
    for (scope, access) in [
        ("shop", "shop"),
        ("shop", "shop"),
        ("bank", "bank"),
        ("", "bank shop"),
    ] {
        files.push((cluster.issue(scope).await, access));
    }
    while let Some((revoked, _)) = files.pop() {
        cluster.revoke(&revoked).await;
        cluster.issue(&revoked.roles[0].namespace).await;
        assert_eq!(cluster.access(&revoked.subject()).await, "refused");
        for (file, access) in &files {
            assert_eq!(cluster.access(&file.subject()).await, *access);
        }
    }
}

#[tokio::test]
async fn no_binding_brings_a_file_back() {
    let cluster = Cluster::start().await;
    let file = cluster.issue("shop").await;
    let binding = Target::new(&ROLE_BINDING, "shop", "orc:ci:edit");
    cluster
        .objects
        .delete(&binding, &DeleteOptions::default())
        .await
        .unwrap();
    assert_eq!(cluster.list(day(0)).await[0].1, State::Unbound);
    cluster.issue("shop").await;
    assert_eq!(cluster.access(&file.subject()).await, "");
    cluster.revoke(&file).await;
    cluster.bind("bank", &file.subject()).await;
    assert_eq!(cluster.access(&file.subject()).await, "refused");
}

#[tokio::test]
async fn a_file_without_its_own_role_is_not_active() {
    let cluster = Cluster::start().await;
    let file = cluster.issue("shop").await;
    cluster.bind("bank", &file.subject()).await;
    let binding = Target::new(&ROLE_BINDING, "shop", "orc:ci:edit");
    cluster
        .objects
        .delete(&binding, &DeleteOptions::default())
        .await
        .unwrap();
    assert_eq!(cluster.list(day(0)).await, [(file, State::OtherRoles)]);
}

#[tokio::test]
async fn files_of_earlier_releases_work_until_revoked() {
    let cluster = Cluster::start().await;
    cluster.bind("shop", "ci").await;
    let (legacy, _) = cluster.list(day(0)).await.remove(0);
    let (shop, bank) = (cluster.issue("shop").await, cluster.issue("bank").await);
    assert_eq!(cluster.access("ci").await, "shop");
    assert_eq!(cluster.access(&bank.subject()).await, "bank");
    cluster.revoke(&legacy).await;
    assert_eq!(
        cluster.list(day(0)).await[0],
        (Credential::legacy("ci"), State::Revoked)
    );
    cluster
        .create(Object::new("v1", "Namespace", "", "blog"))
        .await;
    cluster.bind("blog", "ci").await;
    let states = cluster
        .list(day(0))
        .await
        .into_iter()
        .map(|(_, state)| state);
    assert_eq!(
        Vec::from_iter(states),
        [State::Rebound, State::Active, State::Active]
    );
    assert_eq!(cluster.access("ci").await, "refused");
    assert_eq!(cluster.access(&shop.subject()).await, "shop");
    credentials::check(&*cluster.objects, "ci", day(1))
        .await
        .unwrap();
}

#[tokio::test]
async fn a_restored_store_admits_only_resumed_files() {
    let cluster = Cluster::start().await;
    cluster.bind("shop", "ci").await;
    cluster.issue("shop").await;
    // This binding is not named after its user.
    cluster.bind("bank", "bob").await;
    let revoked = cluster.issue("shop").await;
    cluster.revoke(&revoked).await;
    credentials::suspend_all(&*cluster.objects, day(1))
        .await
        .unwrap();
    let all = cluster.list(day(1)).await;
    assert_eq!(all.len(), 5);
    for (file, state) in all {
        assert_eq!(cluster.access(&file.subject()).await, "refused");
        let resumed = credentials::resume(&*cluster.objects, &file, state).await;
        assert_eq!(resumed.is_err(), file == revoked);
        let expected = match file.user.as_str() {
            _ if file == revoked => "refused",
            "ci" => "shop",
            "bob" => "bank",
            _ => "",
        };
        assert_eq!(cluster.access(&file.subject()).await, expected);
    }
}

#[tokio::test]
async fn stored_records_are_read_and_pruned() {
    let cluster = Cluster::start().await;
    let stored = include_str!("../../../../tests/fixtures/optional-members/credentials.json");
    for record in serde_json::from_str::<Vec<Value>>(stored).unwrap() {
        cluster.create(Object::from_value(record).unwrap()).await;
    }
    for (now, state) in [
        (2, Some(State::Suspended)),
        (40, Some(State::Expired)),
        (70, None),
    ] {
        cluster.clock.advance(day(now).since(cluster.clock.now()));
        credentials::prune(&*cluster.objects, day(now))
            .await
            .unwrap();
        assert_eq!(
            cluster.list(day(now)).await.pop().map(|(_, state)| state),
            state
        );
        for subject in ["ci#3f9c2a71b0de", "ann"] {
            assert_eq!(cluster.access_of(subject, day(0), day(99)).await, "refused");
        }
    }
}

#[tokio::test]
async fn revoking_an_administrator_does_not_lock_the_socket_out() {
    let cluster = Cluster::start().await;
    let stored = include_str!("../../../../tests/fixtures/optional-members/admin-credential.json");
    cluster
        .create(Object::from_value(serde_json::from_str(stored).unwrap()).unwrap())
        .await;
    let name = async |subject: &str| {
        let certificate = authenticator::Credential::Certificate(Box::new(Peer {
            common_name: subject.into(),
            organizations: vec!["system:masters".into()],
            node: None,
            serial: "01".into(),
            not_before: Time::EPOCH,
            not_after: day(30),
        }));
        let user = cluster.authenticator.authenticate(&certificate).await;
        user.map_or_else(|_| "refused".to_owned(), |user| user.name)
    };
    let (file, state) = cluster.list(day(0)).await.remove(0);
    assert_eq!(state, State::Active);
    assert_eq!(name(&file.subject()).await, "orc-admin");
    cluster.revoke(&file).await;
    assert_eq!(name(&file.subject()).await, "refused");
    // A file of an earlier release.
    assert_eq!(name("orc-admin").await, "orc-admin");
    cluster.revoke(&Credential::legacy("orc-admin")).await;
    assert_eq!(name("orc-admin").await, "refused");
    assert_eq!(name(credentials::SOCKET_SUBJECT).await, "orc-admin");
    assert_eq!(cluster.access(credentials::SOCKET_SUBJECT).await, "refused");
}

#[tokio::test]
async fn a_file_of_a_rotated_root_is_untrusted() {
    let cluster = Cluster::start().await;
    let stored = include_str!("../../../../tests/fixtures/optional-members/credential-issuer.json");
    for record in serde_json::from_str::<Vec<Value>>(stored).unwrap() {
        cluster.create(Object::from_value(record).unwrap()).await;
    }
    let roots = ["a", "b"].map(|name| {
        CertificateAuthority::create(name, day(0))
            .unwrap()
            .certificate()
    });
    let config = crate::server::kubeconfig::cluster("", "", &roots.concat());
    let mut info = Object::new("v1", "ConfigMap", "kube-public", "cluster-info");
    info.set(&["data", "kubeconfig"], config.to_string());
    cluster
        .create(Object::new("v1", "Namespace", "", "kube-public"))
        .await;
    cluster.create(info).await;
    let mut new = Credential::new("orc-admin", None, day(90));
    new.issuer = Some(credentials::issuer_of(roots[1].as_bytes()).unwrap());
    credentials::register(&*cluster.objects, &new)
        .await
        .unwrap();
    let states = cluster
        .list(day(0))
        .await
        .into_iter()
        .map(|(_, state)| state);
    assert_eq!(
        Vec::from_iter(states),
        [State::Revoked, State::Untrusted, State::Active]
    );
}
