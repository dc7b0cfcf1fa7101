//! `failure_action: rollback` on a host. A cluster rolls back a single service by itself.

use std::collections::BTreeSet;

use orc_base::{Error, Result};
use orc_compose::job::notice::{Notice, Report};
use orc_compose::plan::{Goal, Plan, Up};
use orc_compose::record::Revision;
use orc_compose::state::observe::Observed;
use orc_host::ingress::replacement;

use crate::context::ProjectContext;
use crate::release::state::RecordedState;
use crate::release::{live_files, replay};

/// The rollbacks that a failed release still needs. Each may have to wait for the client, so the turn keeps them.
#[derive(Clone)]
pub(crate) struct Undo {
    before: RecordedState,
    after: RecordedState,
    /// The services that the release has deployed, if all of them return.
    release: Option<BTreeSet<String>>,
    /// Otherwise the services whose update failed, each with its previous hash, in reverse.
    services: Vec<(String, Option<String>)>,
    /// With the result of each rollback so far.
    failure: Error,
    /// The revision of each restored service.
    restored: Vec<(String, u64)>,
}

impl Undo {
    pub(super) fn new(
        before: RecordedState,
        after: RecordedState,
        plan: &Plan,
        deployed: &BTreeSet<String>,
        rollbacks: &[(String, Option<String>)],
        failure: Error,
    ) -> Self {
        let release = plan.rolls_back_for.as_ref().map(|_| deployed.clone());
        let services = rollbacks
            .iter()
            .rev()
            .filter(|_| release.is_none())
            .cloned()
            .collect();
        Self {
            before,
            after,
            release,
            services,
            failure,
            restored: Vec::new(),
        }
    }

    /// Rolls back according to each `rollback_config`. Fails only if the job has a need.
    async fn run(mut self, context: &ProjectContext<'_>) -> Result<Error> {
        let with_cause = |failure: &Error, text: String| {
            Error::new(failure.kind(), format!("{failure}\n{text}"))
        };
        if let Some(deployed) = &self.release {
            let result = roll_back_release(context, (&self.before, &self.after), deployed).await;
            context.world.job.check_inputs()?;
            self.failure = match result {
                Ok((number, restored)) => {
                    self.restored = restored;
                    self.failure
                        .within(format!("the project was rolled back to revision {number}"))
                }
                Err(error) => with_cause(
                    &self.failure,
                    format!("cannot roll back the deployment: {error}"),
                ),
            };
        }
        while let Some((service, previous_hash)) = self.services.pop() {
            let result =
                roll_back_service(context, &self.before, &service, previous_hash.as_deref()).await;
            context.world.job.check_inputs()?;
            self.failure = match result {
                Ok(number) => {
                    self.restored.push((service.clone(), number));
                    self.failure
                        .within(format!("{service} was rolled back to revision {number}"))
                }
                Err(_) if is_untouched(context, &self.before.observed, &service).await => self
                    .failure
                    .within(format!("{service} keeps its previous version")),
                Err(error) => with_cause(
                    &self.failure,
                    format!("cannot roll back {service}: {error}"),
                ),
            };
            context.turn.set_stage(Some(self.clone()));
        }
        context.turn.set_stage(None::<Self>);
        let mut state = self.after;
        if !self.restored.is_empty() && state.observe_again(context).await {
            for (service, number) in self.restored {
                state
                    .record
                    .restored(&service, number, &state.running, &state.observed);
            }
            state.save(context).await;
        }
        context
            .target
            .remove_old_builds(context, &state.record, &state.observed.images)
            .await;
        Ok(self.failure)
    }
}

/// Runs `release`, and the rollbacks that its failure requires. If an earlier job has left some, runs only those.
pub(crate) async fn or_undo<T>(
    context: &ProjectContext<'_>,
    release: impl Future<Output = Result<T>>,
) -> Result<T> {
    let undo = match context.turn.stage::<Undo>() {
        Some(undo) => undo,
        None => match (release.await, context.turn.stage::<Undo>()) {
            (Err(_), Some(undo)) if context.world.job.check_inputs().is_ok() => undo,
            (result, _) => return result,
        },
    };
    Err(Box::pin(undo.run(context)).await?)
}

