//! Asks before a command that is no job of a project destroys data of a protected environment.
//!
//! Such a command names only the data, so the records of the daemon's projects tell whose it is.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use futures_util::future::join_all;
use orc_base::{Kind, Name, Result};
use orc_compose::record::data::DataSource;
use orc_compose::record::{Location, Record};
use orc_compose::state::target::optional;
use orc_host::container::ContainerFilter;
use orc_host::container::origin::PROJECT_LABELS;

use crate::connection::Connection;
use crate::protection::environment;

/// How many items a question names.
const MAX_NAMED: usize = 5;

/// Something that a command destroys.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Data {
    Volume(String),
    /// A Kubernetes object whose deletion takes data with it.
    Object {
        title: String,
        /// `None` if it may be any.
        namespace: Option<String>,
    },
}

impl fmt::Display for Data {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Volume(name) => write!(f, "volume {name}"),
            Self::Object { title, .. } => f.write_str(title),
        }
    }
}

/// A project that is a protected environment.
#[derive(Debug)]
pub struct Protected {
    pub project: String,
    pub environment: String,
}

impl Protected {
    /// Fails unless the user confirms. `verb` continues "this command", and `data` follows it.
    pub async fn ask(&self, verb: &str, data: &[Data]) -> Result<()> {
        let mut names = Vec::from_iter(data.iter().take(MAX_NAMED).map(Data::to_string));
        if data.len() > MAX_NAMED {
            names.push(format!("and {} more", data.len() - MAX_NAMED));
        }
        let effect = format!("{verb} {}", names.join(", "));
        environment::ask_protected(&self.project, &self.environment, &effect).await
    }
}

/// The volumes that each project has made or mounts.
type Volumes = BTreeMap<String, BTreeSet<String>>;

async fn volumes_by_project(connection: &dyn Connection) -> Result<Volumes> {
    let mut all = Volumes::new();
    if let Some(namespace) = connection.namespace()? {
        all.entry(namespace).or_default();
        return Ok(all);
    }
    let mut add = |labels: &BTreeMap<String, String>, volumes: Vec<String>| {
        if let Some(project) = PROJECT_LABELS.iter().find_map(|key| labels.get(*key)) {
            all.entry(project.clone()).or_default().extend(volumes);
        }
    };
    let host = connection.host().await?;
    for volume in host.list_known_volumes().await? {
        add(&volume.labels, vec![volume.name]);
    }
    for container in host.list_containers(&ContainerFilter::everything()).await? {
        let written = container.mounts.iter().filter(|mount| !mount.read_only);
        let names = written.filter_map(|mount| mount.name.clone());
        add(&container.labels, names.collect());
    }
    // Volumes must stay removable on a worker, and without a quorum.
    let membership = connection.membership().await?;
    let copies = optional(membership.volume_copies()).await;
    for copy in copies.into_iter().flatten() {
        all.entry(copy.project).or_default().insert(copy.name);
    }
    Ok(all)
}

/// The environment, if the project's record says that it is protected.
async fn read(connection: &dyn Connection, project: &str) -> Result<Option<(Protected, Record)>> {
    // This also finds the record of a project on the cluster.
    let projects = connection.projects().await?;
    let record = match projects.record(project, Location::Host).await {
        // A damaged record protects nothing, as for `down -v`. A kubeconfig may lack the right to read it.
        Err(error) if matches!(error.kind(), Kind::Invalid | Kind::Denied) => return Ok(None),
        // The daemon is Docker's, and has no records.
        Err(error) if matches!(error.kind(), Kind::NotFound | Kind::Unsupported) => {
            return Ok(None);
        }
        record => record?,
    };
    let environment = record.environment.clone().filter(|last| last.protected);
    Ok(environment.map(|environment| {
        let protected = Protected {
            project: project.to_owned(),
            environment: environment.name,
        };
        (protected, record)
    }))
}

/// Whether the project's record says that it is a protected environment.
pub async fn protection(connection: &dyn Connection, project: &str) -> Result<Option<Protected>> {
    let found = read(connection, project).await?;
    Ok(found.map(|(protected, _)| protected))
}

/// The protected environments that have some of `data`, each with its part. `known` are further projects to look at,
/// since after `down` one may have left no labelled object.
pub async fn owners(
    connection: &dyn Connection,
    data: &[Data],
    known: Vec<String>,
) -> Result<Vec<(Protected, Vec<Data>)>> {
    let mut projects = volumes_by_project(connection).await?;
    let namespaces = data.iter().filter_map(|item| match item {
        Data::Object { namespace, .. } => namespace.clone(),
        Data::Volume(_) => None,
    });
    for name in known.into_iter().chain(namespaces) {
        projects.entry(name).or_default();
    }
    projects.retain(|name, _| name.parse::<Name>().is_ok());
    let records = join_all(projects.keys().map(|name| read(connection, name))).await;
    let mut owners = Vec::new();
    for (mut volumes, found) in projects.into_values().zip(records) {
        let Some((protected, record)) = found? else {
            continue;
        };
        for mount in record.data.mounts {
            if let DataSource::Volume(name) | DataSource::SharedVolume(name) = mount.source {
                volumes.insert(name);
            }
        }
        let anonymous = record.data.anonymous.into_values().flatten();
        volumes.extend(anonymous.flat_map(|replica| replica.volumes.into_values()));
        let own_namespace = orc_swarm::names::label(&protected.project);
        let own = data.iter().filter(|item| match item {
            Data::Volume(name) => volumes.contains(name),
            Data::Object { namespace, .. } => {
                record.location == Some(Location::Cluster)
                    && namespace.as_ref().is_none_or(|name| *name == own_namespace)
            }
        });
        let own = Vec::from_iter(own.cloned());
        if !own.is_empty() {
            owners.push((protected, own));
        }
    }
    Ok(owners)
}
