//! Kinds that the API stores and serves, but that no orc controller acts on.

use k8s_openapi::api::{core, flowcontrol, networking, resource, storage};
use serde_json::Value;

use crate::json::{has, is_non_empty, strings, text as text_of};
use crate::kind::ObjectKind;
use crate::kinds::columns::{
    AGE, NAME, join_container_field, or_none, text, text_column, text_field,
};
use crate::kinds::plain::{cluster_scoped, plain, with_status};
use crate::kinds::pod_defaults;
use crate::names::NameRule;
use crate::object::Object;
use crate::selector::LabelSelector;

pub(super) static POD_TEMPLATE: ObjectKind = ObjectKind {
    has_generation: true,
    columns: &[
        NAME,
        text("Containers", |object, _| {
            join_container_field(&object.clone().into_value(), "name").into()
        }),
        text("Images", |object, _| {
            join_container_field(&object.clone().into_value(), "image").into()
        }),
        text("Pod Labels", |object, _| {
            let labels = object.string_map(&["template", "metadata", "labels"]);
            or_none(LabelSelector::from_labels(&labels).to_string()).into()
        }),
    ],
    set_defaults: |object| {
        if let Some(spec) = object
            .field_mut("template")
            .and_then(|template| template.get_mut("spec"))
        {
            pod_defaults::set_defaults(spec);
        }
    },
    ..plain::<core::v1::PodTemplate>("podtemplate")
};

pub(super) static VOLUME_ATTRIBUTES: ObjectKind = ObjectKind {
    short_names: &["vac"],
    columns: &[NAME, text_column!(text, "DriverName", ["driverName"]), AGE],
    ..cluster_scoped(plain::<storage::v1::VolumeAttributesClass>(
        "volumeattributesclass",
    ))
};

pub(super) static DEVICE_CLASS: ObjectKind = ObjectKind {
    has_generation: true,
    ..cluster_scoped(plain::<resource::v1::DeviceClass>("deviceclass"))
};
pub(super) static RESOURCE_CLAIM: ObjectKind = ObjectKind {
    columns: &[
        NAME,
        text("State", |claim, _| claim_state(claim).into()),
        AGE,
    ],
    ..with_status::<resource::v1::ResourceClaim>("resourceclaim")
};
pub(super) static RESOURCE_CLAIM_TEMPLATE: ObjectKind =
    plain::<resource::v1::ResourceClaimTemplate>("resourceclaimtemplate");
pub(super) static RESOURCE_SLICE: ObjectKind = ObjectKind {
    has_generation: true,
    columns: &[
        NAME,
        text_column!(text, "Node", ["spec", "nodeName"]),
        text_column!(text, "Driver", ["spec", "driver"]),
        text_column!(text, "Pool", ["spec", "pool", "name"]),
        AGE,
    ],
    selectable_fields: &[
        text_field!("spec", "nodeName"),
        text_field!("spec", "driver"),
    ],
    ..cluster_scoped(plain::<resource::v1::ResourceSlice>("resourceslice"))
};

pub(super) static FLOW_SCHEMA: ObjectKind = ObjectKind {
    columns: &[
        NAME,
        text_column!(
            text,
            "PriorityLevel",
            ["spec", "priorityLevelConfiguration", "name"]
        ),
        text("MatchingPrecedence", |schema, _| {
            schema
                .number(&["spec", "matchingPrecedence"])
                .unwrap_or(1000)
                .into()
        }),
        text("DistinguisherMethod", |schema, _| {
            or_none(schema.text(&["spec", "distinguisherMethod", "type"])).into()
        }),
        AGE,
        text("MissingPL", |schema, _| {
            let mut conditions = schema.list(&["status", "conditions"]).iter();
            let dangling = conditions.find(|condition| condition["type"] == "Dangling");
            dangling
                .map_or("?", |condition| text_of(condition, "status"))
                .into()
        }),
    ],
    ..cluster_scoped(with_status::<flowcontrol::v1::FlowSchema>("flowschema"))
};
pub(super) static PRIORITY_LEVEL: ObjectKind = ObjectKind {
    columns: &[
        NAME,
        text_column!(text, "Type", ["spec", "type"]),
        text("NominalConcurrencyShares", |level, _| {
            number_or_none(level.get(&["spec", "limited", "nominalConcurrencyShares"]))
        }),
        text("Queues", |level, _| queuing(level, "queues")),
        text("HandSize", |level, _| queuing(level, "handSize")),
        text("QueueLengthLimit", |level, _| {
            queuing(level, "queueLengthLimit")
        }),
        AGE,
    ],
    ..cluster_scoped(with_status::<flowcontrol::v1::PriorityLevelConfiguration>(
        "prioritylevelconfiguration",
    ))
};

pub(super) static IP_ADDRESS: ObjectKind = ObjectKind {
    short_names: &["ip"],
    name_rule: NameRule::PathSegment,
    columns: &[
        NAME,
        text("ParentRef", |address, _| {
            let part = |field| address.text(&["spec", "parentRef", field]);
            let resource = format!("{}.{}", part("resource"), part("group")).to_lowercase();
            let mut parts = vec![resource.trim_matches('.'), part("namespace"), part("name")];
            parts.retain(|part| !part.is_empty());
            or_none(parts.join("/")).into()
        }),
    ],
    ..cluster_scoped(plain::<networking::v1::IPAddress>("ipaddress"))
};
pub(super) static SERVICE_CIDR: ObjectKind = ObjectKind {
    columns: &[
        NAME,
        text("CIDRs", |range, _| {
            Vec::from_iter(strings(range.get(&["spec"]), "cidrs"))
                .join(",")
                .into()
        }),
        AGE,
    ],
    ..cluster_scoped(with_status::<networking::v1::ServiceCIDR>("servicecidr"))
};

fn claim_state(claim: &Object) -> String {
    let (status, is_deleted) = (claim.get(&["status"]), claim.is_being_deleted());
    let is_allocated = has(status, "allocation");
    let states = [
        ("deleted", is_deleted),
        ("pending", !is_deleted && !is_allocated),
        ("allocated", is_allocated),
        (
            "reserved",
            is_allocated && is_non_empty(status, "reservedFor"),
        ),
    ];
    Vec::from_iter(
        states
            .into_iter()
            .filter_map(|(state, holds)| holds.then_some(state)),
    )
    .join(",")
}

fn queuing(level: &Object, field: &str) -> Value {
    number_or_none(level.get(&["spec", "limited", "limitResponse", "queuing", field]))
}

fn number_or_none(value: &Value) -> Value {
    value.as_i64().map_or_else(|| "<none>".into(), Value::from)
}
