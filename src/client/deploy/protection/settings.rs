//! Turns a project's `x-orc-backup` and `x-orc-standby` into the daemon's policies.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use orc_base::{Context, Error, Result, fs, os, text};
use orc_compose::load::sops;
use orc_compose::model::Project;
use orc_compose::model::protection::{BACKUP, BackupSettings, STANDBY, is_backed_up};
use orc_compose::output::render::{self, Format};
use orc_compose::record::Revision;
use orc_compose::record::definition::PRIVATE_DIR;
use orc_host::backup::{
    self, Deployment, Policy, ProjectDefinition, Repository, S3Credentials, Scope,
};
use orc_host::volume::is_data_path;
use orc_host::volume::snapshot::FREEZE_TIMEOUT;
use orc_terminal::out;
use serde_json::Value;

use crate::backup::series;
use crate::deploy::execute::ProjectContext;
use crate::deploy::record;
use crate::protection::standby::Standbys;
use crate::protection::{definition, environment};
use crate::scoped::check::require_socket;
use crate::target::location::Location;

const MAX_PASSWORD_BYTES: u64 = 64 << 10;

/// As in restic, a byte order mark and surrounding white space are not part of the password.
pub fn read_password(path: &Path) -> Result<String> {
    let bytes =
        fs::read_limited(path, MAX_PASSWORD_BYTES).context(|| "read the backup password")?;
    let bytes = sops::plaintext(path, bytes)?;
    let password = text::decode(&path.display().to_string(), &bytes)?
        .trim()
        .to_owned();
    text::check_value(&password).context(|| path.display().to_string())?;
    if password.is_empty() {
        return Err(Error::invalid(format!(
            "the password file {} is empty",
            path.display()
        )));
    }
    Ok(password)
}

/// Takes the S3 credentials from the variables that restic reads.
pub fn repository(
    location: backup::Location,
    password: String,
    variables: &BTreeMap<String, String>,
) -> Result<Repository> {
    let is_s3 = matches!(location, backup::Location::S3 { .. });
    let get = |name: &str| {
        variables
            .get(name)
            .map(|value| value.trim().to_owned())
            .filter(|value| is_s3 && !value.is_empty())
    };
    let credentials = match (get("AWS_ACCESS_KEY_ID"), get("AWS_SECRET_ACCESS_KEY")) {
        (Some(key_id), Some(secret)) => Some(S3Credentials {
            key_id,
            secret,
            token: get("AWS_SESSION_TOKEN"),
        }),
        (None, None) => None,
        _ => {
            return Err(Error::invalid(
                "set both AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY",
            ));
        }
    };
    Ok(Repository {
        location,
        password,
        region: get("AWS_DEFAULT_REGION").or(get("AWS_REGION")),
        credentials,
    })
}

/// The project's `x-orc-backup`, with absolute paths.
pub fn read(project: &Project) -> Result<Option<BackupSettings>> {
    let mut settings = BackupSettings::parse(&render::value(project, &[BACKUP]))?;
    if let Some(settings) = &mut settings {
        settings.password_file = project.resolve_path(&settings.password_file);
        if let backup::Location::Directory(path) = &mut settings.repository.0 {
            *path = os::daemon_path(project.resolve_path(path));
        }
    }
    Ok(settings)
}

pub fn policy(settings: &BackupSettings, scope: Scope, repository: Repository) -> Result<Policy> {
    let freeze_timeout = settings
        .freeze_timeout
        .map_or(FREEZE_TIMEOUT, |time| time.0.0);
    Ok(Policy {
        scope,
        repository,
        schedule: settings.schedule()?,
        keep: settings.keep()?,
        keeps_exactly: false,
        freeze_timeout,
    })
}

