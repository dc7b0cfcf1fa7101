//! The kinds that extend the API: CustomResourceDefinition and APIService.
//!
//! The API server, not this module, validates a definition's schemas and maintains its status.

use std::collections::BTreeSet;

use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use k8s_openapi::kube_aggregator::pkg::apis::apiregistration::v1::APIService;
use serde_json::{Value, json};

use crate::custom::{CLEANUP_FINALIZER, has_condition};
use crate::field::{Causes, Path};
use crate::json::{has, is_non_empty, items, strings, text as text_of};
use crate::kind::ObjectKind;
use crate::kinds::admission::validate_client_config;
use crate::kinds::checks::{immutable, one_of, required};
use crate::kinds::columns::{AGE, NAME, text, text_column};
use crate::kinds::plain::{cluster_scoped, with_status};
use crate::names::{self, NameRule};
use crate::object::Object;

/// `customresourcedefinitions.apiextensions.k8s.io`.
pub static CRD: ObjectKind = ObjectKind {
    short_names: &["crd", "crds"],
    categories: &["api-extensions"],
    columns: &[
        NAME,
        text_column!(text, "Created At", ["metadata", "creationTimestamp"]),
    ],
    set_defaults,
    validate,
    validate_update: |new, old, causes| {
        for path in [&["spec", "scope"][..], &["spec", "names", "kind"]] {
            if has_condition(old.get(&["status"]), "Established") {
                immutable(new, old, path, causes);
            }
        }
    },
    can_remove: Object::is_being_deleted,
    mark_deleted: |crd| {
        let mut finalizers = crd.list(&["metadata", "finalizers"]).to_vec();
        finalizers.retain(|name| name != CLEANUP_FINALIZER);
        finalizers.push(CLEANUP_FINALIZER.into());
        crd.set(&["metadata", "finalizers"], finalizers);
        let mut conditions = crd.list(&["status", "conditions"]).to_vec();
        conditions.retain(|condition| condition["type"] != "Terminating");
        conditions.push(json!({
            "type": "Terminating", "status": "True", "reason": "InstanceDeletionPending",
            "message": "its custom resources are being deleted",
            "lastTransitionTime": crd.get(&["metadata", "deletionTimestamp"]),
        }));
        crd.set(&["status", "conditions"], conditions);
    },
    ..cluster_scoped(with_status::<CustomResourceDefinition>(
        "customresourcedefinition",
    ))
};

/// `apiservices.apiregistration.k8s.io`.
pub static API_SERVICE: ObjectKind = ObjectKind {
    categories: &["api-extensions"],
    name_rule: NameRule::PathSegment,
    columns: &[
        NAME,
        text("Service", |api, _| match api.at(&["spec", "service"]) {
            Some(service) => format!(
                "{}/{}",
                text_of(service, "namespace"),
                text_of(service, "name")
            )
            .into(),
            None => "Local".into(),
        }),
        text("Available", |api, _| {
            let condition = &api.get(&["status", "conditions"])[0];
            match text_of(condition, "status") {
                "" => "Unknown".into(),
                "False" => format!("False ({})", text_of(condition, "reason")).into(),
                status => status.into(),
            }
        }),
        AGE,
    ],
    set_defaults: |api| {
        if has(api.get(&["spec"]), "service") {
            api.set_default(&["spec", "service", "port"], 443);
        }
    },
    validate: |api, causes| {
        let spec = api.get(&["spec"]);
        let name = format!("{}.{}", text_of(spec, "version"), text_of(spec, "group"));
        if api.name() != name {
            let message = format!("must be `spec.version+\".\"+spec.group`: {name:?}");
            causes.invalid(&Path::new("metadata.name"), api.name(), &message);
        }
        if has(spec, "service") {
            required(
                &spec["service"],
                &["name", "namespace"],
                &Path::new("spec.service"),
                causes,
            );
        }
    },
    ..cluster_scoped(with_status::<APIService>("apiservice"))
};

fn set_defaults(crd: &mut Object) {
    let kind = crd.text(&["spec", "names", "kind"]).to_owned();
    for (field, value) in [
        ("singular", kind.to_lowercase()),
        ("listKind", format!("{kind}List")),
    ] {
        if !kind.is_empty() && crd.text(&["spec", "names", field]).is_empty() {
            crd.set(&["spec", "names", field], value);
        }
    }
    crd.set_default(&["spec", "conversion"], json!({ "strategy": "None" }));
    if crd
        .at(&["spec", "conversion", "webhook", "clientConfig", "service"])
        .is_some()
    {
        crd.set_default(
            &[
                "spec",
                "conversion",
                "webhook",
                "clientConfig",
                "service",
                "port",
            ],
            443,
        );
    }
}

