//! The messages of CSI's Node service and of the kubelet's plugin registration, with the fields that orc uses.
//!
//! A nested message of which only field 1 is needed has that field's type, which prost encodes the same way.

use orc_host::volume::csi::Properties;
use prost::Message;

pub(crate) const GET_INFO: &str = "/pluginregistration.Registration/GetInfo";
pub(crate) const NOTIFY: &str = "/pluginregistration.Registration/NotifyRegistrationStatus";
pub(crate) const NODE_INFO: &str = "/csi.v1.Node/NodeGetInfo";
pub(crate) const CAPABILITIES: &str = "/csi.v1.Node/NodeGetCapabilities";
pub(crate) const STAGE: &str = "/csi.v1.Node/NodeStageVolume";
pub(crate) const UNSTAGE: &str = "/csi.v1.Node/NodeUnstageVolume";
pub(crate) const PUBLISH: &str = "/csi.v1.Node/NodePublishVolume";
pub(crate) const UNPUBLISH: &str = "/csi.v1.Node/NodeUnpublishVolume";
pub(crate) const EXPAND: &str = "/csi.v1.Node/NodeExpandVolume";

// Capabilities.
pub(super) const STAGE_UNSTAGE_VOLUME: i32 = 1;
pub(super) const EXPAND_VOLUME: i32 = 3;
pub(super) const SINGLE_NODE_MODES: i32 = 5;
pub(super) const VOLUME_MOUNT_GROUP: i32 = 6;

// Access modes.
pub(super) const SINGLE_NODE_WRITER: i32 = 1;
pub(super) const MULTI_NODE_READER_ONLY: i32 = 3;
pub(super) const MULTI_NODE_MULTI_WRITER: i32 = 5;
pub(super) const SINGLE_NODE_SINGLE_WRITER: i32 = 6;
pub(super) const SINGLE_NODE_MULTI_WRITER: i32 = 7;

#[derive(Clone, PartialEq, Message)]
pub(crate) struct PluginInfo {
    #[prost(string, tag = "1")]
    pub(crate) kind: String,
    #[prost(string, tag = "2")]
    pub(crate) name: String,
    #[prost(string, tag = "3")]
    pub(crate) endpoint: String,
    #[prost(string, repeated, tag = "4")]
    pub(crate) supported_versions: Vec<String>,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct RegistrationStatus {
    #[prost(bool, tag = "1")]
    pub(crate) plugin_registered: bool,
    #[prost(string, tag = "2")]
    pub(crate) error: String,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct NodeInfo {
    #[prost(string, tag = "1")]
    pub(crate) node_id: String,
    #[prost(int64, tag = "2")]
    pub(crate) max_volumes_per_node: i64,
    #[prost(message, optional, tag = "3")]
    pub(crate) accessible_topology: Option<Topology>,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct Topology {
    #[prost(btree_map = "string, string", tag = "1")]
    pub(crate) segments: Properties,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct NodeCapabilities {
    #[prost(message, repeated, tag = "1")]
    pub(crate) capabilities: Vec<NodeCapability>,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct NodeCapability {
    #[prost(message, optional, tag = "1")]
    pub(crate) rpc: Option<i32>,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct VolumeCapability {
    #[prost(message, optional, tag = "1")]
    pub(crate) block: Option<()>,
    #[prost(message, optional, tag = "2")]
    pub(crate) mount: Option<MountVolume>,
    #[prost(message, optional, tag = "3")]
    pub(crate) access_mode: Option<i32>,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct MountVolume {
    #[prost(string, tag = "1")]
    pub(crate) fs_type: String,
    #[prost(string, repeated, tag = "2")]
    pub(crate) mount_flags: Vec<String>,
    #[prost(string, tag = "3")]
    pub(crate) volume_mount_group: String,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct Stage {
    #[prost(string, tag = "1")]
    pub(crate) volume_id: String,
    #[prost(btree_map = "string, string", tag = "2")]
    pub(crate) publish_context: Properties,
    #[prost(string, tag = "3")]
    pub(crate) staging_target_path: String,
    #[prost(message, optional, tag = "4")]
    pub(crate) volume_capability: Option<VolumeCapability>,
    #[prost(btree_map = "string, string", tag = "5")]
    pub(crate) secrets: Properties,
    #[prost(btree_map = "string, string", tag = "6")]
    pub(crate) volume_context: Properties,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct Publish {
    #[prost(string, tag = "1")]
    pub(crate) volume_id: String,
    #[prost(btree_map = "string, string", tag = "2")]
    pub(crate) publish_context: Properties,
    #[prost(string, tag = "3")]
    pub(crate) staging_target_path: String,
    #[prost(string, tag = "4")]
    pub(crate) target_path: String,
    #[prost(message, optional, tag = "5")]
    pub(crate) volume_capability: Option<VolumeCapability>,
    #[prost(bool, tag = "6")]
    pub(crate) readonly: bool,
    #[prost(btree_map = "string, string", tag = "7")]
    pub(crate) secrets: Properties,
    #[prost(btree_map = "string, string", tag = "8")]
    pub(crate) volume_context: Properties,
}

/// The request to unpublish, and to unstage.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct TearDown {
    #[prost(string, tag = "1")]
    pub(crate) volume_id: String,
    #[prost(string, tag = "2")]
    pub(crate) path: String,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct Expand {
    #[prost(string, tag = "1")]
    pub(crate) volume_id: String,
    #[prost(string, tag = "2")]
    pub(crate) volume_path: String,
    #[prost(message, optional, tag = "3")]
    pub(crate) required_bytes: Option<i64>,
    #[prost(string, tag = "4")]
    pub(crate) staging_target_path: String,
    #[prost(message, optional, tag = "5")]
    pub(crate) volume_capability: Option<VolumeCapability>,
    #[prost(btree_map = "string, string", tag = "6")]
    pub(crate) secrets: Properties,
}
