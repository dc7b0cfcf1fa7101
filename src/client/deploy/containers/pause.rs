//! Pauses and unpauses a project's containers.

use orc_base::Result;
use orc_compose::state::names;
use orc_host::container::{ContainerFilter, State};
use orc_terminal::out;

use crate::containers;
use crate::containers::actions::{self, Task};
use crate::context::ProjectContext;

/// Pauses or unpauses the containers of `services`, or of all. Those already in that state are skipped.
pub async fn set_paused(
    context: &ProjectContext<'_>,
    services: &[String],
    paused: bool,
) -> Result<()> {
    context.check_location()?;
    let (host, options) = (&context.host, context.options);
    let (verb, labels) = if paused {
        ("pause", ("Pausing", "Paused"))
    } else {
        ("unpause", ("Unpausing", "Unpaused"))
    };
    let running = ContainerFilter::default();
    let mut containers = containers::list(context, services, running).await?;
    containers.retain(|container| match container.state {
        _ if names::is_one_off(container) || !containers::is_active(context.project, container) => {
            false
        }
        State::Running { .. } => paused,
        State::Paused { .. } => !paused,
        _ => false,
    });
    if options.prints_steps() {
        for container in &containers {
            out::line(&format!("{verb} {}", container.name));
        }
    }
    let display = options.display(verb);
    // Compose reports only the result.
    let started = if display.shows_compose_events() {
        ""
    } else {
        labels.0
    };
    let tasks = containers.iter().map(|container| Task {
        subject: format!("Container {}", container.name),
        labels: (started, labels.1),
        future: if options.dry_run {
            Box::pin(std::future::ready(Ok(())))
        } else if paused {
            host.pause_container(&container.id)
        } else {
            host.unpause_container(&container.id)
        },
    });
    let results = actions::run_all(&display, options.parallel, tasks.collect()).await;
    results.into_iter().collect()
}
