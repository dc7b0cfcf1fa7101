//! Tests that apply manifests to an in-memory API server.

use std::sync::Arc;

use orc_apiserver::{LocalObjects, Settings};
use orc_base::clock::SystemClock;
use orc_base::{Error, Time};
use orc_compose::yaml::documents;
use orc_kube::kinds::{CONFIG_MAP, DEPLOYMENT, NAMESPACE, SECRET};
use orc_kube::{ListOptions, Object, Objects, Patch, Scope, Target, WriteOptions};
use orc_store::{Limits, MemoryStore};
use serde_json::json;

use crate::manifest::{DefaultNamespace, Manifest, manifests};
use crate::send::{self, ApplyOutcome};
use crate::sets::ApplySet;

const DEFAULT: DefaultNamespace<'static> = DefaultNamespace {
    name: "default",
    is_explicit: false,
};

fn read(text: &str) -> Result<Vec<Manifest>, Vec<String>> {
    let documents = documents::read("a.yaml", text).map_err(|error| vec![error.to_string()])?;
    let texts = |errors: Vec<Error>| errors.iter().map(ToString::to_string).collect();
    manifests(documents, DEFAULT, Time::EPOCH, &[]).map_err(texts)
}

/// The first line of each validation error.
fn errors(text: &str) -> Vec<String> {
    let all = read(text).expect_err("expected validation errors");
    all.iter()
        .map(|text| text.lines().next().unwrap_or_default().to_owned())
        .collect()
}

async fn cluster() -> LocalObjects {
    let store = Arc::new(MemoryStore::new(Limits::default()));
    let objects = LocalObjects::new(store, Arc::new(SystemClock), Settings::default());
    let scope = Scope::all(&NAMESPACE);
    let default = Object::new("v1", "Namespace", "", "default");
    let options = WriteOptions::by("test");
    objects.create(&scope, default, &options).await.unwrap();
    objects
}

async fn apply(objects: &LocalObjects, all: &[Manifest]) -> Vec<(String, ApplyOutcome)> {
    let mut outcomes = Vec::new();
    for manifest in all {
        let options = send::options(false, false);
        let applied = send::apply(objects, manifest, &options).await.unwrap();
        outcomes.push((manifest.display_name(), applied.outcome));
    }
    outcomes
}

const WEB: &str = "\
apiVersion: v1
kind: List
items:
- apiVersion: apps/v1
  kind: Deployment
  metadata: {name: web, namespace: shop}
  spec:
    selector: {matchLabels: {app: web}}
    template:
      metadata: {labels: {app: web}}
      spec: {containers: [{name: web, image: nginx}]}
- {apiVersion: v1, kind: ConfigMap, metadata: {name: pages}, data: {a: b}}
---
apiVersion: v1
kind: Namespace
metadata: {name: shop}
";

#[tokio::test]
async fn applies_dependencies_first_and_is_idempotent() {
    let objects = cluster().await;
    let all = read(WEB).unwrap();
    let expected = |outcomes: ApplyOutcome| {
        ["namespace/shop", "configmap/pages", "deployment.apps/web"]
            .map(|title| (title.to_owned(), outcomes))
            .to_vec()
    };
    assert_eq!(apply(&objects, &all).await, expected(ApplyOutcome::Created));
    assert_eq!(
        apply(&objects, &all).await,
        expected(ApplyOutcome::Unchanged)
    );
    let changed = read(&WEB.replace("a: b", "a: c")).unwrap();
    let outcomes = apply(&objects, &changed).await;
    assert_eq!(outcomes[1].1, ApplyOutcome::Configured);
    assert_eq!(outcomes[2].1, ApplyOutcome::Unchanged);
    let target = Target::new(&CONFIG_MAP, "default", "pages");
    let pages = objects.get(&target, "").await.unwrap();
    assert_eq!(pages.text(&["data", "a"]), "c");
}

#[tokio::test]
async fn dry_run_reports_outcomes_without_writing() {
    let objects = cluster().await;
    let all = read("{apiVersion: v1, kind: ConfigMap, metadata: {name: a}, data: {k: v}}").unwrap();
    let dry = send::options(true, false);
    let applied = send::apply(&objects, &all[0], &dry).await.unwrap();
    assert_eq!(applied.outcome, ApplyOutcome::Created);
    assert_eq!(apply(&objects, &all).await[0].1, ApplyOutcome::Created);
    let applied = send::apply(&objects, &all[0], &dry).await.unwrap();
    assert_eq!(applied.outcome, ApplyOutcome::Unchanged);
    let mut other = all[0].clone();
    other.object.set(&["data", "k"], "w");
    let applied = send::apply(&objects, &other, &dry).await.unwrap();
    assert_eq!(applied.outcome, ApplyOutcome::Configured);
}

#[tokio::test]
async fn field_conflicts_require_force() {
    let objects = cluster().await;
    let all = read(&WEB.replace("\n    selector", "\n    replicas: 2\n    selector")).unwrap();
    apply(&objects, &all).await;
    let target = Target::new(&DEPLOYMENT, "shop", "web");
    let scaled = Patch::Merge(json!({"spec": {"replicas": 5}}));
    objects
        .patch(&target, &scaled, &WriteOptions::by("someone"))
        .await
        .unwrap();
    let result = send::apply(&objects, &all[2], &send::options(false, false)).await;
    let errors = all[2].rejection_errors(&result.unwrap_err());
    let text = errors[0].to_string();
    assert!(
        text.starts_with("a.yaml:8:5: spec.replicas: conflict with \"someone\""),
        "{text}"
    );
    let forced = send::apply(&objects, &all[2], &send::options(false, true)).await;
    assert_eq!(
        forced.unwrap().object.number(&["spec", "replicas"]),
        Some(2)
    );
}

