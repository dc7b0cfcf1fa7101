//! Wire types for Swarm clusters and their nodes.

use std::collections::BTreeMap;

use orc_host::swarm;
use serde_json::Value;

use crate::wire::json::is_zero;

/// The header of `POST /orc/cluster/restore`: an [`swarm::InitSpec`] and the backup's key, as base64-encoded
/// JSON.
pub(crate) const RESTORE_HEADER: &str = "x-orc-restore";

wire! {
    /// An object's version, which changes with every update.
    Version {
        index: u64,
    }
}

wire! {
    /// The response of `GET /swarm`. `/info` embeds it without the join tokens.
    Cluster {
        #[serde(rename = "ID")]
        id: String,
        version: Version,
        created_at: String,
        updated_at: String,
        spec: Value,
        #[serde(rename = "TLSInfo")]
        tls_info: TlsInfo,
        root_rotation_in_progress: bool,
        default_addr_pool: Vec<String>,
        subnet_size: u8,
        data_path_port: u16,
        #[serde(skip_serializing_if = "Option::is_none")]
        join_tokens: Option<JoinTokens>,
        #[serde(skip_serializing_if = "Option::is_none")]
        orc_cluster: Option<Box<swarm::Cluster>>,
    }
}

wire! {
    JoinTokens {
        worker: String,
        manager: String,
    }
}

wire! {
    /// The root certificates as PEM, and the subject and public key of the signing one as base64-encoded DER.
    TlsInfo {
        #[serde(skip_serializing_if = "is_zero")]
        trust_root: String,
        #[serde(skip_serializing_if = "is_zero")]
        cert_issuer_subject: String,
        #[serde(skip_serializing_if = "is_zero")]
        cert_issuer_public_key: String,
    }
}

wire! {
    /// The `Swarm` section of `/info`.
    Local {
        #[serde(rename = "NodeID")]
        node_id: String,
        node_addr: String,
        local_node_state: String,
        control_available: bool,
        error: String,
        remote_managers: Option<Vec<Peer>>,
        #[serde(skip_serializing_if = "is_zero")]
        nodes: usize,
        #[serde(skip_serializing_if = "is_zero")]
        managers: usize,
        #[serde(skip_serializing_if = "Option::is_none")]
        cluster: Option<Cluster>,
    }
}

wire! {
    Peer {
        #[serde(rename = "NodeID")]
        node_id: String,
        addr: String,
    }
}

wire! {
    InitBody {
        listen_addr: String,
        advertise_addr: String,
        data_path_addr: String,
        data_path_port: u32,
        force_new_cluster: bool,
        spec: Value,
        auto_lock_managers: bool,
        availability: String,
        default_addr_pool: Vec<String>,
        subnet_size: u8,
        #[serde(skip_serializing_if = "is_zero")]
        orc_name: String,
        #[serde(skip_serializing_if = "is_zero")]
        orc_dual_stack: bool,
        ..other
    }
}

wire! {
    /// The response of `GET /swarm/unlockkey` and the body of `POST /swarm/unlock`.
    UnlockKey {
        unlock_key: String,
    }
}

wire! {
    JoinBody {
        listen_addr: String,
        advertise_addr: String,
        data_path_addr: String,
        remote_addrs: Vec<String>,
        join_token: String,
        availability: String,
        #[serde(skip_serializing_if = "is_zero")]
        orc_name: String,
        ..other
    }
}

wire! {
    Node {
        #[serde(rename = "ID")]
        id: String,
        version: Version,
        created_at: String,
        updated_at: String,
        spec: NodeSpec,
        description: NodeDescription,
        status: NodeStatus,
        #[serde(skip_serializing_if = "Option::is_none")]
        manager_status: Option<ManagerStatus>,
        #[serde(skip_serializing_if = "Option::is_none")]
        orc_node: Option<Box<swarm::Node>>,
    }
}

wire! {
    NodeSpec {
        #[serde(skip_serializing_if = "is_zero")]
        name: String,
        labels: BTreeMap<String, String>,
        role: String,
        availability: String,
        ..other
    }
}

wire! {
    NodeDescription {
        hostname: String,
        platform: Platform,
        resources: NodeResources,
        engine: EngineDescription,
        #[serde(rename = "TLSInfo")]
        tls_info: TlsInfo,
    }
}

wire! {
    Platform {
        architecture: String,
        #[serde(rename = "OS")]
        os: String,
    }
}

wire! {
    NodeResources {
        #[serde(rename = "NanoCPUs")]
        nano_cpus: u64,
        memory_bytes: u64,
    }
}

wire! {
    EngineDescription {
        engine_version: String,
    }
}

wire! {
    NodeStatus {
        state: String,
        #[serde(skip_serializing_if = "is_zero")]
        message: String,
        addr: String,
    }
}

wire! {
    ManagerStatus {
        #[serde(skip_serializing_if = "is_zero")]
        leader: bool,
        reachability: String,
        addr: String,
    }
}

/// The members of a cluster's `Spec`, at any depth.
const SPEC_MEMBERS: &str = "Name Labels Orchestration TaskHistoryRetentionLimit Raft SnapshotInterval \
    KeepOldSnapshots LogEntriesForSlowFollowers ElectionTick HeartbeatTick Dispatcher HeartbeatPeriod CAConfig \
    NodeCertExpiry ExternalCAs SigningCACert SigningCAKey ForceRotate TaskDefaults LogDriver Options \
    EncryptionConfig AutoLockManagers";

/// Normalizes the member names of a cluster's `Spec`, which is untyped JSON, to Docker's capitalization.
pub(crate) fn canonical_spec(spec: Value) -> Value {
    let Value::Object(members) = spec else {
        return spec;
    };
    let normalize = |(name, value): (String, Value)| {
        let mut known = SPEC_MEMBERS.split_whitespace();
        match known.find(|known| known.eq_ignore_ascii_case(&name)) {
            Some(map @ ("Labels" | "Options")) => (map.to_owned(), value),
            Some(known) => (known.to_owned(), canonical_spec(value)),
            None => (name, value),
        }
    };
    Value::Object(members.into_iter().map(normalize).collect())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn spec_members_match_in_any_case() {
        let spec = json!({"caconfig": {"FORCEROTATE": 1}, "labels": {"name": "a"}});
        assert_eq!(
            canonical_spec(spec),
            json!({"CAConfig": {"ForceRotate": 1}, "Labels": {"name": "a"}})
        );
    }
}
