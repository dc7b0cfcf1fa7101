//! Carries out a request.

use orc_base::Result;
use orc_compose::job::reply::Reply;
use orc_compose::job::request::{Change, JournalStep, Query, Request};
use orc_compose::plan::Goal;
use orc_compose::record::Location;
use orc_host::journal::Entry;

use crate::context::ProjectContext;
use crate::data::{inventory, journal, policy, survey};
use crate::protection::{environment, settings};
use crate::release::failed_update::or_undo;
use crate::release::state::RecordedState;
use crate::release::{rollback, up};
use crate::scoped::check::require_socket;
use crate::stack::{deployment, platforms, removal};
use crate::target::{commands, lifecycle, select};
use crate::turn::Turn;
use crate::world::World;
use crate::{files, from_docker, handover, one_off, push, queue, record, restore};

pub(crate) async fn run(world: &World, turn: &Turn, request: &Request) -> Result<Reply> {
    let project = &world.load(&request.project)?;
    if world.is_scoped() && request.target == Location::Host {
        require_socket(world, "`--no-cluster`")?;
    }
    let context = &ProjectContext {
        options: request.options.clone(),
        project,
        local: &request.project.local,
        revision: None,
        world,
        target: select::target(request.target),
        turn,
        inherited_logins: Default::default(),
    };
    if request.is_interrupted {
        return interrupt(context).await.map(|()| Reply::Done);
    }
    if world.job.inputs.results.is_empty() {
        turn.clear_stages();
    }
    // A handover rolls a failed update back itself, before it returns the project.
    if handover::is_unfinished(context) {
        return change(context, request.change.clone()).await;
    }
    or_undo(context, Box::pin(change(context, request.change.clone()))).await
}

async fn interrupt(context: &ProjectContext<'_>) -> Result<()> {
    if handover::is_unfinished(context) {
        return Box::pin(handover::interrupt(context)).await;
    }
    // Without the lock, the canaries are those of another command.
    if context.turn.lock.lock().is_held() {
        end_release(context).await?;
    }
    Ok(())
}

/// Records that it was interrupted, so that a restart of the daemon does not resume it.
async fn end_release(context: &ProjectContext<'_>) -> Result<()> {
    context.target.on_interrupt(context).await?;
    RecordedState::open(context, context.observe().await?)
        .await?
        .save(context)
        .await;
    Ok(())
}

// Without the boxes, the future would be as large as the largest of them, several times over.
async fn change(context: &ProjectContext<'_>, change: Change) -> Result<Reply> {
    if matches!(
        change,
        Change::Restore(_)
            | Change::FromDocker(_)
            | Change::Push(_)
            | Change::Journal(_)
            | Change::Reconcile
    ) {
        require_socket(context.world, "this operation")?;
    }
    let state = async |goal, verb| Box::pin(lifecycle::change_state(context, &goal, verb)).await;
    match change {
        Change::Apply(options, command) => {
            return Box::pin(commands::apply(context, options, command)).await;
        }
        Change::StartAttached(options) => {
            return Box::pin(up::start_attached(context, options)).await;
        }
        Change::Rebuild {
            services,
            up,
            prune,
        } => return Box::pin(commands::rebuild(context, services, up, prune)).await,
        Change::Replay(which, options) => {
            return Box::pin(rollback::replay(context, which, options)).await;
        }
        Change::Run {
            service,
            options,
            slug,
        } => return Box::pin(one_off::create(context, service, *options, slug)).await,
        Change::FromDocker(step) => return Box::pin(from_docker::run(context, step)).await,
        Change::Push(step) => return Box::pin(push::run(context, step)).await,
        Change::Query(question) => return Box::pin(query(context, question)).await,
        Change::Start(options) => state(Goal::Start(options), "start").await?,
        Change::Stop(options) => state(Goal::Stop(options), "stop").await?,
        Change::Restart(options) => state(Goal::Restart(options), "restart").await?,
        Change::Kill(options) => state(Goal::Kill(options), "kill").await?,
        Change::Remove { options, asks } => {
            Box::pin(lifecycle::remove(context, options, asks)).await?;
        }
        Change::Down(options) => Box::pin(lifecycle::down(context, options)).await?,
        Change::Discard(options) => drop(context.apply(&Goal::Down(options), "down").await?),
        Change::RunHooks { service, container } => {
            one_off::run_hooks(context, &service, &container).await?;
        }
        Change::DeployStack(options) => {
            Box::pin(deployment::deploy_stack(context, &options)).await?;
        }
        Change::RemoveStack { wait } => removal::remove_stack(context, wait).await?,
        Change::Restore(step) => Box::pin(restore::run(context, step)).await?,
        Change::Journal(step) => write_journal(context, step).await?,
        Change::Lock { anywhere: true } => context.lock_unchecked().await?,
        Change::Lock { anywhere: false } => context.lock().await?,
        Change::Reconcile => {
            context.lock_unchecked().await?;
            let mut state = RecordedState::open(context, context.observe().await?).await?;
            state.save(context).await;
            return Ok(Reply::Record(state.record.into()));
        }
        Change::Reject => Box::pin(up::reject_files(context)).await?,
        Change::Cancel => {
            if queue::cancel(context.world, context.turn, context.options.dry_run).await? {
                context.lock_unchecked().await?;
                Box::pin(end_release(context)).await?;
            }
        }
        Change::ClearHistory => {
            environment::confirm(context, "deletes its history").await?;
            record::clear(context).await?;
        }
    }
    Ok(Reply::Done)
}

