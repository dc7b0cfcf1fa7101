//! Restores a project or single services from the revision history.

use std::collections::BTreeSet;

use orc_base::{Error, Result};
use orc_compose::job::notice::{Notice, Report};
use orc_compose::job::reply::Reply;
use orc_compose::job::request::Replay;
use orc_compose::plan::{Goal, Pull, Recreate, Stop, Up};
use orc_compose::record::{Location, Revision};
use orc_docker_api::sources::is_in_checkout;

use crate::context::ProjectContext;
use crate::data::journal;
use crate::protection::settings;
use crate::release::failed_update::Undo;
use crate::release::revision::Released;
use crate::release::state::RecordedState;
use crate::release::{live_files, replay, up};
use crate::{push, routes};

/// A revision that was replaced before its trial had ended may fail only now. A rollback then goes on to the one before.
pub(crate) async fn replay(context: &ProjectContext<'_>, which: Replay, up: Up) -> Result<Reply> {
    context.lock().await?;
    if matches!(which, Replay::Resume) {
        let (record, node) = (
            crate::record::read(context).await?,
            context.world.local_node().await?.unwrap_or_default(),
        );
        if !record.resumes || context.location() == Location::Cluster && record.node != node.name {
            return Ok(Reply::Done);
        }
    }
    let open = async || RecordedState::open(context, context.observe().await?).await;
    let (mut state, mut up) = (
        open().await?,
        Up {
            awaits_verdict: up.wait,
            ..up
        },
    );
    loop {
        let error = match Box::pin(replay_one(context, state, which.clone(), up.clone())).await {
            Err(error)
                if matches!(which, Replay::Rollback(_))
                    && context.world.job.check_inputs().is_ok() =>
            {
                error
            }
            result => return result,
        };
        let (Some(Chosen(tried)), Ok(after)) = (context.turn.stage(), open().await) else {
            return Err(error);
        };
        let (revision, reason) = (
            after.record.find(tried)?,
            error
                .to_string()
                .lines()
                .next()
                .unwrap_or_default()
                .to_owned(),
        );
        match (
            after.record.rollback_target(),
            without_failed_jobs(context, revision, &after)?,
        ) {
            (_, Some(services)) if up.services.is_empty() => {
                (up.services, up.no_deps) = (services, true);
                context.warn(&format!(
                    "{reason}: continuing without the one-shot services"
                ));
            }
            (Ok(next), _)
                if matches!(which, Replay::Rollback(None))
                    && !revision.outcome.is_good()
                    && next.number < tried =>
            {
                (up.services, up.no_deps) = (Vec::new(), false);
                context.turn.set_stage(Some(Chosen(next.number)));
                context.warn(&format!("revision {tried} does not work either: {reason}"));
            }
            _ => return Err(error),
        }
        context.turn.set_stage(None::<Undo>);
        state = after;
        state.save(context).await;
    }
}

/// The other services of `revision`, if a one-shot service has failed. An old migration may refuse the newer schema, which
/// must not keep them from returning.
fn without_failed_jobs(
    context: &ProjectContext<'_>,
    revision: &Revision,
    state: &RecordedState,
) -> Result<Option<Vec<String>>> {
    let project = revision.definition(&context.project.name)?;
    let (jobs, others): (Vec<_>, Vec<_>) = project
        .services
        .values()
        .partition(|service| project.runs_to_completion(service));
    let has_failed = jobs.iter().any(|job| {
        state
            .running
            .services
            .get(&job.name)
            .is_some_and(|found| found.is_failing)
    });
    let names = others
        .into_iter()
        .map(|service| service.name.clone())
        .filter(|name| revision.services.get(name).is_some_and(|old| !old.stopped));
    Ok(Some(Vec::from_iter(names)).filter(|names| has_failed && !names.is_empty()))
}

