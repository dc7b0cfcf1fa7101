//! Deploys the user's Compose files, for `up`, `create`, `scale` and `watch`.

use std::collections::BTreeMap;

use orc_base::{Error, Result, Time};
use orc_compose::job::notice::Report;
use orc_compose::job::reply::Reply;
use orc_compose::model::protection::BACKUP;
use orc_compose::plan::{BuildPolicy, Goal, PullPolicy, Recreate, Up};
use orc_compose::record::Revision;
use orc_compose::state::observe::Observed;
use orc_host::journal::Entry;

use crate::context::ProjectContext;
use crate::data::{journal, policy};
use crate::files::manifest;
use crate::protection::settings::{self, Protection};
use crate::protection::standby::Standbys;
use crate::release::revision::{amend, check_member, mark_failed, with_way_back};
use crate::release::state::RecordedState;
use crate::release::{crash_loops, secrets, verdict};
use crate::{record, routes};

/// `up` without attaching. The caller holds the project's lock.
pub(crate) async fn run(
    context: &ProjectContext<'_>,
    options: Up,
    observed: Observed,
) -> Result<()> {
    let began = context.world.now();
    converge(context, options.clone(), observed, "up").await?;
    if options.wait
        && !context.options.dry_run
        && let Err(error) = crash_loops::warn(context, &options, began).await
    {
        context.warn(&format!("cannot check for crash loops: {error}"));
    }
    conclude(context, &options, began).await
}

/// The first half of `up` in the foreground: the client attaches to the containers before they start.
pub(crate) async fn create_attached(
    context: &ProjectContext<'_>,
    up: Up,
    mut observed: Observed,
) -> Result<Reply> {
    let up = context.refresh_images(up, &mut observed, "up").await?;
    let began = context.world.now();
    // A rolling update proceeds in batches: each batch must be running before the next is replaced.
    let is_rolling = context.has_rolling_update(&up, &observed)?;
    Box::pin(deploy(
        context,
        &Up {
            start: is_rolling,
            wait: false,
            ..up.clone()
        },
        observed,
        "up",
    ))
    .await?;
    // The second plan observes the created containers, so it only starts them.
    let start = Up {
        recreate: Recreate::Never,
        recreate_dependencies: Recreate::Never,
        pull: Some(PullPolicy::Never),
        build: BuildPolicy::Never,
        remove_orphans: false,
        // A rolling update has already run them.
        rerun_completed: up.rerun_completed && !is_rolling,
        ..up
    };
    let plan = context
        .target
        .plan(context, &Goal::Up(start.clone()), &context.observe().await?)
        .await?;
    Ok(Reply::Created {
        starts: plan.started().map(str::to_owned).collect(),
        up: start.into(),
        since: is_rolling.then_some(began),
    })
}

/// Releases the lock before it starts anything, because a service may wait for another command.
pub(crate) async fn start_attached(context: &ProjectContext<'_>, up: Up) -> Result<Reply> {
    let plan = context.plan(&Goal::Up(up)).await?;
    context.world.job.check_inputs()?;
    context.turn.unlock();
    context.execute(&plan, "up").await?;
    crate::target::host::report_blocked_ports(context).await;
    if let Err(error) = verdict::store(context).await {
        context.warn(&format!(
            "the status of the revision was not saved: {error}"
        ));
    }
    context.turn.unlock();
    routes::report(context, false).await;
    Ok(Reply::Done)
}

/// Reports the project's addresses. With `--wait`, a route that cannot answer fails the release, which stays.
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
        && let Err(error) = routes::check(context).await
    {
        return Err(Box::pin(fail_late(context, options, "up", began, error)).await);
    }
    routes::report(context, options.wait).await;
    Ok(())
}

/// Records a command that has failed after its revision was stored.
pub(super) async fn fail_late(
    context: &ProjectContext<'_>,
    options: &Up,
    by: &str,
    began: Time,
    error: Error,
) -> Error {
    let is_own = |latest: &Revision| {
        latest.time >= began && (!latest.repeats || options.rollback || options.is_restore)
    };
    match amend(context, is_own, mark_failed).await {
        Some(_) => match record::read(context).await {
            Ok(record) if by == "up" => with_way_back(context, &record, error),
            _ => error,
        },
        // Nothing has changed, so a rollback must not undo the release before.
        None => reject(context, options, by, error).await,
    }
}