/// Returns all services that a release has `deployed` or removed to a revision that has them as they ran.
async fn roll_back_release(
    context: &ProjectContext<'_>,
    (before, after): (&RecordedState, &RecordedState),
    deployed: &BTreeSet<String>,
) -> Result<(u64, Vec<(String, u64)>)> {
    let affected = before.running.services.iter().filter(|(name, found)| {
        // Even with `--no-recreate`, the users of a recreated network are stopped or changed.
        let is_intact = after
            .running
            .services
            .get(*name)
            .is_some_and(|now| now.is_up && now.fingerprint == found.fingerprint);
        deployed.contains(*name) || found.is_up && !is_intact
    });
    let services = Vec::from_iter(affected.map(|(name, _)| name.clone()));
    // An empty selection would mean all services.
    if services.is_empty() {
        return Err(Error::conflict("it has changed no existing service"));
    }
    let has_run = |revision: &&Revision| {
        services.iter().all(|name| {
            revision.services.get(name).is_some_and(|service| {
                service.fingerprint.as_ref() == before.running.fingerprint(name)
            })
        })
    };
    let revision = before
        .record
        .good()
        .chain(before.record.revisions.iter().rev())
        .find(has_run)
        .ok_or_else(no_revision)?;
    let revision = services.iter().fold(revision.clone(), |revision, name| {
        replay::with_started(revision, name)
    });
    let up = Up {
        unchanged: revision.unchanged_services(&after.running),
        remove: deployed
            .iter()
            .filter(|name| !services.contains(name))
            .cloned()
            .collect(),
        services,
        ..Up::default()
    };
    let restored = Vec::from_iter(
        up.services
            .iter()
            .map(|name| (name.clone(), revision.number)),
    );
    Box::pin(restore(context, before, &revision, up)).await?;
    Ok((revision.number, restored))
}

fn no_revision() -> Error {
    Error::not_found("previous revision not found (see `orc compose history`)")
}

/// Whether a service still runs the same containers, as after a failed canary. If so, it needs no revision to
/// roll back to.
async fn is_untouched(context: &ProjectContext<'_>, before: &Observed, service: &str) -> bool {
    let running = |observed: &Observed| -> Vec<String> {
        let all = observed.service_containers(service).into_iter();
        all.filter(|container| container.state.is_active() && !replacement::is_pending(container))
            .map(|container| container.id.clone())
            .collect()
    };
    let stable = running(before);
    !stable.is_empty()
        && context
            .target
            .observe(context)
            .await
            .is_ok_and(|now| running(&now) == stable)
}

/// `previous_hash` is that of the container which the update replaced, unless only its files differed.
async fn roll_back_service(
    context: &ProjectContext<'_>,
    state: &RecordedState,
    service: &str,
    previous_hash: Option<&str>,
) -> Result<u64> {
    let (record, running) = (&state.record, &state.running);
    let has_hash = |revision: &&Revision| {
        revision
            .services
            .get(service)
            .is_some_and(|found| Some(found.hash.as_str()) == previous_hash)
    };
    let revision = record
        .version_of(service, running)
        .filter(|revision| previous_hash.is_none() || has_hash(revision))
        .or_else(|| record.good().find(has_hash));
    let revision = replay::with_started(revision.ok_or_else(no_revision)?.clone(), service);
    let up = Up {
        services: vec![service.to_owned()],
        ..Up::default()
    };
    Box::pin(restore(context, state, &revision, up)).await?;
    Ok(revision.number)
}

/// Adds no revision, so a `rollback` after the failed command does not go further back.
async fn restore(
    context: &ProjectContext<'_>,
    state: &RecordedState,
    revision: &Revision,
    up: Up,
) -> Result<()> {
    let world = &replay::permissions_of(context, revision).await?;
    let context = &ProjectContext {
        world,
        ..context.clone()
    };
    let others = revision
        .services
        .keys()
        .filter(|name| !up.services.contains(name) || up.unchanged.contains(*name));
    let replayed = replay::load(context, state, revision, &others.cloned().collect()).await?;
    let (context, mut revision) = (&replayed.context(context), replayed.revision.clone());
    let up = Up {
        no_deps: true,
        rollback: true,
        ..up
    };
    context.notice(Notice::RollingBack {
        services: up.services.clone(),
        revision: revision.number,
    });
    let mut observed = context.observe().await?;
    replay::restore_data(context, state, &up, &mut observed).await?;
    let plan = context.plan_from(&Goal::Up(up.clone()), &observed).await?;
    live_files::check(context, &mut revision, &up, &plan, false).await?;
    context.execute(&plan, "rollback").await
}
