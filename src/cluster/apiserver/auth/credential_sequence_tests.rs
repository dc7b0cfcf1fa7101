//! Seeded sequences of operations on credentials, their records and their binding. After each step, a revoked
//! file is refused, and a file that works is listed.

use std::time::Duration;

use orc_base::{Clock as _, Time};
use orc_kube::credentials::{self, Credential, Role, State};
use orc_kube::kinds::{CLUSTER_ROLE, ROLE_BINDING};
use orc_kube::{DeleteOptions, Object, Objects, Scope, Target, WriteOptions};
use ring::digest::{SHA256, digest};
use serde_json::{Value, json};

use crate::auth::credential_tests::Cluster;

const SEEDS: u8 = 16;
const STEPS: u8 = 50;
const LIFETIME: Duration = Duration::from_secs(100 * 86_400);

struct File {
    credential: Credential,
    issued: Time,
    is_revoked: bool,
    /// The first version of its record.
    export: Option<Object>,
}

impl File {
    /// A plain one is issued as by a client before 0.4.0.
    async fn issue(cluster: &Cluster, is_plain: bool) -> Self {
        let (objects, issued) = (&*cluster.objects, cluster.clock.now());
        let mut credential = Credential::legacy("ci");
        if is_plain {
            bind(objects, &["ci".to_owned()]).await;
        } else {
            let role = Role {
                name: "edit".into(),
                namespace: "shop".into(),
            };
            credential = Credential::new("ci", Some(role), issued.plus(LIFETIME));
            credentials::register(objects, &credential).await.unwrap();
        }
        let file = Self {
            credential,
            issued,
            is_revoked: false,
            export: None,
        };
        assert_eq!(file.access(cluster).await, "shop");
        file
    }

    fn record(&self) -> Target {
        Target::new(
            &CLUSTER_ROLE,
            "",
            &format!("orc:credential:{}", self.credential.id),
        )
    }

    async fn access(&self, cluster: &Cluster) -> String {
        let (subject, expires) = (self.credential.subject(), self.issued.plus(LIFETIME));
        cluster.access_of(&subject, self.issued, expires).await
    }
}

fn binding() -> Target {
    Target::new(&ROLE_BINDING, "shop", "orc:ci:edit")
}

async fn bind(objects: &dyn Objects, names: &[String]) {
    let (kind, target) = (&ROLE_BINDING, binding());
    let mut object = Object::new(&kind.api_version(), kind.kind, "shop", &target.name);
    let role = json!({ "apiGroup": kind.group, "kind": "ClusterRole", "name": "edit" });
    let subjects = names
        .iter()
        .map(|name| json!({ "kind": "User", "name": name }));
    object.set(&["roleRef"], role);
    object.set(&["subjects"], subjects.collect::<Value>());
    put(objects, &target, object).await;
}

/// Replaces or creates.
async fn put(objects: &dyn Objects, target: &Target, mut object: Object) {
    for field in [
        "uid",
        "resourceVersion",
        "creationTimestamp",
        "managedFields",
    ] {
        object.remove(&["metadata", field]);
    }
    let options = WriteOptions::by("test");
    if objects.get(target, "").await.is_ok() {
        objects.update(target, object, &options).await.unwrap();
    } else {
        let scope = Scope::namespaced(target.kind, &target.namespace);
        objects.create(&scope, object, &options).await.unwrap();
    }
}

async fn delete(objects: &dyn Objects, target: &Target) {
    if let Err(status) = objects.delete(target, &DeleteOptions::default()).await {
        assert!(matches!(status.code(), 403 | 404), "{status}");
    }
}

async fn act(cluster: &Cluster, files: &mut Vec<File>, action: &str, index: usize) {
    cluster.clock.advance(Duration::from_secs(60));
    let (objects, now) = (&*cluster.objects, cluster.clock.now());
    let (record, export) = (files[index].record(), files[index].export.clone());
    let mut rows = cluster.list(now).await.into_iter();
    let row = rows.find(|(row, _)| row.id == files[index].credential.id);
    match (action, row, export) {
        ("issue" | "issue-plain", ..) => files.push(File::issue(cluster, action != "issue").await),
        ("revoke", Some((row, _)), _) => {
            credentials::revoke(objects, &row, now).await.unwrap();
            for file in files {
                file.is_revoked |= file.credential.id == row.id;
            }
        }
        ("suspend", ..) => credentials::suspend_all(objects, now).await.unwrap(),
        ("resume", Some((row, State::Suspended)), _) => {
            credentials::resume(objects, &row, State::Suspended)
                .await
                .unwrap();
        }
        ("unbind", ..) => delete(objects, &binding()).await,
        ("bind", ..) => {
            let names = Vec::from_iter(files.iter().map(|file| file.credential.subject()));
            bind(objects, &names).await;
        }
        ("delete", ..) => delete(objects, &record).await,
        ("replace", _, Some(export)) => put(objects, &record, export).await,
        ("recreate", _, Some(export)) => {
            delete(objects, &record).await;
            put(objects, &record, export).await;
        }
        ("damage", _, Some(mut export)) => {
            export.set(&["metadata", "annotations"], json!({}));
            put(objects, &record, export).await;
        }
        ("age", ..) => {
            cluster.clock.advance(LIFETIME / 2);
            credentials::prune(objects, cluster.clock.now())
                .await
                .unwrap();
        }
        _ => {}
    }
}

#[tokio::test]
async fn revoked_files_stay_refused_and_working_ones_are_listed() {
    let actions = [
        "issue",
        "issue-plain",
        "revoke",
        "revoke",
        "suspend",
        "resume",
        "unbind",
        "bind",
        "delete",
        "replace",
        "recreate",
        "damage",
        "age",
    ];
    for seed in 0..SEEDS {
        let cluster = Cluster::start().await;
        let mut files = vec![File::issue(&cluster, false).await];
        let mut trace = Vec::new();
        for step in 0..STEPS {
            for file in files.iter_mut().filter(|file| file.export.is_none()) {
                file.export = cluster.objects.get(&file.record(), "").await.ok();
            }
            let random = digest(&SHA256, &[seed, step]);
            let action = actions[usize::from(random.as_ref()[0]) % actions.len()];
            let index = usize::from(random.as_ref()[1]) % files.len();
            trace.push((action, index));
            act(&cluster, &mut files, action, index).await;
            let rows = cluster.list(cluster.clock.now()).await;
            for file in &files {
                let access = file.access(&cluster).await;
                let is_listed = rows.iter().any(|(row, state)| {
                    row.id == file.credential.id
                        && !matches!(state, State::Revoked | State::Expired | State::Unbound)
                });
                assert!(!file.is_revoked || access == "refused", "{seed}: {trace:?}");
                let can_be_revoked = rows.iter().any(|(row, _)| row.id == file.credential.id);
                let is_valid = file.credential.expires > Some(cluster.clock.now());
                assert!(
                    can_be_revoked || file.is_revoked || !is_valid,
                    "{seed}: {trace:?}"
                );
                assert!(is_listed || access != "shop", "{seed}: {trace:?}");
            }
        }
    }
}
