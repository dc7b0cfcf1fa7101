//! Files in, objects in a store out.

use std::sync::Arc;

use orc_apiserver::{LocalObjects, Settings};
use orc_base::clock::SystemClock;
use orc_base::{Error, Time};
use orc_compose::yaml::documents;
use orc_kube::kinds::{CONFIG_MAP, DEPLOYMENT, NAMESPACE, SECRET};
use orc_kube::{ListOptions, Object, Objects, Patch, Scope, Target, WriteOptions};
use orc_store::{Limits, MemoryStore};
use serde_json::json;

use crate::manifest::{Manifest, Namespace, manifests};
use crate::send::{self, Became};
use crate::sets::Set;

const DEFAULT: Namespace<'static> = Namespace {
    name: "default",
    is_typed: false,
};

fn read(text: &str) -> Result<Vec<Manifest>, Vec<String>> {
    let documents = documents::read("a.yaml", text).map_err(|error| vec![error.to_string()])?;
    let texts = |mistakes: Vec<Error>| mistakes.iter().map(ToString::to_string).collect();
    manifests(documents, DEFAULT, Time::EPOCH, &[]).map_err(texts)
}

/// The first lines of all mistakes.
fn mistakes(text: &str) -> Vec<String> {
    let all = read(text).expect_err("something is wrong");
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

async fn apply(objects: &LocalObjects, all: &[Manifest]) -> Vec<(String, Became)> {
    let mut became = Vec::new();
    for manifest in all {
        let options = send::options(false, false);
        let sent = send::apply(objects, manifest, &options).await.unwrap();
        became.push((manifest.title(), sent.became));
    }
    became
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
async fn what_others_need_comes_first_and_once() {
    let objects = cluster().await;
    let all = read(WEB).unwrap();
    let told = |became: Became| {
        ["namespace/shop", "configmap/pages", "deployment.apps/web"]
            .map(|title| (title.to_owned(), became))
            .to_vec()
    };
    assert_eq!(apply(&objects, &all).await, told(Became::Created));
    assert_eq!(apply(&objects, &all).await, told(Became::Unchanged));
    let changed = read(&WEB.replace("a: b", "a: c")).unwrap();
    let became = apply(&objects, &changed).await;
    assert_eq!(became[1].1, Became::Configured);
    assert_eq!(became[2].1, Became::Unchanged);
    let target = Target::new(&CONFIG_MAP, "default", "pages");
    let pages = objects.get(&target, "").await.unwrap();
    assert_eq!(pages.text(&["data", "a"]), "c");
}

#[tokio::test]
async fn a_dry_run_says_the_same_and_does_nothing() {
    let objects = cluster().await;
    let all = read("{apiVersion: v1, kind: ConfigMap, metadata: {name: a}, data: {k: v}}").unwrap();
    let dry = send::options(true, false);
    let sent = send::apply(&objects, &all[0], &dry).await.unwrap();
    assert_eq!(sent.became, Became::Created);
    assert_eq!(apply(&objects, &all).await[0].1, Became::Created);
    let sent = send::apply(&objects, &all[0], &dry).await.unwrap();
    assert_eq!(sent.became, Became::Unchanged);
    let mut other = all[0].clone();
    other.object.set(&["data", "k"], "w");
    let sent = send::apply(&objects, &other, &dry).await.unwrap();
    assert_eq!(sent.became, Became::Configured);
}

#[tokio::test]
async fn fields_of_others_are_theirs() {
    let objects = cluster().await;
    let all = read(&WEB.replace("\n    selector", "\n    replicas: 2\n    selector")).unwrap();
    apply(&objects, &all).await;
    let target = Target::new(&DEPLOYMENT, "shop", "web");
    let scaled = Patch::Merge(json!({"spec": {"replicas": 5}}));
    objects
        .patch(&target, &scaled, &WriteOptions::by("someone"))
        .await
        .unwrap();
    let refused = send::apply(&objects, &all[2], &send::options(false, false)).await;
    let told = all[2].refused(&refused.unwrap_err());
    let text = told[0].to_string();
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
async fn a_set_forgets_what_its_files_forget_and_nothing_else() {
    let objects = cluster().await;
    let map = |name: &str| {
        format!("{{apiVersion: v1, kind: ConfigMap, metadata: {{name: {name}}}}}\n---\n")
    };
    let by_hand = read(&map("mine")).unwrap();
    apply(&objects, &by_hand).await;
    let set = Set::new("shop", "default");
    let send = async |text: &str| {
        let mut all = read(text).unwrap();
        set.mark(&mut all);
        set.begin(&objects, &all).await.unwrap();
        apply(&objects, &all).await;
        set.prune(&objects, &all, false).await.unwrap()
    };
    let other = Set::new("other", "default");
    let mut others = read(&map("theirs")).unwrap();
    other.mark(&mut others);
    other.begin(&objects, &others).await.unwrap();
    apply(&objects, &others).await;

    assert!(send(&(map("one") + &map("two") + WEB)).await.is_empty());
    assert_eq!(send(&(map("two") + WEB)).await, ["configmap/one"]);
    // The last of its kind and the whole namespace go, too.
    let gone = send(&map("two")).await;
    assert_eq!(
        gone,
        ["deployment.apps/web", "configmap/pages", "namespace/shop"]
    );
    let scope = Scope::inside(&CONFIG_MAP, "default");
    let left = objects.list(&scope, &ListOptions::default()).await;
    let left = left.unwrap().items;
    let left: Vec<&str> = left.iter().map(Object::name).collect();
    assert_eq!(left, ["mine", "theirs", "two"]);
}

#[tokio::test]
async fn a_set_is_no_secret_of_somebody_else() {
    let objects = cluster().await;
    let secret = Object::new("v1", "Secret", "default", "shop");
    let scope = Scope::inside(&SECRET, "default");
    let options = WriteOptions::by("someone");
    objects.create(&scope, secret, &options).await.unwrap();
    let error = Set::new("shop", "default").begin(&objects, &[]).await;
    assert!(
        error
            .unwrap_err()
            .to_string()
            .contains("is not the parent of this ApplySet")
    );
}

#[test]
fn all_mistakes_are_told_with_their_lines() {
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
        mistakes(text),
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
fn an_object_is_there_once_and_where_it_says() {
    let text = "{apiVersion: v1, kind: ConfigMap, metadata: {name: a}}\n---\n";
    assert_eq!(
        mistakes(&text.repeat(2)),
        ["a.yaml:3:46: metadata.name: configmap/a is already defined at a.yaml:1"]
    );
    let elsewhere = "{apiVersion: v1, kind: ConfigMap, metadata: {name: a, namespace: b}}";
    let documents = documents::read("a.yaml", elsewhere).unwrap();
    let typed = Namespace {
        name: "c",
        is_typed: true,
    };
    let told = manifests(documents, typed, Time::EPOCH, &[]).unwrap_err();
    assert!(
        told[0]
            .to_string()
            .contains("does not match `--namespace c`")
    );
}

#[test]
fn what_a_server_said_is_no_wish() {
    let text = "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: a, uid: u, managedFields: [{}], creationTimestamp: null}\nstatus: {}\n";
    let all = read(text).unwrap();
    assert_eq!(
        all[0].object.as_map()["metadata"],
        json!({"name": "a", "namespace": "default", "uid": "u"})
    );
}
