//! Deploys the user's Compose files, for `up`, `create`, `scale` and `watch`.

use std::collections::BTreeMap;

use orc_base::{Error, Result, Time};
use orc_commands::exit::{INTERRUPTED, OK, Outcome, or_interrupted};
use orc_compose::plan::{Goal, Plan, Up};
use orc_compose::record::Outcome::Failed;
use orc_compose::record::Revision;
use orc_compose::state::observe::Observed;
use orc_host::journal::Entry;
use orc_terminal::out;

use crate::data::journal;
use crate::deploy::crash_loops;
use crate::deploy::execute::ProjectContext;
use crate::deploy::release::{amend, check_member};
use crate::deploy::state::RecordedState;
use crate::handover::replicas;
use crate::protection::settings::{self, Protection};
use crate::protection::standby::Standbys;
use crate::routes;

/// [`run_detached`], with a rollback of canaries after Ctrl-C. A second Ctrl-C leaves that to the daemon.
pub(crate) async fn run_interruptible(
    context: &ProjectContext<'_>,
    options: Up,
    observed: Observed,
) -> Outcome {
    let outcome = or_interrupted(async {
        let began = context.connection.now();
        run_detached(context, options.clone(), observed).await?;
        if options.wait
            && !context.options.dry_run
            && let Err(error) = crash_loops::warn(context, &options, began).await
        {
            out::warning(&format!("cannot check for crash loops: {error}"));
        }
        conclude(context, &options, began).await?;
        Ok(OK)
    })
    .await;
    if outcome
        .as_ref()
        .is_err_and(|failure| failure.code == INTERRUPTED)
        && !context.options.dry_run
    {
        or_interrupted(async { Ok(context.target.on_interrupt(context).await.map(|()| OK)?) })
            .await?;
    }
    outcome
}

/// Prints the project's addresses. With `--wait`, a certificate that clients reject fails the release, which stays.
pub(crate) async fn conclude(
    context: &ProjectContext<'_>,
    options: &Up,
    began: Time,
) -> Result<()> {
    if !options.start {
        return Ok(());
    }
    if options.wait
        && !context.options.dry_run
        && let Err(error) = routes::check_certificates(context).await
    {
        let is_own = |latest: &Revision| latest.time >= began && !latest.repeats;
        // Its containers are ready, which would otherwise make it `recovered`.
        let fail = |latest: &mut Revision| (latest.outcome, latest.incomplete) = (Failed, true);
        return Err(match amend(context, is_own, fail).await {
            Some(_) => error,
            // Nothing has changed, so a rollback must not undo the release before.
            None => Box::pin(reject(context, options, "up", error)).await,
        });
    }
    routes::print(context, options.wait).await;
    Ok(())
}

/// Records a command that has failed without changing anything.
async fn reject(context: &ProjectContext<'_>, options: &Up, verb: &str, error: Error) -> Error {
    match async { RecordedState::open(context, context.observe().await?).await }.await {
        Ok(state) => state.reject(context, options, verb, error).await,
        Err(_) => error,
    }
}

/// Brings the project up without attaching. The caller holds its lock.
pub async fn run_detached(
    context: &ProjectContext<'_>,
    options: Up,
    observed: Observed,
) -> Result<()> {
    converge(context, options, observed, "up").await
}

/// [`run_detached`] for any command. Only `up` also applies the project's backup and standby settings.
pub(crate) async fn converge(
    context: &ProjectContext<'_>,
    options: Up,
    observed: Observed,
    verb: &str,
) -> Result<()> {
    let (options, observed) = refresh(context, options, observed, verb).await?;
    // Without the boxes here and below, the futures take most of a thread's stack in a debug build.
    Box::pin(deploy(context, &options, observed, verb)).await?;
    context.finish(&Goal::Up(options)).await
}

/// [`ProjectContext::refresh_images`], whose failure is a revision.
pub(crate) async fn refresh(
    context: &ProjectContext<'_>,
    options: Up,
    observed: Observed,
    verb: &str,
) -> Result<(Up, Observed)> {
    match context
        .refresh_images(options.clone(), observed, verb)
        .await
    {
        Err(error) => Err(Box::pin(reject(context, &options, verb, error)).await),
        refreshed => refreshed,
    }
}

/// Plans, executes and records a release whose images are up to date.
pub(crate) async fn deploy(
    context: &ProjectContext<'_>,
    options: &Up,
    observed: Observed,
    verb: &str,
) -> Result<()> {
    let unfinished = journal::check_start(context, options.allow_empty_volumes).await?;
    let has_journal = !observed.inherited_volumes.is_empty();
    let state = RecordedState::open(context, observed).await?;
    check_member(context, &state.record)?;
    let prepare = async {
        let protection = match verb {
            "up" => Some(Protection::prepare(context).await?),
            _ => None,
        };
        Ok((
            protection,
            context
                .plan_from(&Goal::Up(options.clone()), &state.observed)
                .await?,
        ))
    };
    let (protection, plan) = match prepare.await {
        Ok(prepared) => prepared,
        Err(error) => return Err(state.reject(context, options, verb, error).await),
    };
    let intent = state.describe(context, &plan, verb)?;
    if !plan.is_empty()
        && let Err(error) = settings::supply_files(context).await
    {
        out::warning(&format!(
            "backups may lack the secrets of this release: {error}"
        ));
    }
    if let Err(failure) = Box::pin(state.execute(context, options, &plan, intent, verb)).await {
        if let Some(protection) = protection
            && let Err(error) = protection.apply_after_failure(context).await
        {
            out::warning(&format!("backups are not scheduled: {error}"));
        }
        return Err(failure);
    }
    if has_journal && !context.options.dry_run {
        let scope = options.scope(context.project)?;
        replicas::remove_entries(context.connection, &context.project.name, |service| {
            scope.contains(service)
        })
        .await?;
    }
    if let Some(protection) = protection {
        protection.apply(context).await?;
        if unfinished == Some(Entry::Handover) {
            journal::finish(context).await?;
        }
    }
    Ok(())
}

/// All steps of `up`, the keys in which each service differs from what runs, and the volumes with new standby
/// settings. `context` must be in dry-run mode. `yes` confirms all prompts.
pub async fn preview(
    context: &ProjectContext<'_>,
    options: Up,
    yes: bool,
) -> Result<(Plan, BTreeMap<String, Vec<String>>, Vec<String>)> {
    let (options, observed) = context.confirm_volume_recreation(options, yes).await?;
    let state = RecordedState::open(context, observed).await?;
    check_member(context, &state.record)?;
    let mut plan = context
        .target
        .preview(context, &options, &state.observed)
        .await?;
    let standbys = Standbys::prepare(context).await?;
    plan.warnings.extend(standbys.warnings);
    let intent = Revision::describe(
        context.project,
        &state.observed,
        context.connection.now(),
        "up",
    )?;
    let (mut by_revision, mut keys) = (BTreeMap::new(), BTreeMap::new());
    for name in context.project.services.keys() {
        let version = state.record.version_of(name, &state.running);
        if let Some(version) = version.filter(|version| version.services[name].adopted.is_none()) {
            let changed = by_revision
                .entry(version.number)
                .or_insert_with(|| intent.changed_keys(version).unwrap_or_default());
            keys.extend(changed.remove_entry(name));
        }
    }
    Ok((plan, keys, standbys.changed))
}
