//! Wire types for images and registry credentials.

use std::collections::BTreeMap;

use crate::wire::container::{GraphDriver, Healthcheck};
use crate::wire::json::{Empty, Ordered, StrSlice, is_zero};

wire! {
    Summary {
        containers: i64,
        created: i64,
        id: String,
        labels: BTreeMap<String, String>,
        parent_id: String,
        repo_digests: Vec<String>,
        repo_tags: Vec<String>,
        shared_size: i64,
        size: u64,
        #[serde(skip_serializing_if = "Option::is_none")]
        virtual_size: Option<u64>,
        #[serde(skip_serializing_if = "Option::is_none")]
        orc_inspect: Option<Box<Inspect>>,
    }
}

wire! {
    Inspect {
        id: String,
        repo_tags: Vec<String>,
        repo_digests: Vec<String>,
        parent: String,
        comment: String,
        #[serde(skip_serializing_if = "is_zero")]
        created: String,
        docker_version: String,
        author: String,
        config: Config,
        architecture: String,
        #[serde(skip_serializing_if = "is_zero")]
        variant: String,
        os: String,
        size: u64,
        #[serde(skip_serializing_if = "Option::is_none")]
        virtual_size: Option<u64>,
        graph_driver: GraphDriver,
        #[serde(rename = "RootFS")]
        root_fs: RootFs,
        metadata: Metadata,
        #[serde(skip_serializing_if = "Option::is_none")]
        orc_history: Option<Vec<orc_host::image::History>>,
        #[serde(skip_serializing_if = "Option::is_none")]
        orc_layer_sizes: Option<Vec<u64>>,
    }
}

wire! {
    Config {
        user: String,
        #[serde(skip_serializing_if = "is_zero")]
        exposed_ports: Ordered<Empty>,
        env: Vec<String>,
        entrypoint: StrSlice,
        cmd: StrSlice,
        #[serde(skip_serializing_if = "Option::is_none")]
        healthcheck: Option<Healthcheck>,
        #[serde(skip_serializing_if = "is_zero")]
        volumes: Ordered<Empty>,
        working_dir: String,
        #[serde(skip_serializing_if = "is_zero")]
        on_build: Vec<String>,
        #[serde(skip_serializing_if = "Option::is_none")]
        shell: Option<Vec<String>>,
        labels: BTreeMap<String, String>,
        #[serde(skip_serializing_if = "is_zero")]
        stop_signal: String,
        ..legacy
    }
}

wire! {
    RootFs {
        r#type: String,
        layers: Vec<String>,
    }
}

wire! {
    Metadata {
        last_tag_time: String,
    }
}

wire! {
    History {
        id: String,
        created: i64,
        created_by: String,
        tags: Option<Vec<String>>,
        size: u64,
        comment: String,
    }
}

wire! {
    /// Exactly one member is set.
    Removal {
        #[serde(skip_serializing_if = "is_zero")]
        untagged: String,
        #[serde(skip_serializing_if = "is_zero")]
        deleted: String,
    }
}

wire! {
    Pruned {
        images_deleted: Vec<Removal>,
        space_reclaimed: u64,
    }
}

// The `X-Registry-Auth` header and the body of `POST /auth`. These members are lowercase.
wire! {
    Auth {
        #[serde(rename = "username", skip_serializing_if = "is_zero")]
        username: String,
        #[serde(rename = "password", skip_serializing_if = "is_zero")]
        password: String,
        #[serde(rename = "identitytoken", skip_serializing_if = "is_zero")]
        identitytoken: String,
        #[serde(rename = "registrytoken", skip_serializing_if = "is_zero")]
        registrytoken: String,
        #[serde(rename = "auth", skip_serializing_if = "is_zero")]
        auth: String,
        #[serde(rename = "serveraddress", skip_serializing_if = "is_zero")]
        serveraddress: String,
    }
}
