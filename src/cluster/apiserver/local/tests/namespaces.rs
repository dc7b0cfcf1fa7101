//! Namespace deletion, invalid names, unknown fields, immutable fields, and kinds that share storage.

use orc_store::Limits;
use serde_json::json;

use super::{config_map, fixture, options};
use orc_kube::Object;
use orc_kube::kind::Subresource;
use orc_kube::kinds::{
    CONFIG_MAP, CORE_EVENT, DEPLOYMENT, EVENT, JOB, LEASE, NAMESPACE, POD, SECRET,
};
use orc_kube::{
    DeleteOptions, Deleted, FieldValidation, ListOptions, Objects as _, Patch, Scope, Target,
    WriteOptions,
};

#[tokio::test]
async fn namespace_terminates_until_finalized() {
    let fixture = fixture(Limits::default()).await;
    let status = fixture
        .objects
        .create(
            &Scope::namespaced(&CONFIG_MAP, "b"),
            Object::from_value(config_map("x")).unwrap(),
            &options(),
        )
        .await
        .unwrap_err();
    assert_eq!(
        (status.code(), status.message()),
        (404, "namespaces \"b\" not found")
    );
    let target = Target::new(&NAMESPACE, "", "a");
    let deleted = fixture
        .objects
        .delete(&target, &DeleteOptions::default())
        .await
        .unwrap();
    assert!(matches!(deleted, Deleted::Marked(_)));
    let status = fixture.create(config_map("x")).await.unwrap_err();
    assert_eq!(
        status.message(),
        "configmaps \"x\" is forbidden: unable to create new content in namespace a because it is being terminated"
    );
    assert_eq!(status.causes()[0].reason, "NamespaceTerminating");
    let mut namespace = fixture.objects.get(&target, "").await.unwrap();
    assert_eq!(namespace.text(&["status", "phase"]), "Terminating");
    namespace.set(&["spec", "finalizers"], json!([]));
    // Only the `finalize` subresource can remove the finalizer.
    let updated = fixture
        .objects
        .update(&target, namespace.clone(), &options())
        .await
        .unwrap();
    assert_eq!(updated.object.list(&["spec", "finalizers"]).len(), 1);
    let finalize = target.clone().with_subresource(Subresource::Finalize);
    fixture
        .objects
        .update(&finalize, namespace, &options())
        .await
        .unwrap();
    assert_eq!(
        fixture.objects.get(&target, "").await.unwrap_err().code(),
        404
    );
}

#[tokio::test]
async fn rejects_path_traversal_in_names() {
    let fixture = fixture(Limits::default()).await;
    for name in ["..", ".", "a/b", "a%2fb", ""] {
        let status = fixture
            .objects
            .get(&Target::new(&POD, "a", name), "")
            .await
            .unwrap_err();
        assert_eq!(status.code(), 400, "{name}");
        let status = fixture
            .objects
            .get(&Target::new(&POD, name, "x"), "")
            .await
            .unwrap_err();
        assert_eq!(status.code(), 400, "{name}");
    }
}

#[tokio::test]
async fn reports_unknown_fields_and_versions() {
    let fixture = fixture(Limits::default()).await;
    let mut object = Object::from_value(config_map("x")).unwrap();
    object.set(&["spec", "nope"], 1);
    let scope = Scope::namespaced(&CONFIG_MAP, "a");
    let strict = WriteOptions {
        validation: FieldValidation::Strict,
        ..options()
    };
    let status = fixture
        .objects
        .create(&scope, object.clone(), &strict)
        .await
        .unwrap_err();
    assert!(
        status.code() == 400 && status.message().ends_with("unknown field \"spec\""),
        "{status}"
    );
    let created = fixture
        .objects
        .create(&scope, object, &options())
        .await
        .unwrap();
    assert_eq!(created.warnings, ["unknown field \"spec\""]);
    assert_eq!(created.object.at(&["spec"]), None);
    let wrong_version =
        json!({ "apiVersion": "v2", "kind": "ConfigMap", "metadata": { "name": "y" } });
    let wrong_version = Object::from_value(wrong_version).unwrap();
    let status = fixture
        .objects
        .create(&scope, wrong_version, &options())
        .await
        .unwrap_err();
    assert_eq!(
        status.message(),
        "the API version in the data (v2) does not match the expected API version (v1)"
    );
}

#[tokio::test]
async fn errors_never_contain_secret_data() {
    let fixture = fixture(Limits::default()).await;
    let secret = json!({
        "apiVersion": "v1", "kind": "Secret", "metadata": { "name": "s" }, "immutable": true,
        "stringData": { "key": "hunter2" },
    });
    let created = fixture.create(secret).await.unwrap();
    assert_eq!(created.text(&["data", "key"]), "aHVudGVyMg==");
    assert_eq!(
        (created.text(&["type"]), created.at(&["stringData"])),
        ("Opaque", None)
    );
    let target = Target::new(&SECRET, "a", "s");
    for patch in [
        json!({ "stringData": { "key": "hunter3" } }),
        json!({ "data": { "key": "aHVudGVyMw==" } }),
        json!({ "data": { "key": "aHVudGVyMw" } }),
        json!({ "stringData": { "key/x": "hunter3" } }),
    ] {
        let status = fixture
            .objects
            .patch(&target, &Patch::Merge(patch), &options())
            .await
            .unwrap_err();
        let text = format!("{status:?} {}", status.to_json());
        assert!(
            !text.contains("hunter") && !text.contains("aHVudGVy"),
            "{text}"
        );
    }
}

