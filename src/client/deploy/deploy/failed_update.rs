//! `failure_action: rollback` on a host. A cluster rolls back a single service by itself.

use std::collections::BTreeSet;

use orc_base::{Error, Result};
use orc_compose::plan::{Goal, Up};
use orc_compose::record::Revision;
use orc_compose::state::observe::Observed;
use orc_host::ingress::replacement;
use orc_terminal::out;

use crate::deploy::execute::ProjectContext;
use crate::deploy::replay;
use crate::deploy::rollback::with_permissions_of;
use crate::deploy::state::RecordedState;

/// Rolls back each service whose update failed, according to its `rollback_config`. Returns `failure` with
/// the result of each rollback added, and the revision of each restored service.
pub(crate) async fn roll_back_failed(
    context: &ProjectContext<'_>,
    state: &RecordedState,
    services: &[(String, Option<String>)],
    failure: Error,
) -> (Error, Vec<(String, u64)>) {
    let (mut failure, mut restored) = (failure, Vec::new());
    for (service, previous_hash) in services {
        failure = match roll_back_service(context, state, service, previous_hash.as_deref()).await {
            Ok(number) => {
                restored.push((service.clone(), number));
                failure.within(format!("{service} was rolled back to revision {number}"))
            }
            Err(_) if is_untouched(context, &state.observed, service).await => {
                failure.within(format!("{service} keeps its previous version"))
            }
            Err(error) => {
                let text = format!("cannot roll back {service}: {error}");
                Error::new(failure.kind(), format!("{failure}\n{text}"))
            }
        };
    }
    (failure, restored)
}

/// Like [`roll_back_failed`], for all services that a release has `deployed` or removed. They return to a revision
/// that has them all as they ran.
pub(crate) async fn roll_back_release(
    context: &ProjectContext<'_>,
    (before, after): (&RecordedState, &RecordedState),
    deployed: &BTreeSet<String>,
    failure: Error,
) -> (Error, Vec<(String, u64)>) {
    let rollback = async {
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
        Ok::<_, Error>((revision.number, restored))
    };
    match rollback.await {
        Ok((number, restored)) => (
            failure.within(format!("the release was rolled back to revision {number}")),
            restored,
        ),
        Err(error) => (
            Error::new(
                failure.kind(),
                format!("{failure}\ncannot roll back the release: {error}"),
            ),
            Vec::new(),
        ),
    }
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

/// `previous_hash` is that of the container which the update replaced.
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
        .into_iter()
        .chain(record.good())
        .find(has_hash);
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
    let mut connection = None;
    let context = &with_permissions_of(context, revision, &mut connection).await?;
    let (mut project, mut revision) = replay::load(context, state, revision).await?;
    project
        .provider_outputs
        .clone_from(&context.project.provider_outputs);
    let context = &context.with_project(&project);
    let up = Up {
        no_deps: true,
        rollback: true,
        ..up
    };
    out::note(&format!(
        "Rolling back {} to revision {}",
        up.services.join(", "),
        revision.number
    ));
    let mut observed = context.observe().await?;
    replay::restore_data(context, state, &up, &mut observed).await?;
    let plan = context.plan_from(&Goal::Up(up.clone()), &observed).await?;
    replay::check_files(context, &mut revision, &up, &plan).await?;
    context.execute(&plan, "rollback").await
}
