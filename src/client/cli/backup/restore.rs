//! `orc backup restore`.

use std::collections::BTreeSet;
use std::path::PathBuf;

use clap::Args;
use orc_base::{Error, Name, Result, fs, os};
use orc_commands::input;
use orc_compose::model::protection::BACKUP;
use orc_deploy::backup::namespace::NamespaceRestore;
use orc_deploy::backup::{restore, session};
use orc_deploy::connection::Connection as _;
use orc_deploy::target::location::Location;
use orc_host::backup::{self, Backup, ItemKind, Origin, Scope};
use orc_host::swarm::InitSpec;
use orc_terminal::{escape, out};

use crate::backup::selection::Selection;
use crate::session::Session;
use crate::swarm::parse_advertise_addr;

/// Restore a backup and start what it holds
#[derive(Debug, Args)]
#[command(
    after_help = "A project needs no files: without a Compose file, they are written to the current directory if it is empty, and otherwise to a new one."
)]
pub(super) struct Restore {
    /// Replace existing data
    #[arg(long)]
    force: bool,
    /// Restore a project on the cluster, and initialize a swarm if needed [default: where the project runs or ran]
    #[arg(long)]
    cluster: bool,
    /// Restore a project on this host
    #[arg(long, conflicts_with = "cluster")]
    no_cluster: bool,
    /// For the cluster's state: address advertised to other nodes
    #[arg(long, value_name = "ADDRESS")]
    advertise_addr: Option<String>,
    /// For the cluster's state: name of this node [default: the hostname]
    #[arg(long, value_name = "NAME")]
    node_name: Option<String>,
    /// Backup ID or a prefix of it [default: the latest of this host or cluster]
    id: Option<String>,
}

impl Restore {
    pub(super) async fn run(self, session: &Session, selection: &Selection) -> Result<()> {
        let (backups, repository) = (session.backups().await?, selection.repository()?);
        let mut origins = vec![session.host().await?.info().await?.name];
        if let Ok(orc_host::swarm::LocalState::Active(node)) =
            session.membership().await?.state().await
        {
            origins.push(backup::cluster_origin(&node.cluster));
        }
        let backup = self.choose(backups.list(repository.clone()).await?, selection, &origins)?;
        out::note(&escape::line(&format!(
            "Restoring {} from backup {} of {}, made by {}",
            backup.subject,
            backup.short_id(),
            orc_kube::format_time(backup.time),
            backup.host
        )));
        let location = repository.location.clone();
        let mut opened = session::Session::open(
            backups,
            Origin::Backup {
                repository,
                id: backup.id,
            },
            None,
        )
        .await?;
        match &mut opened.manifest.scope {
            Scope::Project(definition) => {
                let own = selection
                    .project
                    .as_ref()
                    .filter(|project| !project.files.is_empty());
                if let Some(own) = own {
                    orc_deploy::protection::settings::keep_current(definition, own)?;
                }
                // On a new host, the repository's disk may be mounted elsewhere.
                if let (None, backup::Location::Directory(_), Some(configured)) = (
                    own,
                    &location,
                    definition
                        .compose
                        .pointer_mut(&format!("/{BACKUP}/repository")),
                ) && configured
                    .as_str()
                    .is_some_and(|text| !text.starts_with("s3:"))
                {
                    *configured = location.to_string().into();
                }
                let restore = restore::Restore {
                    directory: own.map_or_else(
                        || new_directory(selection, &definition.name),
                        |project| Ok(project.working_dir.clone()),
                    )?,
                    files: own.map(|project| project.files.clone()).unwrap_or_default(),
                    location: self
                        .cluster
                        .then_some(Location::Cluster)
                        .or(self.no_cluster.then_some(Location::Host)),
                    force: self.force,
                    clone_id: None,
                    options: selection.project_flags.run_options(),
                };
                restore.run(session, &opened).await
            }
            Scope::Namespace(name) => {
                NamespaceRestore {
                    namespace: &name.clone(),
                    is_clone: false,
                    force: self.force,
                }
                .run(session, &opened)
                .await
            }
            Scope::ClusterState => {
                let Some(ItemKind::ClusterState { key }) =
                    opened.manifest.items.first().map(|item| &item.kind)
                else {
                    return Err(Error::invalid("the backup has no cluster state"));
                };
                let (advertise, interface) = parse_advertise_addr(self.advertise_addr.as_deref());
                let spec = InitSpec {
                    name: self.node_name,
                    advertise,
                    interface,
                    ..InitSpec::default()
                };
                session
                    .membership()
                    .await?
                    .restore(&spec, key, opened.read(0).await?)
                    .await?;
                out::line("Cluster restored. This node is its only manager.");
                Ok(())
            }
        }
    }

    /// `own` has the names under which this host and its cluster make backups.
    fn choose(
        &self,
        mut backups: Vec<Backup>,
        selection: &Selection,
        own: &[String],
    ) -> Result<Backup> {
        let id = self.id.as_deref().filter(|id| *id != "latest");
        backups.retain(|backup| {
            selection.includes(backup)
                && id.is_none_or(|id| !id.is_empty() && backup.id.starts_with(id))
        });
        let subjects = Vec::from_iter(BTreeSet::from_iter(
            backups.iter().map(|backup| backup.subject.as_str()),
        ));
        match id {
            Some(id) if backups.len() > 1 => {
                return Err(Error::invalid(format!(
                    "the ID {id} matches several backups"
                )));
            }
            None if subjects.len() > 1 => {
                return Err(Error::invalid(format!(
                    "the repository has backups of {}: select one with an ID, --project-name, --namespace or --cluster-state",
                    subjects.join(", ")
                )));
            }
            _ => {}
        }
        let origins = Vec::from_iter(BTreeSet::from_iter(
            backups.iter().map(|backup| backup.host.clone()),
        ));
        if origins.iter().any(|origin| own.contains(origin)) {
            backups.retain(|backup| own.contains(&backup.host));
        } else if id.is_none()
            && (origins.len() > 1
                || !origins.is_empty() && self.force && selection.project_flags.member.is_some())
        {
            return Err(Error::invalid(format!(
                "the repository has no backup of this host or cluster, only of {}: select one with an ID from `orc backup ls`",
                origins.join(", ")
            )));
        }
        let (id, subject) = (
            id.map(|id| format!(" {id}")),
            selection.subject().map(|subject| format!(" of {subject}")),
        );
        backups.pop().ok_or_else(|| {
            Error::not_found(format!(
                "the repository has no backup{}{}: see `orc backup ls --all`",
                id.unwrap_or_default(),
                subject.unwrap_or_default()
            ))
        })
    }
}

/// The directory for a project that the user has no files of.
fn new_directory(selection: &Selection, project: &str) -> Result<PathBuf> {
    let current = input::current_dir()?;
    if let Some(directory) = &selection.flags.project_directory {
        return Ok(orc_compose::load::files::join(
            &current,
            &os::to_slash(directory),
        ));
    }
    let password = selection
        .flags
        .password_file
        .as_ref()
        .map(|file| current.join(file));
    if current.ends_with(project)
        || fs::list(&current)?
            .iter()
            .all(|path| Some(path) == password.as_ref())
    {
        return Ok(current);
    }
    Ok(current.join(project.parse::<Name>()?.as_str()))
}
