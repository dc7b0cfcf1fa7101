//! `up` in the foreground.
//!
//! There are two plans: containers are created first, with progress, and then started while their logs
//! are shown. Ctrl-C stops them in order, and a second one kills them.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use orc_base::os::{Signal, SignalKind, signal};
use orc_base::{Result, Time};
use orc_commands::ufw;
use orc_compose::converge::NoopObserver;
use orc_compose::events::{ResourceEvent, Status};
use orc_compose::plan::{BuildPolicy, Goal, Kill, Plan, PullPolicy, Recreate, Stop, Up};
use orc_compose::record::Outcome;
use orc_compose::state::labels;
use orc_compose::state::observe::Observed;
use orc_host::container::{Container, ContainerFilter};
use orc_host::stream::LogOptions;
use orc_terminal::color::Ansi;
use orc_terminal::prefix::Prefixes;
use orc_terminal::progress::Mode;
use orc_terminal::{escape, out};
use parking_lot::Mutex;

use crate::attach::follow::{self, Exited, LogFollower, ServiceSelection};
use crate::attach::hook_output::HookOutput;
use crate::attach::menu::{self, Key, Menu};
use crate::containers::names;
use crate::deploy::execute::ProjectContext;
use crate::deploy::lock::ProjectLock;
use crate::deploy::release;
use crate::deploy::up::deploy;
use crate::routes;
use crate::watch::switch::WatchSwitch;

/// How long to wait for in-flight container starts before stopping the project.
const PENDING_START_TIMEOUT: Duration = Duration::from_secs(1);

/// SIGINT and SIGTERM listeners.
struct Signals {
    interrupt: Signal,
    terminate: Signal,
}

impl Signals {
    fn listen() -> Result<Self> {
        use orc_base::Context;
        let listen = |kind| signal(kind).context(|| "install signal handlers");
        Ok(Self {
            interrupt: listen(SignalKind::interrupt())?,
            terminate: listen(SignalKind::terminate())?,
        })
    }

    async fn next(&mut self) {
        tokio::select! {
            _ = self.interrupt.recv() => {}
            _ = self.terminate.recv() => {}
        }
    }
}

/// Why the attached phase ended.
enum StopReason {
    /// The user detached, and the containers keep running.
    Detached,
    /// SIGINT or SIGTERM was received.
    Interrupted,
    /// A container exited, and the options require stopping the project.
    Aborted(Exited),
    /// No container is running any more.
    AllExited,
}

/// Controls the output of an attached `up`, and when it stops.
#[derive(Debug, Clone)]
pub struct Options {
    /// When log prefixes are colored.
    pub ansi: Ansi,
    /// Omit the container name from log lines.
    pub no_log_prefix: bool,
    /// Show the time of each log line.
    pub timestamps: bool,
    /// Enable keyboard shortcuts in a terminal.
    pub menu: bool,
    /// Stop the project when any container exits.
    pub abort_on_container_exit: bool,
    /// Stop the project when any container fails.
    pub abort_on_container_failure: bool,
    /// The service whose exit code is reported; implies `abort_on_container_exit` unless only failures abort.
    pub exit_code_from: Option<String>,
    /// The stop timeout, instead of each service's own.
    pub timeout: Option<Duration>,
}

impl Options {
    fn aborts(&self, exited: &Exited) -> bool {
        if self.abort_on_container_failure && !self.abort_on_container_exit {
            return exited.0 != 0;
        }
        self.abort_on_container_exit || self.exit_code_from.is_some()
    }
}

/// How an attached `up` ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Exit {
    /// A container's exit code, or 0.
    Code(i32),
    /// SIGINT or SIGTERM was received.
    Interrupted,
}

/// A project that runs attached to the terminal.
pub struct Foreground<'a> {
    options: Options,
    context: &'a ProjectContext<'a>,
    signals: Signals,
    watch: WatchSwitch<'a>,
    /// The revision that this command has started.
    revision: Option<u64>,
}

impl<'a> Foreground<'a> {
    /// Handles SIGINT and SIGTERM from now on.
    pub fn new(
        context: &'a ProjectContext<'a>,
        watch: WatchSwitch<'a>,
        options: Options,
    ) -> Result<Self> {
        Ok(Self {
            options,
            context,
            signals: Signals::listen()?,
            revision: None,
            watch,
        })
    }

