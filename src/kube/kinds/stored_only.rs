//! Kinds that are stored and served, but on which nothing in orc acts.

use k8s_openapi::api::{core, flowcontrol, networking, resource, storage};

use crate::kind::ObjectKind;
use crate::kinds::cells::text_field;
use crate::kinds::plain::{global, plain, with_status};
use crate::kinds::pod_defaults;
use crate::names::NameRule;

pub(super) static POD_TEMPLATE: ObjectKind = ObjectKind {
    has_generation: true,
    default: |object| {
        if let Some(spec) = object
            .field_mut("template")
            .and_then(|template| template.get_mut("spec"))
        {
            pod_defaults::default(spec);
        }
    },
    ..plain::<core::v1::PodTemplate>("podtemplate")
};

pub(super) static CSI_DRIVER: ObjectKind = global(plain::<storage::v1::CSIDriver>("csidriver"));
pub(super) static CSI_NODE: ObjectKind = global(plain::<storage::v1::CSINode>("csinode"));
pub(super) static CSI_CAPACITY: ObjectKind =
    plain::<storage::v1::CSIStorageCapacity>("csistoragecapacity");
pub(super) static VOLUME_ATTACHMENT: ObjectKind = global(with_status::<
    storage::v1::VolumeAttachment,
>("volumeattachment"));
pub(super) static VOLUME_ATTRIBUTES: ObjectKind = ObjectKind {
    short_names: &["vac"],
    ..global(plain::<storage::v1::VolumeAttributesClass>(
        "volumeattributesclass",
    ))
};

pub(super) static DEVICE_CLASS: ObjectKind = ObjectKind {
    has_generation: true,
    ..global(plain::<resource::v1::DeviceClass>("deviceclass"))
};
pub(super) static RESOURCE_CLAIM: ObjectKind =
    with_status::<resource::v1::ResourceClaim>("resourceclaim");
pub(super) static RESOURCE_CLAIM_TEMPLATE: ObjectKind =
    plain::<resource::v1::ResourceClaimTemplate>("resourceclaimtemplate");
pub(super) static RESOURCE_SLICE: ObjectKind = ObjectKind {
    has_generation: true,
    fields: &[
        text_field!("spec", "nodeName"),
        text_field!("spec", "driver"),
    ],
    ..global(plain::<resource::v1::ResourceSlice>("resourceslice"))
};

pub(super) static FLOW_SCHEMA: ObjectKind =
    global(with_status::<flowcontrol::v1::FlowSchema>("flowschema"));
pub(super) static PRIORITY_LEVEL: ObjectKind = global(with_status::<
    flowcontrol::v1::PriorityLevelConfiguration,
>("prioritylevelconfiguration"));

pub(super) static IP_ADDRESS: ObjectKind = ObjectKind {
    short_names: &["ip"],
    names: NameRule::PathSegment,
    ..global(plain::<networking::v1::IPAddress>("ipaddress"))
};
pub(super) static SERVICE_CIDR: ObjectKind =
    global(with_status::<networking::v1::ServiceCIDR>("servicecidr"));
