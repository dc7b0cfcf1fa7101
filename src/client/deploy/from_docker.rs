//! `up --from-docker`: a handover whose source is a dockerd.
//!
//! ```text
//! survey ─▶ copy images ─▶ build and check ─▶ stop Docker's ─▶ copy volumes ─▶ disable restarts ─▶ up --wait
//! ```
//!
//! Docker's data is only read. The handover journal says how to undo each step before it is taken. After an error
//! or Ctrl-C that happens at once, and after a crash at the start of the next attempt.

mod copy;
pub(crate) mod hint;
mod images;
mod moves;
mod originals;
mod survey;
#[cfg(test)]
mod tests;

use orc_apply::connect;
use orc_base::failpoint::failpoint;
use orc_base::{Error, Result};
use orc_commands::exit::{Failure, OK, Outcome, or_interrupted};
use orc_compose::job::reply::{Deployment, Reply};
use orc_compose::job::request::{Change, Command, DockerStep, JournalStep};
use orc_compose::plan::Up;
use orc_compose::record::Location;
use orc_compose::record::journal::{DockerUndo as Undo, Stage};
use orc_docker_api::dockerd::Dockerd;
use orc_terminal::out;

use crate::context::ProjectContext;
use crate::from_docker::survey::Survey;
use crate::scoped::check::require_socket;
use crate::select;
use crate::submit::unexpected_reply;

/// Moves the project from `docker`, and waits until it is healthy. `up` then holds what an attached command still has to do.
pub async fn take_over(context: &ProjectContext<'_>, docker: &Dockerd, up: &mut Up) -> Outcome {
    let (connection, name) = (context.connection, &context.project.name);
    require_socket(connection, "`--from-docker`")?;

    let context = &context.keeping_lock();
    context.submit(Change::Lock { anywhere: true }).await?;
    let resumed = recover(context, docker).await?;
    if resumed.is_none()
        && select::locate(connection, context.project, None)
            .await?
            .deployment
            != Deployment::None
    {
        return Err(Error::conflict(format!(
            "project {name} already exists in orc, so nothing was copied: leave out `--from-docker`, or first delete orc's data with `orc down --volumes`"
        )).into());
    }
    let survey = Survey::read(context, docker).await?;
    survey.keep_scale(context.project, up);
    step(context, DockerStep::RunProviders(up.clone())).await?;
    let pull = survey.pull_policy(context.project);
    let mut release = Up {
        wait: up.start,
        pull: up.pull.or(pull),
        ..up.clone()
    };
    let (mut undo, moves) = match resumed {
        Some(undo) if is_final(context, &survey, &undo).await? => {
            context.submit(Change::Journal(JournalStep::Finish)).await?;
            return context
                .submit_interruptible(Change::Apply(release, Command::Up))
                .await
                .map(|_| OK);
        }
        Some(undo) => (undo, None),
        None => {
            context.submit(Change::Journal(JournalStep::Check)).await?;
            let mut moves = survey.moves(context.project, up)?;
            copy::check(context, up, &mut moves).await?;
            out::warnings(&moves.warnings);
            let undo = Undo {
                engine: survey.info.id.clone(),
                stage: Stage::Preparing,
                cluster: context.location == Location::Cluster,
                containers: originals::in_start_order(&survey.containers),
                networks: survey.networks.clone(),
                volumes: moves.volumes.keys().cloned().collect(),
            };
            if context.options.dry_run {
                copy::preview(context, &survey, &moves, &release).await?;
                return Ok(OK);
            }
            (undo, Some(moves))
        }
    };
    out::note(&format!("Moving project {name} from Docker at {docker}"));

    let moved = or_interrupted(Box::pin(async {
        if let Some(moves) = moves {
            images::copy(&*context.host, docker, &survey.images).await?;
            if undo.cluster {
                connect::ensure_cluster(&*connection.membership().await?).await?;
            }
            advance(context, &mut undo, Stage::Preparing).await?;
            copy::create_volumes(context, &moves).await?;
            failpoint("from-docker", "prepared");
            if let Reply::Remaining(remaining) =
                step(context, DockerStep::Validate(release.clone())).await?
            {
                release = *remaining;
            }
            release.pull = pull;
            advance(context, &mut undo, Stage::Copying).await?;
            originals::stop(docker, &mut undo, release.timeout).await?;
            failpoint("from-docker", "stopped");
            copy::fill_volumes(context, docker, &survey, &moves).await?;
            originals::retire(docker, name, &undo).await?;
            failpoint("from-docker", "retired");
            advance(context, &mut undo, Stage::Starting).await?;
            failpoint("from-docker", "copied");
        }
        let were_up = context
            .project
            .services
            .keys()
            .filter(|name| survey.is_up(name))
            .cloned()
            .collect();
        step(
            context,
            DockerStep::Release(Up {
                awaits_verdict: true,
                were_up,
                ..release.clone()
            }),
        )
        .await?;
        Ok(OK)
    }));
    if let Err(Failure { code, error }) = moved.await {
        let returned =
            or_interrupted(async { Ok(give_back(context, docker, &mut undo).await.map(|()| OK)?) });
        let state = match returned.await {
            Ok(_) if undo.stage == Stage::Preparing => "nothing has changed in Docker".to_owned(),
            Ok(_) => format!("project {name} is back in Docker"),
            Err(failure) => format!(
                "Docker has the data of project {name}, but the return there has not finished ({}): repeat the command",
                failure
                    .error
                    .map_or("interrupted".into(), |error| error.to_string())
            ),
        };
        let cause = error.unwrap_or_else(|| Error::unavailable("the move was interrupted"));
        let error = Some(Error::new(cause.kind(), format!("{cause}\n{state}")));
        return Err(Failure { code, error });
    }
    out::note("Docker keeps its stopped containers and its data");
    (up.recreate, up.recreate_dependencies) = Default::default();
    (up.build, up.pull, up.rerun_completed) = (release.build, pull, false);
    or_interrupted(async {
        Ok(step(context, DockerStep::Conclude(up.clone()))
            .await
            .map(|_| OK)?)
    })
    .await
}

