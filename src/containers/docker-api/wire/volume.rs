//! Wire types for volumes.

use std::collections::BTreeMap;

use crate::wire::json::is_zero;

wire! {
    Volume {
        created_at: String,
        driver: String,
        labels: BTreeMap<String, String>,
        mountpoint: String,
        name: String,
        options: BTreeMap<String, String>,
        scope: String,
        #[serde(skip_serializing_if = "is_zero")]
        status: BTreeMap<String, serde_json::Value>,
        #[serde(skip_serializing_if = "is_zero")]
        orc_anonymous: bool,
    }
}

wire! {
    VolumeList {
        volumes: Vec<Volume>,
        warnings: Vec<String>,
    }
}

wire! {
    CreateBody {
        name: String,
        driver: String,
        driver_opts: BTreeMap<String, String>,
        labels: BTreeMap<String, String>,
        #[serde(skip_serializing_if = "Option::is_none")]
        cluster_volume_spec: Option<serde_json::Value>,
    }
}

wire! {
    Pruned {
        volumes_deleted: Vec<String>,
        space_reclaimed: u64,
    }
}
