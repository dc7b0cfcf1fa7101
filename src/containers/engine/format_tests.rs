//! Checks that the records written by the previous release decode without loss.

use std::collections::BTreeMap;

use orc_base::Time;
use orc_host::network::cluster::ClusterNetwork;

use crate::fixtures::assert_round_trip;
use crate::state::records::{
    ContainerRecord, NetworkRecord, SandboxRecord, StateRecord, VolumeRecord,
};

#[test]
fn released_records_decode() {
    assert_round_trip::<ContainerRecord>("records/container.json");
    assert_round_trip::<ContainerRecord>("records/container-compose.json");
    assert_round_trip::<StateRecord>("records/state-running.json");
    assert_round_trip::<StateRecord>("records/state-exited.json");
    assert_round_trip::<StateRecord>("../optional-members/state-restarted.json");
    assert_round_trip::<SandboxRecord>("records/sandbox.json");
    assert_round_trip::<NetworkRecord>("records/network.json");
    assert_round_trip::<VolumeRecord>("records/volume.json");
    assert_round_trip::<ClusterNetwork>("records/cluster-network.json");
    assert_round_trip::<BTreeMap<String, Time>>("records/pulled.json");
}

#[test]
fn optional_members_decode() {
    assert_round_trip::<ContainerRecord>("../optional-members/container.json");
    assert_round_trip::<NetworkRecord>("../optional-members/network.json");
    assert_round_trip::<SandboxRecord>("../optional-members/sandbox.json");
    assert_round_trip::<VolumeRecord>("../optional-members/volume.json");
    assert_round_trip::<ClusterNetwork>("../optional-members/cluster-network.json");
    assert_round_trip::<ClusterNetwork>("../optional-members/cluster-policies.json");
    assert_round_trip::<ClusterNetwork>("../optional-members/cluster-proxied-ports.json");
    assert_round_trip::<ClusterNetwork>("../optional-members/cluster-namespaces.json");
}