#[tokio::test]
async fn prune_deletes_only_removed_members() {
    let objects = cluster().await;
    let map = |name: &str| {
        format!("{{apiVersion: v1, kind: ConfigMap, metadata: {{name: {name}}}}}\n---\n")
    };
    let unmanaged = read(&map("mine")).unwrap();
    apply(&objects, &unmanaged).await;
    let set = ApplySet::new("shop", "default");
    let send = async |text: &str| {
        let mut all = read(text).unwrap();
        set.label_members(&mut all);
        set.begin(&objects, &all).await.unwrap();
        apply(&objects, &all).await;
        set.prune(&objects, &all, false).await.unwrap()
    };
    let other = ApplySet::new("other", "default");
    let mut others = read(&map("theirs")).unwrap();
    other.label_members(&mut others);
    other.begin(&objects, &others).await.unwrap();
    apply(&objects, &others).await;

    assert!(send(&(map("one") + &map("two") + WEB)).await.is_empty());
    assert_eq!(send(&(map("two") + WEB)).await, ["configmap/one"]);
    // Also prunes the last object of a kind, and a whole namespace.
    let pruned = send(&map("two")).await;
    assert_eq!(
        pruned,
        ["deployment.apps/web", "configmap/pages", "namespace/shop"]
    );
    let scope = Scope::namespaced(&CONFIG_MAP, "default");
    let left = objects.list(&scope, &ListOptions::default()).await;
    let left = left.unwrap().items;
    let left: Vec<&str> = left.iter().map(Object::name).collect();
    assert_eq!(left, ["mine", "theirs", "two"]);
}

#[tokio::test]
async fn unrelated_secret_is_not_adopted_as_parent() {
    let objects = cluster().await;
    let secret = Object::new("v1", "Secret", "default", "shop");
    let scope = Scope::namespaced(&SECRET, "default");
    let options = WriteOptions::by("someone");
    objects.create(&scope, secret, &options).await.unwrap();
    let error = ApplySet::new("shop", "default").begin(&objects, &[]).await;
    assert!(
        error
            .unwrap_err()
            .to_string()
            .contains("is not the parent of this ApplySet")
    );
}

#[test]
fn reports_all_errors_with_line_numbers() {
    let text = "\
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  replica: 3
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec: {containers: [{name: web, image: nginx}]}
---
{apiVersion: v1, kind: Confg, metadata: {name: a}}
---
{apiVersion: extensions/v1beta1, kind: Deployment, metadata: {name: a}}
---
{apiVersion: v1, kind: ConfigMap, metadata: {name: Upper}}
---
{apiVersion: v1, kind: ConfigMap, metadata: {generateName: a-}}
---
{apiVersion: v1, kind: ConfigMap, metadata: {name: a}, data: {n: 1}}
---
services: {web: {image: nginx}}
";
    assert_eq!(
        errors(text),
        [
            "a.yaml:11:18: kind: unknown kind Confg in v1: apply its CustomResourceDefinition, or list the kinds with `orc kube api-resources`",
            "a.yaml:13:34: kind: Deployment requires `apiVersion: apps/v1`, not extensions/v1beta1",
            "a.yaml:17:35: metadata.name: a name is required: objects with generated names cannot be reapplied",
            "a.yaml:21:1: services: this is a Compose file: deploy it to the cluster with `orc stack deploy -c FILE NAME`",
            "a.yaml:5:3: spec.replica: unknown field",
            "a.yaml:15:46: metadata.name: Invalid value: \"Upper\": a lowercase RFC 1123 subdomain must consist of lower case alphanumeric characters, '-' or '.', and must start and end with an alphanumeric character (e.g. 'example.com', regex used for validation is '[a-z0-9]([-a-z0-9]*[a-z0-9])?(\\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*')",
            "a.yaml:19:63: data.n: expected string, got number: quote the value",
        ]
    );
}

#[test]
fn rejects_duplicates_and_namespace_mismatches() {
    let text = "{apiVersion: v1, kind: ConfigMap, metadata: {name: a}}\n---\n";
    assert_eq!(
        errors(&text.repeat(2)),
        ["a.yaml:3:46: metadata.name: configmap/a is already defined at a.yaml:1"]
    );
    let other_namespace = "{apiVersion: v1, kind: ConfigMap, metadata: {name: a, namespace: b}}";
    let documents = documents::read("a.yaml", other_namespace).unwrap();
    let explicit = DefaultNamespace {
        name: "c",
        is_explicit: true,
    };
    let rejections = manifests(documents, explicit, Time::EPOCH, &[]).unwrap_err();
    assert!(
        rejections[0]
            .to_string()
            .contains("does not match `--namespace c`")
    );
}

#[test]
fn strips_server_populated_fields() {
    let text = "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: a, uid: u, managedFields: [{}], creationTimestamp: null}\nstatus: {}\n";
    let all = read(text).unwrap();
    assert_eq!(
        all[0].object.as_map()["metadata"],
        json!({"name": "a", "namespace": "default", "uid": "u"})
    );
}
