//! Keeps the password, the credentials and the project's secrets out of responses and out of copies for others.

use base64::prelude::{BASE64_STANDARD, Engine as _};
use orc_base::{Error, Result, text};
use orc_compose::model::protection::{BACKUP, BackupSettings};
use orc_host::backup::{Policy, Repository, Scope};
use orc_records::Records;

use crate::policies::Record;

/// Stands for the stored value. A password has the subject after it, and a real one never starts with white space.
const REFERENCE: &str = " stored:";

pub(crate) fn redact(mut policy: Policy) -> Policy {
    policy.repository.password = format!("{REFERENCE}{}", policy.scope.subject());
    policy.repository.credentials = None;
    if let Scope::Project(project) = &mut policy.scope {
        project
            .files
            .values_mut()
            .for_each(|file| file.base64 = REFERENCE.to_owned());
    }
    policy
}

fn changed() -> Error {
    Error::conflict("the stored backup settings have changed: run the command again")
}

pub(crate) struct Policies(pub(crate) Records<Record>);

impl std::ops::Deref for Policies {
    type Target = Records<Record>;

    fn deref(&self) -> &Self::Target {
        &self.0
    }
}

impl Policies {
    /// Undoes [`redact`], and adds the stored credentials for the location, so that they are needed only once.
    pub(crate) async fn complete_repository(&self, repository: &mut Repository) -> Result<()> {
        if let Some(subject) = repository.password.strip_prefix(REFERENCE) {
            let stored = self
                .get(subject)
                .await?
                .ok_or_else(changed)?
                .policy
                .repository;
            repository.password.clone_from(&stored.password);
            add_credentials(repository, stored);
        }
        for record in self.list().await?.into_iter().flatten() {
            add_credentials(repository, record.policy.repository);
        }
        Ok(())
    }

    pub(crate) async fn complete_scope(&self, scope: &mut Scope) -> Result<()> {
        let stored = self
            .get(&scope.subject())
            .await?
            .map(|record| record.policy.scope);
        let Scope::Project(project) = scope else {
            return Ok(());
        };
        for (path, file) in project
            .files
            .iter_mut()
            .filter(|(_, file)| file.base64 == REFERENCE)
        {
            let Some(Scope::Project(stored)) = &stored else {
                return Err(changed());
            };
            file.clone_from(stored.files.get(path).ok_or_else(changed)?);
        }
        Ok(())
    }

    pub(crate) async fn complete(&self, policy: &mut Policy) -> Result<()> {
        self.complete_repository(&mut policy.repository).await?;
        self.complete_scope(&mut policy.scope).await
    }
}

fn add_credentials(repository: &mut Repository, stored: Repository) {
    if stored.location == repository.location && repository.credentials.is_none() {
        (repository.credentials, repository.region) = (
            stored.credentials,
            repository.region.take().or(stored.region),
        );
    }
}

/// Removes a project's backup settings and password from a backup to another repository with another password.
/// Returns a warning if a mounted directory still has the password.
pub(crate) fn remove_other_password(scope: &mut Scope, repository: &Repository) -> Option<String> {
    let Scope::Project(project) = scope else {
        return None;
    };
    let settings = BackupSettings::parse(&project.compose[BACKUP]).ok()??;
    let path = settings.password_file.to_str()?;
    let content = BASE64_STANDARD
        .decode(&project.files.get(path)?.base64)
        .ok()?;
    if settings.repository.0 == repository.location
        || text::decode(path, &content).is_ok_and(|password| password.trim() == repository.password)
    {
        return None;
    }
    project.files.remove(path);
    project.compose.as_object_mut()?.remove(BACKUP);
    let parent = project
        .paths
        .keys()
        .find(|parent| settings.password_file.starts_with(parent))?;
    Some(format!(
        "this backup includes {parent}, and with it the password of {} in {path}",
        settings.repository.0
    ))
}