async fn replay_one(
    context: &ProjectContext<'_>,
    mut state: RecordedState,
    which: Replay,
    up: Up,
) -> Result<Reply> {
    let mut revision = choose(context, &which, &state).await?;
    // A source checks its grants, and notes which commit runs.
    if is_in_checkout(&revision.working_dir)
        && !matches!(which, Replay::Failover | Replay::Resume)
        && push::source(context).await?.is_some()
    {
        return Ok(Reply::AskSource(revision.number));
    }
    let remove = state.record.added_since(&revision, &state.running);
    let (up, verb) = match which {
        Replay::Rollback(_) => (
            Up {
                rollback: true,
                unchanged: revision.unchanged_services(&state.running),
                remove,
                ..up
            },
            "rollback",
        ),
        Replay::Undo(_) => {
            crate::release::secrets::use_newest(&state.record, &mut revision);
            (
                Up {
                    rollback: true,
                    remove,
                    ..up
                },
                "undo",
            )
        }
        Replay::Failover => (
            Up {
                rollback: true,
                remove,
                ..up
            },
            "failover",
        ),
        Replay::Resume => (
            Up {
                rollback: revision.rolled_back_to().is_some(),
                unchanged: revision.unchanged_services(&state.running),
                remove,
                ..up
            },
            "resume",
        ),
        Replay::Redeploy => {
            pull_again(context, &mut state, &mut revision).await?;
            (
                Up {
                    rollback: true,
                    recreate: if context.turn.stage::<Released>().is_some() {
                        Recreate::default()
                    } else {
                        Recreate::Force
                    },
                    remove,
                    ..up
                },
                "redeploy",
            )
        }
        Replay::Scale(service, replicas) => {
            revision = replay::with_started(revision, &service);
            (
                Up {
                    services: vec![service.clone()],
                    scale: [(service, replicas)].into(),
                    no_deps: true,
                    recreate: Recreate::Never,
                    ..Up::default()
                },
                "scale",
            )
        }
    };
    deploy(context, state, &revision, up, verb).await?;
    Ok(Reply::Revision(Some(revision.number)))
}

/// The revision that a rollback returns to. A later job of the command would find the one before.
#[derive(Clone)]
struct Chosen(u64);

async fn choose(
    context: &ProjectContext<'_>,
    which: &Replay,
    state: &RecordedState,
) -> Result<Revision> {
    let (record, last) = (&state.record, state.record.good().next());
    let revision = match which {
        Replay::Rollback(number) => {
            let number = context
                .turn
                .stage()
                .map(|Chosen(number)| number)
                .or(*number);
            let revision =
                number.map_or_else(|| record.rollback_target(), |number| record.find(number))?;
            context.turn.set_stage(Some(Chosen(revision.number)));
            if !revision.outcome.is_good() {
                context.warn(&format!(
                    "revision {} has the status `{}`",
                    revision.number,
                    revision.outcome.as_str()
                ));
            }
            revision
        }
        Replay::Undo(number) => record.find(*number)?,
        Replay::Redeploy | Replay::Failover => {
            last.ok_or_else(|| Error::not_found("no good revision to deploy again"))?
        }
        Replay::Resume => {
            let latest = record
                .revisions
                .last()
                .ok_or_else(|| Error::not_found("no revision to resume"))?;
            // It may be a one-shot service, which must not run twice.
            let failed = latest
                .unchanged_services(&state.running)
                .into_iter()
                .filter(|name| state.running.services[name].is_failing);
            Error::all(failed.map(|name| Error::conflict(format!("service {name} has failed"))))?;
            latest
        }
        Replay::Scale(service, _) => record
            .version_of(service, &state.running)
            .or(last)
            .ok_or_else(|| {
                Error::not_found(format!(
                    "project {} has no recorded revision: run `orc up` in its directory once",
                    context.project.name
                ))
            })?,
    };
    Ok(revision.clone())
}

/// Gives `revision` the images that its tags name now.
async fn pull_again(
    context: &ProjectContext<'_>,
    state: &mut RecordedState,
    revision: &mut Revision,
) -> Result<()> {
    let mut pulled = revision.definition(&context.project.name)?;
    // The name of a local image may be someone else's on a registry.
    pulled.services.retain(|name, service| {
        service.build.is_none()
            && revision.author.is_none()
            && revision
                .services
                .get(name)
                .is_some_and(|recorded| !recorded.digests.is_empty())
    });
    context
        .with_project(&pulled)
        .apply_from(&Goal::Pull(Pull::default()), &state.observed, "pull")
        .await?;
    for (name, service) in &mut revision.services {
        if let Some(image) = state
            .observed
            .image(&service.image)
            .filter(|_| pulled.services.contains_key(name))
        {
            (service.image_id, service.digests) = (image.id.clone(), image.digests.clone());
        }
    }
    Ok(())
}

