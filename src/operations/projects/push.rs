//! The steps of a Git source's run, and what the source has to know about other commands.

use std::sync::Arc;

use orc_base::{Context, Result};
use orc_compose::job::notice::{Notice, Report};
use orc_compose::job::reply::Reply;
use orc_compose::job::request::PushStep;
use orc_compose::record::Revision;
use orc_docker_api::sources::Sources;

use crate::context::ProjectContext;
use crate::record;
use crate::release::state::RecordedState;
use crate::release::{revision, up};

pub(crate) async fn run(context: &ProjectContext<'_>, step: PushStep) -> Result<Reply> {
    context.lock_unchecked().await?;
    match step {
        PushStep::Repeat(commit) => {
            let mut state = RecordedState::open(context, context.observe().await?).await?;
            let number = state.record.repeat_good(context.world.now(), &commit);
            state.save(context).await;
            Ok(Reply::Revision(number))
        }
        PushStep::Refresh(options) => {
            let options =
                up::refresh(context, options, &mut context.observe().await?, "up").await?;
            Ok(Reply::Remaining(options.into()))
        }
        // It may have failed after its containers were ready, as on its backup settings.
        PushStep::Fail { after } => {
            let is_own =
                |latest: &Revision| Some(latest.number) > after && latest.outcome.is_good();
            Ok(Reply::Revision(
                revision::amend(context, is_own, revision::mark_failed).await,
            ))
        }
    }
}

/// The daemon's sources, if the project has one. `None` also for a dry run, and for the source's own runs.
pub(crate) async fn source(context: &ProjectContext<'_>) -> Result<Option<Arc<dyn Sources>>> {
    let is_concerned = !context.options.dry_run && !context.is_from_source();
    let Some(sources) = context.world.sources.clone().filter(|_| is_concerned) else {
        return Ok(None);
    };
    let all = sources.list().await?;
    Ok(all
        .iter()
        .any(|source| source.project == context.project.name)
        .then_some(sources))
}

/// Keeps the next commit from undoing `command`.
pub(crate) async fn pause(context: &ProjectContext<'_>, command: &str) -> Result<()> {
    if let Some(sources) = source(context).await? {
        let paused = sources.pause(&context.project.name.parse()?, command).await;
        paused.context(|| "pause the project's Git source")?;
        context.notice(Notice::SourcePaused);
    }
    Ok(())
}

/// After a handover. Otherwise the source follows at its next poll.
pub(crate) async fn follow_project(context: &ProjectContext<'_>) {
    if let Ok(Some(sources)) = source(context).await
        && let Err(error) = async { sources.poll(&context.project.name.parse()?).await }.await
    {
        context.warn(&format!(
            "the project's Git source has not moved yet: {error}"
        ));
    }
}

/// Undoes the pause of `stop` once all services are back.
pub(crate) async fn resume(context: &ProjectContext<'_>) -> Result<()> {
    if let Some(sources) = source(context).await? {
        let running = context.view().running(&context.observe().await?).await?;
        let record = record::read_or_empty(context).await?;
        let was_stopped = |name: &String| {
            record
                .revisions
                .last()
                .and_then(|latest| latest.services.get(name))
                .is_none_or(|service| service.stopped)
        };
        let is_back = running.services.iter().all(|(name, service)| {
            service.is_up
                || was_stopped(name)
                || service.is_ready && !service.container.details.is_stopped
        });
        if is_back && sources.resume(&context.project.name.parse()?).await? {
            context.notice(Notice::SourceResumed);
        }
    }
    Ok(())
}