async fn advance(context: &ProjectContext<'_>, undo: &mut Undo, stage: Stage) -> Result<()> {
    context
        .submit(Change::Journal(JournalStep::Docker(Undo {
            stage,
            ..undo.clone()
        })))
        .await?;
    undo.stage = stage;
    Ok(())
}

/// Returns an unfinished attempt that only lacks its release, and undoes any other.
async fn recover(context: &ProjectContext<'_>, docker: &Dockerd) -> Result<Option<Undo>> {
    let Some(mut undo) = context.survey().await?.1.docker else {
        return Ok(None);
    };
    let location = if undo.cluster {
        Location::Cluster
    } else {
        Location::Host
    };
    let can_resume = undo.stage == Stage::Starting
        && !originals::have_run(docker, &context.project.name, &undo).await?;
    let advice = if context.options.dry_run {
        "without `--dry-run`".to_owned()
    } else if undo.engine != docker.info().await?.id {
        "with the address of the same dockerd".to_owned()
    } else if !can_resume {
        let earlier = ProjectContext {
            location,
            ..context.clone()
        };
        return give_back(&earlier, docker, &mut undo).await.map(|()| None);
    } else if location != context.location {
        format!("with `{}`", location.flag())
    } else {
        return Ok(Some(undo));
    };
    Err(Error::conflict(format!(
        "an earlier move from Docker has not finished: repeat the command {advice}"
    )))
}

/// Whether there is no way back: the release has succeeded without its client, or Docker's containers are gone.
async fn is_final(context: &ProjectContext<'_>, survey: &Survey, undo: &Undo) -> Result<bool> {
    let Reply::Record(record) = context.submit(Change::Reconcile).await? else {
        return Err(unexpected_reply());
    };
    let running = context.running(&context.observe().await?).await?;
    let is_good = record
        .revisions
        .last()
        .is_some_and(|latest| latest.outcome.is_good());
    Ok(is_good && !running.services.is_empty()
        || survey.containers.is_empty() && !undo.containers.is_empty())
}

/// Idempotent. Docker's containers start only once orc's are gone, because both may write to the same directories.
async fn give_back(context: &ProjectContext<'_>, docker: &Dockerd, undo: &mut Undo) -> Result<()> {
    let name = &context.project.name;
    if undo.stage > Stage::Preparing {
        out::note(&format!("Returning project {name} to Docker"));
    }
    if undo.stage >= Stage::Starting {
        // A full disk must not keep the project down. The next attempt also notices that Docker's containers have run.
        if let Err(error) = advance(context, undo, Stage::Returning).await {
            out::warning(&error.to_string());
        }
        step(context, DockerStep::Withdraw).await?;
        failpoint("from-docker", "removed");
    }
    if undo.stage > Stage::Preparing {
        originals::restore(docker, undo).await?;
    }
    copy::discard(context, docker, undo).await?;
    context
        .submit(Change::Journal(JournalStep::Inherit(Default::default())))
        .await?;
    context
        .submit(Change::Journal(JournalStep::Finish))
        .await
        .map(drop)
}

async fn step(context: &ProjectContext<'_>, step: DockerStep) -> Result<Reply> {
    context.submit(Change::FromDocker(step)).await
}
