//! Waits until a replacement listens on the ports of its routes, so that the container which serves them is not removed
//! before.

use std::time::Duration;

use orc_base::{Error, Result};
use orc_host::Host;
use orc_host::ingress::refused_port_message;
use tokio::time::Instant;

use crate::converge::wait::with_diagnosis;
use crate::record::judge::TRIAL_TIME;
use crate::state::labels;
use crate::state::observe::label;
use crate::state::target::optional;

const POLL_INTERVAL: Duration = Duration::from_millis(250);

pub(super) async fn wait(
    host: &dyn Host,
    name: &str,
    on_progress: &(dyn Fn(String) + Sync),
) -> Result<()> {
    let deadline = Instant::now() + TRIAL_TIME;
    loop {
        let container = host.inspect_container(name).await?;
        let (Some(ingress), Some(project), Some(service)) = (
            host.ingress(),
            label(&container, labels::PROJECT),
            label(&container, labels::SERVICE),
        ) else {
            return Ok(());
        };
        let mut routes = optional(ingress.routes(true))
            .await
            .unwrap_or_default()
            .routes;
        let addresses = || {
            container
                .endpoints
                .iter()
                .filter_map(|endpoint| endpoint.address)
        };
        routes.retain(|route| {
            route.name == format!("{project}/{service}")
                && addresses().any(|own| route.refusing.contains(&own.into()))
        });
        let failure = match routes.first().and_then(|route| route.refused_ports.first()) {
            Some(port) if Instant::now() >= deadline => {
                format!("route of {service}: {}", refused_port_message(*port))
            }
            Some(_) => {
                on_progress(format!(
                    "{service}: does not listen on its route's port yet"
                ));
                tokio::time::sleep(POLL_INTERVAL).await;
                continue;
            }
            None if container.restart_count > 0
                || container.state.exit().is_some_and(|exit| exit.code != 0) =>
            {
                format!("{name} exited")
            }
            None => return Ok(()),
        };
        return Err(with_diagnosis(host, &container, Error::conflict(failure)).await);
    }
}
