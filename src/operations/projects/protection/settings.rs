//! Turns a project's `x-orc-backup` and `x-orc-standby` into the daemon's policies.
//!
//! Only `up` changes a backup policy, and only `backup unschedule` ends one.

use std::collections::BTreeSet;
use std::path::Path;

use orc_base::{Context, Error, Kind, Result};
use orc_compose::job::notice::Report;
use orc_compose::job::request::RestoredRelease;
use orc_compose::model::protection::{BACKUP, BackupSettings, is_backed_up};
use orc_compose::output::render::{self};
use orc_compose::record::Location;
use orc_compose::record::backup::{describe, policy, settings as backup_settings};
use orc_host::backup::{self, Deployment, Keep, Policy, ProjectDefinition, Repository, Scope};
use orc_host::volume::is_data_path;

use crate::context::ProjectContext;
use crate::data::policy::{Finding, Hazard};
use crate::protection::standby::Standbys;
use crate::scoped::check::require_socket;

/// What `up` registers with the daemon.
pub(crate) struct Protection {
    /// `None` leaves the stored one in force.
    policy: Option<Policy>,
    standbys: Standbys,
}

impl Protection {
    /// Fails before anything is deployed if the settings are incomplete. The settings of a `restored` release apply only
    /// where the daemon has none.
    pub(crate) async fn prepare(
        context: &ProjectContext<'_>,
        restored: Option<&RestoredRelease>,
    ) -> Result<Self> {
        let (world, stored) = (context.world, stored_policy(context).await?);
        let mut this = Self {
            policy: None,
            standbys: Standbys::prepare(context, restored.is_some()).await?,
        };
        match backup_settings(context.project)? {
            Some(_) if world.is_scoped() => check_unchanged(context).await?,
            Some(settings) if restored.is_none() || stored.is_none() => {
                world.backups()?.policies().await.context(|| BACKUP)?;
                let read = restored
                    .and_then(|release| release.repository.clone())
                    .filter(|read| read.location == settings.repository.0);
                let repository = read
                    .map(Ok)
                    .or(context.local.repository.clone())
                    .ok_or_else(|| Error::invalid("the request lacks the backup repository"))?;
                let mut definition =
                    describe(context.project, context.location() == Location::Cluster)?;
                inherit(&mut definition, stored.as_ref(), restored);
                world.job.check_inputs()?;
                let with = |repository| {
                    policy(
                        &settings,
                        Scope::Project(definition.clone().into()),
                        repository,
                    )
                };
                let current = stored.as_ref().map(|stored| &stored.repository);
                this.policy = choose_repository(
                    context,
                    repository,
                    (&settings.repository.0, current),
                    &with,
                )
                .await?
                .map(with)
                .transpose()?;
                warn_about_paths(context, &settings);
            }
            None if restored.is_none()
                && stored
                    .as_ref()
                    .is_some_and(|stored| stored.schedule.is_some()) =>
            {
                world.warn_once(format!("the Compose file has no {BACKUP}, but the project is still backed up: end that with `orc backup unschedule`"));
            }
            _ => {}
        }
        if let Some(policy) = this.policy.as_ref().or(stored.as_ref()) {
            warn_if_paused(context, policy).await?;
        }
        Ok(this)
    }

    /// The services that have started write data, also in a first release that fails.
    pub(crate) async fn apply_after_failure(mut self, context: &ProjectContext<'_>) -> Result<()> {
        if stored_policy(context).await?.is_some() {
            self.policy = None;
        }
        self.standbys = Standbys::prepare(context, true).await?;
        self.apply(context).await
    }

    pub(crate) async fn apply(self, context: &ProjectContext<'_>) -> Result<()> {
        if context.options.dry_run || context.world.is_scoped() {
            return Ok(());
        }
        match self.policy {
            Some(policy) => set_policy(context, policy)
                .await
                .context(|| "the project is up, but its backups are not scheduled")?,
            None => follow(context).await?,
        }
        self.standbys.apply(context).await
    }
}

/// Keeps what a new policy does not contradict.
fn inherit(
    new: &mut ProjectDefinition,
    stored: Option<&Policy>,
    restored: Option<&RestoredRelease>,
) {
    if let Some(Scope::Project(old)) = stored.map(|stored| &stored.scope) {
        new.excluded_volumes
            .extend(&old.excluded_volumes - &new.volumes);
        // A checkout may lack the password.
        if let Some(path) = new.compose[BACKUP]["password_file"].as_str()
            && let Some(file) = old.files.get(path)
        {
            new.files
                .entry(path.to_owned())
                .or_insert_with(|| file.clone());
        }
    }
    if let Some(release) = restored.filter(|release| release.author.is_some()) {
        // The users of hooks would count as granted.
        (new.author, new.volumes, new.hooks) =
            (release.author.clone(), release.volumes.clone(), Vec::new());
    }
}

