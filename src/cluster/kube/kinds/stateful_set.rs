//! StatefulSet: pods with stable names and their own volume claims.

use k8s_openapi::api::apps::v1 as api;
use serde_json::{Value, json};

use crate::field::{Causes, Path};
use crate::json::{items_mut, set_default};
use crate::kind::{ObjectKind, Subresource};
use crate::kinds::checks::validate_workload_selector;
use crate::kinds::columns::{AGE, CONTAINERS, IMAGES, NAME, text};
use crate::kinds::replica_set::REPLICA_SET_BASE;
use crate::kinds::workload;
use crate::names::NameRule;
use crate::object::Object;

const RETENTION: &str = "persistentVolumeClaimRetentionPolicy";

/// `statefulsets.apps`.
pub static STATEFUL_SET: ObjectKind = ObjectKind {
    group: "apps",
    kind: "StatefulSet",
    plural: "statefulsets",
    singular: "statefulset",
    short_names: &["sts"],
    categories: &["all"],
    subresources: &[Subresource::Status, Subresource::Scale],
    name_rule: NameRule::Label,
    has_generation: true,
    storage_prefix: "apps/statefulsets",
    columns: &[
        NAME,
        text("Ready", |set, _| {
            let count = |path| set.number(path).unwrap_or_default();
            format!(
                "{}/{}",
                count(&["status", "readyReplicas"]),
                count(&["spec", "replicas"])
            )
            .into()
        }),
        AGE,
        CONTAINERS,
        IMAGES,
    ],
    scale: REPLICA_SET_BASE.scale,
    schema: |generator| generator.subschema_for::<api::StatefulSet>(),
    set_defaults,
    prepare_create: |set| {
        set.set(
            &["status"],
            json!({ "replicas": 0, "availableReplicas": 0 }),
        );
    },
    validate,
    validate_update,
    ..ObjectKind::BASE
};

fn set_defaults(set: &mut Object) {
    workload::default_template(set);
    let Some(spec) = set.as_map_mut().get_mut("spec") else {
        return;
    };
    for claim in items_mut(spec, "volumeClaimTemplates")
        .iter_mut()
        .filter(|claim| claim.is_object())
    {
        claim["apiVersion"] = "v1".into();
        claim["kind"] = "PersistentVolumeClaim".into();
        claim["status"] = json!({ "phase": "Pending" });
        set_default(&mut claim["spec"], "volumeMode", "Filesystem");
    }
    set.set_default(&["spec", "replicas"], 1);
    set.set_default(&["spec", "revisionHistoryLimit"], 10);
    set.set_default(&["spec", "podManagementPolicy"], "OrderedReady");
    set.set_default(&["spec", RETENTION, "whenDeleted"], "Retain");
    set.set_default(&["spec", RETENTION, "whenScaled"], "Retain");
    if set.text(&["spec", "updateStrategy", "type"]).is_empty() {
        set.set(&["spec", "updateStrategy", "type"], "RollingUpdate");
        set.set_default(&["spec", "updateStrategy", "rollingUpdate"], json!({}));
    }
    if set
        .at(&["spec", "updateStrategy", "rollingUpdate"])
        .is_some_and(Value::is_object)
    {
        set.set_default(&["spec", "updateStrategy", "rollingUpdate", "partition"], 0);
    }
}

fn validate(set: &Object, causes: &mut Causes) {
    validate_workload_selector(set, causes);
    let rolling = set.get(&["spec", "updateStrategy", "rollingUpdate"]);
    if rolling.is_object() && set.text(&["spec", "updateStrategy", "type"]) == "OnDelete" {
        causes.invalid(
            &Path::new("spec.updateStrategy.rollingUpdate"),
            rolling.clone(),
            "only allowed for updateStrategy 'RollingUpdate'",
        );
    }
    // Containers may mount the claims, which replace volumes of the same name.
    let mut volumes = set.list(&["spec", "template", "spec", "volumes"]).to_vec();
    for claim in set.list(&["spec", "volumeClaimTemplates"]) {
        let name = &claim["metadata"]["name"];
        volumes.retain(|volume| volume["name"] != *name);
        volumes.push(json!({ "name": name, "persistentVolumeClaim": { "claimName": name } }));
    }
    let mut with_claims = set.clone();
    with_claims.set(&["spec", "template", "spec", "volumes"], volumes);
    workload::validate_template(&with_claims, &["Always"], causes);
}

fn validate_update(new: &Object, old: &Object, causes: &mut Causes) {
    // Compare only name and spec, because clients differ in which empty fields they send.
    let claims = |set: &Object| -> Vec<Value> {
        let claims = set.list(&["spec", "volumeClaimTemplates"]).iter();
        claims
            .map(|claim| json!([claim["metadata"]["name"], claim["spec"]]))
            .collect()
    };
    let differs = |field: &&str| new.at(&["spec", field]) != old.at(&["spec", field]);
    let service = |set: &Object| set.text(&["spec", "serviceName"]).to_owned();
    if ["selector", "podManagementPolicy"].iter().any(differs)
        || service(new) != service(old)
        || claims(new) != claims(old)
    {
        let message = "updates to statefulset spec for fields other than 'replicas', 'ordinals', 'template', 'updateStrategy', 'revisionHistoryLimit', 'persistentVolumeClaimRetentionPolicy' and 'minReadySeconds' are forbidden";
        causes.forbidden(&Path::new("spec"), message);
    }
}
