//! The daemon's copies of a project's secrets and configs: those that the cluster serves, or else those of the
//! release or of the policy.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use orc_base::Result;
use orc_compose::record::definition::{Contents, Wanted};
use orc_compose::record::{Location, Revision};
use orc_compose::stack::sources::mounted_version;
use orc_compose::state::deployed::Deployed;
use orc_host::backup::{ProjectDefinition, ProjectFile};
use orc_host::container::Mount;
use orc_host::swarm::{Service, SourceKind};
use orc_kube::{ListOptions, Scope};
use orc_records::{Daemon, ProjectRecords};
use orc_swarm::{names, source};

pub(super) struct Stored<'a> {
    pub(super) supplied: &'a ProjectDefinition,
    /// An editor could name any of the supplied files, such as the backup password.
    pub(super) is_for_editor: bool,
    /// The volumes that the cluster has created for the project.
    pub(super) volumes: BTreeSet<String>,
    /// Those of the release, by name.
    pub(super) values: BTreeMap<String, ProjectFile>,
    services: Vec<Service>,
    /// Only those in the project's namespace, by name.
    sources: BTreeMap<(SourceKind, String), Vec<u8>>,
}

impl<'a> Stored<'a> {
    pub(super) fn new(supplied: &'a ProjectDefinition) -> Self {
        Self {
            supplied,
            is_for_editor: false,
            volumes: BTreeSet::new(),
            values: BTreeMap::new(),
            services: Vec::new(),
            sources: BTreeMap::new(),
        }
    }

    pub(super) async fn read_cluster(&mut self, daemon: &Daemon, deployed: Deployed) -> Result<()> {
        let (objects, namespace) = ((daemon.objects)().await?, names::label(&self.supplied.name));
        self.services = deployed.services;
        for kind in [SourceKind::Secret, SourceKind::Config] {
            let scope = Scope::namespaced(source::object_kind(kind), &namespace);
            for object in objects.list(&scope, &ListOptions::default()).await?.items {
                self.sources.extend(
                    source::data(&object).map(|data| ((kind, source::name_of(&object)), data)),
                );
                // A service that kubectl has edited names the object, as `shop_key-v2` for `shop_key.v2`.
                let alias = format!("{namespace}_{}", object.name());
                let mounts = self.services.iter_mut().flat_map(|service| match kind {
                    SourceKind::Secret => &mut service.spec.task.secrets,
                    SourceKind::Config => &mut service.spec.task.configs,
                });
                for mount in mounts.filter(|mount| mount.source == alias) {
                    mount.source = source::name_of(&object);
                }
            }
        }
        let copies = daemon.membership.volume_copies().await?.into_iter();
        self.volumes = copies
            .filter(|copy| copy.project == self.supplied.name)
            .map(|copy| copy.name)
            .collect();
        Ok(())
    }

    /// Prefers the secrets and configs that a service had before its last update.
    pub(super) fn revert(&mut self, service: &str) {
        let name = format!("{}_{service}", self.supplied.name);
        for found in self
            .services
            .iter_mut()
            .filter(|found| found.spec.name == name)
        {
            let (task, Some(previous)) = (&mut found.spec.task, found.previous.take()) else {
                continue;
            };
            for (mounts, old) in [
                (&mut task.secrets, previous.task.secrets),
                (&mut task.configs, previous.task.configs),
            ] {
                mounts.retain(|mount| old.iter().all(|other| other.target != mount.target));
                mounts.extend(old);
            }
        }
    }

    /// The mounts that admission has accepted.
    pub(super) fn mounts(&self) -> impl Iterator<Item = &Mount> {
        self.services
            .iter()
            .flat_map(|service| service.spec.mounts())
    }

    fn source(&self, kind: SourceKind, name: &str) -> Option<ProjectFile> {
        Some(ProjectFile {
            base64: BASE64_STANDARD.encode(self.sources.get(&(kind, name.to_owned()))?),
            mode: 0o444,
            owner: (0, 0),
        })
    }

    /// The config that stands in for a mounted file or an empty secret.
    pub(super) fn config_at(&self, service: &str, target: &str) -> Option<ProjectFile> {
        let name = format!("{}_{service}", self.supplied.name);
        let spec = &self
            .services
            .iter()
            .find(|found| found.spec.name == name)?
            .spec;
        let mount = spec
            .task
            .configs
            .iter()
            .find(|mount| mount.target == target)?;
        Some(ProjectFile {
            mode: mount.mode,
            owner: (mount.uid, mount.gid),
            ..self.source(SourceKind::Config, &mount.source)?
        })
    }
}

