//! Runs a notifier with its own journals for each receiver, so that none can hold up another.

use std::path::Path;
use std::sync::Arc;

use futures_util::future::join_all;
use orc_base::task::Tasks;
use orc_base::{Error, Result};
use orc_docker_api::health::{Delivery, Problem};
use orc_host::swarm::LocalState;
use tokio::sync::watch;

use crate::event::Event;
use crate::notifier::Notifier;
use crate::problem;
use crate::projects::Projects;
use crate::sources::Sources;
use crate::webhook::{Topic, Webhook};

/// The alert receivers of a daemon.
pub struct Receivers(Vec<(Webhook, watch::Receiver<Vec<Problem>>)>);

impl Receivers {
    /// Resumes from the journals in `data_root`.
    pub fn start(
        sources: &Sources,
        projects: Projects,
        webhooks: Vec<Webhook>,
        data_root: &Path,
        tasks: &Tasks,
    ) -> Result<Self> {
        let (projects, mut all) = (Arc::new(projects), Vec::new());
        for webhook in webhooks {
            let notifier = Notifier::open(
                sources.clone(),
                projects.clone(),
                webhook.clone(),
                data_root,
            )?;
            all.push((webhook, notifier.problems()));
            tasks.spawn("alerts", notifier.run());
        }
        Ok(Self(all))
    }

    /// Failing deliveries and outdated images.
    pub fn problems(&self) -> Vec<Problem> {
        problem::grouped(
            self.0
                .iter()
                .flat_map(|(_, problems)| problems.borrow().clone())
                .collect(),
        )
    }

    /// See [`orc_docker_api::health::Health::test_alerts`].
    pub async fn test(&self, sources: &Sources, name: &str) -> Result<Vec<Delivery>> {
        let mut selected = Vec::from_iter(self.0.iter().map(|(webhook, _)| webhook));
        selected.retain(|webhook| name.is_empty() || webhook.name == name);
        if selected.is_empty() {
            let which = format!("alert receiver {name}");
            return Err(Error::not_found(format!(
                "no {} is configured: add it to `alerts` in daemon.json, and restart the daemon",
                which.trim_end()
            )));
        }
        let sender = &match sources.membership.state().await? {
            LocalState::Active(node) => node.name,
            _ => sources.host.info().await?.name,
        };
        let (now, mut deliveries) = (sources.clock.now(), Vec::new());
        for webhook in selected {
            let event = if webhook.wants(Topic::Problems) {
                Event::test_problem(now)
            } else {
                Event::test_release(now)
            };
            deliveries.push(async move {
                let failure = webhook.send(&event, sender, now).await.err();
                Delivery {
                    receiver: webhook.name.clone(),
                    error: failure.map(|failure| failure.error.to_string()),
                }
            });
        }
        Ok(join_all(deliveries).await)
    }
}
