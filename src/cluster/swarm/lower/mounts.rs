//! Converts a task's bind mounts, tmpfs mounts, secrets and configs to pod volumes.
//!
//! Named volumes stay in the extras. They are local to the node that runs the task, where `docker volume ls`
//! lists them. `scheduler/volume` pins the task to that node.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use k8s_openapi::api::core::v1::{
    CSIVolumeSource, ConfigMapVolumeSource, EmptyDirVolumeSource, HostPathVolumeSource, KeyToPath,
    PersistentVolumeClaimVolumeSource, SecretVolumeSource, Volume, VolumeMount,
};
use orc_base::Result;
use orc_host::container::{Mount, Submounts};
use orc_host::swarm::claims::{claim_name, storage_request};
use orc_host::swarm::{SourceFile, SourceKind, TaskSpec};

use crate::extras::is_template;
use crate::lower::container::{Remainder, non_default};
use crate::references::{References, kind_name};

/// The file name of a secret or config within its volume. It is mounted at its target with `subPath`.
const PROJECTED_FILE: &str = "content";

/// The volumes of a pod, and the mounts and file owners of one of its containers.
#[derive(Debug, Default)]
pub(super) struct Mounts {
    pub(super) volumes: Vec<Volume>,
    pub(super) mounts: Vec<VolumeMount>,
    pub(super) owners: BTreeMap<String, (u32, u32)>,
    pub(super) templates: BTreeSet<String>,
}

impl Mounts {
    /// Converts the mounts that a pod can express, and leaves the others in `remainder`. `volumes` are those
    /// of the pod's other containers. Fails with `NotFound` for a missing secret or config.
    pub(crate) fn from_task(
        task: &TaskSpec,
        remainder: &mut Remainder,
        references: &References,
        volumes: Vec<Volume>,
        is_compose: bool,
    ) -> Result<Self> {
        let mut converted = Self {
            volumes,
            ..Self::default()
        };
        remainder.mounts.retain(|mount| match convert_mount(mount) {
            Some(_) if is_compose && differs_in_pod(mount) => true,
            Some((volume, mount)) => {
                converted.add("mount", volume, mount);
                false
            }
            None => true,
        });
        for mount in &remainder.mounts {
            if let Some((volume, _)) = storage_request(mount)? {
                converted.add_claim(claim_name(volume));
            }
        }
        if let Some(bytes) = remainder.shm_bytes.take() {
            let volume = memory_volume(Some(bytes));
            converted.add("shm", volume, volume_mount("/dev/shm", false));
        }
        for (kind, files) in [
            (SourceKind::Secret, &task.secrets),
            (SourceKind::Config, &task.configs),
        ] {
            for file in files {
                converted.add_source_file(kind, file, references)?;
            }
        }
        Ok(converted)
    }

    /// Adds the identity volume of `service`, if its label asks for one.
    pub(super) fn add_identity(&mut self, service: &str, task: &TaskSpec) -> Result<()> {
        if let Some(mut settings) = orc_identity::Settings::from_labels(&task.container.labels)? {
            settings
                .service
                .get_or_insert_with(|| crate::names::label(service));
            let csi = Some(CSIVolumeSource {
                driver: orc_identity::DRIVER.into(),
                volume_attributes: Some(settings.pairs().collect()),
                ..Default::default()
            });
            self.add(
                "identity",
                Volume {
                    csi,
                    ..Default::default()
                },
                volume_mount(orc_identity::DIRECTORY, true),
            );
        }
        Ok(())
    }

    /// The mount itself stays in the extras, so that it has Docker's semantics.
    fn add_claim(&mut self, claim_name: String) {
        let persistent_volume_claim = Some(PersistentVolumeClaimVolumeSource {
            claim_name,
            read_only: None,
        });
        if self
            .volumes
            .iter()
            .all(|other| other.persistent_volume_claim != persistent_volume_claim)
        {
            self.volumes.push(Volume {
                name: format!("claim-{}", self.volumes.len() + 1),
                persistent_volume_claim,
                ..Volume::default()
            });
        }
    }