/// Records a command that has failed without changing anything.
async fn reject(context: &ProjectContext<'_>, options: &Up, verb: &str, error: Error) -> Error {
    if context.world.job.check_inputs().is_err() {
        return error;
    }
    match async { RecordedState::open(context, context.observe().await?).await }.await {
        Ok(state) => state.reject(context, options, verb, error).await,
        Err(_) => error,
    }
}

/// Like [`reject`], for a project that has only its name. The files are those of the latest revision.
pub(crate) async fn reject_files(context: &ProjectContext<'_>) -> Result<()> {
    if let Some(latest) = record::read(context).await?.revisions.pop() {
        let mut project = context.project.clone();
        (project.working_dir, project.files) = (latest.working_dir, latest.files);
        context.lock().await?;
        reject(
            &context.with_project(&project),
            &Up::default(),
            "up",
            Error::invalid("its files do not load"),
        )
        .await;
    }
    Ok(())
}

/// Deploys the project. The caller holds its lock. Only `up` also applies the project's backup and standby settings.
pub(crate) async fn converge(
    context: &ProjectContext<'_>,
    options: Up,
    mut observed: Observed,
    verb: &str,
) -> Result<()> {
    let options = refresh(context, options, &mut observed, verb).await?;
    // Without the boxes here and below, the futures take most of a thread's stack in a debug build.
    Box::pin(deploy(context, &options, observed, verb)).await?;
    context.finish(&Goal::Up(options)).await
}

/// [`ProjectContext::refresh_images`], whose failure is a revision.
pub(crate) async fn refresh(
    context: &ProjectContext<'_>,
    options: Up,
    observed: &mut Observed,
    verb: &str,
) -> Result<Up> {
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
    let mut state = RecordedState::open(context, observed).await?;
    check_member(context, &state.record)?;
    let prepare = async {
        let protection = match verb {
            "up" => {
                context.warn_all(&policy::apply(
                    context,
                    options,
                    settings::fewer_backups(context).await?.as_slice(),
                )?);
                Some(Protection::prepare(context, None).await?)
            }
            _ => None,
        };
        Ok((
            protection,
            context
                .plan_from(&Goal::Up(options.clone()), &state.observed)
                .await?,
        ))
    };
    let (protection, mut plan) = match prepare.await {
        Ok(prepared) => prepared,
        Err(error) => return Err(state.reject(context, options, verb, error).await),
    };
    plan.limit_crashes(context.project);
    let mut intent = state.describe(context, &plan, verb)?;
    manifest::use_servers_copies(context, &mut intent).await?;
    state.secrets = secrets::identify(context, &state.record, &mut intent).await;
    if let Err(failure) = Box::pin(state.execute(context, options, &plan, intent, verb)).await {
        context.world.job.check_inputs()?;
        if let Some(protection) = protection
            && let Err(error) = protection.apply_after_failure(context).await
        {
            context.warn(&format!("backups are not scheduled: {error}"));
        }
        return Err(failure);
    }
    if has_journal && !context.options.dry_run {
        let scope = options.scope(context.project)?;
        journal::remove_replicas(context, |service| scope.contains(service)).await?;
    }
    if let Some(protection) = protection {
        protection.apply(context).await?;
        if unfinished == Some(Entry::Handover) {
            journal::finish(context).await?;
        }
    }
    Ok(())
}

/// All steps of `up`, the keys in which each service differs from what runs, and the standby and backup settings that
/// change. `context` must be in dry-run mode.
pub(crate) async fn preview(context: &ProjectContext<'_>, options: Up) -> Result<Reply> {
    let (options, observed) = context.confirm_volume_recreation(options).await?;
    let state = RecordedState::open(context, observed).await?;
    check_member(context, &state.record)?;
    let mut plan = context.remaining(
        context
            .target
            .preview(context, &options, &state.observed)
            .await?,
    );
    let standbys = Standbys::prepare(context, false).await?;
    plan.warnings.extend(standbys.warnings);
    plan.warnings.extend(
        context
            .world
            .job
            .new_warnings(&mut state.record.warned.clone(), false),
    );
    let mut backups = settings::changes(context).await?;
    let intent = Revision::describe(context.project, &state.observed, context.world.now(), "up")?;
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
    for (name, keys) in &keys {
        backups.extend(
            keys.iter()
                .any(|key| key.starts_with(BACKUP))
                .then(|| format!("hooks of {name}")),
        );
    }
    Ok(Reply::Planned {
        backups,
        outline: plan.outline(),
        changed_keys: keys,
        standbys: standbys.changed,
    })
}
