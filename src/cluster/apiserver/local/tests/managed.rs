//! Field ownership: `managedFields` must match what kube-apiserver produces.

#![expect(
    clippy::needless_pass_by_value,
    reason = "tests pass json! literals by value"
)]

use std::time::Duration;

use orc_store::Limits;
use serde_json::{Value, json};

use super::{Fixture, fixture};
use orc_kube::Object;
use orc_kube::kinds::DEPLOYMENT;
use orc_kube::{Objects as _, Patch, Scope, Target, WriteOptions};

fn deployment(containers: Value) -> Value {
    json!({
        "apiVersion": "apps/v1", "kind": "Deployment", "metadata": { "name": "web", "labels": { "app": "web" } },
        "spec": { "selector": { "matchLabels": { "app": "web" } }, "template": {
            "metadata": { "labels": { "app": "web" } }, "spec": { "containers": containers } } },
    })
}

/// The fields owned by each manager, keyed by manager and operation.
fn owners(object: &Object) -> Value {
    object
        .list(&["metadata", "managedFields"])
        .iter()
        .map(|entry| {
            let name = format!(
                "{} {}",
                entry["manager"].as_str().unwrap(),
                entry["operation"].as_str().unwrap()
            );
            (name, entry["fieldsV1"].clone())
        })
        .collect::<serde_json::Map<_, _>>()
        .into()
}

async fn apply(fixture: &Fixture, manager: &str, object: Value) -> Object {
    let target = Target::new(&DEPLOYMENT, "a", "web");
    let options = WriteOptions::by(manager);
    fixture
        .objects
        .patch(&target, &Patch::Apply(object), &options)
        .await
        .unwrap()
        .object
}

#[tokio::test]
async fn create_owns_the_specified_fields() {
    let fixture = fixture(Limits::default()).await;
    let object = Object::from_value(json!({
        "apiVersion": "v1", "kind": "ConfigMap", "metadata": { "name": "m", "labels": { "a": "b" } },
        "data": { "k": "v" },
    }))
    .unwrap();
    let scope = Scope::namespaced(&orc_kube::kinds::CONFIG_MAP, "a");
    let created = fixture
        .objects
        .create(&scope, object, &WriteOptions::by("kubectl-create"))
        .await
        .unwrap();
    assert_eq!(
        created.object.list(&["metadata", "managedFields"]),
        [json!({
            "manager": "kubectl-create", "operation": "Update", "apiVersion": "v1",
            "time": "2001-09-09T01:46:40Z", "fieldsType": "FieldsV1",
            "fieldsV1": {
                "f:data": { ".": {}, "f:k": {} },
                "f:metadata": { "f:labels": { ".": {}, "f:a": {} } },
            },
        })]
    );
}

#[tokio::test]
async fn apply_owns_specified_fields_but_not_defaults() {
    let fixture = fixture(Limits::default()).await;
    let container = json!([{ "name": "c", "image": "x", "ports": [{ "containerPort": 80 }] }]);
    let created = apply(&fixture, "one", deployment(container)).await;
    assert_eq!(
        owners(&created),
        json!({ "one Apply": {
            "f:metadata": { "f:labels": { "f:app": {} } },
            "f:spec": { "f:selector": {}, "f:template": {
                "f:metadata": { "f:labels": { "f:app": {} } },
                "f:spec": { "f:containers": { "k:{\"name\":\"c\"}": {
                    ".": {}, "f:name": {}, "f:image": {},
                    "f:ports": { "k:{\"containerPort\":80,\"protocol\":\"TCP\"}": { ".": {}, "f:containerPort": {} } },
                } } },
            } },
        } })
    );
}

