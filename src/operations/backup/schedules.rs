//! Starts the backups that are due.

use std::collections::BTreeMap;
use std::time::Duration;

use orc_base::Result;
use orc_base::duty::{Duty, supervise};
use orc_host::backup::{Backups as _, Policy};
use tokio_util::task::AbortOnDropHandle;

use crate::policies::Record;
use crate::progress::Reporter;
use crate::service::Service;

/// The longest sleep. Timers ignore suspension and clock steps, and other managers change policies too.
const POLL_INTERVAL: Duration = Duration::from_secs(10);
const MIN_SLEEP: Duration = Duration::from_secs(1);
/// After a backup whose start could not be recorded, and which is therefore still due.
const UNRECORDED_DELAY: Duration = Duration::from_mins(15);

impl Service {
    /// Starts each backup that is due, unless the previous one still runs.
    pub async fn run_schedules(self) {
        supervise("backup-hooks", || self.finish_pending_hooks()).await;
        // One at a time, because each runs a whole project.
        let mut verifying: Option<AbortOnDropHandle<()>> = None;
        let mut running: BTreeMap<String, AbortOnDropHandle<()>> = BTreeMap::new();
        let mut duty = Duty::new("backup-schedules", POLL_INTERVAL);
        loop {
            duty.attempt(async {
                running.retain(|_, task| !task.is_finished());
                let (now, mut sleep) = (self.daemon.clock.now(), POLL_INTERVAL);
                // Records that cannot be read are reported by `policies`.
                for record in self
                    .policies
                    .list()
                    .await
                    .unwrap_or_default()
                    .into_iter()
                    .filter_map(Result::ok)
                    .collect::<Vec<_>>()
                {
                    if verifying
                        .as_ref()
                        .is_none_or(AbortOnDropHandle::is_finished)
                        && self.is_verification_due(&record, now).await == Some(true)
                        && self.is_responsible(&record).await.unwrap_or(false)
                    {
                        verifying = Some(AbortOnDropHandle::new(tokio::spawn(
                            self.clone().verify(record.policy.scope.clone()),
                        )));
                    }
                    let (subject, Some(next)) = (record.policy.scope.subject(), record.next(now))
                    else {
                        continue;
                    };
                    if next <= now && self.is_idle(&record).await {
                        continue;
                    }
                    sleep = sleep.min(next.since(now));
                    if next <= now
                        && !running.contains_key(&subject)
                        && !self.is_being_restored(&subject)
                        && self.pause_reason(&record).await.is_none()
                        && self.is_responsible(&record).await.unwrap_or(false)
                    {
                        running.insert(
                            subject,
                            AbortOnDropHandle::new(tokio::spawn(
                                self.clone().run_scheduled(record),
                            )),
                        );
                    }
                }
                let _ = tokio::time::timeout(sleep.max(MIN_SLEEP), self.changed.notified()).await;
                Ok(())
            })
            .await;
        }
    }

    async fn run_scheduled(self, record: Record) {
        let policy = &record.policy;
        let is_first = !record.continues && record.attempted.or(record.succeeded).is_none();
        if is_first && self.may_await_restore(policy).await.unwrap_or(false) {
            self.record(policy, &|record| record.continues = true).await;
        } else if let Err(error) = self
            .back_up(&record.policy, false, &Reporter::default())
            .await
        {
            tracing::error!("{error}");
        }
        if self
            .policies
            .get(&record.policy.scope.subject())
            .await
            .is_ok_and(|stored| stored.as_ref() == Some(&record))
        {
            tokio::time::sleep(UNRECORDED_DELAY).await;
        }
    }

    /// Whether the repository has backups of the subject, which this deployment has not just taken over.
    async fn may_await_restore(&self, policy: &Policy) -> Result<bool> {
        let subject = policy.scope.subject();
        let mut all = self.list(policy.repository.clone()).await?;
        all.retain(|backup| backup.subject == subject);
        let own = self.deployments.read(&subject).await?.series;
        let has_taken_over = own.is_some_and(|own| {
            let series = all.iter().filter_map(|backup| backup.series.as_ref());
            let same = series.filter(|series| series.id == own.id);
            let newest = same.map(|series| series.generation).max();
            newest.is_some_and(|newest| newest < own.generation)
        });
        Ok(!all.is_empty() && !has_taken_over)
    }

    async fn is_responsible(&self, record: &Record) -> Result<bool> {
        if !record.policy.scope.is_on_cluster() {
            return Ok(true);
        }
        match &record.node {
            Some(node) => Ok(*node == self.daemon.manager().await?.name),
            None => self.daemon.is_leader().await,
        }
    }
}
