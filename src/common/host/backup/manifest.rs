//! What a backup holds. These types are stored, in policies and as `manifest.json` in each backup.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::time::Duration;

use serde::{Deserialize, Serialize, Serializer};
use serde_json::Value;

use crate::exec::ExecSpec;
use crate::volume::VolumeSpec;
use crate::volume::snapshot::Source;

/// What to back up.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Scope {
    #[serde(alias = "restricted-project")]
    Project(Box<ProjectDefinition>),
    Namespace(String),
    ClusterState,
}

impl Scope {
    /// `project/NAME`, `namespace/NAME` or `cluster-state`.
    pub fn subject(&self) -> String {
        match self {
            Self::Project(project) => Self::project_subject(&project.name),
            Self::Namespace(name) => format!("namespace/{name}"),
            Self::ClusterState => "cluster-state".to_owned(),
        }
    }

    pub fn project_subject(name: &str) -> String {
        format!("project/{name}")
    }

    pub fn is_on_cluster(&self) -> bool {
        !matches!(self, Self::Project(project) if !project.cluster)
    }
}

/// A Compose project with its files. In a manifest, it is the release that ran. In a policy, it is the administrator's last
/// Compose file, which supplies what a release lacks: secrets, backup settings and the services that are not deployed.
#[derive(Clone, PartialEq, Default, Serialize, Deserialize)]
pub struct ProjectDefinition {
    pub name: String,
    pub cluster: bool,
    /// The canonical Compose file, with paths relative to the project directory.
    pub compose: Value,
    /// Secrets, configs and other small files, by relative path.
    pub files: BTreeMap<String, ProjectFile>,
    /// The declared volumes, which are backed up even if nothing mounts them.
    pub volumes: BTreeSet<String>,
    pub excluded_volumes: BTreeSet<String>,
    /// The relative bind sources, by relative path.
    pub paths: BTreeMap<String, ProjectPath>,
    /// The image name of each enabled service.
    pub images: BTreeMap<String, String>,
    pub hooks: Vec<Hook>,
    /// The services that a restore does not start.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub undeployed: BTreeSet<String>,
    /// The user who deployed it with a kubeconfig. It never runs with more rights than that gives.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub author: Option<String>,
    /// The contents of the external secrets and configs that its services use, by `secrets.KEY` or `configs.KEY`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub external: BTreeMap<String, ProjectFile>,
}

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProjectFile {
    pub base64: String,
    pub mode: u32,
    pub owner: (u32, u32),
}

#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct ProjectPath {
    /// The absolute path, for a daemon that shares the client's disk.
    pub path: PathBuf,
    /// The volume that replaces it on any other daemon.
    pub volume: String,
    /// Set if it is a single file.
    pub file_name: Option<String>,
    /// The services that mount it, each with the mount point.
    pub mounts: Vec<(String, String)>,
    pub writable: bool,
}

/// A command that runs in each running container of a service.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hook {
    pub service: String,
    /// Whether it runs after the snapshot instead of before it.
    pub after: bool,
    pub process: ExecSpec,
    pub timeout: Duration,
}

#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub struct Manifest {
    pub format: u32,
    #[serde(serialize_with = "serialize_scope")]
    pub scope: Scope,
    pub items: Vec<Item>,
    /// The anonymous volumes of a project's replicas, as in its handover journal.
    pub replicas: Value,
    /// For each service whose image came from a registry, the reference with its digest.
    pub digests: BTreeMap<String, String>,
    /// The objects of a namespace, and the cluster-wide objects that they need. For a project, the guards of its namespace.
    pub objects: Vec<Value>,
    /// A message for each piece of data that is neither among `items` nor excluded. With any, the backup is partial.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub missing: Vec<String>,
    /// The paths of the items that no service mounts any more. Only a restore that names one takes it.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub left_behind: BTreeSet<String>,
}

/// 0.3.0 would ignore `author` and restore with an administrator's rights, so it must fail to read such a manifest.
fn serialize_scope<S: Serializer>(scope: &Scope, serializer: S) -> Result<S::Ok, S::Error> {
    match scope {
        Scope::Project(project) if project.author.is_some() => {
            serializer.collect_map([("restricted-project", project)])
        }
        _ => scope.serialize(serializer),
    }
}

#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub struct Item {
    /// The path in the backup, such as `volumes/shop_db`.
    pub path: String,
    /// The node that had it. Empty for the daemon that made the backup.
    pub node: String,
    pub kind: ItemKind,
}

#[derive(Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ItemKind {
    Volume {
        spec: VolumeSpec,
        anonymous: bool,
        per_node: bool,
        /// Where a pod had it, if it is a claim's and the node has no volume of this name.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        mounted_at: Option<Source>,
    },
    /// A key of [`ProjectDefinition::paths`].
    ProjectPath {
        relative: String,
        source: Source,
        is_file: bool,
        /// The [`SENT_LABEL`](crate::volume::project_files::SENT_LABEL) of its volume.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        sent: Option<String>,
    },
    /// An absolute bind source.
    HostPath { path: PathBuf, is_file: bool },
    /// An image that no registry is known to have.
    Image {
        id: String,
        services: BTreeSet<String>,
    },
    /// `key` decrypts it. The repository encrypts both.
    ClusterState { key: String },
}

impl Item {
    /// `None` unless the item is read from a snapshot.
    pub fn source(&self) -> Option<Source> {
        match &self.kind {
            ItemKind::Volume {
                spec, mounted_at, ..
            } => mounted_at
                .clone()
                .or_else(|| Some(Source::volume(&spec.name))),
            ItemKind::ProjectPath { source, .. } => Some(source.clone()),
            ItemKind::HostPath { path, .. } => Some(Source::Path(path.clone())),
            ItemKind::Image { .. } | ItemKind::ClusterState { .. } => None,
        }
    }

    /// For messages.
    pub fn title(&self) -> String {
        match &self.kind {
            ItemKind::Volume { spec, .. } => format!("volume {}", spec.name),
            ItemKind::ProjectPath { relative, .. } => relative.clone(),
            ItemKind::HostPath { path, .. } => path.display().to_string(),
            ItemKind::Image { services, .. } => format!(
                "the image of {}",
                Vec::from_iter(services.clone()).join(", ")
            ),
            ItemKind::ClusterState { .. } => "the cluster state".to_owned(),
        }
    }
}
