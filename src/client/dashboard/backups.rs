//! Backs up and verifies a project with the settings that the daemon has stored.

use std::time::Duration;

use orc_base::{Error, Result};
use orc_deploy::backup::verify::Verify;
use orc_deploy::backup::{series, session};
use orc_deploy::context::ProjectContext;
use orc_host::backup::{Policy, Scope};

/// The default of `orc backup verify`.
const VERIFY_TIMEOUT: Duration = Duration::from_mins(30);

async fn policy(context: &ProjectContext<'_>) -> Result<Policy> {
    let subject = Scope::project_subject(&context.project.name);
    let stored = context.connection.backups().await?.policy(&subject).await?;
    stored.ok_or_else(|| {
        Error::not_found("the project has no backup settings: add x-orc-backup to its Compose file")
    })
}

pub(crate) async fn create(context: &ProjectContext<'_>) -> Result<String> {
    let (id, is_partial) = session::create(
        &*context.connection.backups().await?,
        policy(context).await?,
    )
    .await?;
    if is_partial {
        return Err(Error::conflict(format!(
            "backup {id:.8} is partial: its status says what is missing"
        )));
    }
    Ok(format!("created backup {id:.8}"))
}

pub(crate) async fn verify(context: &ProjectContext<'_>) -> Result<String> {
    let (
        connection,
        Policy {
            scope, repository, ..
        },
    ) = (context.connection, policy(context).await?);
    let mut all = connection.backups().await?.list(repository.clone()).await?;
    all.retain(|backup| backup.subject == scope.subject());
    let own = series::owner(connection, &scope.subject()).await?;
    let backup = series::latest(&all, &own, false)?;
    let verification = Verify {
        repository,
        backup,
        timeout: VERIFY_TIMEOUT,
        is_recorded: own.owns(backup),
        options: context.options,
    };
    verification.run(connection).await?;
    Ok(format!(
        "backup {} restores a working project",
        backup.short_id()
    ))
}