    /// Brings the project up and follows its logs. `lock` is released once the containers are created.
    pub async fn run(
        mut self,
        up: Up,
        observed: Observed,
        services: ServiceSelection,
        lock: ProjectLock,
    ) -> Result<Exit> {
        // Dependencies of the named services keep running at the end.
        let named_services = up.services.clone();
        let (up, observed) = tokio::select! {
            refreshed = self.context.refresh_images(up, observed, "up") => refreshed?,
            () = self.signals.next() => return Ok(Exit::Interrupted),
        };
        let started_at = self.context.connection.now();
        let is_rolling = self.context.has_rolling_update(&up, &observed)?;
        let create = Up {
            // A rolling update proceeds in batches: each batch must be running before the next is replaced.
            start: is_rolling,
            wait: false,
            ..up.clone()
        };
        tokio::select! {
            created = deploy(self.context, &create, observed, "up") => created?,
            () = self.signals.next() => return self.abort_update().await,
        }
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
        let plan = self.context.plan(&Goal::Up(start)).await?;
        drop(lock);
        let mut follower = self.follower(services).await?;
        let since = is_rolling.then_some(started_at);
        self.attach(&mut follower, &plan, since).await?;
        match self.run_attached(&mut follower, &plan).await? {
            StopReason::Detached => Ok(Exit::Code(0)),
            StopReason::AllExited => Ok(Exit::Code(self.service_exit_code().await?.unwrap_or(0))),
            StopReason::Interrupted => {
                self.announce_stop("Gracefully Stopping... press Ctrl+C again to force");
                self.stop(&mut follower, named_services).await?;
                Ok(Exit::Interrupted)
            }
            StopReason::Aborted(exited) => {
                self.announce_stop("Aborting on container exit...");
                if exited.0 != 0 {
                    release::set_outcome(
                        self.context,
                        |latest| Some(latest.number) == self.revision,
                        Outcome::Failed,
                    )
                    .await;
                }
                self.stop(&mut follower, named_services).await?;
                Ok(Exit::Code(
                    self.service_exit_code().await?.unwrap_or(exited.0),
                ))
            }
        }
    }

    fn announce_stop(&self, reason: &str) {
        let display = self.context.options.display("stop");
        if display.shows_compose_events() {
            let event = ResourceEvent::new("Compose", Status::Working, "Stopping");
            display.report(&event.with_details(reason));
        } else {
            out::note(reason);
        }
    }

    /// Rolls back canaries. A second signal leaves that to the daemon.
    async fn abort_update(&mut self) -> Result<Exit> {
        tokio::select! {
            aborted = self.context.target.on_interrupt(self.context) => aborted?,
            () = self.signals.next() => {}
        }
        Ok(Exit::Interrupted)
    }

    async fn follower(&self, services: ServiceSelection) -> Result<LogFollower> {
        let prefixes = Prefixes::new(
            self.options.ansi.stdout(),
            self.options.no_log_prefix,
            self.options.timestamps,
        );
        LogFollower::new(
            Arc::clone(&self.context.host),
            &self.context.project.name,
            prefixes,
            services,
            follow::Mode::Up,
        )
        .await
    }

    /// Prints "Attaching to", and follows the running containers from `since`, or from now.
    async fn attach(
        &self,
        follower: &mut LogFollower,
        plan: &Plan,
        since: Option<Time>,
    ) -> Result<()> {
        let to_start: BTreeSet<&str> = plan.started().collect();
        let from_now = LogOptions {
            follow: true,
            tail: since.is_none().then_some(0),
            since,
            attach: Some(orc_host::stream::Begin::Start),
            ..LogOptions::default()
        };
        let (mut attached, mut stopped) = (Vec::new(), Vec::new());
        for container in self.containers().await? {
            attached.extend(match container.state.is_running() {
                true => follower.add(&container, from_now.clone()),
                false if to_start.contains(container.name.as_str()) => {
                    let name = follower.reserve_prefix(&container);
                    stopped.extend(name.is_some().then_some(container.id));
                    name
                }
                false => None,
            });
        }
        follower.attach_before_start(stopped).await?;
        if !attached.is_empty() {
            out::line(&format!(
                "Attaching to {}",
                escape::line(&attached.join(", "))
            ));
        }
        Ok(())
    }

    async fn containers(&self) -> Result<Vec<Container>> {
        let filter = ContainerFilter::labelled(labels::PROJECT, &self.context.project.name);
        let mut containers = self.context.host.list_containers(&filter).await?;
        containers.retain(|container| !names::is_one_off(container));
        containers.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(containers)
    }

