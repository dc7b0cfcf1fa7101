//! The commands that do more on the client than submit one change.

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use orc_base::Result;
use orc_commands::exit::{Failure, INTERRUPTED, OK, Outcome, exit_code, or_interrupted};
use orc_compose::job::notice::{Notice, Report};
use orc_compose::job::reply::{Deployment, Reply};
use orc_compose::job::request::{Change, Command, Query, Replay};
use orc_compose::one_off::RunOptions;
use orc_compose::plan::handover::whole_project;
use orc_compose::plan::{self, Goal, Up};
use orc_compose::record::Location;
use orc_compose::stack::platforms::BuildPlatforms;
use orc_docker_api::sources::{Action, Request};
use orc_host::stream::LogOptions;
use orc_terminal::out;
use orc_terminal::prefix::Prefixes;
use orc_terminal::progress::Mode;

use crate::attach::follow::{Selector, ServiceSelection};
use crate::attach::foreground::{self, Exit, Foreground};
use crate::containers::one_off;
use crate::context::ProjectContext;
use crate::scoped::check::require_socket;
use crate::source::control;
use crate::submit::{ClientPlan, Terminal, screen, unexpected_reply};
use crate::watch::backend::RebuildOptions;
use crate::watch::reload::{Loader, Watched};
use crate::watch::runner::Watch;
use crate::watch::switch::WatchSwitch;
use crate::{attach, old_code, options, select, stack};

/// The settings of an attached `up`.
pub struct AttachOptions<'a> {
    /// Log formatting and stop conditions.
    pub options: foreground::Options,
    /// The services whose logs are shown.
    pub services: ServiceSelection,
    /// The file watch to enable at startup, if any.
    pub watch: Option<Watch>,
    /// How watch rebuilds images.
    pub rebuilds: RebuildOptions,
    /// Loads the project once it has been edited.
    pub loader: &'a dyn Loader,
    /// Gives the `services` of an edited project.
    pub select: Selector<'a>,
}

/// `up` in the foreground.
pub async fn up_attached(
    context: &ProjectContext<'_>,
    up: Up,
    attachment: AttachOptions<'_>,
) -> Outcome {
    let AttachOptions {
        options,
        services,
        mut watch,
        rebuilds,
        loader,
        select,
    } = attachment;
    if let Some(watch) = &mut watch {
        watch.add_uploaded_files(context, &up).await?;
    }
    let aborts = options.abort_on_container_exit
        || options.abort_on_container_failure
        || options.exit_code_from.is_some();
    let locked = context.keeping_lock();
    let reply = locked
        .submit_interruptible(Change::Apply(up.clone(), Command::Attached { aborts }))
        .await?;
    let watched = Watched::new(context, loader, up, rebuilds);
    if let Reply::Created {
        up: start,
        starts,
        since,
    } = reply
    {
        let mut switch = WatchSwitch::new(&watched);
        if let Some(watch) = watch {
            switch.enable_with(watch);
        }
        let foreground = Foreground::new(context, switch, select, options)?;
        return match foreground
            .run(locked, *start, (&starts, since), services)
            .await?
        {
            Exit::Code(code) => Ok(exit_code(code)),
            Exit::Interrupted => Err(Failure::silent(INTERRUPTED)),
        };
    }
    drop(locked);
    out::note("Services keep running after you detach; remove them with `orc down`");
    let show = async |shown: Vec<String>| {
        if shown.is_empty() {
            return Ok(());
        }
        let prefixes = Prefixes::new(
            options.ansi.stdout(),
            options.no_log_prefix,
            options.timestamps,
        );
        let follow = LogOptions {
            follow: true,
            ..LogOptions::default()
        };
        logs(context, &shown, None, &follow, prefixes).await
    };
    let mut shown = services.shown.unwrap_or_default();
    let first = Vec::from_iter(shown.iter().cloned());
    let Some(watch) = watch else {
        return or_interrupted(async { Ok(show(first).await.map(|()| OK)?) }).await;
    };
    let logs = async {
        let mut versions = watched.versions.subscribe();
        let mut streams = FuturesUnordered::from_iter([show(first)]);
        loop {
            tokio::select! {
                Some(ended) = streams.next() => if let Err(error) = ended { return error },
                _ = versions.changed() => {
                    let all = select(&watched.project()).ok().and_then(|all| all.shown);
                    let new = all.into_iter().flatten().filter(|name| shown.insert(name.clone()));
                    streams.push(show(new.collect()));
                }
            }
        }
    };
    or_interrupted(async {
        Err(Failure::from(tokio::select! {
            error = logs => error,
            error = watched.follow(watch) => error,
        }))
    })
    .await
}