fn scope(context: &ProjectContext<'_>) -> Result<Scope> {
    Ok(Scope::Project(
        definition::describe(
            context.project,
            context.target.location() == Location::Cluster,
        )?
        .into(),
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
        let mut files = definition::describe(project, stored.cluster)?.files;
        files.retain(|path, _| !stored.files.contains_key(path));
        if files.is_empty() {
            return Ok(());
        }
        stored.files.append(&mut files);
    }
    context.connection.backups().await?.set_policy(policy).await
}

/// The project as it was last deployed, which is what its data belongs to.
pub async fn deployed_scope(context: &ProjectContext<'_>) -> Result<Scope> {
    // It has the deployed secrets, and this shell may have others.
    if let Some(policy) = stored_policy(context).await? {
        return Ok(policy.scope);
    }
    let record = record::read(context).await?;
    let variables = environment::variables(context.project, &record);
    let (project, last) = (
        context.project,
        record
            .revisions
            .into_iter()
            .rfind(Revision::is_deployable_file),
    );
    let has_files = !project.files.is_empty();
    if has_files
        && last.as_ref().is_none_or(|last| {
            render::render(project, Format::Yaml, &[], true).is_ok_and(|text| text == last.text)
        })
    {
        return scope(context);
    }

    // Another user's revision could name any of this user's files as a secret.
    match last.filter(|last| last.author.is_none() && last.working_dir.is_dir()) {
        Some(last) => scope(&context.with_project(&last.definition(&project.name, &variables)?)),
        None if has_files => scope(context),
        None => Err(Error::not_found(format!(
            "the files of project {} were not found: run the command in its directory",
            project.name
        ))),
    }
}

/// `None` also for a connection that has no backups.
async fn stored_policy(context: &ProjectContext<'_>) -> Result<Option<Policy>> {
    if !context.connection.has_operations() || context.connection.is_scoped() {
        return Ok(None);
    }
    let subject = Scope::project_subject(&context.project.name);
    context.connection.backups().await?.policy(&subject).await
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
        if let Some(settings) = read(project)? {
            if context.connection.is_scoped() {
                return check_unchanged(context).await.map(|()| this);
            }
            context
                .connection
                .backups()
                .await?
                .policies()
                .await
                .context(|| BACKUP)?;
            let repository = repository(
                settings.repository.0.clone(),
                read_password(&settings.password_file)?,
                &project.environment,
            )?;
            let policy = policy(&settings, scope(context)?, repository)?;
            let probed = context
                .connection
                .backups()
                .await?
                .probe(policy.clone())
                .await;
            out::warnings(&probed.context(|| BACKUP)?);
            warn_if_paused(context, &policy).await?;
            warn_about_paths(project, &settings);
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
        if context.options.dry_run || context.connection.is_scoped() {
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
    context.connection.backups().await?.set_policy(policy).await
}

/// A kubeconfig cannot change the settings, but can deploy a file that has those in force.
async fn check_unchanged(context: &ProjectContext<'_>) -> Result<()> {
    let (connection, mut own) = (
        context.connection,
        render::value(context.project, &[BACKUP]),
    );
    let stored = match async {
        connection
            .backups()
            .await?
            .policy(&Scope::project_subject(&context.project.name))
            .await
    }
    .await
    {
        Err(error) if series::is_unavailable(connection, &error) => None,
        stored => stored?,
    };
    if let Some(Scope::Project(stored)) = stored.map(|policy| policy.scope) {
        for (key, volume) in &context.project.volumes {
            if !is_backed_up(&render::value(context.project, &["volumes", key, BACKUP]))?
                && !stored.excluded_volumes.contains(&volume.name)
            {
                require_socket(connection, &format!("excluding volume {key} from backups"))?;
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
    require_socket(connection, &format!("adding or changing {BACKUP}"))
}

fn warn_about_paths(project: &Project, settings: &BackupSettings) {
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
            out::warning(&format!(
                "{inner} is not excluded, because {} is backed up and restored as a whole",
                path.display()
            ));
        }
        if is_data_path(path)
            && !project.relative_binds.contains(path)
            && settings.includes(path).is_none()
        {
            out::warning(&format!(
                "backups will be partial: add {} to `include` or `exclude` in {BACKUP}",
                path.display()
            ));
        }
    }
}

/// A stack has neither backups nor standby copies, so `stack deploy` refuses a file that asks for them.
pub fn refuse_in_stack(project: &Project) -> Result<()> {
    let has = |path: &[&str]| !render::value(project, path).is_null();
    if has(&[BACKUP])
        || project
            .volumes
            .keys()
            .any(|key| has(&["volumes", key, STANDBY]))
    {
        return Err(Error::unsupported(format!(
            "{BACKUP} and {STANDBY} are not supported in a stack: use `orc up --cluster`, or remove them"
        )));
    }
    Ok(())
}

/// Gives a restored project the settings of the user's Compose file, so that an old backup does not turn off the
/// protection that was added since.
pub fn keep_current(definition: &mut ProjectDefinition, own: &Project) -> Result<()> {
    let set = |parent: Option<&mut Value>, key: &str, value: Value| match parent
        .and_then(Value::as_object_mut)
    {
        Some(members) if value.is_null() => drop(members.remove(key)),
        Some(members) => drop(members.insert(key.to_owned(), value)),
        None => {}
    };
    // On a new host, the password file may have to come from the backup.
    if read(own)?.is_none_or(|settings| settings.password_file.exists()) {
        if let Some(path) = definition.compose[BACKUP]["password_file"].as_str()
            && own.resolve_path(path.as_ref()).exists()
        {
            definition.files.remove(path);
        }
        // It may be in a directory that the restore replaces.
        let mut current = definition::describe(own, false)?;
        let password = current.compose[BACKUP]["password_file"]
            .as_str()
            .filter(|path| !path.starts_with(PRIVATE_DIR));
        definition
            .files
            .extend(password.and_then(|path| current.files.remove_entry(path)));
        set(
            Some(&mut definition.compose),
            BACKUP,
            render::value(own, &[BACKUP]),
        );
    }
    for key in own.volumes.keys() {
        for setting in [STANDBY, BACKUP] {
            set(
                definition.compose.pointer_mut(&format!("/volumes/{key}")),
                setting,
                render::value(own, &["volumes", key, setting]),
            );
        }
    }
    Ok(())
}

/// The stored policy with an older Compose file, but with its own settings.
async fn with_older_file(context: &ProjectContext<'_>) -> Result<Option<Policy>> {
    let mut policy = stored_policy(context).await?;
    if let Some(Scope::Project(stored)) = policy.as_mut().map(|policy| &mut policy.scope) {
        let mut older = definition::describe(
            context.project,
            context.target.location() == Location::Cluster,
        )?;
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
        None if was_down && read(context.project)?.is_some() => {
            let scheduled = async {
                Protection::prepare(context)
                    .await?
                    .apply_after_failure(context)
                    .await
            };
            if let Err(error) = scheduled.await {
                out::warning(&format!(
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
    release: &ProjectDefinition,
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
    if let Some(deployment) =
        series::deployment(context.connection, &policy.scope.subject()).await?
        && let Err(error) = (Deployment {
            journal: None,
            ..deployment
        })
        .check_writable(&policy.repository.location, &[])
    {
        out::warning(&error.to_string());
    }
    Ok(())
}

/// Gives a restored project the schedules and the retention of a `newer` one, so that its old ones delete no backup.
pub fn keep_retention(definition: &mut ProjectDefinition, newer: &Scope) {
    if let (Some(Value::Object(own)), Scope::Project(newer)) =
        (definition.compose.get_mut(BACKUP), newer)
    {
        for key in ["keep", "schedule", "verify"] {
            own.remove(key);
            own.extend(
                newer.compose[BACKUP]
                    .get(key)
                    .map(|value| (key.to_owned(), value.clone())),
            );
        }
    }
}

pub(crate) async fn unregister(context: &ProjectContext<'_>) -> Result<()> {
    let Some(policy) = stored_policy(context).await? else {
        return Ok(());
    };
    context
        .connection
        .backups()
        .await?
        .remove_policy(&policy.scope.subject())
        .await?;
    if policy.schedule.is_some() {
        out::note(&format!(
            "Backups of project {} are no longer scheduled",
            context.project.name
        ));
    }
    Ok(())
}