fn validate(crd: &Object, causes: &mut Causes) {
    let (spec, path) = (crd.get(&["spec"]), Path::new("spec"));
    let (group, plural) = (text_of(spec, "group"), text_of(&spec["names"], "plural"));
    if crd.name() != format!("{plural}.{group}") {
        causes.invalid(
            &Path::new("metadata.name"),
            crd.name(),
            "must be spec.names.plural+\".\"+spec.group",
        );
    }
    if !group.contains('.') {
        causes.invalid(
            &path.child("group"),
            group,
            "should be a domain with at least one dot",
        );
    }
    required(spec, &["scope"], &path, causes);
    one_of(
        &spec["scope"],
        &["Cluster", "Namespaced"],
        &path.child("scope"),
        causes,
    );
    if spec["preserveUnknownFields"] == true {
        let message = "cannot set to true, set x-kubernetes-preserve-unknown-fields to true in spec.versions[*].schema instead";
        causes.invalid(&path.child("preserveUnknownFields"), true, message);
    }
    validate_names(&spec["names"], &path.child("names"), causes);
    validate_versions(crd, causes);
    let (conversion, path) = (&spec["conversion"], path.child("conversion"));
    one_of(
        &conversion["strategy"],
        &["None", "Webhook"],
        &path.child("strategy"),
        causes,
    );
    if conversion["strategy"] == "Webhook" {
        validate_client_config(
            &conversion["webhook"]["clientConfig"],
            &path.child("webhookClientConfig"),
            causes,
        );
        let (webhook, path) = (
            &conversion["webhook"],
            path.child("conversionReviewVersions"),
        );
        match &Vec::from_iter(strings(webhook, "conversionReviewVersions"))[..] {
            [] => causes.required(&path, ""),
            versions if versions.contains(&"v1") || versions.contains(&"v1beta1") => {}
            versions => causes.invalid(&path, versions, "must include at least one of v1, v1beta1"),
        }
    } else if has(&conversion["webhook"], "clientConfig") {
        let message = "should not be set when strategy is not set to Webhook";
        causes.forbidden(&path.child("webhookClientConfig"), message);
    }
}

fn validate_names(names: &Value, path: &Path, causes: &mut Causes) {
    for field in ["plural", "singular", "kind", "listKind"] {
        match text_of(names, field) {
            "" => causes.required(&path.child(field), ""),
            name if field.ends_with("ind") => {
                causes.check(
                    &path.child(field),
                    name,
                    names::label_1035(&name.to_lowercase()),
                );
            }
            name => causes.check(&path.child(field), name, names::label_1035(name)),
        }
    }
    if has(names, "kind") && names["kind"] == names["listKind"] {
        let message = "kind and listKind may not be the same";
        causes.invalid(&path.child("listKind"), names["listKind"].clone(), message);
    }
    for field in ["shortNames", "categories"] {
        for (index, name) in strings(names, field).enumerate() {
            causes.check(
                &path.child(field).index(index),
                name,
                names::label_1035(name),
            );
        }
    }
}

fn validate_versions(crd: &Object, causes: &mut Causes) {
    let (versions, path) = (crd.list(&["spec", "versions"]), Path::new("spec.versions"));
    let listed: Vec<&str> = versions
        .iter()
        .map(|version| text_of(version, "name"))
        .collect();
    if versions
        .iter()
        .filter(|version| version["storage"] == true)
        .count()
        != 1
    {
        causes.invalid(
            &path,
            listed.clone(),
            "must have exactly one version marked as storage version",
        );
    }
    if listed.iter().collect::<BTreeSet<_>>().len() < listed.len() {
        causes.invalid(&path, listed.clone(), "must contain unique version names");
    }
    for (index, (version, name)) in versions.iter().zip(&listed).enumerate() {
        let path = path.index(index);
        causes.check(&path.child("name"), name, names::label_1035(name));
        if !has(&version["schema"], "openAPIV3Schema") {
            causes.required(&path.child("schema.openAPIV3Schema"), "");
        }
        if let Some(warning) = version["deprecationWarning"].as_str() {
            let path = path.child("deprecationWarning");
            if version["deprecated"] != true {
                causes.invalid(&path, warning, "can only be set for deprecated versions");
            } else if !(1..=256).contains(&warning.len()) || warning.contains(char::is_control) {
                causes.invalid(&path, warning, "must have 1 to 256 printable characters");
            }
        }
        for (index, column) in items(version, "additionalPrinterColumns")
            .iter()
            .enumerate()
        {
            let path = path.child("additionalPrinterColumns").index(index);
            required(column, &["name", "type", "jsonPath"], &path, causes);
            if let Some(json_path) = column["jsonPath"]
                .as_str()
                .filter(|text| !text.starts_with('.'))
            {
                let message = "must be a simple json path starting with .";
                causes.invalid(&path.child("JSONPath"), json_path, message);
            }
            if is_non_empty(column, "format") {
                let formats = [
                    "byte",
                    "date",
                    "date-time",
                    "double",
                    "float",
                    "int32",
                    "int64",
                    "password",
                ];
                one_of(&column["format"], &formats, &path.child("format"), causes);
            }
            one_of(
                &column["type"],
                &["boolean", "date", "integer", "number", "string"],
                &path.child("type"),
                causes,
            );
        }
        let scale = &version["subresources"]["scale"];
        let selector = text_of(scale, "labelSelectorPath");
        if !selector.is_empty()
            && !selector.starts_with(".spec.")
            && !selector.starts_with(".status.")
        {
            causes.invalid(
                &path.child("subresources.scale.labelSelectorPath"),
                selector,
                "should be a json path under either .spec or .status",
            );
        }
        for (field, root) in [
            ("specReplicasPath", ".spec"),
            ("statusReplicasPath", ".status"),
        ] {
            if scale.is_object() && !text_of(scale, field).starts_with(&format!("{root}.")) {
                let message = format!("should be a json path under {root}");
                causes.invalid(
                    &path.child("subresources.scale").child(field),
                    text_of(scale, field),
                    &message,
                );
            }
        }
    }
    for (index, stored) in strings(crd.get(&["status"]), "storedVersions").enumerate() {
        if !listed.contains(&stored) {
            causes.invalid(
                &Path::new("status.storedVersions").index(index),
                stored,
                &format!("missing from spec.versions; {stored} was a storage version, so it must stay until its objects are migrated and it is removed from status.storedVersions"),
            );
        }
    }
}