/// Prints the logs of `services`, or of all. `index` selects one replica.
pub async fn logs(
    context: &ProjectContext<'_>,
    services: &[String],
    index: Option<u64>,
    options: &LogOptions,
    prefixes: Prefixes,
) -> Result<()> {
    match context.location {
        Location::Host => attach::logs::show(context, services, index, options, prefixes).await,
        Location::Cluster => stack::logs::show(context, services, index, options, prefixes).await,
    }
}

/// `watch`: brings the project up unless `no_up` is set, and runs until it is interrupted.
pub async fn watch(
    context: &ProjectContext<'_>,
    up: Up,
    no_up: bool,
    mut watch: Watch,
    rebuilds: RebuildOptions,
    loader: &dyn Loader,
) -> Outcome {
    require_socket(context.connection, "`watch`")?;
    watch.add_uploaded_files(context, &up).await?;
    if !no_up {
        out::warnings(&old_code::kept_images(context, &up).await);
    }
    context
        .submit_interruptible(Change::Apply(up.clone(), Command::Watch { no_up }))
        .await?;
    let watched = Watched::new(context, loader, up, rebuilds);
    or_interrupted(async { Err(watched.follow(watch).await.into()) }).await
}

/// `run`: starts the service's dependencies, and then a one-off container.
pub async fn run(
    context: &ProjectContext<'_>,
    service: &str,
    options: RunOptions,
    detach: bool,
) -> Outcome {
    match context.location {
        Location::Host => one_off::run(context, service, &options, detach).await,
        Location::Cluster => stack::job::run(context, service, options, detach).await,
    }
}

/// Deploys a stored revision again, through the project's source if that has deployed it. Returns its number.
pub async fn replay(context: &ProjectContext<'_>, which: Replay, up: Up) -> Result<u64> {
    let reply = context
        .submit(Change::Replay(which.clone(), up.clone()))
        .await?;
    finish_replay(context, which, &up, reply).await
}

/// The second half of [`replay`].
pub async fn finish_replay(
    context: &ProjectContext<'_>,
    which: Replay,
    up: &Up,
    reply: Reply,
) -> Result<u64> {
    let number = match reply {
        Reply::Revision(Some(number)) => return Ok(number),
        Reply::AskSource(number) => number,
        _ => return Err(unexpected_reply()),
    };
    let (action, scale) = match which {
        Replay::Rollback(_) | Replay::Undo(_) => (Action::Rollback, None),
        Replay::Redeploy | Replay::Failover | Replay::Resume => (Action::Redeploy, None),
        Replay::Scale(service, replicas) => (Action::Scale, Some((service, replicas))),
    };
    let request = Request {
        action,
        revision: Some(number),
        scale,
        allow_empty_volumes: up.allow_empty_volumes,
        ..Request::default()
    };
    let output = |line: &str| {
        if context.options.progress != Mode::Quiet || line.starts_with("warning: ") {
            out::note(line);
        }
    };
    let sources = context.connection.sources().await?;
    control::run(&*sources, &context.project.name.parse()?, request, output).await?;
    if action == Action::Rollback {
        screen::print(&context.project.name, &Notice::SourcePaused);
    }
    Ok(number)
}

/// `start`, `stop` or `restart` without the project's files: jobs, hooks and dependencies are those of the last good
/// revision.
pub async fn change_recorded_state(context: &ProjectContext<'_>, change: Change) -> Result<()> {
    let record = context.record_or_empty().await?;
    let project = match record
        .good()
        .next()
        .filter(|revision| revision.author.is_none())
    {
        Some(revision) => {
            let mut recorded = revision.definition(&context.project.name)?;
            recorded.environment = options::environment();
            &whole_project(&recorded)
        }
        None => context.project,
    };
    context.with_project(project).submit(change).await.map(drop)
}

/// Plans `pull` or `build`, and prints the warnings. A project on the cluster is built for its nodes.
pub async fn plan_images<'a>(context: &ProjectContext<'a>, goal: &Goal) -> Result<ClientPlan<'a>> {
    let mut platforms = BuildPlatforms::default();
    if matches!(goal, Goal::Build(_))
        && let Ok(located) = select::locate(context.connection, context.project, None).await
        && located.deployment == Deployment::Only(Location::Cluster)
        && let Reply::Platforms(found) = context.submit(Change::Query(Query::Platforms)).await?
    {
        platforms = found;
    }
    let observed = orc_compose::state::observe::Observed::new(
        Vec::new(),
        Vec::new(),
        Vec::new(),
        context.host.list_images().await?,
    );
    let plan = plan::plan(&platforms.apply(context.project), &observed, goal)?;
    if !matches!(context.options.progress, Mode::Quiet | Mode::Json) {
        platforms
            .cross_builds(&plan)
            .into_iter()
            .for_each(|notice| Terminal.notice(notice));
    }
    out::warnings(&plan.warnings);
    Ok(ClientPlan(context.project, plan))
}
