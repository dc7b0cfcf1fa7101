//! What the pod workers publish about their pods, for the kubelet API and for each other.

use std::collections::BTreeMap;
use std::sync::Arc;

use orc_reconcile::object::ResourceExt;
use orc_reconcile::volume::claims;
use serde_json::Value;

use crate::desired::DesiredPod;
use crate::naming;
use crate::projected::Projected;
use crate::translate::volumes::{self, Backing};

/// The number of probes, by container, kind of probe and success.
pub type ProbeCounts = BTreeMap<(String, &'static str, bool), u64>;

#[derive(Clone)]
pub struct PodSnapshot {
    pub(super) desired: Arc<DesiredPod>,
    pub(super) projected: Option<Arc<Projected>>,
    pub(super) progress: Progress,
    pub probes: Arc<ProbeCounts>,
}

/// How far a pod's first container has come.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Progress {
    /// It will not run again.
    Stopped,
    Starting,
    Running,
    Healthy,
}

/// Where a mounted claim's files are.
pub enum VolumeLocation<'a> {
    /// The name of an engine volume.
    Volume(&'a str),
    Path(&'a str),
}

impl PodSnapshot {
    /// The Pod object.
    pub fn object(&self) -> &Value {
        &self.desired.object
    }

    /// Each volume that is removed with the pod: its names in the pod and in the engine, and whether it is on disk.
    pub fn own_volumes(&self) -> Vec<(&str, String, bool)> {
        let desired = &*self.desired;
        Vec::from_iter(volumes::mounted_volumes(desired).filter_map(|volume| {
            let (Backing::Empty(options) | Backing::Files(options)) =
                volumes::backing(desired, volume).ok()?
            else {
                return None;
            };
            let name = naming::volume_name(desired.pod.uid(), &volume.name);
            Some((volume.name.as_str(), name, options.is_empty()))
        }))
    }

    /// Each mounted claim, with the names of the pod's volume and of the claim.
    pub fn claims(&self) -> Vec<(&str, String, VolumeLocation<'_>)> {
        let pod = &self.desired.pod;
        Vec::from_iter(claims::volumes(pod).filter_map(|volume| {
            let location = match self.projected.as_ref()?.claims.get(&volume.name)? {
                Backing::Persistent(name) | Backing::Csi { name, .. } => {
                    VolumeLocation::Volume(name)
                }
                Backing::HostPath { path, .. } => VolumeLocation::Path(path),
                _ => return None,
            };
            Some((
                volume.name.as_str(),
                claims::claim_name(pod, volume)?.into_owned(),
                location,
            ))
        }))
    }
}