    fn add(&mut self, prefix: &str, mut volume: Volume, mut mount: VolumeMount) {
        volume.name = format!("{prefix}-{}", self.volumes.len() + 1);
        mount.name.clone_from(&volume.name);
        self.volumes.push(volume);
        self.mounts.push(mount);
    }

    fn add_source_file(
        &mut self,
        kind: SourceKind,
        file: &SourceFile,
        references: &References,
    ) -> Result<()> {
        let source = references.source(kind, &file.source)?;
        let items = Some(vec![KeyToPath {
            key: source.key()?.to_owned(),
            path: PROJECTED_FILE.into(),
            mode: Some((file.mode & 0o777).cast_signed()),
        }]);
        let (name, mut volume) = (source.name.clone(), Volume::default());
        match kind {
            SourceKind::Secret => {
                volume.secret = Some(SecretVolumeSource {
                    secret_name: Some(name),
                    items,
                    ..Default::default()
                });
            }
            SourceKind::Config => {
                volume.config_map = Some(ConfigMapVolumeSource {
                    name,
                    items,
                    ..Default::default()
                });
            }
        }
        let mount = VolumeMount {
            sub_path: Some(PROJECTED_FILE.into()),
            ..volume_mount(&file.target, true)
        };
        self.add(kind_name(kind), volume, mount);
        if source.is_template {
            self.templates.insert(file.target.clone());
        }
        if (file.uid, file.gid) != (0, 0) {
            self.owners
                .insert(file.target.clone(), (file.uid, file.gid));
        }
        Ok(())
    }
}

/// Returns `None` if a pod cannot express the mount exactly.
fn convert_mount(mount: &Mount) -> Option<(Volume, VolumeMount)> {
    match mount {
        Mount::Bind {
            source,
            target,
            read_only,
            propagation,
            create_source,
            submounts: Submounts::Follow,
        } if is_valid_host_path(source) && !is_template(target) => {
            let kind = if *create_source {
                "DirectoryOrCreate"
            } else {
                ""
            };
            let volume = host_path(source, Some(kind));
            let mut converted_mount = volume_mount(target, *read_only);
            match propagation.as_deref() {
                None | Some("" | "rprivate") => {}
                Some("rslave") => {
                    converted_mount.mount_propagation = Some("HostToContainer".into());
                }
                Some("rshared") => converted_mount.mount_propagation = Some("Bidirectional".into()),
                Some(_) => return None,
            }
            Some((volume, converted_mount))
        }
        Mount::Tmpfs {
            target,
            size_bytes,
            mode: None | Some(0o1777),
            options,
        } if options.is_empty() && !is_template(target) => {
            Some((memory_volume(*size_bytes), volume_mount(target, false)))
        }
        _ => None,
    }
}

fn is_valid_host_path(source: &Path) -> bool {
    let text = source.to_str();
    let has_parent_component = |text: &str| text.split('/').any(|part| part == "..");
    text.is_some_and(|text| source.has_root() && !is_template(text) && !has_parent_component(text))
}

pub(super) fn volume_mount(target: &str, read_only: bool) -> VolumeMount {
    VolumeMount {
        mount_path: target.to_owned(),
        read_only: non_default(read_only),
        ..Default::default()
    }
}

pub(super) fn host_path(path: &Path, kind: Option<&str>) -> Volume {
    Volume {
        host_path: Some(HostPathVolumeSource {
            path: path.display().to_string(),
            type_: kind.map(str::to_owned),
        }),
        ..Default::default()
    }
}

pub(super) fn memory_volume(bytes: Option<u64>) -> Volume {
    Volume {
        empty_dir: Some(EmptyDirVolumeSource {
            medium: Some("Memory".into()),
            size_limit: bytes
                .and_then(non_default)
                .map(|bytes| super::container::quantity(bytes.to_string())),
        }),
        ..Default::default()
    }
}

/// Whether the mount would behave differently in a pod. An `emptyDir` has different mount options from a
/// tmpfs and survives a restart, and shared propagation requires a privileged container.
fn differs_in_pod(mount: &Mount) -> bool {
    match mount {
        Mount::Bind { propagation, .. } => propagation.as_deref() == Some("rshared"),
        other => matches!(other, Mount::Tmpfs { .. }),
    }
}
