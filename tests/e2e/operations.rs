//! Tests long-term operation of a host or cluster: expiry, garbage collection, resource pressure and
//! corruption. The transcripts use the helpers of `project`.

use super::project::script_on;
use crate::support::lab::Lab;

#[test]
fn a_damaged_file_is_recovered_or_named() {
    script_on(
        &Lab::with_busybox("damage"),
        "host",
        3600,
        "tests/e2e/operations/damage.sh",
        &[],
    );
}

#[test]
#[ignore = "slow: `make slow` runs it"]
fn a_year_needs_no_repair() {
    script_on(
        &Lab::new("year"),
        "host",
        7200,
        "tests/e2e/operations/year.sh",
        &[],
    );
}

macro_rules! transcripts {
    ($($name:ident: $target:ident;)*) => {
        $(#[test]
        fn $name() {
            super::project::$target(concat!("../operations/", stringify!($name)));
        })*
    };
}

transcripts! {
    alerts: host;
    audit: host;
    marked_secrets: host;
    cluster_alerts: cluster;
    paths: cluster;
    blocked_update: host;
    claims: cluster;
    disk_pressure: host;
    duties: host;
    image_collection: host;
    worker_collection: cluster;
    memory_pressure: cluster;
    pull_credentials: host;
    kubeconfig_deploy: host;
    prune_cluster: cluster;
    prune_host: host;
    restored_volumes: cluster;
    expiry: host;
    restored_members: cluster;
    single_node_expiry: host;
    damaged_store: host;
    reverted_follower: cluster;
    stalled_proxy: host;
    stalled_node: cluster;
    unwritable_root: host;
}
