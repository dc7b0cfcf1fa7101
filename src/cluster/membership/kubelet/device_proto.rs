//! The messages of the device plugin API `v1beta1`, with the fields that orc uses.
//!
//! A nested message of which only field 1 is needed has that field's type, which prost encodes the same way.

use std::collections::BTreeMap;

use prost::Message;

pub(super) const REGISTER: &str = "/v1beta1.Registration/Register";
pub(super) const OPTIONS: &str = "/v1beta1.DevicePlugin/GetDevicePluginOptions";
pub(super) const LIST_AND_WATCH: &str = "/v1beta1.DevicePlugin/ListAndWatch";
pub(super) const PREFERRED: &str = "/v1beta1.DevicePlugin/GetPreferredAllocation";
pub(super) const ALLOCATE: &str = "/v1beta1.DevicePlugin/Allocate";
pub(super) const PRE_START: &str = "/v1beta1.DevicePlugin/PreStartContainer";

/// A message whose field 1 is a list of devices or of containers.
#[derive(Message)]
pub(super) struct List<T: Message + Default + std::fmt::Debug> {
    #[prost(message, repeated)]
    pub(super) items: Vec<T>,
}

#[derive(Message)]
pub(super) struct RegisterRequest {
    #[prost(string)]
    pub(super) version: String,
    #[prost(string)]
    pub(super) endpoint: String,
    #[prost(string)]
    pub(super) resource_name: String,
}

#[derive(Clone, Message)]
pub(super) struct Options {
    #[prost(bool)]
    pub(super) pre_start_required: bool,
    #[prost(bool)]
    pub(super) get_preferred_allocation_available: bool,
}

#[derive(Message)]
pub(super) struct Device {
    #[prost(string)]
    pub(super) id: String,
    #[prost(string)]
    pub(super) health: String,
}

/// Only a request for the preferred allocation has a size.
#[derive(Clone, Message)]
pub(super) struct DeviceIds {
    #[prost(string, repeated)]
    pub(super) ids: Vec<String>,
    #[prost(int32, tag = "3")]
    pub(super) allocation_size: i32,
}

#[derive(Message)]
pub(super) struct ContainerAllocation {
    #[prost(btree_map = "string, string")]
    pub(super) envs: BTreeMap<String, String>,
    #[prost(message, repeated)]
    pub(super) mounts: Vec<Mount>,
    #[prost(message, repeated)]
    pub(super) devices: Vec<DeviceSpec>,
    #[prost(btree_map = "string, string")]
    pub(super) annotations: BTreeMap<String, String>,
    #[prost(message, repeated)]
    pub(super) cdi_devices: Vec<String>,
}

#[derive(Message)]
pub(super) struct Mount {
    #[prost(string)]
    pub(super) container_path: String,
    #[prost(string)]
    pub(super) host_path: String,
    #[prost(bool)]
    pub(super) read_only: bool,
}

#[derive(Message)]
pub(super) struct DeviceSpec {
    #[prost(string)]
    pub(super) container_path: String,
    #[prost(string)]
    pub(super) host_path: String,
    #[prost(string)]
    pub(super) permissions: String,
}
