//! `orc backup restore`.

use std::collections::BTreeSet;
use std::path::PathBuf;

use clap::Args;
use orc_base::{Error, Name, Result, fs, os};
use orc_commands::exit::{INTERRUPTED, OK, Outcome, or_interrupted};
use orc_commands::input;
use orc_compose::model::Project;
use orc_compose::model::protection::BACKUP;
use orc_compose::record::Location;
use orc_deploy::backup::in_place::{COMPOSE_FILES, Export, InPlace};
use orc_deploy::backup::namespace::{NamespaceRestore, Purpose};
use orc_deploy::backup::series::{self, RestoreJournal};
use orc_deploy::backup::{editor, restore, session};
use orc_deploy::connection::Connection as _;
use orc_deploy::protection::settings;
use orc_host::backup::{self, Backup, ItemKind, Origin, Repository, Scope};
use orc_host::journal::Access;
use orc_host::swarm::InitSpec;
use orc_terminal::{escape, out};

use crate::backup::clone;
use crate::backup::selection::{Effect, Selection};
use crate::session::Session;
use crate::swarm::parse_advertise_addr;

/// The exit code for a partial backup, as in restic.
pub(super) const PARTIAL: u8 = 3;

/// Restore a backup and start what it holds
#[derive(Debug, Args)]
#[command(
    after_help = "A project needs no files: the backup has them, and a checkout is neither read nor changed. If the project's directory is lost, they are written to the current directory if it is empty, and otherwise to a new one."
)]
pub(super) struct Restore {
    /// Replace existing data, which is kept in volumes named NAME.replaced-TIME
    #[arg(long)]
    force: bool,
    /// Delete the data that is replaced
    #[arg(long, requires = "force")]
    discard_replaced: bool,
    /// Restore only this volume or bind source, and keep the containers and files
    #[arg(long, value_name = "NAME|PATH")]
    volume: Vec<String>,
    /// Restore --volume as a new volume, and change nothing else
    #[arg(long = "as", value_name = "NAME", requires = "volume")]
    new_name: Option<Name>,
    /// Return to the data that the last restore has replaced, and to the revision that ran before it
    #[arg(long, conflicts_with_all = ["id", "volume", "no_start", "take_over", "discard_replaced", "cluster", "no_cluster"])]
    undo: bool,
    /// For a copy under another --project-name: let its services connect to the outside
    #[arg(long)]
    allow_outbound: bool,
    /// Do not start the project
    #[arg(long)]
    no_start: bool,
    /// Take over the series of this backup
    #[arg(long, conflicts_with = "volume")]
    take_over: bool,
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
    /// Backup ID or a prefix of it [default: the latest of this series]
    id: Option<String>,
}

impl Restore {
    pub(super) async fn run(mut self, session: &Session, selection: &Selection) -> Outcome {
        let resumes_undo = async {
            let named = selection.project.as_ref()?;
            let context = selection
                .project_flags
                .open_target(session, named)
                .await
                .ok()?;
            orc_deploy::backup::undo::is_unfinished(&context).await.ok()
        };
        if self.undo
            || self.force && self.id.is_none() && Box::pin(resumes_undo).await == Some(true)
        {
            return or_interrupted(undo(session, selection)).await;
        }
        let repository = selection.repository()?;
        let mut all = session.backups().await?.list(repository.clone()).await?;
        let id = self.id.as_deref().filter(|id| *id != "latest");
        let named = id.map(|id| series::find(&all, id).cloned()).transpose()?;
        let subject = match &named {
            Some(backup) => backup.subject.clone(),
            None => only_subject(&all, selection)?,
        };
        all.retain(|backup| backup.subject == subject);
        let mut own = series::owner(session, &subject).await?;
        own.abandon_restore(|pending| pending.only != self.volume || self.id.is_some());
        let backup = match &named {
            Some(backup) => backup,
            None => series::latest(
                &all,
                &own,
                self.force && selection.project_flags.member.is_some(),
            )?,
        };
        if self.id.is_none() && own.restore().is_none() {
            series::check_identities(&all, &own, backup)?;
        }
        let others = series::other_origins(&all, &own);
        if let Some(pending) = own
            .restore()
            .filter(|pending| named.is_none() && pending.backup == backup.id)
        {
            out::note("Resuming an unfinished restore");
            if self.volume.is_empty() && pending.is_replacing {
                self.volume.clone_from(&pending.only);
            }
        } else if named.is_none() && own.owns(backup) && !others.is_empty() {
            if self.take_over {
                return Err(Error::invalid(format!("this copy has a series of its own: select one of {} by its ID from `orc backup ls`", others.join(", "))).into());
            }
            out::warning(&format!(
                "the repository also has backups of {}: see `orc backup ls`",
                others.join(", ")
            ));
        }
        if self.new_name.is_none() {
            let replaced = selection.subject().unwrap_or_else(|| subject.clone());
            selection
                .confirm(session, &replaced, Effect::ReplacesData)
                .await?;
        }
        let is_in_place = selection.includes(backup) && self.new_name.is_none();
        let journal = is_in_place
            .then(|| {
                RestoreJournal::new(
                    own,
                    (&repository.location, &all),
                    backup,
                    &self.volume,
                    self.take_over,
                    session.now(),
                )
            })
            .transpose()?;
        let is_whole = self.volume.is_empty();
        let outcome = or_interrupted(async {
            self.restore(session, selection, repository, backup, journal)
                .await?;
            Ok(if backup.is_partial && is_whole {
                PARTIAL
            } else {
                OK
            })
        })
        .await;
        if outcome
            .as_ref()
            .is_err_and(|failure| failure.code == INTERRUPTED)
            && let Some(Err(error)) = series::deployment(session, &subject)
                .await?
                .map(|stored| stored.check(Access::Start))
        {
            out::warning(&format!("{subject} may be stopped, because {error}"));
        }
        outcome
    }

