//! Reads the backup settings that only the client has, and carries the current ones into a restored project.

use std::collections::BTreeMap;
use std::path::Path;

use orc_base::{Context, Error, Result, fs, text};
use orc_compose::load::sops;
use orc_compose::model::Project;
use orc_compose::model::protection::{BACKUP, STANDBY};
use orc_compose::output::render::{self, Format};
use orc_compose::record::backup::settings as settings_of;
use orc_compose::record::definition::PRIVATE_DIR;
use orc_compose::record::{Location, Revision};
use orc_host::backup::{self, Policy, ProjectDefinition, Repository, S3Credentials, Scope};
use serde_json::Value;

use crate::context::ProjectContext;
use crate::protection::environment;
use crate::submit::gather::with_files;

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

/// The project as it was last deployed, which is what its data belongs to.
pub async fn deployed_scope(context: &ProjectContext<'_>) -> Result<Scope> {
    // It has the deployed secrets, and this shell may have others.
    if let Some(policy) = stored_policy(context).await? {
        return Ok(policy.scope);
    }
    let record = context.record().await?;
    let variables = environment::variables(context.project, record.environment.as_ref());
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
    if settings_of(own)?.is_none_or(|settings| settings.password_file.exists()) {
        if let Some(path) = definition.compose[BACKUP]["password_file"].as_str()
            && own.resolve_path(path.as_ref()).exists()
        {
            definition.files.remove(path);
        }
        // It may be in a directory that the restore replaces.
        let mut current = describe(own, false)?;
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

/// See [`orc_compose::record::backup::describe`].
pub(crate) fn describe(project: &Project, cluster: bool) -> Result<ProjectDefinition> {
    with_files(project, |project| {
        orc_compose::record::backup::describe(project, cluster)
    })
}

fn scope(context: &ProjectContext<'_>) -> Result<Scope> {
    Ok(Scope::Project(
        describe(context.project, context.location == Location::Cluster)?.into(),
    ))
}
