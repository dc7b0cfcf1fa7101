//! Runs `orc backup verify` on its schedule. It is a client, because a restore deploys a project.

use std::process::Stdio;

use orc_base::schedule::Schedule;
use orc_base::{Result, Time};
use orc_compose::model::protection::{BACKUP, BackupSettings};
use orc_host::backup::{Scope, Verification};
use orc_host::journal::Access;

use crate::policies::Record;
use crate::service::Service;

impl Service {
    /// The first run follows the first backup.
    pub(crate) async fn is_verification_due(&self, record: &Record, now: Time) -> Option<bool> {
        let (Scope::Project(project), Some(_)) = (&record.policy.scope, record.succeeded) else {
            return None;
        };
        let schedule: Schedule = BackupSettings::parse(&project.compose[BACKUP])
            .ok()??
            .verify_schedule()
            .ok()??
            .parse()
            .ok()?;
        let deployment = self
            .deployments
            .get(&record.policy.scope.subject())
            .await
            .ok()??;
        deployment.check(Access::Copy).ok()?;
        deployment
            .verification
            .attempted
            .map_or(Some(true), |last| {
                Some(schedule.next(schedule.origin(last, now))? <= now)
            })
    }

    pub(crate) async fn verify(self, scope: Scope) {
        let Scope::Project(project) = &scope else {
            return;
        };
        let (now, subject) = (self.daemon.clock.now(), scope.subject());
        let run = async {
            self.note(&scope, &|state| state.attempted = Some(now))
                .await?;
            // Its output may have log lines of the services.
            let status = tokio::process::Command::new("/proc/self/exe")
                .arg0("orc")
                .args([
                    "--host",
                    &format!("unix://{}", self.daemon.socket.display()),
                    "backup",
                    "verify",
                    "--project-name",
                    &project.name,
                ])
                .current_dir("/")
                .envs((self.sops_key)(project.name.clone()).await)
                .stdin(Stdio::null())
                .stdout(Stdio::null())
                .stderr(Stdio::null())
                .kill_on_drop(true)
                .status()
                .await;
            if status.is_ok_and(|status| status.success()) {
                return Ok(());
            }
            self.note(&scope, &|state| {
                _ = state.error.get_or_insert_with(|| {
                    "the verification did not run: see `orc backup verify`".to_owned()
                });
            })
            .await
        };
        if let Err(error) = run.await {
            tracing::warn!(%error, "verify the backups of {subject}");
        }
    }

    async fn note(&self, scope: &Scope, change: &(dyn Fn(&mut Verification) + Sync)) -> Result<()> {
        self.deployments
            .update(&scope.subject(), scope.is_on_cluster(), &|mut stored| {
                change(&mut stored.as_mut()?.verification);
                stored
            })
            .await
    }
}