fn section(kind: SourceKind) -> &'static str {
    match kind {
        SourceKind::Secret => "secrets",
        SourceKind::Config => "configs",
    }
}

/// See [`Stored::values`].
pub(super) async fn values(
    daemon: &Arc<Daemon>,
    project: &ProjectDefinition,
    release: &Revision,
) -> Result<BTreeMap<String, ProjectFile>> {
    let (records, mut all) = (ProjectRecords::new(daemon), BTreeMap::new());
    let location = if project.cluster {
        Location::Cluster
    } else {
        Location::Host
    };
    for (name, id) in BTreeMap::from_iter(
        release
            .services
            .values()
            .flat_map(|service| &service.secrets),
    ) {
        if let Some(value) = records.secret(&project.name, id, location).await? {
            let base64 = BASE64_STANDARD.encode(value.content.bytes()?);
            all.insert(
                name.clone(),
                ProjectFile {
                    base64,
                    mode: value.mode,
                    owner: value.owner,
                },
            );
        }
    }
    Ok(all)
}

/// See [`ProjectDefinition::external`]. They may be in any namespace, so an editor's release gets none.
pub(super) async fn external(
    daemon: &Daemon,
    project: &ProjectDefinition,
) -> Result<BTreeMap<String, ProjectFile>> {
    let mut all = BTreeMap::new();
    for kind in [SourceKind::Secret, SourceKind::Config] {
        let declared = project.compose[section(kind)]
            .as_object()
            .into_iter()
            .flatten();
        let wanted = Vec::from_iter(declared.filter(|(_, source)| source["external"] == true));
        if wanted.is_empty() || !project.cluster || project.author.is_some() {
            continue;
        }
        let objects = (daemon.objects)()
            .await?
            .list(
                &Scope::all(source::object_kind(kind)),
                &ListOptions::default(),
            )
            .await?
            .items;
        let sources = daemon
            .membership
            .services()
            .await?
            .list_sources(kind)
            .await?;
        for (key, declared) in wanted {
            let name = declared["name"].as_str().unwrap_or(key);
            let id = sources
                .iter()
                .find(|found| found.spec.name == name)
                .map(|found| &found.id);
            let object = objects
                .iter()
                .find(|object| Some(&orc_swarm::id::from_uid(object.uid())) == id);
            if let Some(data) = object.and_then(source::data) {
                all.insert(
                    format!("{}.{key}", section(kind)),
                    ProjectFile {
                        base64: BASE64_STANDARD.encode(data),
                        mode: 0o444,
                        owner: (0, 0),
                    },
                );
            }
        }
    }
    Ok(all)
}

impl Contents for Stored<'_> {
    fn read(&self, wanted: &Wanted<'_>) -> Option<ProjectFile> {
        let served = wanted.source.and_then(|(kind, key, source)| {
            let name = source
                .name
                .clone()
                .unwrap_or_else(|| format!("{}_{key}", self.supplied.name));
            let version = mounted_version(&self.services, kind, &name).and_then(|found| found.name);
            self.source(kind, &version.unwrap_or(name))
        });
        let served = served.or_else(|| {
            wanted
                .mounts
                .iter()
                .find_map(|(service, target)| self.config_at(service, target))
        });
        let value = wanted
            .source
            .and_then(|(kind, key, _)| self.values.get(&format!("{}.{key}", section(kind))));
        match (
            served,
            value
                .or(self.supplied.files.get(&wanted.relative))
                .filter(|_| !self.is_for_editor),
        ) {
            // The cluster serves the plaintext, which a restore must not write to the checkout.
            (_, Some(own))
                if wanted
                    .source
                    .is_some_and(|(.., source)| source.decrypted.is_some()) =>
            {
                Some(own.clone())
            }
            (Some(served), Some(own)) => Some(ProjectFile {
                base64: served.base64,
                ..*own
            }),
            (served, own) => served.or_else(|| own.cloned()),
        }
    }

    fn is_file(&self, relative: &str, path: &Path) -> bool {
        self.supplied
            .paths
            .get(relative)
            .map_or_else(|| path.is_file(), |known| known.file_name.is_some())
    }
}
