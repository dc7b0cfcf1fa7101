//! Gathers the evidence for the [judge](orc_compose::record::judge), and waits for or stores its verdict.

use std::collections::BTreeMap;
use std::time::Duration;

use orc_base::{Error, Result};
use orc_compose::converge::diagnosis::Diagnosis;
use orc_compose::record::judge::{Evidence, JOB_TIME, RouteFaults, SETTLE_TIME, Standing};
use orc_compose::record::{Location, Outcome, Record, Revision, Running};
use orc_compose::state::target::optional;
use orc_compose::state::task_containers;
use orc_host::container::Container;
use orc_swarm::served_routes::project_routes;
use tokio::time::{Instant, sleep};

use crate::context::ProjectContext;
use crate::record;

const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// A proxy that does not answer says nothing about a service.
pub(super) async fn routes(
    context: &ProjectContext<'_>,
    revision: Option<&Revision>,
) -> BTreeMap<String, RouteFaults> {
    let services = revision.map(Revision::routes_on_trial).unwrap_or_default();
    let served = optional(project_routes(
        &*context.world.host,
        &context.project.name,
        &services,
    ))
    .await;
    let faults = served
        .unwrap_or_default()
        .into_iter()
        .map(|(service, mut routes)| {
            (
                service,
                RouteFaults {
                    refusal: routes.refusals.pop_first(),
                    outage: routes.outages.pop_first(),
                },
            )
        });
    faults.collect()
}

pub(super) async fn running(context: &ProjectContext<'_>) -> Result<Running> {
    context
        .view()
        .running(&context.target.observe(context).await?)
        .await
}

/// Fails unless the services that `revision` has on trial work.
pub(crate) async fn wait(context: &ProjectContext<'_>, revision: &Revision) -> Result<()> {
    let Some(since) = revision.on_trial_since() else {
        return Ok(());
    };
    let deadline = Instant::now() + JOB_TIME;
    sleep(SETTLE_TIME.saturating_sub(context.world.now().since(since))).await;
    loop {
        let (running, routes) = (
            &running(context).await?,
            &routes(context, Some(revision)).await,
        );
        let verdict = revision.verdict(Evidence {
            running,
            routes,
            now: context.world.now(),
        });
        if !verdict.standing.is_decided() && Instant::now() < deadline {
            sleep(POLL_INTERVAL).await;
            continue;
        } else if verdict.standing == Standing::Pending {
            return Err(Error::timeout(format!(
                "the services are still not ready after {}: see `orc why`",
                orc_base::units::format_duration(JOB_TIME)
            )));
        } else if verdict.standing > Standing::Pending {
            return Ok(());
        }
        let mut replicas = running
            .services
            .values()
            .flat_map(|service| service.containers.iter());
        let Some(replica) =
            replicas.find(|replica| Some(&replica.name) == verdict.replica.as_ref())
        else {
            return Err(Error::conflict(verdict.reason));
        };
        return Err(explain(context, &verdict.reason, replica).await);
    }
}

/// `reason`, with the state and the last log lines of `replica`.
pub(super) async fn explain(
    context: &ProjectContext<'_>,
    reason: &str,
    replica: &Container,
) -> Error {
    let host = &*context.world.host;
    let replica = task_containers::inspect(host, replica.clone()).await;
    let diagnosis = Diagnosis::examine(host, &replica, context.world.now()).await;
    Error::conflict(format!("{reason}\n{diagnosis}"))
}

/// Whether the outcome of the latest revision may still change without a command.
pub(crate) fn is_open(record: &Record, location: Location) -> bool {
    let is_open =
        |latest: &Revision| latest.on_trial_since().is_some() || latest.outcome == Outcome::Created;
    record.location == Some(location) && record.revisions.last().is_some_and(is_open)
}

pub(crate) async fn update(
    context: &ProjectContext<'_>,
    record: &mut Record,
) -> Result<(Standing, Running)> {
    if !is_open(record, context.location()) {
        return Ok((Standing::Proven, Running::default()));
    }
    let (running, routes) = (
        running(context).await?,
        routes(context, record.revisions.last()).await,
    );
    Ok((
        record.judge(Evidence {
            running: &running,
            routes: &routes,
            now: context.world.now(),
        }),
        running,
    ))
}

/// Takes the lock only if there is something to store.
pub(crate) async fn store(context: &ProjectContext<'_>) -> Result<Standing> {
    let stored = record::read(context).await?;
    let mut judged = stored.clone();
    let (standing, running) = update(context, &mut judged).await?;
    if standing != Standing::Failing && judged != stored {
        context.lock_unchecked().await?;
        if record::read(context).await? == stored {
            record::write(context, &mut judged, &running, false).await?;
        } else {
            return Ok(Standing::Pending);
        }
    }
    Ok(standing)
}
