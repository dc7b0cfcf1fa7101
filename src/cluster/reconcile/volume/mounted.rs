//! Finds a claim's data on the node of a pod that mounts it, for backups and restores. Performs no I/O.

use std::path::Path;

use orc_host::volume::is_data_path;
use orc_host::volume::snapshot::Source;
use orc_kube::Object;
use orc_kube::volume_keys::LOCAL_PROVISIONER;

/// The label of a pod that only keeps a claim mounted for a restore.
pub const RESTORE_POD: (&str, &str) = ("app.kubernetes.io/managed-by", "orc-restore");

pub fn is_restore_pod(pod: &Object) -> bool {
    pod.label(RESTORE_POD.0) == Some(RESTORE_POD.1)
}

/// The engine volume through which a pod mounts a CSI driver's PersistentVolume.
pub fn publication_name(pod_uid: &str, volume_uid: &str) -> String {
    format!("k8s_{pod_uid}_pv.{volume_uid}")
}

/// The running pods that have a claim.
pub fn users<'p>(pods: &'p [Object], claim: &str) -> Vec<&'p Object> {
    Vec::from_iter(pods.iter().filter(|pod| {
        pod.text(&["status", "phase"]) == "Running"
            && pod
                .list(&["spec", "volumes"])
                .iter()
                .any(|volume| volume["persistentVolumeClaim"]["claimName"] == claim)
    }))
}

/// `None` for a block device, an `nfs` volume, or a system path of the host.
pub fn source(pod_uid: &str, volume: &Object) -> Option<Source> {
    let spec = volume.get(&["spec"]);
    match spec["csi"]["driver"].as_str() {
        _ if spec["volumeMode"] == "Block" => None,
        Some(LOCAL_PROVISIONER) => Some(Source::volume(volume.name())),
        Some(_) => Some(Source::volume(&publication_name(pod_uid, volume.uid()))),
        None => {
            let path = Path::new(spec.get("local").or(spec.get("hostPath"))?["path"].as_str()?);
            (path.parent().is_some() && is_data_path(path)).then(|| Source::Path(path.to_owned()))
        }
    }
}
