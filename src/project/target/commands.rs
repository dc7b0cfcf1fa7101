//! The commands that create or remove a project's containers, for either target.

use std::borrow::Cow;

use orc_base::Error;
use orc_client::exit::{Failure, OK, Outcome, or_interrupted};
use orc_compose::model::Project;
use orc_compose::one_off::RunOptions;
use orc_compose::plan::{Down, Goal, Up};

use crate::execute::Work;
use crate::location::{self, Copies, Location};
use crate::lock::ProjectLock;
use crate::scoped::check::needs_socket;
use crate::target::attached::Attachment;
use crate::target::select::implementation;
use crate::watch::runner::Watch;
use crate::watch::stage::Rebuilds;
use crate::{handover, journal, providers, up};

/// `up`: in the background unless there is an `attachment`. `yes` answers all prompts.
pub async fn up(
    work: &Work<'_>,
    requested: Option<Location>,
    mut wanted: Up,
    yes: bool,
    attachment: Option<Attachment>,
) -> Outcome {
    let target = implementation(work.target.location());
    if let Some(attachment) = &attachment {
        target.check(&attachment.options)?;
    }
    let (project, lock, moved) =
        acquire(work, requested, &mut wanted, attachment.is_some()).await?;
    if moved && attachment.is_none() {
        return Ok(OK);
    }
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

/// Locks the project, runs its providers, and moves it to the target if that was `requested`. The last
/// result says whether it did; `wanted` is then what an `attached` command has left to do.
async fn acquire<'a>(
    work: &Work<'a>,
    requested: Option<Location>,
    wanted: &mut Up,
    attached: bool,
) -> Result<(Cow<'a, Project>, ProjectLock, bool), Failure> {
    let lock = work.lock_anywhere().await?;
    let (name, location) = (&work.project.name, work.target.location());
    let copies = location::find(work.session, name).await?;
    let both = copies == Copies::Both && requested.is_some();
    if !both && copies != Copies::Only(location.other()) {
        return Ok((providers::provide(work, wanted, "up").await?, lock, false));
    }
    if requested.is_none() {
        return Err(location::elsewhere(name, location).into());
    }
    let source = Work {
        target: implementation(location.other()),
        ..work.clone()
    };
    let project = providers::provide(&source, wanted, "up").await?;
    let first = Up {
        // In the foreground, the host attaches to containers before it starts them.
        start: wanted.start && !(attached && location == Location::Host),
        ..wanted.clone()
    };
    handover::hand_over(&source.with(&project), &work.with(&project), first, both).await?;
    (wanted.recreate, wanted.recreate_dependencies) = Default::default();
    wanted.renew_anonymous_volumes = false;
    Ok((project, lock, true))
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
    mut wanted: Up,
    no_up: bool,
    mut watch: Watch,
    rebuilds: Rebuilds,
) -> Outcome {
    needs_socket(work.session, "`watch`")?;
    let (project, lock, _) = acquire(work, requested.filter(|_| !no_up), &mut wanted, true).await?;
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
    needs_socket(work.session, "`run`")?;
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
    if options.volumes || options.images.is_some() {
        needs_socket(work.session, "removing volumes or images")?;
    }
    if options.volumes && work.target.location() == Location::Cluster && requested.is_none() {
        let name = &work.project.name;
        return Err(Error::invalid(format!(
            "project {name} is on the cluster: add `--cluster` to remove its volumes from all nodes"
        ))
        .into());
    }
    let mut work = work.clone();
    // Scripts for releases 0.1.0 and 0.2.0 use the flag to remove a project wherever it runs.
    if requested == Some(Location::Cluster)
        && location::is_manager(work.session).await?
        && work.runs_elsewhere().await?
    {
        work.target = implementation(Location::Host);
    }
    let _lock = work.lock().await?;
    let named = options.services.clone();
    work.reach(&Goal::Down(options), "down").await?;
    if !work.options.dry_run {
        let is_down = |service: &str| {
            named.iter().any(|name| name == service)
                || named.is_empty() && !work.project.disabled.contains_key(service)
        };
        journal::forget(work.session, &work.project.name, is_down).await?;
    }
    Ok(OK)
}
