//! Rolls back the canaries of a project on one host, after Ctrl-C.

use std::collections::BTreeMap;

use orc_base::{Kind, Result};
use orc_compose::state::observe::observe;
use orc_host::Host;
use orc_host::container::Container;
use orc_host::container::stop::StopOptions;
use orc_host::ingress::{CanaryState, replacement};
use orc_terminal::out;

use crate::containers::names;

/// Removes the canaries that have not been promoted. The caller holds the project's lock.
pub async fn abort(host: &dyn Host, project: &str) -> Result<()> {
    let observed = observe(host, project).await?;
    let mut pending = BTreeMap::<&str, Vec<&Container>>::new();
    for container in observed
        .containers
        .iter()
        .filter(|container| replacement::is_pending(container))
    {
        pending
            .entry(names::service(container))
            .or_default()
            .push(container);
    }
    for (service, replacements) in pending {
        // After promotion, a stable replica may already be stopping.
        let has_passed = match observed
            .routes
            .get(service)
            .and_then(|routed| routed.canary.as_ref())
        {
            Some(state) => *state == CanaryState::Promoted,
            None => replacements
                .iter()
                .any(|container| container.state.is_active()),
        };
        if has_passed {
            out::note(&format!(
                "The canary of {service} has passed: the daemon continues the update"
            ));
            continue;
        }
        out::note(&format!("Rolling back the canary of {service}"));
        for container in replacements {
            match host
                .stop_container(&container.id, &StopOptions::default())
                .await
            {
                Err(error) if matches!(error.kind(), Kind::Unchanged | Kind::NotFound) => {}
                stopped => stopped?,
            }
            replacement::discard(host, &container.id).await?;
        }
    }
    Ok(())
}