#[tokio::test]
async fn shared_field_stays_until_both_managers_drop_it() {
    let fixture = fixture(Limits::default()).await;
    let (a, b) = (
        json!({ "name": "a", "image": "x" }),
        json!({ "name": "b", "image": "y" }),
    );
    apply(&fixture, "one", deployment(json!([a]))).await;
    let both = apply(&fixture, "two", deployment(json!([b, a]))).await;
    assert_eq!(containers(&both), "b a");
    let after_two_drops_a = apply(&fixture, "two", deployment(json!([b]))).await;
    assert_eq!(containers(&after_two_drops_a), "b a");
    let after_both_drop_a = apply(&fixture, "one", deployment(json!([b]))).await;
    assert_eq!(containers(&after_both_drop_a), "b");
}

fn containers(object: &Object) -> String {
    let list = object.list(&["spec", "template", "spec", "containers"]);
    let names: Vec<_> = list
        .iter()
        .map(|container| container["name"].as_str().unwrap())
        .collect();
    names.join(" ")
}

#[tokio::test]
async fn update_takes_ownership_only_of_changed_fields() {
    let fixture = fixture(Limits::default()).await;
    let object = || deployment(json!([{ "name": "c", "image": "x" }]));
    let created = apply(&fixture, "one", object()).await;
    fixture.clock.advance(Duration::from_secs(5));
    let target = Target::new(&DEPLOYMENT, "a", "web");
    let image = Patch::Strategic(json!({
        "spec": { "template": { "spec": { "containers": [{ "name": "c", "image": "y" }] } } }
    }));
    let edited = fixture
        .objects
        .patch(&target, &image, &WriteOptions::by("edit"))
        .await
        .unwrap()
        .object;
    let edited_fields = json!({ "f:spec": { "f:template": { "f:spec": { "f:containers": {
        "k:{\"name\":\"c\"}": { "f:image": {} } } } } } });
    assert_eq!(owners(&edited)["edit Update"], edited_fields);
    let remaining = &owners(&edited)["one Apply"]["f:spec"]["f:template"]["f:spec"]["f:containers"]
        ["k:{\"name\":\"c\"}"];
    assert_eq!(*remaining, json!({ ".": {}, "f:name": {} }));
    let same = fixture
        .objects
        .patch(&target, &image, &WriteOptions::by("other"))
        .await
        .unwrap()
        .object;
    assert_eq!(same, edited);
    let options = WriteOptions::by("one");
    let status = fixture
        .objects
        .patch(&target, &Patch::Apply(object()), &options)
        .await
        .unwrap_err();
    assert_eq!(
        status.message(),
        "Apply failed with 1 conflict: conflict with \"edit\" using apps/v1: .spec.template.spec.containers[name=\"c\"].image"
    );
    assert_eq!(status.causes()[0].reason, "FieldManagerConflict");
    let force = WriteOptions {
        force: true,
        ..options
    };
    let forced = fixture
        .objects
        .patch(&target, &Patch::Apply(object()), &force)
        .await
        .unwrap()
        .object;
    assert_eq!(owners(&forced), owners(&created));
}

#[tokio::test]
async fn oldest_update_managers_are_merged() {
    let fixture = fixture(Limits::default()).await;
    apply(
        &fixture,
        "one",
        deployment(json!([{ "name": "c", "image": "x" }])),
    )
    .await;
    let target = Target::new(&DEPLOYMENT, "a", "web");
    for index in 0..14 {
        fixture.clock.advance(Duration::from_secs(1));
        let patch =
            Patch::Merge(json!({ "metadata": { "annotations": { format!("k{index}"): "v" } } }));
        let options = WriteOptions::by(&format!("m{index}"));
        fixture
            .objects
            .patch(&target, &patch, &options)
            .await
            .unwrap();
    }
    let object = fixture.objects.get(&target, "").await.unwrap();
    let entries = object.list(&["metadata", "managedFields"]);
    assert_eq!(entries.len(), 11);
    assert_eq!(entries[1]["manager"], "ancient-changes");
    let reset = Patch::Merge(json!({ "metadata": { "managedFields": [{}] } }));
    let reset = fixture
        .objects
        .patch(&target, &reset, &WriteOptions::by("x"))
        .await
        .unwrap()
        .object;
    assert_eq!(reset.at(&["metadata", "managedFields"]), None);
}