async fn deploy(
    context: &ProjectContext<'_>,
    mut state: RecordedState,
    revision: &Revision,
    mut up: Up,
    verb: &str,
) -> Result<()> {
    journal::check_start(context, up.allow_empty_volumes).await?;
    // Otherwise a restricted connection would become the author of what was reconciled.
    state.save(context).await;
    let world = &replay::permissions_of(context, revision).await?;
    let context = &ProjectContext {
        world,
        ..context.clone()
    };
    let by = match verb {
        "rollback" | "undo" => format!("rollback to {}", revision.number),
        "resume" => revision.by.clone(),
        _ => verb.to_owned(),
    };
    replay::fetch_images(context, &mut state, revision).await?;
    let mut replayed = replay::load(context, &state, revision, &up.unchanged).await?;
    let mut restored = BTreeSet::new();
    for (name, service) in replayed.revision.services.iter().filter(|_| up.rollback) {
        if let Some(current) = state.record.version_of(name, &state.running) {
            // A host mounts the file of a secret, so its content is no part of a fingerprint.
            for secret in service.changed_secrets(&current.services[name]) {
                up.unchanged.remove(name);
                restored.insert(secret.clone());
            }
        }
    }
    if up.rollback {
        replay::skip_completed_tools(&mut replayed.project, &state.record.completed);
    }
    let (context, project, mut intent) = (
        &replayed.context(context),
        &replayed.project,
        replayed.revision.clone(),
    );
    up.remove.retain(|name| project.service(name).is_none());
    context.run_providers(&up, verb).await?;
    let goal = Goal::Up(up.clone());
    state.observed.programs.clone_from(&context.local.programs);
    let mut observed = state.observed.clone();
    if up.rollback {
        replay::restore_data(context, &state, &up, &mut observed).await?;
    }
    let mut plan = context.plan_from(&goal, &observed).await?;
    // A source returns to what ran a moment ago.
    let must_match = verb == "rollback" && !up.allow_empty_volumes && !context.is_from_source();
    live_files::check(context, &mut intent, &up, &plan, must_match).await?;
    if !restored.is_empty() {
        context.notice(Notice::RestoredSecrets(Vec::from_iter(restored)));
    }
    // A service that was stopped then, and has been deployed since.
    let is_newer = |name: &&String| {
        !up.unchanged.contains(*name)
            && state
                .running
                .services
                .get(*name)
                .is_some_and(|found| found.is_up)
    };
    let services = Vec::from_iter(project.disabled.keys().filter(is_newer).cloned());
    if up.rollback && !services.is_empty() {
        plan = context
            .plan_from(
                &Goal::Stop(Stop {
                    services,
                    timeout: up.timeout,
                }),
                &state.observed,
            )
            .await?
            .then(plan);
    }
    for (name, service) in &mut intent.services {
        (service.fingerprint, service.stopped) = (None, false);
        service.replicas = service
            .replicas
            .or(project.service(name).map(|defined| defined.replicas()));
    }
    // Earlier releases did not list the services that had no container.
    for (name, service) in Revision::describe(project, &state.observed, intent.time, verb)?.services
    {
        intent.services.entry(name).or_insert(service);
    }
    let began = context.world.now();
    let intent = Revision {
        time: began,
        by: by.clone(),
        repeats: false,
        incomplete: false,
        ..intent
    };

    if verb == "rollback" {
        // A rollback that is refused leaves the source as it is.
        let _ = context.need_images(&plan, verb);
        context.world.job.check_inputs()?;
        push::pause(context, verb).await?;
    }
    state.execute(context, &up, &plan, intent, verb).await?;
    context.finish(&goal).await?;
    settings::follow(context).await?;
    if up.wait
        && !context.options.dry_run
        && let Err(error) = routes::check(context).await
    {
        let error = error.within(format!("revision {} runs again", revision.number));
        return Err(Box::pin(up::fail_late(context, &up, &by, began, error)).await);
    }
    Ok(())
}
