//! Gets the files of a pod's identity volume. The private key never leaves the node.

use orc_base::{Context as _, Result};
use orc_host::container::Content;
use orc_host::volume::{Access, VolumeFile};
use orc_identity::{Key, Settings};
use orc_kube::pki::workload::SigningRequest;
use orc_reconcile::object::ResourceExt;

use crate::config::Peers;
use crate::desired::DesiredPod;

/// Generates a key and has a manager issue its certificate.
pub(super) async fn files(
    peers: &dyn Peers,
    desired: &DesiredPod,
    volume: &str,
    settings: &Settings,
) -> Result<Vec<VolumeFile>> {
    let key = Key::generate()?;
    let request = SigningRequest {
        namespace: desired.pod.namespace().to_owned(),
        pod: desired.pod.name().to_owned(),
        uid: desired.pod.uid().to_owned(),
        volume: volume.to_owned(),
        public_key: key.public.clone(),
    };
    let svid = peers
        .identity(&request)
        .await
        .context(|| "request an identity certificate")?;
    let files = svid.files(&key, settings).map(|file| VolumeFile {
        access: Access {
            uid: file.uid,
            gid: 0,
            mode: file.mode,
        },
        path: file.name.into(),
        content: Content(file.text.into_bytes()),
    });
    Ok(files.into())
}