async fn write_journal(context: &ProjectContext<'_>, step: JournalStep) -> Result<()> {
    match step {
        JournalStep::Begin(entry) => journal::begin(context, entry).await,
        JournalStep::Docker(undo) => {
            journal::update(context, |journal| {
                journal.begin(Entry::Handover);
                journal.docker = Some(undo);
            })
            .await
        }
        JournalStep::Inherit(replicas) => journal::inherit(context, replicas).await,
        JournalStep::Finish => journal::finish(context).await,
        JournalStep::Check => journal::check_start(context, false).await.map(drop),
    }
}

async fn query(context: &ProjectContext<'_>, query: Query) -> Result<Reply> {
    match query {
        Query::Plan(options) => {
            let mut dry = context.clone();
            dry.options.dry_run = true;
            return up::preview(&dry, options).await;
        }
        Query::Survey => {
            let data = inventory::read(context, &context.observe().await?).await?;
            let journal = journal::read(context.world, &context.project.name).await?;
            return Ok(Reply::Survey {
                existing: data.existing.clone(),
                data: data.into(),
                journal: journal.into(),
            });
        }
        Query::Data => return inventory::list(context).await.map(Reply::Data),
        Query::Hazards(options) => {
            let observed = context.observe().await?;
            let data = inventory::read(context, &observed).await?;
            let check = async {
                let mut findings = survey::findings(context, &options, &data, &observed).await?;
                findings.extend(settings::fewer_backups(context).await?);
                policy::apply(context, &options, &findings)?;
                policy::apply(
                    context,
                    &options,
                    &files::preview(context, &options).await?.findings,
                )
            };
            return match check.await {
                Err(error) if error.kind() == orc_base::Kind::Conflict => {
                    Ok(Reply::Hazards(vec![error.to_string()]))
                }
                result => result.map(|_| Reply::Hazards(Vec::new())),
            };
        }
        Query::SentFiles(options) => {
            let transfer = files::preview(context, &options).await?;
            let trees = transfer.images.into_values().chain(transfer.directories);
            return Ok(Reply::SentFiles(trees.collect()));
        }
        Query::Platforms => {
            return platforms::for_nodes(context, &context.observe().await?)
                .await
                .map(Reply::Platforms);
        }
        Query::Confirm(effect) => environment::confirm(context, &effect).await?,
        Query::ConfirmReplacement(effect) => {
            environment::confirm_replacement(context, &effect).await?;
        }
        Query::ConfirmRelease(options) => environment::confirm_release(context, &options).await?,
    }
    Ok(Reply::Done)
}
