//! Scale to zero: stops a service after its idle timeout, and starts it when a request waits for it.

use std::sync::Arc;

use futures_util::future::join_all;
use orc_base::{Error, Result};
use orc_host::container::Container;

use super::{BusyGuard, HostIngress, State, TICK};
use crate::activity::Activity;
use crate::local::containers::is_ready;
use crate::local::view::{parse_settings, upstream_traffic};

impl HostIngress {
    /// Stops the services whose idle timeout has passed, and starts those with a waiting request.
    pub(super) async fn scale_idle_services(self: &Arc<Self>, state: &mut State) -> Result<()> {
        let (Ok(records), now) = (&mut state.records, self.clock.now()) else {
            return Ok(());
        };
        state
            .activity
            .retain(|name, _| records.services.contains_key(name));
        let (mut updated, mut transitions) = (records.clone(), Vec::new());
        for (name, record) in &mut updated.services {
            if self.busy().contains(name) {
                continue;
            }
            let containers = state.containers.for_service(name);
            let running: Vec<&Container> = containers
                .clone()
                .filter(|container| container.state.is_active())
                .collect();
            record.idle.retain(|id| {
                running.is_empty() && containers.clone().any(|container| container.id == *id)
            });
            let activity = state
                .activity
                .entry(name.clone())
                .or_insert(Activity::new(now));
            let is_steady = running.iter().any(|container| is_ready(container))
                && state.containers.newest_version(name).is_empty();
            let idle = activity.observe(upstream_traffic(&state.proxy, name, ""), is_steady, now);
            let timeout = parse_settings(&record.routes.settings)
                .iter()
                .find_map(|route| route.idle_timeout);
            if timeout.is_some_and(|timeout| idle >= timeout.0.0) {
                record.idle = running
                    .iter()
                    .map(|container| container.id.clone())
                    .collect();
                transitions.push((name.clone(), record.idle.clone(), false));
            } else if activity.has_waiting_requests && !record.idle.is_empty() {
                transitions.push((name.clone(), record.idle.clone(), true));
            }
        }
        if updated != *records {
            self.store.save_records(&updated).await?;
            *records = updated;
        }
        for (name, ids, wake) in transitions {
            self.busy().insert(name.clone());
            self.tasks.spawn(
                "scale an idle service",
                self.clone().start_or_stop(name, ids, wake),
            );
        }
        Ok(())
    }

    async fn start_or_stop(self: Arc<Self>, service: String, ids: Vec<String>, wake: bool) {
        let busy = BusyGuard(&self, service);
        tracing::info!(
            service = busy.1,
            "{}",
            if wake {
                "starting an idle service"
            } else {
                "stopping an idle service"
            }
        );
        let change = async |id: &String| {
            if wake {
                return self.host.start_container(id).await;
            }
            self.stop(id).await
        };
        if let Err(error) = Error::all(
            join_all(ids.iter().map(change))
                .await
                .into_iter()
                .filter_map(Result::err),
        ) {
            tracing::warn!(service = busy.1, %error, "scale an idle service");
            tokio::time::sleep(TICK).await;
        }
        // Reconcile before the service stops being busy, so that the next decision sees the result.
        let _ = self.reconcile(&mut *self.state.lock().await, true).await;
    }
}
