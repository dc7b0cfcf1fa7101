//! Warns about crash loops that `up --wait` leaves as they are. They do not fail it: Docker Compose succeeds
//! too, and a container that has just recovered still counts as looping. Only a release that is undone if it fails,
//! from Git or from Docker, has to [`settle`].

use std::time::Duration;

use orc_base::{Error, Result, Time};
use orc_compose::converge::diagnosis::Diagnosis;
use orc_compose::job::notice::Report;
use orc_compose::plan::Up;
use orc_compose::record::NORMAL_EXITS;
use orc_compose::state::names;
use orc_host::container::{Container, State};

use crate::context::ProjectContext;

/// A container without a health check counts as ready at once, so it must also run for this long.
const SETTLE_TIME: Duration = Duration::from_secs(5);
/// It may crash until its database is up.
const SETTLE_ATTEMPTS: usize = 6;

/// Skips the containers created since `began`, which may only have waited for their dependencies.
pub(super) async fn warn(context: &ProjectContext<'_>, up: &Up, began: Time) -> Result<()> {
    let containers = context.view().reported_containers().await?;
    let (scope, now) = (up.scope(context.project)?, context.world.now());
    for container in &containers {
        let service = names::service(container);
        let diagnosis = Diagnosis::without_log(container).with_restarts(container, now);
        let is_between_runs = matches!(container.state, State::Restarting { .. });
        if (diagnosis.is_crash_loop || is_between_runs)
            && container.created < began
            && scope.contains(service)
        {
            context.warn(&format!(
                "{} {}: see `orc why {service}`",
                container.name, diagnosis.status
            ));
        }
    }
    Ok(())
}

/// Fails if a container that was created since `began` keeps crashing, or has ended although it should serve.
pub(crate) async fn settle(
    context: &ProjectContext<'_>,
    began: Time,
    was_up: impl Fn(&str) -> bool,
) -> Result<()> {
    let sample = async || {
        let mut all = context.view().containers(&[]).await?;
        // A cluster has its times in seconds.
        all.retain(|one| {
            one.created.secs() >= began.secs()
                && !one.details.is_scheduled
                && !names::is_one_off(one)
        });
        Ok::<_, Error>(all)
    };
    let mut earlier = sample().await?;
    if earlier
        .iter()
        .all(|one| one.health.is_some() && matches!(one.state, State::Running { .. }))
    {
        return Ok(());
    }
    for left in (0..SETTLE_ATTEMPTS).rev() {
        tokio::time::sleep(SETTLE_TIME).await;
        let now = sample().await?;
        let has_crashed = |one: &&Container| match &one.state {
            State::Restarting { .. } => true,
            State::Exited { exit } => {
                let (project, name) = (context.project, names::service(one));
                let is_expected = project.service(name).is_none_or(|service| {
                    exit.code == 0 && !project.must_keep_running(service, was_up(name))
                        || service.can_idle() && NORMAL_EXITS.contains(&exit.code)
                });
                exit.oom_killed || !is_expected
            }
            state => earlier
                .iter()
                .any(|old| old.name == one.name && old.state != *state),
        };
        match now.iter().find(has_crashed) {
            None => break,
            Some(one) if left == 0 || matches!(one.state, State::Exited { .. }) => {
                let diagnosis =
                    Diagnosis::examine(&*context.world.host, one, context.world.now()).await;
                return Err(Error::conflict(format!(
                    "{} does not keep running\n{diagnosis}",
                    one.name
                )));
            }
            Some(_) => earlier = now,
        }
    }
    Ok(())
}
