//! Wire types for `GET /containers/{}/stats`, whose members are `snake_case`.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::wire::json::Empty;

// Windows-only members and the obsolete cgroup v1 counters are omitted.
macro_rules! snake_case_struct {
    ($name:ident { $($(#[$meta:meta])* $member:ident: $type:ty,)* }) => {
        #[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
        #[serde(default)]
        pub(crate) struct $name {
            $($(#[$meta])* pub(crate) $member: $type,)*
        }
    };
}

snake_case_struct! {
    Stats {
        name: String,
        id: String,
        read: String,
        preread: String,
        pids_stats: Pids,
        blkio_stats: BlockIo,
        num_procs: u32,
        storage_stats: Empty,
        cpu_stats: Cpu,
        precpu_stats: Cpu,
        memory_stats: Memory,
        #[serde(skip_serializing_if = "BTreeMap::is_empty")]
        networks: BTreeMap<String, Network>,
    }
}

snake_case_struct! {
    Pids {
        #[serde(skip_serializing_if = "Option::is_none")]
        current: Option<u64>,
        #[serde(skip_serializing_if = "Option::is_none")]
        limit: Option<u64>,
    }
}

snake_case_struct! {
    BlockIo {
        io_service_bytes_recursive: Option<Vec<BlockIoEntry>>,
    }
}

snake_case_struct! {
    BlockIoEntry {
        major: u64,
        minor: u64,
        op: String,
        value: u64,
    }
}

snake_case_struct! {
    Cpu {
        cpu_usage: CpuUsage,
        throttling_data: Throttling,
        #[serde(skip_serializing_if = "Option::is_none")]
        system_cpu_usage: Option<u64>,
        #[serde(skip_serializing_if = "Option::is_none")]
        online_cpus: Option<u32>,
    }
}

snake_case_struct! {
    CpuUsage {
        total_usage: u64,
        usage_in_kernelmode: u64,
        usage_in_usermode: u64,
        #[serde(skip_serializing_if = "Vec::is_empty")]
        percpu_usage: Vec<u64>,
    }
}

snake_case_struct! {
    Throttling {
        periods: u64,
        throttled_periods: u64,
        throttled_time: u64,
    }
}

snake_case_struct! {
    Memory {
        #[serde(skip_serializing_if = "Option::is_none")]
        usage: Option<u64>,
        #[serde(skip_serializing_if = "Option::is_none")]
        max_usage: Option<u64>,
        #[serde(skip_serializing_if = "BTreeMap::is_empty")]
        stats: BTreeMap<String, u64>,
        #[serde(skip_serializing_if = "Option::is_none")]
        limit: Option<u64>,
    }
}

snake_case_struct! {
    Network {
        rx_bytes: u64,
        rx_packets: u64,
        rx_errors: u64,
        rx_dropped: u64,
        tx_bytes: u64,
        tx_packets: u64,
        tx_errors: u64,
        tx_dropped: u64,
    }
}
