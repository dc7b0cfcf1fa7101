//! The contract test suite that every implementation of [`Objects`] must pass.
//!
//! It runs in a namespace that the caller provides, on an otherwise idle cluster.

#![expect(clippy::unwrap_used, reason = "contract tests panic on failure")]

use std::time::Duration;

use futures_util::StreamExt as _;
use serde_json::{Value, json};

use crate::kind::Subresource;
use crate::kinds::{CONFIG_MAP, DEPLOYMENT, POD};
use crate::object::Object;
use crate::objects::{
    DeleteOptions, Deleted, ListOptions, Objects, Patch, Scope, Target, VersionMatch, Watch,
    WatchEvent, WatchOptions, Write, WriteOptions,
};
use crate::selector::{FieldSelector, LabelSelector};

const EVENT_TIMEOUT: Duration = Duration::from_secs(10);

/// Runs the suite in an empty namespace.
pub async fn check(objects: &dyn Objects, namespace: &str) {
    let suite = Suite { objects, namespace };
    suite.check_writes().await;
    suite.check_pagination().await;
    suite.check_watches().await;
    suite.check_patches().await;
    suite.check_server_side_apply().await;
    suite.check_subresources().await;
    suite.check_deletion().await;
}

/// The suite for implementations that support multi-object transactions, which [`crate::remote`] does not.
pub async fn check_transactions(objects: &dyn Objects, namespace: &str) {
    Suite { objects, namespace }.check_atomic_writes().await;
}

struct Suite<'s> {
    objects: &'s dyn Objects,
    namespace: &'s str,
}

fn write_as(manager: &str) -> WriteOptions {
    WriteOptions::by(manager)
}

fn config_map(name: &str, value: &str) -> Object {
    let mut map = Object::new("v1", "ConfigMap", "", name);
    map.set(&["data", "v"], value);
    map.set(&["metadata", "labels", "v"], value);
    map
}

fn deployment(image: &str, replicas: Option<i64>) -> Object {
    let mut object = Object::from_value(json!({
        "apiVersion": "apps/v1", "kind": "Deployment", "metadata": { "name": "web" },
        "spec": {
            "selector": { "matchLabels": { "app": "web" } },
            "template": {
                "metadata": { "labels": { "app": "web" } },
                "spec": { "containers": [{ "name": "c", "image": image }] },
            },
        },
    }))
    .unwrap();
    if let Some(replicas) = replicas {
        object.set(&["spec", "replicas"], replicas);
    }
    object
}

