//! The kubelet's directory, which the manifests of CSI drivers and device plugins mount.
//!
//! Only the host's main daemon uses the real path, and only if no kubelet does: each would unmount the volumes
//! of the other's pods. Any other daemon has the directory in its run root, and mounts that into the drivers.
//! The paths in requests are always those that the drivers see.

use std::path::{Component, Path, PathBuf};

use orc_base::dirs::{Dirs, RUN_ROOT};
use orc_base::{Context, Result, fs};
use orc_host::volume::csi::{Mode, Publication};
use orc_notation::digest::Digest;
use parking_lot::Mutex;
use rustix::mount::{MountPropagationFlags, mount_bind_recursive, mount_change};

use crate::volume::file_system::is_mounted;

const STANDARD: &str = "/var/lib/kubelet";
const REGISTRY: &str = "plugins_registry";
const SUBDIRECTORIES: [&str; 4] = ["device-plugins", "plugins", REGISTRY, "pods"];
/// Marks the standard directory as orc's.
const MARKER: &str = ".orc";

pub(crate) struct KubeletDir {
    private: PathBuf,
    standard: Option<PathBuf>,
    setup: Mutex<()>,
}

impl KubeletDir {
    pub(super) fn new(dirs: &Dirs) -> Self {
        Self {
            private: dirs.kubelet(),
            standard: (dirs.run() == Path::new(RUN_ROOT)).then(|| STANDARD.into()),
            setup: Mutex::default(),
        }
    }

    fn root(&self) -> &Path {
        let standard = self.standard.as_deref();
        standard
            .filter(|path| path.join(MARKER).exists())
            .unwrap_or(&self.private)
    }

    /// Whether the standard directory is in use, but not by orc.
    pub(crate) fn has_kubelet() -> bool {
        Path::new(STANDARD).join("pods").exists() && !Path::new(STANDARD).join(MARKER).exists()
    }

    pub(super) fn registry(&self) -> PathBuf {
        self.root().join(REGISTRY)
    }

    /// Where a path that a driver sees is on this host.
    pub(super) fn resolve(&self, path: &str) -> PathBuf {
        relative(path).map_or_else(|| path.into(), |rest| self.root().join(rest))
    }

    /// Whether a driver may have mounted this directory. Removing it would detach that mount.
    pub(super) fn is_permanent(&self, path: &Path) -> bool {
        ["pods", "plugins/kubernetes.io/csi"]
            .iter()
            .any(|name| self.root().join(name).starts_with(path))
    }

    pub(crate) fn prepare(&self, path: &str) -> Result<Option<PathBuf>> {
        if relative(path).is_none() {
            return Ok(None);
        }
        let _guard = self.setup.lock();
        let root = self.create()?;
        make_shared(root).context(|| format!("make {} a shared mount", root.display()))?;
        Ok(Some(self.resolve(path)))
    }

    fn create(&self) -> Result<&Path> {
        if let Some(standard) = &self.standard
            && !self.private.exists()
            && (!standard.exists() || fs::list(standard)?.is_empty())
        {
            fs::create_dir_all(standard, 0o750)?;
            std::fs::File::create(standard.join(MARKER))?;
        }
        for name in SUBDIRECTORIES {
            fs::create_dir_all(&self.root().join(name), 0o750)?;
        }
        Ok(self.root())
    }
}

/// Lets the mounts that a driver makes in its container propagate to the host.
fn make_shared(directory: &Path) -> Result<()> {
    let directory = &directory.canonicalize()?;
    if !is_mounted(directory)? {
        mount_bind_recursive(directory, directory)?;
        // As a peer of its parent, it would get every mount twice.
        mount_change(directory, MountPropagationFlags::PRIVATE)?;
    }
    Ok(mount_change(directory, MountPropagationFlags::SHARED)?)
}

fn relative(path: &str) -> Option<&Path> {
    let rest = Path::new(path).strip_prefix(STANDARD).ok()?;
    let is_known =
        rest == Path::new("") || SUBDIRECTORIES.iter().any(|name| rest.starts_with(name));
    (is_known && rest.components().all(|part| part != Component::ParentDir)).then_some(rest)
}

/// This and [`staging_path`] follow the kubelet's layout, because some drivers parse them.
pub(super) fn target_path(publication: &Publication) -> String {
    let Publication { pod, volume, .. } = publication;
    match publication.mode {
        Mode::Block => {
            format!("{STANDARD}/plugins/kubernetes.io/csi/volumeDevices/publish/{volume}/{pod}")
        }
        Mode::Filesystem | Mode::Inline => {
            format!("{STANDARD}/pods/{pod}/volumes/kubernetes.io~csi/{volume}/mount")
        }
    }
}

pub(super) fn staging_path(publication: &Publication) -> Option<String> {
    let Publication {
        driver,
        handle,
        volume,
        ..
    } = publication;
    let rest = match publication.mode {
        Mode::Inline => return None,
        Mode::Block => format!("volumeDevices/staging/{volume}"),
        Mode::Filesystem => format!(
            "{driver}/{}/globalmount",
            Digest::of(handle.as_bytes()).hex()
        ),
    };
    Some(format!("{STANDARD}/plugins/kubernetes.io/csi/{rest}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Another path would leave the volumes of running pods mounted after an upgrade.
    #[test]
    fn a_stored_volume_keeps_its_paths() {
        let stored = include_str!("../../../../../tests/fixtures/optional-members/csi-volume.json");
        let record: crate::state::records::VolumeRecord = serde_json::from_str(stored).unwrap();
        let publication = Publication::from_options(&record.volume.options).unwrap();
        assert_eq!(target_path(&publication), record.volume.mountpoint);
        let hash = "fec50738aa755e2c8649e35886a978c82d36d85c87a17d1be2fbfe3ceda0613b";
        assert_eq!(
            staging_path(&publication).unwrap(),
            format!(
                "/var/lib/kubelet/plugins/kubernetes.io/csi/csi.example.com/{hash}/globalmount"
            )
        );
    }

    #[test]
    fn the_directory_of_another_kubelet_is_left_alone() {
        for (existing, expected) in [
            ("other", "standard"),
            ("standard", "standard"),
            ("standard/pods", "private"),
            ("private", "private"),
        ] {
            let temporary = tempfile::tempdir().unwrap();
            let path = |name| temporary.path().join(name);
            std::fs::create_dir_all(path(existing)).unwrap();
            let directory = KubeletDir {
                private: path("private"),
                standard: Some(path("standard")),
                setup: Mutex::default(),
            };
            for _ in 0..2 {
                assert_eq!(directory.create().unwrap(), path(expected), "{existing}");
            }
            assert_eq!(
                directory.resolve("/var/lib/kubelet/pods/"),
                path(expected).join("pods")
            );
            for other in [
                "/var/lib",
                "/var/lib/kubelet/pki",
                "/var/lib/kubelet/pods/../..",
            ] {
                assert_eq!(directory.resolve(other), Path::new(other));
            }
        }
    }
}
