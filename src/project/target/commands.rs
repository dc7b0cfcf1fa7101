//! The commands that create or remove a project's containers, for either target.

use std::borrow::Cow;

use orc_base::Error;
use orc_client::exit::{Failure, OK, Outcome, or_interrupted};
use orc_compose::model::Project;
use orc_compose::one_off::RunOptions;
use orc_compose::plan::{Down, Goal, Up};

use crate::execute::{ProjectLock, Work};
use crate::location::{self, Location};
use crate::target::attached::Attachment;
use crate::target::select::implementation;
use crate::watch::runner::Watch;
use crate::watch::stage::Rebuilds;
use crate::{handover, providers, up};

/// `up`: in the background unless there is an `attachment`. `yes` answers all prompts.
pub async fn up(
    work: &Work<'_>,
    requested: Option<Location>,
    wanted: Up,
    yes: bool,
    attachment: Option<Attachment>,
) -> Outcome {
    let target = implementation(work.target.location());
    if let Some(attachment) = &attachment {
        target.check(&attachment.options)?;
    }
    let (project, lock) = acquire(work, requested, &wanted).await?;
    let work = work.with(&project);
    let (wanted, seen) = work.renewing(wanted, yes).await?;
    match attachment {
        Some(mut attachment) => {
            if let Some(watch) = &mut attachment.watch {
                watch.add_sent_files(&work, &wanted).await?;
            }
            target
                .foreground(&work, wanted, seen, lock, attachment)
                .await
        }
        None => up::interruptible(&work, wanted, seen).await,
    }
}

/// Locks the project, runs its providers, and moves it to the target if that was `requested`.
async fn acquire<'a>(
    work: &Work<'a>,
    requested: Option<Location>,
    wanted: &Up,
) -> Result<(Cow<'a, Project>, ProjectLock), Failure> {
    let lock = work.lock_anywhere().await?;
    if !work.runs_elsewhere().await? {
        return Ok((providers::provide(work, wanted, "up").await?, lock));
    }
    let location = work.target.location();
    if requested.is_none() {
        return Err(location::elsewhere(&work.project.name, location).into());
    }
    let source = Work {
        target: implementation(location.other()),
        ..work.clone()
    };
    let project = providers::provide(&source, wanted, "up").await?;
    if !work.options.dry_run {
        handover::hand_over(&source.with(&project), &work.with(&project), wanted).await?;
    }
    Ok((project, lock))
}

/// `create` and `scale`, which record no revision.
pub async fn converge(work: &Work<'_>, wanted: Up, yes: bool, verb: &str) -> Outcome {
    let _lock = work.lock().await?;
    let project = providers::provide(work, &wanted, verb).await?;
    let work = work.with(&project);
    let (wanted, seen) = work.renewing(wanted, yes).await?;
    let (wanted, seen) = work.refresh(wanted, seen, verb).await?;
    work.reach_from(&Goal::Up(wanted), &seen, verb).await?;
    Ok(OK)
}

/// `watch`: brings the project up unless `no_up` is set, and runs until it is interrupted.
pub async fn watch(
    work: &Work<'_>,
    requested: Option<Location>,
    wanted: Up,
    no_up: bool,
    mut watch: Watch,
    rebuilds: Rebuilds,
) -> Outcome {
    let (project, lock) = acquire(work, requested.filter(|_| !no_up), &wanted).await?;
    let work = work.with(&project);
    watch.add_sent_files(&work, &wanted).await?;
    or_interrupted(async {
        if !no_up {
            let (wanted, seen) = work
                .refresh(wanted.clone(), work.look().await?, "up")
                .await?;
            work.reach_from(&Goal::Up(wanted), &seen, "up").await?;
        }
        drop(lock);
        match implementation(work.target.location())
            .watch(&work, wanted, watch, rebuilds)
            .await? {}
    })
    .await
}

/// `run`: starts the service's dependencies, and then a one-off container.
pub async fn run(
    work: &Work<'_>,
    service: &str,
    options: RunOptions,
    detach: bool,
    quiet_pull: bool,
) -> Outcome {
    work.check_location().await?;
    let needed = Up {
        services: vec![service.to_owned()],
        no_deps: options.no_deps,
        ..Up::default()
    };
    let project = providers::provide(work, &needed, "run").await?;
    implementation(work.target.location())
        .run(&work.with(&project), service, options, detach, quiet_pull)
        .await
}

/// `down`. The volumes of a cluster are removed only if that target was `requested`.
pub async fn down(work: &Work<'_>, requested: Option<Location>, options: Down) -> Outcome {
    if options.volumes && work.target.location() == Location::Cluster && requested.is_none() {
        let name = &work.project.name;
        return Err(Error::invalid(format!(
            "project {name} is on the cluster: add `--cluster` to remove its volumes from all nodes"
        ))
        .into());
    }
    let _lock = work.lock().await?;
    work.reach(&Goal::Down(options), "down").await?;
    Ok(OK)
}