    /// Executes the start plan and prints logs, until something ends the attached phase.
    async fn run_attached(
        &mut self,
        follower: &mut LogFollower,
        plan: &Plan,
    ) -> Result<StopReason> {
        let context = self.context;
        let display = context.options.display("up").for_plan(plan);
        let hooks = HookOutput {
            project: &context.project.name,
            plan,
            prefixes: Mutex::new(follower.prefixes()),
            inner: if display.shows_compose_events() {
                &display
            } else {
                &NoopObserver
            },
        };
        let mut start = std::pin::pin!(context.execute_with(plan, &hooks));
        let mut started = false;
        let mut menu = Menu::open(self.options.menu)?;
        let reason = loop {
            if let Some(menu) = &menu {
                menu.show(self.watch.is_enabled());
            }
            // In watch mode, a later file change may bring exited containers back.
            if started && follower.is_finished() && !self.watch.is_enabled() {
                break StopReason::AllExited;
            }
            let exited = tokio::select! {
                result = &mut start, if !started => {
                    result?;
                    started = true;
                    ufw::warn_project(&*self.context.host, &self.context.project.name).await;
                    self.revision = release::set_outcome(context, |latest| latest.outcome == Outcome::Created, Outcome::Succeeded).await;
                    routes::print(self.context, false).await;
                    self.catch_up(follower, plan).await?
                }
                exited = follower.next() => exited?,
                error = self.watch.run(), if started => {
                    out::warning(&format!("{error}; watch is disabled"));
                    None
                }
                () = self.signals.next() => break StopReason::Interrupted,
                key = menu::next(&mut menu), if started => {
                    match key {
                        Key::Detach => break StopReason::Detached,
                        Key::Enter => menu::print_blank_line(),
                        Key::Watch => self
                            .watch
                            .toggle()
                            .unwrap_or_else(|error| out::warning(&error.to_string())),
                    }
                    None
                }
            };
            if let Some(exited) = exited.filter(|exited| self.options.aborts(exited)) {
                break StopReason::Aborted(exited);
            }
        };
        self.watch.disable();
        if !started {
            // Let in-flight starts finish, so that the stop that follows covers every container. Their result
            // no longer matters.
            let _ = tokio::time::timeout(PENDING_START_TIMEOUT, start).await;
        }
        Ok(reason)
    }

    /// Follows the started containers whose start event has not arrived yet. Returns the exit of one that has
    /// already exited, if any.
    async fn catch_up(&self, follower: &mut LogFollower, plan: &Plan) -> Result<Option<Exited>> {
        let to_start: BTreeSet<&str> = plan.started().collect();
        let mut exited = None;
        for container in self.containers().await? {
            if to_start.contains(container.name.as_str()) && !container.details.is_scheduled {
                exited = follower.on_start(&container).await?.or(exited);
            }
        }
        Ok(exited)
    }

    /// Stops the containers in dependency order. A second signal kills them.
    async fn stop(&mut self, follower: &mut LogFollower, services: Vec<String>) -> Result<()> {
        let goal = Goal::Stop(Stop {
            services: services.clone(),
            timeout: self.options.timeout,
        });
        // Containers still print, and a live display would leave a stale frame above each line.
        let mut context = self.context.clone();
        if matches!(context.options.progress, Mode::Auto | Mode::Tty) {
            context.options.progress = Mode::Plain;
        }
        let plan = context.plan(&goal).await?;
        tokio::select! {
            stopped = stop_with_logs(&context, &plan, follower) => return stopped,
            () = self.signals.next() => {}
        }
        let goal = Goal::Kill(Kill {
            services,
            ..Kill::default()
        });
        let plan = context.plan(&goal).await?;
        context.execute(&plan, "kill").await
    }

    async fn service_exit_code(&self) -> Result<Option<i32>> {
        let Some(service) = &self.options.exit_code_from else {
            return Ok(None);
        };
        let containers = self.containers().await?;
        let mut exits = containers
            .iter()
            .filter(|container| names::service(container) == service)
            .filter_map(|container| container.state.exit());
        Ok(exits.next().map(|exit| exit.code))
    }
}

async fn stop_with_logs(
    context: &ProjectContext<'_>,
    plan: &Plan,
    follower: &mut LogFollower,
) -> Result<()> {
    let display = context.options.display("stop").for_plan(plan);
    let hooks = HookOutput {
        project: &context.project.name,
        plan,
        prefixes: Mutex::new(follower.prefixes()),
        inner: &display,
    };
    let mut stop = std::pin::pin!(context.execute_with(plan, &hooks));
    loop {
        tokio::select! {
            stopped = &mut stop => {
                stopped?;
                return follower.drain().await;
            }
            exited = follower.next() => drop(exited?),
        }
    }
}
