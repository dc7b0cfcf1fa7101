//! Turns a project's `x-orc-backup` and `x-orc-standby` into the daemon's policies.

use std::collections::BTreeSet;
use std::path::Path;

use orc_base::{Context, Error, Kind, Result};
use orc_compose::job::notice::{Notice, Report};
use orc_compose::job::request::RestoredRelease;
use orc_compose::model::protection::{BACKUP, BackupSettings, is_backed_up};
use orc_compose::output::render::{self};
use orc_compose::record::Location;
use orc_compose::record::backup::{describe, policy, settings as backup_settings};
use orc_host::backup::{self, Deployment, Policy, Scope};
use orc_host::volume::is_data_path;

use crate::context::ProjectContext;
use crate::protection::standby::Standbys;
use crate::record;
use crate::scoped::check::require_socket;

fn scope(context: &ProjectContext<'_>) -> Result<Scope> {
    Ok(Scope::Project(
        describe(context.project, context.location() == Location::Cluster)?.into(),
    ))
}

/// Gives the policy the new secrets of a release before that starts, because it may run without succeeding.
pub(crate) async fn supply_files(context: &ProjectContext<'_>) -> Result<()> {
    let project = context.project;
    if context.options.dry_run || project.secrets.is_empty() && project.configs.is_empty() {
        return Ok(());
    }
    let Some(mut policy) = stored_policy(context).await? else {
        return Ok(());
    };
    if let Scope::Project(stored) = &mut policy.scope {
        let mut files = describe(project, stored.cluster)?.files;
        files.retain(|path, _| !stored.files.contains_key(path));
        if files.is_empty() {
            return Ok(());
        }
        stored.files.append(&mut files);
    }
    set_policy(context, policy).await
}

/// What `up` registers with the daemon.
pub(crate) struct Protection {
    policy: Option<Policy>,
    standbys: Standbys,
}

impl Protection {
    /// Fails before anything is deployed if the settings cannot take effect.
    pub(crate) async fn prepare(context: &ProjectContext<'_>) -> Result<Self> {
        let project = context.project;
        let mut this = Self {
            policy: None,
            standbys: Standbys::prepare(context).await?,
        };
        if let Some(settings) = backup_settings(project)? {
            if context.world.is_scoped() {
                return check_unchanged(context).await.map(|()| this);
            }
            context
                .world
                .backups()?
                .policies()
                .await
                .context(|| BACKUP)?;
            let repository = context.local.repository.clone();
            let repository = repository
                .ok_or_else(|| Error::invalid("the request lacks the backup repository"))??;
            let policy = policy(&settings, scope(context)?, repository)?;
            context.world.job.check_inputs()?;
            let probed = context.world.backups()?.probe(policy.clone()).await;
            context.warn_all(&probed.context(|| BACKUP)?);
            warn_if_paused(context, &policy).await?;
            warn_about_paths(context, &settings);
            this.policy = Some(policy);
        }
        Ok(this)
    }

    /// The services that have started write data, also in a first release that fails.
    pub(crate) async fn apply_after_failure(self, context: &ProjectContext<'_>) -> Result<()> {
        match self.policy {
            Some(policy) if !context.options.dry_run && stored_policy(context).await?.is_none() => {
                register(context, policy).await
            }
            _ => Ok(()),
        }
    }

    pub(crate) async fn apply(self, context: &ProjectContext<'_>) -> Result<()> {
        if context.options.dry_run || context.world.is_scoped() {
            return Ok(());
        }
        match self.policy {
            Some(policy) => register(context, policy)
                .await
                .context(|| "the project is up, but its backups are not scheduled")?,
            None => unregister(context).await?,
        }
        self.standbys.apply(context).await
    }
}

/// Services that the Compose file no longer has may still run, so their secrets stay.
async fn register(context: &ProjectContext<'_>, mut policy: Policy) -> Result<()> {
    if let (Scope::Project(new), Some(Scope::Project(mut old))) = (
        &mut policy.scope,
        stored_policy(context).await?.map(|stored| stored.scope),
    ) {
        old.files.retain(|path, _| !new.files.contains_key(path));
        if !old.files.is_empty()
            && let Some(latest) = record::read_or_empty(context).await?.revisions.pop()
        {
            old.files.retain(|path, _| {
                latest
                    .text
                    .contains(path.rsplit('/').next().unwrap_or(path))
                    || new.compose[BACKUP]["password_file"] == *path
            });
            new.files.append(&mut old.files);
        }
    }
    set_policy(context, policy).await
}

/// A kubeconfig cannot change the settings, but can deploy a file that has those in force.
async fn check_unchanged(context: &ProjectContext<'_>) -> Result<()> {
    let (world, mut own) = (context.world, render::value(context.project, &[BACKUP]));
    let stored = match world
        .backups()?
        .policy(&Scope::project_subject(&context.project.name))
        .await
    {
        Err(error) if error.kind() == Kind::Denied => None,
        stored => stored?,
    };
    if let Some(Scope::Project(stored)) = stored.map(|policy| policy.scope) {
        for (key, volume) in &context.project.volumes {
            if !is_backed_up(&render::value(context.project, &["volumes", key, BACKUP]))?
                && !stored.excluded_volumes.contains(&volume.name)
            {
                require_socket(world, &format!("excluding volume {key} from backups"))?;
            }
        }
        // These depend on the checkout.
        let in_force = &stored.compose[BACKUP];
        if BackupSettings::parse(&own)?.is_some_and(
            |own| matches!(own.repository.0, backup::Location::Directory(path) if !path.has_root()),
        ) {
            own["repository"] = in_force["repository"].clone();
        }
        own["password_file"] = in_force["password_file"].clone();
        if own == *in_force {
            return Ok(());
        }
    }
    require_socket(world, &format!("adding or changing {BACKUP}"))
}

