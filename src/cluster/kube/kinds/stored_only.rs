//! Kinds that the API stores and serves, but that no orc controller acts on.

use k8s_openapi::api::{core, flowcontrol, networking, resource, storage};

use crate::kind::ObjectKind;
use crate::kinds::columns::text_field;
use crate::kinds::plain::{cluster_scoped, plain, with_status};
use crate::kinds::pod_defaults;
use crate::names::NameRule;

pub(super) static POD_TEMPLATE: ObjectKind = ObjectKind {
    has_generation: true,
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
    ..cluster_scoped(plain::<storage::v1::VolumeAttributesClass>(
        "volumeattributesclass",
    ))
};

pub(super) static DEVICE_CLASS: ObjectKind = ObjectKind {
    has_generation: true,
    ..cluster_scoped(plain::<resource::v1::DeviceClass>("deviceclass"))
};
pub(super) static RESOURCE_CLAIM: ObjectKind =
    with_status::<resource::v1::ResourceClaim>("resourceclaim");
pub(super) static RESOURCE_CLAIM_TEMPLATE: ObjectKind =
    plain::<resource::v1::ResourceClaimTemplate>("resourceclaimtemplate");
pub(super) static RESOURCE_SLICE: ObjectKind = ObjectKind {
    has_generation: true,
    selectable_fields: &[
        text_field!("spec", "nodeName"),
        text_field!("spec", "driver"),
    ],
    ..cluster_scoped(plain::<resource::v1::ResourceSlice>("resourceslice"))
};

pub(super) static FLOW_SCHEMA: ObjectKind =
    cluster_scoped(with_status::<flowcontrol::v1::FlowSchema>("flowschema"));
pub(super) static PRIORITY_LEVEL: ObjectKind = cluster_scoped(with_status::<
    flowcontrol::v1::PriorityLevelConfiguration,
>("prioritylevelconfiguration"));

pub(super) static IP_ADDRESS: ObjectKind = ObjectKind {
    short_names: &["ip"],
    name_rule: NameRule::PathSegment,
    ..cluster_scoped(plain::<networking::v1::IPAddress>("ipaddress"))
};
pub(super) static SERVICE_CIDR: ObjectKind =
    cluster_scoped(with_status::<networking::v1::ServiceCIDR>("servicecidr"));
