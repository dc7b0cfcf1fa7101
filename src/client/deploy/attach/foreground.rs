//! `up` in the foreground.
//!
//! There are two jobs: containers are created first, with progress, and then started while their logs
//! are shown. Ctrl-C stops them in order, and a second one kills them.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use orc_base::os::{Signal, SignalKind, signal};
use orc_base::{Result, Time};
use orc_compose::events::{ResourceEvent, Status};
use orc_compose::job::request::Change;
use orc_compose::plan::{Kill, Stop, Up};
use orc_compose::state::{labels, names};
use orc_host::container::{Container, ContainerFilter};
use orc_host::stream::LogOptions;
use orc_terminal::color::Ansi;
use orc_terminal::prefix::Prefixes;
use orc_terminal::progress::Mode;
use orc_terminal::{escape, out};

use crate::attach::follow::{self, Exited, LogFollower, Selector, ServiceSelection};
use crate::attach::menu::{self, Key, Menu};
use crate::context::ProjectContext;
use crate::submit::Submission;
use crate::submit::screen::Screen;
use crate::watch::reload::Versions;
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
    select: Selector<'a>,
}

impl<'a> Foreground<'a> {
    /// Handles SIGINT and SIGTERM from now on.
    pub fn new(
        context: &'a ProjectContext<'a>,
        watch: WatchSwitch<'a>,
        select: Selector<'a>,
        options: Options,
    ) -> Result<Self> {
        Ok(Self {
            options,
            context,
            signals: Signals::listen()?,
            watch,
            select,
        })
    }

    /// Starts the containers that `locked` has created, and follows their logs: those of a rolling update from `since`.
    pub async fn run(
        mut self,
        locked: ProjectContext<'_>,
        start: Up,
        (starts, since): (&BTreeSet<String>, Option<Time>),
        services: ServiceSelection,
    ) -> Result<Exit> {
        // Dependencies of the named services keep running at the end.
        let named_services = start.services.clone();
        let mut follower = self.follower(services).await?;
        self.attach(&mut follower, starts, since).await?;
        match self
            .run_attached(&mut follower, locked, start, starts)
            .await?
        {
            StopReason::Detached => Ok(Exit::Code(0)),
            StopReason::AllExited => Ok(Exit::Code(self.service_exit_code().await?.unwrap_or(0))),
            StopReason::Interrupted => {
                self.announce_stop("Gracefully Stopping... press Ctrl+C again to force");
                self.stop(&mut follower, named_services).await?;
                Ok(Exit::Interrupted)
            }
            StopReason::Aborted(exited) => {
                self.announce_stop("Aborting on container exit...");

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
        to_start: &BTreeSet<String>,
        since: Option<Time>,
    ) -> Result<()> {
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

    /// Starts the containers and prints logs, until something ends the attached phase.
    async fn run_attached(
        &mut self,
        follower: &mut LogFollower,
        locked: ProjectContext<'_>,
        up: Up,
        to_start: &BTreeSet<String>,
    ) -> Result<StopReason> {
        let mut screen = Screen::new(&locked);
        (screen.prefixes, screen.hides_steps) = (Some(follower.prefixes()), true);
        let mut submission = Submission::new(&locked, Change::StartAttached(up), screen).await?;
        let mut start = std::pin::pin!(submission.run());
        let mut started = false;
        let mut menu = Menu::open(self.options.menu)?;
        let mut versions = self.watch.watched.versions.subscribe();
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
            self.catch_up(follower, to_start).await?
                            }
                            exited = follower.next() => exited?,
                            error = self.watch.run(), if started => {
                                out::warning(&format!("{error}; watch is disabled"));
                                None
                            }
                            Ok(()) = versions.changed() => {
                                let Versions { applied, attempted } = versions.borrow().clone();
                                if let Ok(more) = (self.select)(&attempted.unwrap_or(applied)) {
                                    follower.extend(more);
                                }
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
    async fn catch_up(
        &self,
        follower: &mut LogFollower,
        to_start: &BTreeSet<String>,
    ) -> Result<Option<Exited>> {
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
        let stop = Change::Stop(Stop {
            services: services.clone(),
            timeout: self.options.timeout,
        });
        // Containers still print, and a live display would leave a stale frame above each line.
        let mut context = self.context.clone();
        if matches!(context.options.progress, Mode::Auto | Mode::Tty) {
            context.options.progress = Mode::Plain;
        }
        let Versions { applied, attempted } = self.watch.watched.versions.borrow().clone();
        let projects = Vec::from_iter([applied].into_iter().chain(attempted));
        let stopped = async {
            for project in &projects {
                stop_with_logs(&context.with_project(project), stop.clone(), follower).await?;
            }
            Ok(())
        };
        tokio::select! {
            stopped = stopped => return stopped,
            () = self.signals.next() => {}
        }
        let kill = Change::Kill(Kill {
            services,
            ..Kill::default()
        });
        for project in &projects {
            context.with_project(project).submit(kill.clone()).await?;
        }
        Ok(())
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
    stop: Change,
    follower: &mut LogFollower,
) -> Result<()> {
    let mut screen = Screen::new(context);
    screen.prefixes = Some(follower.prefixes());
    let mut submission = Submission::new(context, stop, screen).await?;
    let mut stop = std::pin::pin!(submission.run());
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