fn warn_about_paths(context: &ProjectContext<'_>, settings: &BackupSettings) {
    let project = context.project;
    let mounts = project
        .services
        .values()
        .flat_map(|service| &service.volumes)
        .filter(|mount| mount.kind == "bind" && !mount.read_only);
    for path in
        BTreeSet::from_iter(mounts.filter_map(|mount| mount.source.as_deref().map(Path::new)))
    {
        let is_copied =
            project.relative_binds.contains(path) || settings.includes(path) == Some(true);
        for inner in settings
            .exclude
            .iter()
            .filter(|inner| is_copied && Path::new(inner).starts_with(path))
        {
            context.warn(&format!(
                "{inner} is not excluded, because {} is backed up and restored as a whole",
                path.display()
            ));
        }
        if is_data_path(path)
            && !project.relative_binds.contains(path)
            && settings.includes(path).is_none()
        {
            context.warn(&format!(
                "backups will be partial: add {} to `include` or `exclude` in {BACKUP}",
                path.display()
            ));
        }
    }
}

/// The stored policy with an older Compose file, but with its own settings.
async fn with_older_file(context: &ProjectContext<'_>) -> Result<Option<Policy>> {
    let mut policy = stored_policy(context).await?;
    if let Some(Scope::Project(stored)) = policy.as_mut().map(|policy| &mut policy.scope) {
        let mut older = describe(context.project, context.location() == Location::Cluster)?;
        older.compose[BACKUP] = stored.compose[BACKUP].take();
        older
            .files
            .retain(|path, _| older.compose[BACKUP]["password_file"] != *path);
        older
            .volumes
            .extend(&older.excluded_volumes & &stored.volumes);
        older.excluded_volumes = &older.excluded_volumes - &older.volumes;
        **stored = older;
    }
    Ok(policy)
}

/// `down` has removed the policy of a project that `was_down`.
pub(crate) async fn after_rollback(context: &ProjectContext<'_>, was_down: bool) -> Result<()> {
    match with_older_file(context).await? {
        Some(policy) => register(context, policy).await,
        None if was_down && backup_settings(context.project)?.is_some() => {
            let scheduled = async {
                Protection::prepare(context)
                    .await?
                    .apply_after_failure(context)
                    .await
            };
            if let Err(error) = scheduled.await {
                context.warn(&format!(
                    "backups are not scheduled until the next `up`: {error}"
                ));
            }
            Ok(())
        }
        None => Ok(()),
    }
}

/// The settings of the restored `release` apply only if the daemon has none.
pub(crate) async fn after_restore(
    context: &ProjectContext<'_>,
    release: &RestoredRelease,
) -> Result<()> {
    let mut protection = match with_older_file(context).await? {
        Some(policy) => {
            warn_if_paused(context, &policy).await?;
            Protection {
                policy: Some(policy),
                standbys: Standbys::prepare(context).await?,
            }
        }
        None => Protection::prepare(context).await?,
    };
    if release.author.is_some()
        && let Some(Scope::Project(own)) =
            protection.policy.as_mut().map(|policy| &mut policy.scope)
    {
        (own.author, own.volumes) = (release.author.clone(), release.volumes.clone());
        // Their users count as granted, so they stay the administrator's.
        own.hooks = match stored_policy(context).await?.map(|stored| stored.scope) {
            Some(Scope::Project(stored)) => stored.hooks,
            _ => Vec::new(),
        };
    }
    protection.apply(context).await
}

async fn warn_if_paused(context: &ProjectContext<'_>, policy: &Policy) -> Result<()> {
    let deployment = context
        .world
        .backups()?
        .deployment(&policy.scope.subject())
        .await?;
    if let Err(error) = (Deployment {
        journal: None,
        ..deployment
    })
    .check_writable(&policy.repository.location, &[])
    {
        context.warn(&error.to_string());
    }
    Ok(())
}

pub(crate) async fn unregister(context: &ProjectContext<'_>) -> Result<()> {
    let Some(policy) = stored_policy(context).await? else {
        return Ok(());
    };
    context
        .world
        .backups()?
        .remove_policy(&policy.scope.subject())
        .await?;
    if policy.schedule.is_some() {
        context.notice(Notice::BackupsUnscheduled);
    }
    Ok(())
}

/// `None` also for a user who has no access to backups.
async fn stored_policy(context: &ProjectContext<'_>) -> Result<Option<Policy>> {
    match &context.world.backups {
        Some(backups) if !context.world.is_scoped() => {
            backups
                .policy(&Scope::project_subject(&context.project.name))
                .await
        }
        _ => Ok(None),
    }
}

async fn set_policy(context: &ProjectContext<'_>, policy: Policy) -> Result<()> {
    context.world.job.check_inputs()?;
    context.world.backups()?.set_policy(policy).await
}

/// Has the client send what [`after_rollback`] reads, while nothing has changed yet.
pub(crate) async fn ask_for_files(context: &ProjectContext<'_>) {
    if matches!(backup_settings(context.project), Ok(Some(_)))
        || matches!(stored_policy(context).await, Ok(Some(_)))
    {
        drop(scope(context));
    }
}
