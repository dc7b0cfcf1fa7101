//! Reads the backup settings that only the client has.

use std::collections::BTreeMap;
use std::path::Path;

use orc_base::{Context, Error, Result, fs, text};
use orc_compose::load::sops;
use orc_compose::model::Project;
use orc_compose::model::protection::{BACKUP, STANDBY};
use orc_compose::output::render::{self, Format};
use orc_compose::record::{Location, Revision};
use orc_host::backup::{self, Policy, ProjectDefinition, Repository, S3Credentials, Scope};
use serde_json::Value;

use crate::context::ProjectContext;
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

/// What a backup of the project covers, besides the release that the daemon finds in its record.
pub async fn deployed_scope(context: &ProjectContext<'_>) -> Result<Scope> {
    if let Some(policy) = stored_policy(context).await? {
        return Ok(policy.scope);
    }
    let (project, is_on_cluster) = (context.project, context.location == Location::Cluster);
    // Another user's revision could name any of this user's files as a secret.
    let last = context
        .record()
        .await?
        .revisions
        .into_iter()
        .rfind(|last| last.is_deployable_file() && last.author.is_none());
    // The record of an earlier release lacks the secrets.
    let is_own = |last: &Revision| {
        render::render(project, Format::Yaml, &[], true).is_ok_and(|text| text == last.text)
    };
    let definition = match last.filter(|last| !is_own(last)) {
        Some(last) => {
            orc_compose::record::backup::describe(&last.definition(&project.name)?, is_on_cluster)?
        }
        None if !project.files.is_empty() => describe(project, is_on_cluster)?,
        None => {
            return Err(Error::not_found(format!(
                "project {} has no recorded revision: run the command in its directory",
                project.name
            )));
        }
    };
    Ok(Scope::Project(definition.into()))
}