impl Suite<'_> {
    fn config_map_scope(&self) -> Scope {
        Scope::namespaced(&CONFIG_MAP, self.namespace)
    }

    fn config_map_target(&self, name: &str) -> Target {
        Target::new(&CONFIG_MAP, self.namespace, name)
    }

    async fn create(&self, name: &str, value: &str) -> Object {
        let object = config_map(name, value);
        let created = self
            .objects
            .create(&self.config_map_scope(), object, &write_as("suite"))
            .await
            .unwrap();
        assert!(created.created);
        created.object
    }

    async fn clear(&self) {
        let list_options = ListOptions::default();
        let delete_options = DeleteOptions::default();
        self.objects
            .delete_collection(&self.config_map_scope(), &list_options, &delete_options)
            .await
            .unwrap();
    }

    async fn check_writes(&self) {
        let (objects, target) = (self.objects, self.config_map_target("a"));
        let created = self.create("a", "1").await;
        assert!(created.uid().len() == 36 && created.creation_time().is_some());
        assert_eq!(created.namespace(), self.namespace);
        let again = objects
            .create(
                &self.config_map_scope(),
                config_map("a", "2"),
                &write_as("suite"),
            )
            .await;
        let status = again.unwrap_err();
        assert_eq!(
            (status.code(), status.message()),
            (409, "configmaps \"a\" already exists")
        );
        let mut changed = created.clone();
        changed.set(&["data", "v"], "2");
        let second = objects
            .update(&target, changed.clone(), &write_as("suite"))
            .await
            .unwrap()
            .object;
        assert!(second.revision() > created.revision() && second.uid() == created.uid());
        let status = objects
            .update(&target, changed, &write_as("suite"))
            .await
            .unwrap_err();
        assert_eq!(
            (status.code(), status.message()),
            (
                409,
                "Operation cannot be fulfilled on configmaps \"a\": the object has been modified; please apply your changes to the latest version and try again"
            )
        );
        let same = objects
            .update(&target, second.clone(), &write_as("suite"))
            .await
            .unwrap()
            .object;
        assert_eq!(same.resource_version(), second.resource_version());
        assert_eq!(objects.get(&target, "").await.unwrap(), second);
        let dry_run_options = WriteOptions {
            dry_run: true,
            ..write_as("suite")
        };
        objects
            .create(
                &self.config_map_scope(),
                config_map("dry", "1"),
                &dry_run_options,
            )
            .await
            .unwrap();
        let status = objects
            .get(&self.config_map_target("dry"), "")
            .await
            .unwrap_err();
        assert_eq!(
            (status.code(), status.message()),
            (404, "configmaps \"dry\" not found")
        );
        let mut unnamed = config_map("", "1");
        unnamed.remove(&["metadata", "name"]);
        unnamed.set(&["metadata", "generateName"], "gen-");
        let created = objects
            .create(&self.config_map_scope(), unnamed, &write_as("suite"))
            .await
            .unwrap()
            .object;
        assert!(created.name().starts_with("gen-") && created.name().len() == 9);
        let status = objects
            .create(
                &self.config_map_scope(),
                config_map("B_b", "1"),
                &write_as("suite"),
            )
            .await
            .unwrap_err();
        assert_eq!(status.code(), 422);
        assert_eq!(status.causes()[0].field, "metadata.name");
        self.clear().await;
    }

    async fn check_pagination(&self) {
        for index in 0..7 {
            self.create(
                &format!("p{index}"),
                if index % 2 == 0 { "even" } else { "odd" },
            )
            .await;
        }
        let mut options = ListOptions {
            limit: 3,
            ..ListOptions::default()
        };
        let first = self
            .objects
            .list(&self.config_map_scope(), &options)
            .await
            .unwrap();
        assert_eq!((first.items.len(), first.remaining), (3, Some(4)));
        // Every page comes from the snapshot of the first, despite later writes.
        self.create("p1x", "late").await;
        let mut names = names(&first.items);
        options.continue_token = first.continue_token;
        while !options.continue_token.is_empty() {
            let page = self
                .objects
                .list(&self.config_map_scope(), &options)
                .await
                .unwrap();
            assert_eq!(page.version, first.version);
            names += &format!(" {}", self::names(&page.items));
            options.continue_token = page.continue_token;
        }
        assert_eq!(names, "p0 p1 p2 p3 p4 p5 p6");
        let selected = |labels: &str, fields: &str, limit| ListOptions {
            labels: LabelSelector::parse(labels).unwrap(),
            fields: FieldSelector::parse(fields).unwrap(),
            limit,
            ..ListOptions::default()
        };
        for (labels, fields, limit, expected) in [
            ("v in (odd,late)", "", 0, "p1 p1x p3 p5"),
            ("v=even,v!=odd", "", 2, "p0 p2"),
            ("", "metadata.name=p1", 0, "p1"),
            ("", "metadata.name!=p1,metadata.namespace=nowhere", 0, ""),
        ] {
            let list = self
                .objects
                .list(&self.config_map_scope(), &selected(labels, fields, limit))
                .await;
            assert_eq!(
                self::names(&list.unwrap().items),
                expected,
                "{labels} {fields}"
            );
        }
        let rejected = self
            .objects
            .list(&self.config_map_scope(), &selected("", "data.v=1", 0))
            .await;
        assert_eq!(rejected.unwrap_err().code(), 400);
        let exact = ListOptions {
            version: first.version.clone(),
            version_match: VersionMatch::Exact,
            ..ListOptions::default()
        };
        let past = self
            .objects
            .list(&self.config_map_scope(), &exact)
            .await
            .unwrap();
        assert_eq!((past.items.len(), &past.version), (7, &first.version));
        let newer = ListOptions {
            version_match: VersionMatch::NotOlderThan,
            ..exact.clone()
        };
        assert_eq!(
            self.objects
                .list(&self.config_map_scope(), &newer)
                .await
                .unwrap()
                .items
                .len(),
            8
        );
        for (version, version_match, code) in [
            ("", VersionMatch::Exact, 400),
            ("0", VersionMatch::Exact, 400),
            ("x", VersionMatch::Unset, 400),
            ("99999999", VersionMatch::NotOlderThan, 504),
        ] {
            let options = ListOptions {
                version: version.to_owned(),
                version_match,
                ..ListOptions::default()
            };
            let status = self
                .objects
                .list(&self.config_map_scope(), &options)
                .await
                .unwrap_err();
            assert_eq!(status.code(), code, "{version}");
        }
        self.clear().await;
    }

    async fn check_watches(&self) {
        let objects = self.objects;
        let before = self.create("w0", "a").await;
        let options = WatchOptions {
            labels: LabelSelector::parse("v=a").unwrap(),
            ..WatchOptions::default()
        };
        let mut all = objects
            .watch(&self.config_map_scope(), &options)
            .await
            .unwrap();
        let since = WatchOptions {
            version: before.resource_version().to_owned(),
            ..options.clone()
        };
        let mut later = objects
            .watch(&self.config_map_scope(), &since)
            .await
            .unwrap();
        let streaming = WatchOptions {
            bookmarks: true,
            send_initial_events: Some(true),
            version_match: VersionMatch::NotOlderThan,
            ..options.clone()
        };
        let mut streamed = objects
            .watch(&self.config_map_scope(), &streaming)
            .await
            .unwrap();
        let first = next_events(&mut streamed, 2).await;
        assert_eq!(first, ["ADDED w0=a", "BOOKMARK end"]);
        self.create("w1", "b").await;
        self.create("w2", "a").await;
        for (name, value) in [("w1", "a"), ("w0", "b"), ("w2", "a")] {
            let mut object = config_map(name, value);
            object.set(&["data", "more"], "x");
            objects
                .update(&self.config_map_target(name), object, &write_as("suite"))
                .await
                .unwrap();
        }
        for name in ["w0", "w1"] {
            let delete_options = DeleteOptions::default();
            objects
                .delete(&self.config_map_target(name), &delete_options)
                .await
                .unwrap();
        }
        let changes = [
            "ADDED w2=a",
            "ADDED w1=a",
            "DELETED w0=a",
            "MODIFIED w2=a",
            "DELETED w1=a",
        ];
        assert_eq!(next_events(&mut later, 5).await, changes);
        assert_eq!(
            next_events(&mut all, 6).await,
            [&["ADDED w0=a"], &changes[..]].concat()
        );
        assert_eq!(next_events(&mut streamed, 5).await, changes);
        let invalid = WatchOptions {
            version_match: VersionMatch::Exact,
            ..WatchOptions::default()
        };
        assert!(
            objects
                .watch(&self.config_map_scope(), &invalid)
                .await
                .is_err()
        );
        self.clear().await;
    }

    async fn check_patches(&self) {
        let (objects, target) = (self.objects, self.config_map_target("p"));
        self.create("p", "1").await;
        for (patch, expected) in [
            (
                Patch::Merge(json!({ "data": { "v": null, "a": "b" } })),
                json!({ "a": "b" }),
            ),
            (
                Patch::Json(json!([{ "op": "add", "path": "/data/c", "value": "d" }])),
                json!({ "a": "b", "c": "d" }),
            ),
            (
                Patch::Strategic(json!({ "data": { "$patch": "replace", "e": "f" } })),
                json!({ "e": "f" }),
            ),
        ] {
            let patched = objects
                .patch(&target, &patch, &write_as("suite"))
                .await
                .unwrap();
            assert!(!patched.created);
            assert_eq!(patched.object.at(&["data"]), Some(&expected), "{patch:?}");
        }
        let stale = Patch::Merge(json!({ "metadata": { "resourceVersion": "1" } }));
        let status = objects
            .patch(&target, &stale, &write_as("suite"))
            .await
            .unwrap_err();
        assert_eq!(status.code(), 409);
        let missing = Patch::Merge(json!({}));
        let status = objects
            .patch(&self.config_map_target("q"), &missing, &write_as("suite"))
            .await
            .unwrap_err();
        assert_eq!(status.code(), 404);
        self.clear().await;
    }

    async fn check_server_side_apply(&self) {
        let objects = self.objects;
        let target = Target::new(&DEPLOYMENT, self.namespace, "web");
        let apply = |object: &Object| Patch::Apply(object.clone().into_value());
        let first = deployment("nginx:1", Some(3));
        let created = objects
            .patch(&target, &apply(&first), &write_as("one"))
            .await
            .unwrap();
        assert!(created.created && created.object.generation() == 1);
        let again = objects
            .patch(&target, &apply(&first), &write_as("one"))
            .await
            .unwrap();
        assert!(!again.created);
        assert_eq!(again.object, created.object);
        let other = deployment("nginx:2", None);
        let status = objects
            .patch(&target, &apply(&other), &write_as("two"))
            .await
            .unwrap_err();
        assert_eq!(
            (status.code(), status.message()),
            (
                409,
                "Apply failed with 1 conflict: conflict with \"one\": .spec.template.spec.containers[name=\"c\"].image"
            )
        );
        let force = WriteOptions {
            force: true,
            ..write_as("two")
        };
        let forced = objects
            .patch(&target, &apply(&other), &force)
            .await
            .unwrap()
            .object;
        assert_eq!((image(&forced), forced.generation()), ("nginx:2", 2));
        // A field that its only manager stops applying reverts to its default.
        let without_replicas = deployment("nginx:2", None);
        let without_replicas = objects
            .patch(&target, &apply(&without_replicas), &write_as("one"))
            .await
            .unwrap()
            .object;
        assert_eq!(without_replicas.number(&["spec", "replicas"]), Some(1));
        let status = objects
            .patch(&target, &apply(&without_replicas), &write_as(""))
            .await
            .unwrap_err();
        assert_eq!(status.code(), 400);
        objects
            .delete(&target, &DeleteOptions::default())
            .await
            .unwrap();
    }

    async fn check_subresources(&self) {
        let objects = self.objects;
        let scope = Scope::namespaced(&DEPLOYMENT, self.namespace);
        let target = Target::new(&DEPLOYMENT, self.namespace, "web");
        let created = objects
            .create(&scope, deployment("x", Some(2)), &write_as("suite"))
            .await
            .unwrap();
        let subresource = target.clone().with_subresource(Subresource::Scale);
        let scale = objects.get(&subresource, "").await.unwrap();
        assert_eq!(scale.at(&["spec"]), Some(&json!({ "replicas": 2 })));
        assert_eq!(scale.text(&["status", "selector"]), "app=web");
        let patch = Patch::Merge(json!({ "spec": { "replicas": 5 } }));
        let scale = objects
            .patch(&subresource, &patch, &write_as("suite"))
            .await
            .unwrap()
            .object;
        assert_eq!(
            (scale.kind(), scale.number(&["spec", "replicas"])),
            ("Scale", Some(5))
        );
        let current = objects.get(&target, "").await.unwrap();
        assert_eq!(
            (current.generation(), current.number(&["spec", "replicas"])),
            (2, Some(5))
        );
        let mut with_status = current.clone();
        with_status.set(&["status", "replicas"], 4);
        with_status.set(&["spec", "replicas"], 9);
        let subresource = target.clone().with_subresource(Subresource::Status);
        let with_status = objects
            .update(&subresource, with_status, &write_as("controller"))
            .await
            .unwrap()
            .object;
        assert_eq!(with_status.number(&["spec", "replicas"]), Some(5));
        assert_eq!(
            (
                with_status.number(&["status", "replicas"]),
                with_status.generation()
            ),
            (Some(4), 2)
        );
        let mut original = created.object;
        original.remove(&["metadata", "resourceVersion"]);
        let updated = objects
            .update(&target, original, &write_as("suite"))
            .await
            .unwrap()
            .object;
        assert_eq!(updated.number(&["status", "replicas"]), Some(4));
        objects
            .delete(&target, &DeleteOptions::default())
            .await
            .unwrap();
    }

    async fn check_deletion(&self) {
        let (objects, target) = (self.objects, self.config_map_target("d"));
        let mut with_finalizer = config_map("d", "1");
        with_finalizer.set(&["metadata", "finalizers"], json!(["example.com/hold"]));
        let created = objects
            .create(&self.config_map_scope(), with_finalizer, &write_as("suite"))
            .await
            .unwrap()
            .object;
        let other = DeleteOptions {
            uid: Some("another".to_owned()),
            ..DeleteOptions::default()
        };
        assert_eq!(
            objects.delete(&target, &other).await.unwrap_err().code(),
            409
        );
        let deleted = objects
            .delete(&target, &DeleteOptions::default())
            .await
            .unwrap();
        assert!(matches!(deleted, Deleted::Marked(_)));
        let add_finalizer = Patch::Merge(
            json!({ "metadata": { "finalizers": ["example.com/hold", "example.com/b"] } }),
        );
        let status = objects
            .patch(&target, &add_finalizer, &write_as("suite"))
            .await
            .unwrap_err();
        assert_eq!(status.code(), 422);
        let remove_finalizers = Patch::Merge(json!({ "metadata": { "finalizers": null } }));
        let last = objects
            .patch(&target, &remove_finalizers, &write_as("suite"))
            .await
            .unwrap()
            .object;
        assert_eq!(last.uid(), created.uid());
        assert_eq!(objects.get(&target, "").await.unwrap_err().code(), 404);
        assert_eq!(
            objects
                .delete(&target, &DeleteOptions::default())
                .await
                .unwrap_err()
                .code(),
            404
        );
    }

    async fn check_atomic_writes(&self) {
        let objects = self.objects;
        let pod = |name: &str| {
            Object::from_value(json!({
                "apiVersion": "v1", "kind": "Pod", "metadata": { "name": name },
                "spec": { "containers": [{ "name": "c", "image": "x" }] },
            }))
            .unwrap()
        };
        let scope = Scope::namespaced(&POD, self.namespace);
        let create = |name| Write::Create {
            scope: scope.clone(),
            object: pod(name),
        };
        let created = objects
            .transact(vec![create("t0"), create("t1")], &write_as("suite"))
            .await
            .unwrap();
        assert!(created[0].object.revision() < created[1].object.revision());
        let bind = |name: &str| Write::Bind {
            namespace: self.namespace.to_owned(),
            name: name.to_owned(),
            uid: String::new(),
            node: "n1".to_owned(),
        };
        let rejected = objects
            .transact(vec![bind("t0"), bind("t2")], &write_as("suite"))
            .await;
        let rejected = rejected.unwrap_err();
        assert_eq!((rejected.index, rejected.status.code()), (Some(1), 404));
        let unbound = objects
            .get(&Target::new(&POD, self.namespace, "t0"), "")
            .await
            .unwrap();
        assert_eq!(unbound.text(&["spec", "nodeName"]), "");
        let bound = objects
            .transact(vec![bind("t0"), bind("t1")], &write_as("suite"))
            .await
            .unwrap();
        assert_eq!(bound[1].object.text(&["spec", "nodeName"]), "n1");
        let read = objects
            .get(&Target::new(&POD, self.namespace, "t1"), "")
            .await
            .unwrap();
        assert_eq!(read, bound[1].object);
        let again = objects
            .transact(vec![bind("t0")], &write_as("suite"))
            .await
            .unwrap_err();
        assert_eq!(again.status.code(), 409);
        let on_node = ListOptions {
            fields: FieldSelector::parse("spec.nodeName=n1").unwrap(),
            ..ListOptions::default()
        };
        assert_eq!(
            names(&objects.list(&scope, &on_node).await.unwrap().items),
            "t0 t1"
        );
        let target = Target::new(&POD, self.namespace, "t0");
        let deleted = objects
            .delete(&target, &DeleteOptions::default())
            .await
            .unwrap();
        let Deleted::Marked(marked) = deleted else {
            panic!("{deleted:?}")
        };
        assert_eq!(
            marked.number(&["metadata", "deletionGracePeriodSeconds"]),
            Some(30)
        );
        let immediate = DeleteOptions {
            grace_period_seconds: Some(0),
            ..DeleteOptions::default()
        };
        let all = ListOptions::default();
        let removed = objects
            .delete_collection(&scope, &all, &immediate)
            .await
            .unwrap();
        assert_eq!(names(&removed.items), "t0 t1");
        assert!(objects.list(&scope, &all).await.unwrap().items.is_empty());
    }
}

