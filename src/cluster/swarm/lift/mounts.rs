//! Converts a pod's volumes to Docker mounts, secrets and configs.

use k8s_openapi::api::core::v1::{Container, KeyToPath, PodSpec, Volume, VolumeMount};
use orc_host::container::{Mount, Submounts};
use orc_host::swarm::SourceFile;
use orc_kube::Quantity;

use crate::names::docker_name;

/// Docker's default mode for secrets and configs.
const DEFAULT_MODE: u32 = 0o444;

/// Returns the mounts, secrets and configs. Volumes without a Docker equivalent are omitted.
pub(super) fn mounts(
    spec: &PodSpec,
    container: &Container,
    namespace: &str,
) -> (Vec<Mount>, Vec<SourceFile>, Vec<SourceFile>) {
    let (mut mounts, mut secrets, mut configs) = (Vec::new(), Vec::new(), Vec::new());
    for volume_mount in container.volume_mounts.iter().flatten() {
        let volume = spec
            .volumes
            .iter()
            .flatten()
            .find(|volume| volume.name == volume_mount.name);
        let Some(volume) = volume else { continue };
        let file = |name: &str, items: Option<&[KeyToPath]>, default_mode| {
            let mode = items.and_then(|items| items.first()?.mode).or(default_mode);
            SourceFile {
                source: docker_name(namespace, name),
                target: volume_mount.mount_path.clone(),
                uid: 0,
                gid: 0,
                mode: mode.map_or(DEFAULT_MODE, i32::unsigned_abs),
            }
        };
        if let Some(secret) = &volume.secret {
            let name = secret.secret_name.as_deref().unwrap_or_default();
            secrets.push(file(name, secret.items.as_deref(), secret.default_mode));
        } else if let Some(config) = &volume.config_map {
            configs.push(file(
                &config.name,
                config.items.as_deref(),
                config.default_mode,
            ));
        } else {
            mounts.extend(mount(volume, volume_mount));
        }
    }
    (mounts, secrets, configs)
}

fn mount(volume: &Volume, volume_mount: &VolumeMount) -> Option<Mount> {
    let target = volume_mount.mount_path.clone();
    let read_only = volume_mount.read_only == Some(true);
    let named_volume = |name: &str| Mount::Volume {
        name: name.to_owned(),
        target: target.clone(),
        read_only,
        no_copy: true,
        subpath: volume_mount.sub_path.clone(),
        labels: Default::default(),
        driver: String::new(),
        options: Default::default(),
    };
    if let Some(bind) = &volume.host_path {
        return Some(Mount::Bind {
            source: bind.path.as_str().into(),
            target,
            read_only,
            propagation: match volume_mount
                .mount_propagation
                .as_deref()
                .unwrap_or_default()
            {
                "HostToContainer" => Some("rslave".to_owned()),
                "Bidirectional" => Some("rshared".to_owned()),
                _ => None,
            },
            create_source: bind.type_.as_deref() == Some("DirectoryOrCreate"),
            submounts: Submounts::default(),
        });
    }
    if let Some(claim) = &volume.persistent_volume_claim {
        return Some(named_volume(&claim.claim_name));
    }
    let directory = volume.empty_dir.as_ref()?;
    if directory.medium.as_deref() != Some("Memory") {
        return Some(named_volume(""));
    }
    let size = directory.size_limit.as_ref();
    let size: Option<Quantity> = size.and_then(|size| size.0.parse().ok());
    Some(Mount::Tmpfs {
        target,
        size_bytes: size.and_then(|size| u64::try_from(size.value()).ok()),
        mode: None,
        options: Vec::new(),
    })
}
