//! Waits for the containers of services to exit.

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use orc_base::{Error, Result};
use orc_compose::state::names;
use orc_host::container::{Container, ContainerFilter, State, WaitFor};
use orc_terminal::out;

use crate::containers;
use crate::context::ProjectContext;

/// Waits for all running containers of `services`, prints each exit and returns the last exit code.
/// If none is running, the replicas that have exited already are reported.
pub async fn until_exited(context: &ProjectContext<'_>, services: &[String]) -> Result<i32> {
    let mut all = containers::list(context, services, ContainerFilter::everything()).await?;
    all.retain(|container| !container.id.is_empty());
    let (mut awaited, mut others): (Vec<Container>, Vec<Container>) =
        all.into_iter().partition(|container| {
            container.state.is_running() || matches!(container.state, State::Restarting { .. })
        });
    if awaited.is_empty() {
        others.retain(|container| {
            matches!(container.state, State::Exited { .. }) && !names::is_one_off(container)
        });
        awaited = others;
    }
    let mut exits: FuturesUnordered<_> = awaited
        .iter()
        .map(|container| async move {
            (
                &container.id,
                context
                    .host
                    .wait_container(&container.id, WaitFor::NotRunning)
                    .await,
            )
        })
        .collect();
    let mut last = None;
    while let Some((id, exit)) = exits.next().await {
        let code = exit?.code;
        out::line(&format!(
            "container \"{id}\" exited with status code {code}"
        ));
        last = Some(code);
    }
    last.ok_or_else(|| {
        Error::not_found(format!(
            "no containers found for {}: start them with `orc up`",
            services.join(", ")
        ))
    })
}