fn image(deployment: &Object) -> &str {
    deployment.list(&["spec", "template", "spec", "containers"])[0]["image"]
        .as_str()
        .unwrap_or_default()
}

fn names(objects: &[Object]) -> String {
    let names: Vec<&str> = objects.iter().map(Object::name).collect();
    names.join(" ")
}

/// The next `count` events, formatted as `ADDED name=value`. Bookmarks are skipped, except the one that ends
/// the initial events.
async fn next_events(watch: &mut Watch, count: usize) -> Vec<String> {
    let mut events = Vec::new();
    while events.len() < count {
        let next = tokio::time::timeout(EVENT_TIMEOUT, watch.next()).await;
        let event = next
            .expect("timed out waiting for a watch event")
            .expect("the watch ended early")
            .unwrap();
        let object = event.object();
        assert!(object.revision().is_some());
        let initial = object.annotation("k8s.io/initial-events-end") == Some("true");
        match event {
            WatchEvent::Bookmark(_) if initial => events.push("BOOKMARK end".to_owned()),
            WatchEvent::Bookmark(_) => {}
            event => {
                let object = event.object();
                let value = object.at(&["data", "v"]).and_then(Value::as_str);
                let value = value.unwrap_or_default();
                events.push(format!("{} {}={value}", event.name(), object.name()));
            }
        }
    }
    events
}