    async fn restore(
        self,
        session: &Session,
        selection: &Selection,
        repository: Repository,
        backup: &Backup,
        journal: Option<RestoreJournal>,
    ) -> Result<()> {
        let backups = session.backups().await?;
        out::note(&escape::line(&format!(
            "Restoring {} from backup {} of {}, made by {}",
            backup.subject,
            backup.short_id(),
            orc_kube::format_time(backup.time),
            backup.origin()
        )));
        let location = repository.location.clone();
        let mut opened = session::Session::open(
            backups,
            Origin::Backup {
                repository: repository.clone(),
                id: backup.id.clone(),
                needs_bytes: None,
            },
            None,
        )
        .await?;
        for text in &opened.manifest.missing {
            out::warning(&format!("the backup is partial: {text}"));
        }
        if let Some(name) = &self.new_name {
            let [item] = &self.volume[..] else {
                return Err(Error::invalid("`--as` needs exactly one `--volume`"));
            };
            restore::extract(session, &opened, item, name).await?;
            out::line(name.as_str());
            return Ok(());
        }
        if self.volume.is_empty() {
            for title in opened.drop_left_behind() {
                out::note(&escape::line(&format!(
                    "Leaving out {title}, which no service mounted: `--volume` and `--as` restore it"
                )));
            }
        }
        let is_project = matches!(opened.manifest.scope, Scope::Project(_));
        if !is_project && (self.no_start || !self.volume.is_empty()) {
            return Err(Error::invalid(
                "`--no-start`, and `--volume` without `--as`, apply only to a project",
            ));
        }
        let target = self
            .cluster
            .then_some(Location::Cluster)
            .or(self.no_cluster.then_some(Location::Host));
        if !selection.includes(backup) {
            let is_copy = is_project
                && selection.project_flags.project_name.is_some()
                && self.volume.is_empty()
                && !self.take_over
                && selection.project_flags.env_name.is_none();
            let project = selection.project.as_ref().filter(|_| is_copy).ok_or_else(|| {
                Error::invalid(format!("backup {} is of {}: select that, or restore a whole copy of a project with `--project-name`", backup.short_id(), backup.subject))
            })?;
            let directory = match project.working_dir.parent() {
                Some(parent)
                    if !project.files.is_empty() && selection.flags.project_directory.is_none() =>
                {
                    parent.join(&project.name)
                }
                _ => new_directory(selection, &project.name)?,
            };
            let mut copy = clone::prepare(
                session,
                &selection.project_flags,
                &project.name,
                directory,
                self.force,
            )?;
            (copy.location, copy.start) = (target, !self.no_start);
            copy.keeps_replaced = !self.discard_replaced;
            copy.withheld = clone::rewrite(&mut opened, &project.name, self.allow_outbound)?;
            clone::check_separate(session, &backup.subject, &opened, &copy).await?;
            return copy.run(session, &opened).await;
        }
        if self.volume.is_empty() {
            editor::rename_anonymous_volumes(&mut opened.manifest)?;
        }
        match &mut opened.manifest.scope {
            Scope::Project(definition) => {
                if let Some(newer) = newer_scope(session, &repository, backup).await? {
                    settings::keep_retention(definition, &newer);
                }
                // On a new host, the repository's disk may be mounted elsewhere.
                if let (backup::Location::Directory(_), Some(configured)) = (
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
                let export = match new_directory(selection, &definition.name)? {
                    _ if selection.has_checkout() => Export::Never,
                    directory if selection.flags.project_directory.is_some() => {
                        Export::Always(directory)
                    }
                    // It may be a checkout below the current directory.
                    directory
                        if COMPOSE_FILES
                            .iter()
                            .any(|name| directory.join(name).exists()) =>
                    {
                        Export::Never
                    }
                    directory => Export::IfLost(directory),
                };
                let restore = InPlace {
                    export,
                    location: target,
                    force: self.force,
                    journal: journal
                        .ok_or_else(|| Error::internal("the restore has no journal"))?,
                    keeps_replaced: !self.discard_replaced,
                    start: !self.no_start,
                    options: selection.project_flags.run_options(),
                    repository,
                    environment: selection
                        .project
                        .as_ref()
                        .and_then(|project| project.selected.clone()),
                };
                restore.run(session, &mut opened).await
            }
            Scope::Namespace(name) => {
                NamespaceRestore {
                    namespace: &name.clone(),
                    purpose: Purpose::Restore,
                    keeps_replaced: !self.discard_replaced,
                    force: self.force,
                    journal,
                }
                .run(session, &opened)
                .await?;
                if session
                    .backups()
                    .await?
                    .policy(&backup.subject)
                    .await?
                    .is_none()
                {
                    out::note("The namespace has no backup schedule: see `orc backup schedule`");
                }
                Ok(())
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
                crate::kube::credential::note_suspension();
                let subjects = series::inherit(session, backup, self.take_over).await?;
                if !self.take_over && !subjects.is_empty() {
                    out::warning(&format!(
                        "the backups of {} are paused: if this cluster replaces the original, run `orc backup take-over` for each",
                        subjects.join(", ")
                    ));
                }
                Ok(())
            }
        }
    }
}

async fn undo(session: &Session, selection: &Selection) -> Outcome {
    let mut named = Project::default();
    named.name = selection
        .project
        .as_ref()
        .ok_or_else(|| {
            Error::invalid("`--undo` applies only to a project: select one with --project-name")
        })?
        .name
        .clone();
    selection
        .confirm(
            session,
            &selection.required_subject()?,
            Effect::ReplacesData,
        )
        .await?;
    orc_deploy::backup::undo::run(&selection.project_flags.open_target(session, &named).await?)
        .await?;
    out::note("Undid the last restore");
    Ok(OK)
}

/// The stored policy's, or else that of the newest backup of the same deployment, if that can be read.
async fn newer_scope(
    session: &Session,
    repository: &Repository,
    backup: &Backup,
) -> Result<Option<Scope>> {
    let backups = session.backups().await?;
    if let Some(policy) = backups.policy(&backup.subject).await? {
        return Ok(Some(policy.scope));
    }
    let mut all = backups.list(repository.clone()).await?.into_iter();
    let is_same = |other: &Backup| {
        other.subject == backup.subject
            && backup.series_id().map_or(other.host == backup.host, |id| {
                other.series_id() == Some(id)
            })
    };
    let Some(newest) = all.rfind(|other| is_same(other) && other.time > backup.time) else {
        return Ok(None);
    };
    let origin = Origin::Backup {
        repository: repository.clone(),
        id: newest.id,
        needs_bytes: None,
    };
    Ok(session::Session::open(backups, origin, None)
        .await
        .ok()
        .map(|opened| opened.manifest.scope))
}

pub(super) fn only_subject(backups: &[Backup], selection: &Selection) -> Result<String> {
    let subjects = Vec::from_iter(BTreeSet::from_iter(
        backups.iter().map(|backup| backup.subject.as_str()),
    ));
    match (selection.subject(), &subjects[..]) {
        (Some(subject), _) => Ok(subject),
        (None, [subject]) => Ok((*subject).to_owned()),
        (None, []) => Err(Error::not_found("the repository has no backup")),
        (None, _) => Err(Error::invalid(format!(
            "the repository has backups of {}: select one with an ID, --project-name, --namespace or --cluster-state",
            subjects.join(", ")
        ))),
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
            .all(|path| Some(path) == password.as_ref() || path.ends_with(".orc"))
    {
        return Ok(current);
    }
    Ok(current.join(project.parse::<Name>()?.as_str()))
}
