//! `orc backup verify`.

use clap::Args;
use orc_base::{Error, Result};
use orc_deploy::backup::{series, verify};
use orc_deploy::connection::Connection as _;
use orc_host::backup::Scope;
use orc_host::ingress::settings::PositiveDuration;
use orc_terminal::out;

use crate::backup::restore::only_subject;
use crate::backup::selection::Selection;
use crate::session::Session;

/// Restore a project's backup as an isolated copy, check that it works, and remove the copy
#[derive(Debug, Args)]
pub(super) struct Verify {
    /// Maximum time to wait for the copy's services to become healthy
    #[arg(long, value_name = "DURATION", default_value = "30m")]
    wait_timeout: PositiveDuration,
    /// Backup ID or a prefix of it [default: the latest of this series]
    id: Option<String>,
}

impl Verify {
    pub(super) async fn run(self, session: &Session, selection: &Selection) -> Result<()> {
        let (backups, repository) = (session.backups().await?, selection.repository()?);
        let mut all = backups.list(repository.clone()).await?;
        let subject = only_subject(&all, selection)?;
        if !subject.starts_with(&Scope::project_subject("")) {
            return Err(Error::unsupported(
                "only a project can be verified: use `orc backup check`",
            ));
        }
        all.retain(|backup| backup.subject == subject);
        let mut own = series::owner(session, &subject).await?;
        own.journal = None;
        let latest = series::latest(&all, &own, false);
        let backup = self
            .id
            .as_ref()
            .map_or(latest.clone(), |id| series::find(&all, id))?;
        let is_configured = backups
            .policy(&subject)
            .await?
            .is_some_and(|policy| policy.repository.location == repository.location);
        let verification = verify::Verify {
            repository,
            backup,
            timeout: self.wait_timeout.0,
            is_recorded: is_configured
                && own.owns(backup)
                && latest.is_ok_and(|latest| latest == backup),
            options: selection.project_flags.run_options(),
        };
        verification.run(session).await?;
        out::line(&format!(
            "Backup {} restores a working project",
            backup.short_id()
        ));
        Ok(())
    }
}
