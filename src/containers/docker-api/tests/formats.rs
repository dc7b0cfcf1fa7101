//! Requests and responses of the previous release, with their `Orc*` members, decode without loss.

#[path = "../../../../tests/fixtures/mod.rs"]
mod fixtures;

use fixtures::assert_round_trip;
use orc_host::image::build::BuildSpec;
use orc_host::swarm::LocalState;
use orc_host::swarm::volumes::{ClusterVolume, PrepareRequest, PrepareResponse};

use crate::wire::{
    build, cluster, container, disk, exec, image, message, network, service, volume,
};

#[test]
fn released_requests_decode() {
    assert_round_trip::<BuildSpec>("api/build-request.json");
    assert_round_trip::<container::Config>("api/container-create.json");
    assert_round_trip::<container::Config>("api/compose-create.json");
    assert_round_trip::<exec::CreateBody>("api/exec-create.json");
    assert_round_trip::<cluster::InitBody>("api/swarm-init.json");
    assert_round_trip::<cluster::JoinBody>("api/swarm-join.json");
    assert_round_trip::<service::ServiceSpec>("api/service-create.json");
    assert_round_trip::<service::ServiceSpec>("api/stack-service-create.json");
}

#[test]
fn released_responses_decode() {
    assert_round_trip::<build::Line>("api/build-events.json");
    assert_round_trip::<message::Message>("api/pull-progress.json");
    assert_round_trip::<message::Message>("api/load-progress.json");
    assert_round_trip::<message::Message>("api/load-error.json");
    assert_round_trip::<container::Inspect>("api/container.json");
    assert_round_trip::<Vec<container::Summary>>("api/container-list.json");
    assert_round_trip::<container::WaitReply>("api/wait.json");
    assert_round_trip::<container::WaitReply>("api/wait-error.json");
    assert_round_trip::<exec::Inspect>("api/exec.json");
    assert_round_trip::<Vec<image::Summary>>("api/image-list.json");
    assert_round_trip::<network::Network>("api/network.json");
    assert_round_trip::<volume::VolumeList>("api/volume-list.json");
    assert_round_trip::<disk::DiskUsage>("api/disk-usage.json");
    assert_round_trip::<cluster::Cluster>("api/swarm.json");
    assert_round_trip::<LocalState>("api/cluster-state.json");
    assert_round_trip::<cluster::Node>("api/node.json");
    assert_round_trip::<service::Service>("api/service.json");
    assert_round_trip::<Vec<service::Task>>("api/task-list.json");
}

#[test]
fn released_volume_calls_decode() {
    assert_round_trip::<PrepareRequest>("api/volumes-prepare.json");
    assert_round_trip::<PrepareResponse>("api/volumes-prepared.json");
    assert_round_trip::<Vec<ClusterVolume>>("api/cluster-volumes.json");
}
