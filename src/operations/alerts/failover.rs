//! Reports failovers and the data that they leave behind, without I/O.

use orc_docker_api::health::Problem;
use orc_host::swarm::standby::Standby;
use orc_host::swarm::volumes::{ClusterVolume, VolumeState};
use orc_host::volume::aside::Aside;
use orc_kube::Object;

use crate::problem;

/// It has its own kind, so that it fires although the volume already has an alert.
pub(crate) fn failover_problem(standby: &Standby) -> Option<Problem> {
    let reason = standby.failed_over.as_ref()?;
    Some(Problem {
        cluster: true,
        ..problem::new(
            "failover",
            &standby.project,
            &standby.volume,
            "Failed over",
            reason,
        )
    })
}

pub(crate) fn is_set_aside(persistent_volume: &Object) -> bool {
    let name = persistent_volume.get(&["spec", "csi", "volumeHandle"]);
    name.as_str()
        .and_then(Aside::of)
        .is_some_and(|reason| reason != Aside::Replaced)
}

pub(crate) fn aside_problem(volume: &ClusterVolume) -> Option<Problem> {
    let ClusterVolume { name, node, .. } = volume;
    let (status, content) = match Aside::of(name)? {
        Aside::Replaced => return None,
        Aside::Diverged => ("Diverged", "the writes that a failover lost"),
        Aside::Standby => ("Set aside", "the last copy of a replaced volume"),
        Aside::Damaged => ("Damaged", "a copy that a failover could not use"),
    };
    let reason = format!(
        "node {node} keeps {content}: save what you need with `orc volume export`, then run `orc volume rm --cluster {name}`"
    );
    (volume.state == VolumeState::Available).then(|| Problem {
        cluster: true,
        ..problem::new("volume", "", name, status, &reason)
    })
}