#[tokio::test]
async fn event_is_served_in_both_api_groups() {
    let fixture = fixture(Limits::default()).await;
    fixture
        .create(json!({
            "apiVersion": "v1", "kind": "Event", "metadata": { "name": "e" }, "reason": "Started", "message": "m",
            "involvedObject": { "kind": "Pod", "name": "p", "namespace": "a" }, "type": "Normal",
        }))
        .await
        .unwrap();
    let event = fixture
        .objects
        .get(&Target::new(&EVENT, "a", "e"), "")
        .await
        .unwrap();
    assert_eq!(
        (event.api_version(), event.text(&["note"])),
        ("events.k8s.io/v1", "m")
    );
    for (kind, fields) in [
        (&CORE_EVENT, "involvedObject.name=p,involvedObject.kind=Pod"),
        (&EVENT, "regarding.name=p,type=Normal"),
    ] {
        let list_options = ListOptions {
            fields: orc_kube::FieldSelector::parse(fields).unwrap(),
            ..ListOptions::default()
        };
        let list = fixture
            .objects
            .list(&Scope::namespaced(kind, "a"), &list_options)
            .await
            .unwrap();
        assert_eq!(list.items.len(), 1, "{fields}");
    }
}

#[tokio::test]
async fn job_gets_a_selector_and_its_template_is_immutable() {
    let fixture = fixture(Limits::default()).await;
    let job = |image: &str| {
        json!({
            "apiVersion": "batch/v1", "kind": "Job", "metadata": { "name": "j" },
            "spec": { "template": { "spec": { "restartPolicy": "Never", "containers": [{ "name": "c", "image": image }] } } },
        })
    };
    let created = fixture.create(job("x")).await.unwrap();
    let label = created.text(&[
        "spec",
        "selector",
        "matchLabels",
        "batch.kubernetes.io/controller-uid",
    ]);
    assert_eq!(label, created.uid());
    assert_eq!(created.number(&["spec", "backoffLimit"]), Some(6));
    let target = Target::new(&JOB, "a", "j");
    let same = Patch::Apply(job("x"));
    fixture
        .objects
        .patch(&target, &same, &options())
        .await
        .unwrap();
    let patch = Patch::Strategic(json!({
        "spec": { "template": { "spec": { "containers": [{ "name": "c", "image": "y" }] } } }
    }));
    let result = fixture.objects.patch(&target, &patch, &options()).await;
    let status = result.unwrap_err();
    assert_eq!(status.causes()[0].field, "spec.template");
}

#[tokio::test]
async fn pod_specs_and_selectors_are_immutable() {
    let fixture = fixture(Limits::default()).await;
    fixture
        .create(json!({
            "apiVersion": "v1", "kind": "Pod", "metadata": { "name": "p" },
            "spec": { "containers": [{ "name": "c", "image": "x" }] },
        }))
        .await
        .unwrap();
    let target = Target::new(&POD, "a", "p");
    let image = json!({ "spec": { "containers": [{ "name": "c", "image": "y" }] } });
    let patched = fixture
        .objects
        .patch(&target, &Patch::Strategic(image), &options())
        .await
        .unwrap();
    assert_eq!(patched.object.generation(), 2);
    let policy = json!({ "spec": { "restartPolicy": "Never" } });
    let status = fixture
        .objects
        .patch(&target, &Patch::Merge(policy), &options())
        .await
        .unwrap_err();
    assert!(
        status
            .message()
            .starts_with("Pod \"p\" is invalid: spec: Forbidden: pod updates may not"),
        "{status}"
    );
    let node = json!({ "spec": { "nodeName": "n" } });
    let status = fixture
        .objects
        .patch(&target, &Patch::Merge(node), &options())
        .await
        .unwrap_err();
    assert_eq!(status.code(), 422);
    let deployment = json!({
        "apiVersion": "apps/v1", "kind": "Deployment", "metadata": { "name": "d" },
        "spec": { "selector": { "matchLabels": { "app": "x" } }, "template": {
            "metadata": { "labels": { "app": "y" } }, "spec": { "containers": [{ "name": "c", "image": "x" }] } } },
    });
    let status = fixture.create(deployment.clone()).await.unwrap_err();
    assert_eq!(
        status.message(),
        "Deployment.apps \"d\" is invalid: spec.template.metadata.labels: Invalid value: {\"app\":\"y\"}: `selector` does not match template `labels`"
    );
    let mut good = deployment;
    good["spec"]["template"]["metadata"]["labels"]["app"] = "x".into();
    fixture.create(good).await.unwrap();
    let patch = json!({ "spec": { "selector": { "matchLabels": { "app": "z" } }, "template": { "metadata": { "labels": { "app": "z" } } } } });
    let target = Target::new(&DEPLOYMENT, "a", "d");
    let status = fixture
        .objects
        .patch(&target, &Patch::Merge(patch), &options())
        .await
        .unwrap_err();
    assert!(status.message().ends_with("field is immutable"), "{status}");
}

#[tokio::test]
async fn lease_update_creates_then_requires_resource_version() {
    let fixture = fixture(Limits::default()).await;
    let target = Target::new(&LEASE, "a", "l");
    let mut lease = Object::new("coordination.k8s.io/v1", "Lease", "a", "l");
    lease.set(&["spec", "holderIdentity"], "one");
    let created = fixture
        .objects
        .update(&target, lease.clone(), &options())
        .await
        .unwrap();
    assert!(created.created);
    let status = fixture
        .objects
        .update(&target, lease, &options())
        .await
        .unwrap_err();
    assert!(
        status.message().contains(
            "metadata.resourceVersion: Invalid value: 0: must be specified for an update"
        )
    );
    fixture
        .objects
        .update(&target, created.object, &options())
        .await
        .unwrap();
}