/// The user's variables may be meant for the application, so what they give replaces a `current` repository only if it
/// works. `None` keeps the whole stored policy.
async fn choose_repository(
    context: &ProjectContext<'_>,
    wanted: Result<Repository>,
    (location, current): (&backup::Location, Option<&Repository>),
    with: &dyn Fn(Repository) -> Result<Policy>,
) -> Result<Option<Repository>> {
    let (backups, same) = (
        context.world.backups()?,
        current.filter(|current| current.location == *location),
    );
    let wanted = match wanted {
        Err(error) => return same.cloned().ok_or(error).map(Some),
        Ok(wanted) => wanted,
    };
    let error = match backups.probe(with(wanted.clone())?).await {
        Ok(warnings) => {
            context.warn_all(&warnings);
            return Ok(Some(wanted));
        }
        Err(error) => error,
    };
    // The daemon adds the credentials that it has.
    let bare = Repository {
        credentials: None,
        region: None,
        ..wanted.clone()
    };
    if same.is_some() && bare != wanted && backups.probe(with(bare.clone())?).await.is_ok() {
        return Ok(Some(bare));
    }
    // Any other error may pass, as when the project has the S3 server.
    if same.is_some() || current.is_some() && error.kind() == Kind::Denied {
        context.warn(&format!(
            "backups keep their earlier repository and password: {error}"
        ));
        return Ok(same.cloned());
    }
    context.warn(&format!("backups will fail: {error}"));
    Ok(Some(wanted))
}

/// Moves the stored policy to the project's target.
pub(crate) async fn follow(context: &ProjectContext<'_>) -> Result<()> {
    let is_on_cluster = context.location() == Location::Cluster;
    if let Some(mut policy) = stored_policy(context)
        .await?
        .filter(|_| !context.options.dry_run)
        && let Scope::Project(project) = &mut policy.scope
        && std::mem::replace(&mut project.cluster, is_on_cluster) != is_on_cluster
    {
        return set_policy(context, policy).await;
    }
    Ok(())
}

/// After `down -v`, the policy keeps only its own password.
pub(crate) async fn forget_secrets(context: &ProjectContext<'_>) -> Result<()> {
    let Some(mut policy) = stored_policy(context).await? else {
        return Ok(());
    };
    if let Scope::Project(project) = &mut policy.scope {
        project
            .files
            .retain(|path, _| project.compose[BACKUP]["password_file"] == *path);
    }
    set_policy(context, policy).await
}

/// The backup settings that `up` would change.
pub(crate) async fn changes(context: &ProjectContext<'_>) -> Result<Vec<String>> {
    let project = context.project;
    let Some(new) = backup_settings(project)?.filter(|_| !context.world.is_scoped()) else {
        return Ok(Vec::new());
    };
    let Some(Policy {
        scope: Scope::Project(old),
        repository,
        ..
    }) = stored_policy(context).await?
    else {
        return Ok(vec!["new".to_owned()]);
    };
    let written = render::value(project, &[BACKUP]);
    let keys = [
        "schedule",
        "verify",
        "keep",
        "include",
        "exclude",
        "freeze_timeout",
    ]
    .into_iter();
    let keys = keys
        .filter(|key| written[key] != old.compose[BACKUP][key])
        .chain((new.repository.0 != repository.location).then_some("repository"));
    let mut changed = Vec::from_iter(keys.map(str::to_owned));
    for (key, volume) in &project.volumes {
        if is_backed_up(&render::value(project, &["volumes", key, BACKUP]))?
            == old.excluded_volumes.contains(&volume.name)
        {
            changed.push(format!("volume {key}"));
        }
    }
    Ok(changed)
}

/// A finding if the file's `keep` is lower than the one in force.
pub(crate) async fn fewer_backups(context: &ProjectContext<'_>) -> Result<Option<Finding>> {
    let (Some(new), Some(old)) = (
        backup_settings(context.project)?,
        stored_policy(context).await?,
    ) else {
        return Ok(None);
    };
    let counts = |keep: Keep| {
        [
            keep.last,
            keep.hourly,
            keep.daily,
            keep.weekly,
            keep.monthly,
            keep.yearly,
        ]
    };
    let keep = new.keep()?;
    // Without any count, all are kept.
    let is_lower = keep != Keep::default()
        && (old.keep == Keep::default()
            || counts(keep)
                .iter()
                .zip(counts(old.keep))
                .any(|(new, old)| *new < old));
    Ok(
        (is_lower && new.repository.0 == old.repository.location).then(|| {
            Finding::new(
                Hazard::FewerBackups,
                format!("the new `keep` of {BACKUP} deletes backups that are kept now"),
            )
        }),
    )
}

/// For a release that is withdrawn as if it had never been made.
pub(crate) async fn unregister(context: &ProjectContext<'_>) -> Result<()> {
    match stored_policy(context).await? {
        Some(policy) => {
            context
                .world
                .backups()?
                .remove_policy(&policy.scope.subject())
                .await
        }
        None => Ok(()),
    }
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
            context.world.warn_once(format!(
                "{inner} is not excluded, because {} is backed up and restored as a whole",
                path.display()
            ));
        }
        if is_data_path(path)
            && !project.relative_binds.contains(path)
            && settings.includes(path).is_none()
        {
            context.world.warn_once(format!(
                "backups will be partial: add {} to `include` or `exclude` in {BACKUP}",
                path.display()
            ));
        }
    }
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
        context.world.warn_once(error.to_string());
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
