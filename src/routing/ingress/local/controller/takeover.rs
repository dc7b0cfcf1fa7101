//! Finishes or rolls back a canary update whose client has disconnected.

use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt as _;
use orc_base::Result;
use orc_host::container::RemoveOptions;
use orc_host::ingress::replacement;

use super::{BusyGuard, HostIngress, State, TICK};
use crate::local::rollout::{self, Step};

/// The pause after a failed step of a canary update.
const UPDATE_RETRY: Duration = Duration::from_secs(5);

impl State {
    fn next_update_step(&self, service: &str) -> Option<Step> {
        let containers: Vec<_> = self.containers.for_service(service).collect();
        rollout::next_step(
            &containers,
            self.analyses
                .get(service)
                .map(|(_, analysis)| &analysis.state),
        )
    }
}

impl HostIngress {
    pub(super) fn adopt_updates(self: &Arc<Self>, state: &State) {
        for service in state
            .records
            .iter()
            .flat_map(|records| records.services.keys())
        {
            if state.next_update_step(service).is_none() || !self.busy().insert(service.clone()) {
                continue;
            }
            let (this, service) = (self.clone(), service.clone());
            self.tasks.spawn("continue a canary update", async move {
                let busy = BusyGuard(&this, service);
                if let Err(error) = this.continue_update(&busy.1).await {
                    tracing::warn!(service = busy.1, %error, "continue a canary update");
                    tokio::time::sleep(UPDATE_RETRY).await;
                }
            });
        }
    }

    /// Takes one step of a canary update, unless a client holds the project's lock.
    async fn continue_update(&self, service: &str) -> Result<()> {
        let (project, _) = service.split_once('/').unwrap_or_default();
        let mut lock = self.system.lock_project(project).await?;
        if lock.next().await.transpose()? != Some(true) {
            drop(lock);
            tokio::time::sleep(TICK).await;
            return Ok(());
        }
        let step = {
            let mut state = self.state.lock().await;
            self.reconcile(&mut state, true).await?;
            state.next_update_step(service)
        };
        let Some(step) = step else { return Ok(()) };
        tracing::info!(
            service,
            ?step,
            "continuing a canary update without its client"
        );
        match step {
            Step::RollBack {
                replacements,
                reason,
            } => {
                tracing::warn!(service, "rolling back the canary: {reason}");
                for id in &replacements {
                    self.stop(id).await?;
                    replacement::discard(&*self.host, id).await?;
                }
                Ok(())
            }
            Step::Start(id) => self.host.start_container(&id).await,
            Step::Retire(id) => {
                self.stop(&id).await?;
                self.host
                    .remove_container(&id, RemoveOptions::default())
                    .await
            }
            Step::Rename(id, name) => self.host.rename_container(&id, &name).await,
        }
    }
}
