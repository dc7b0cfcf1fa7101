//! Which running containers write to a directory, a file or a volume.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

/// What a container could mount.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Place {
    Path(PathBuf),
    Volume {
        name: String,
        #[serde(default)]
        subpath: Option<String>,
    },
}

/// The request of [`super::project_files::ProjectFiles::find_writers`]. Only the mounts that `project` or `targets`
/// select are examined, so that an unrelated container's unreachable NFS server delays nothing.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct WriterQuery {
    pub places: Vec<Place>,
    /// Selects all mounts of this project's or stack's containers.
    pub project: String,
    /// Selects the mounts at these paths of any container.
    pub targets: BTreeSet<PathBuf>,
}

/// The answer for one [`Place`].
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct PlaceUse {
    /// It is a socket, a pipe or a device.
    pub is_special: bool,
    pub writers: Vec<WritableMount>,
}

/// A writable mount of a container that is running, paused or restarting.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct WritableMount {
    /// The container's name.
    pub container: String,
    pub labels: BTreeMap<String, String>,
    /// The reference from which the container was created.
    pub image: String,
    pub target: String,
}
