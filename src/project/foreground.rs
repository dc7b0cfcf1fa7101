//! `up` in the foreground.
//!
//! There are two plans: containers are created first, with progress, and then started while their logs
//! are shown. Ctrl-C stops them in order, and a second one kills them.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use orc_base::os::{Signal, SignalKind, signal};
use orc_base::{Result, Time};
use orc_client::ufw;
use orc_compose::converge::Quiet;
use orc_compose::plan::{BuildPolicy, Goal, Kill, Plan, PullPolicy, Recreate, Stop, Up as Wanted};
use orc_compose::state::labels;
use orc_compose::state::observe::Observed;
use orc_host::container::{Container, ContainerFilter};
use orc_host::stream::LogOptions;
use orc_ui::color::Ansi;
use orc_ui::prefix::Prefixes;
use orc_ui::progress::{Mode, Progress};
use orc_ui::{escape, out};

use crate::execute::Work;
use crate::follow::{Exited, Follower, Services};
use crate::hook_output::HookOutput;
use crate::lock::ProjectLock;
use crate::menu::{self, Key, Menu};
use crate::names;
use crate::revisions;
use crate::routes;
use crate::up::make_all;
use crate::watch::switch::Switch;

/// How long starts that are under way may take when everything is to stop.
const STARTS_UNDER_WAY: Duration = Duration::from_secs(1);

/// Somebody wants it to end.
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

/// Why the foreground ends.
enum End {
    /// Somebody leaves, and the containers go on.
    Detached,
    /// A signal.
    Interrupted,
    /// A container ended, and that ends all.
    Aborted(Exited),
    /// Nothing runs any more.
    Over,
}

/// What is shown in the foreground, and when it ends.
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
    /// The service whose exit code is reported; implies `abort_on_container_exit`.
    pub exit_code_from: Option<String>,
    /// The stop timeout, instead of each service's own.
    pub timeout: Option<Duration>,
}

impl Options {
    fn aborts(&self, exited: &Exited) -> bool {
        self.abort_on_container_exit
            || self.exit_code_from.is_some()
            || (self.abort_on_container_failure && exited.0 != 0)
    }
}

/// How a run in the foreground ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Exit {
    /// With this exit code of a container, or with 0.
    Code(i32),
    /// By SIGINT or SIGTERM.
    Interrupted,
}

/// A project that runs attached to the terminal.
pub struct Foreground<'a> {
    up: Options,
    work: &'a Work<'a>,
    signals: Signals,
    switch: Switch<'a>,
}

impl<'a> Foreground<'a> {
    /// Handles SIGINT and SIGTERM from now on.
    pub fn new(work: &'a Work<'a>, switch: Switch<'a>, up: Options) -> Result<Self> {
        Ok(Self {
            up,
            work,
            signals: Signals::listen()?,
            switch,
        })
    }

    /// Brings the project up and follows its logs. `lock` is released once the containers are created.
    pub async fn run(
        mut self,
        wanted: Wanted,
        seen: Observed,
        services: Services,
        lock: ProjectLock,
    ) -> Result<Exit> {
        // Dependencies of the named services keep running at the end.
        let about = wanted.services.clone();
        let (wanted, seen) = tokio::select! {
            refreshed = self.work.refresh(wanted, seen, "up") => refreshed?,
            () = self.signals.next() => return Ok(Exit::Interrupted),
        };
        let begun = self.work.session.now();
        let updates = self.work.updates(&wanted, &seen)?;
        let make = Wanted {
            // An update goes lot after lot: what it makes has to run before the next is touched.
            start: updates,
            wait: false,
            ..wanted.clone()
        };
        tokio::select! {
            made = make_all(self.work, make, &seen) => made?,
            () = self.signals.next() => return self.abort_update().await,
        }
        // The second look sees what was made; only starting is left.
        let start = Wanted {
            recreate: Recreate::Never,
            recreate_dependencies: Recreate::Never,
            pull: Some(PullPolicy::Never),
            build: BuildPolicy::Never,
            remove_orphans: false,
            ..wanted
        };
        let plan = self.work.plan(&Goal::Up(start)).await?;
        drop(lock);
        let mut follower = self.follower(services).await?;
        let since = updates.then_some(begun);
        self.attach(&mut follower, &plan, since).await?;
        match self.until_end(&mut follower, &plan).await? {
            End::Detached => Ok(Exit::Code(0)),
            End::Over => Ok(Exit::Code(self.code_of_service().await?.unwrap_or(0))),
            End::Interrupted => {
                out::note("Gracefully Stopping... (press Ctrl+C again to force)");
                self.stop(&mut follower, about).await?;
                Ok(Exit::Interrupted)
            }
            End::Aborted(exited) => {
                out::note("Aborting on container exit...");
                self.stop(&mut follower, about).await?;
                Ok(Exit::Code(
                    self.code_of_service().await?.unwrap_or(exited.0),
                ))
            }
        }
    }

    /// Rolls back canaries. A second signal leaves that to the daemon.
    async fn abort_update(&mut self) -> Result<Exit> {
        tokio::select! {
            aborted = self.work.target.interrupted(self.work) => aborted?,
            () = self.signals.next() => {}
        }
        Ok(Exit::Interrupted)
    }

    async fn follower(&self, services: Services) -> Result<Follower> {
        let prefixes = Prefixes::new(
            self.up.ansi.stdout(),
            self.up.no_log_prefix,
            self.up.timestamps,
        );
        Follower::new(
            Arc::clone(&self.work.host),
            &self.work.project.name,
            prefixes,
            services,
            false,
        )
        .await
    }

    /// Says whose lines follow, and follows those that run already, from now on or from that time.
    async fn attach(
        &self,
        follower: &mut Follower,
        plan: &Plan,
        since: Option<Time>,
    ) -> Result<()> {
        let to_start: BTreeSet<&str> = plan.started().collect();
        let from_now = LogOptions {
            follow: true,
            tail: since.is_none().then_some(0),
            since,
            ..LogOptions::default()
        };
        let mut attached = Vec::new();
        for container in self.containers().await? {
            attached.extend(match container.state.is_running() {
                true => follower.add(&container, from_now.clone()),
                false if to_start.contains(container.name.as_str()) => follower.expect(&container),
                false => None,
            });
        }
        if !attached.is_empty() {
            out::line(&format!(
                "Attaching to {}",
                escape::line(&attached.join(", "))
            ));
        }
        Ok(())
    }

    async fn containers(&self) -> Result<Vec<Container>> {
        let filter = ContainerFilter::labelled(labels::PROJECT, &self.work.project.name);
        let mut containers = self.work.host.list_containers(&filter).await?;
        containers.retain(|container| !names::is_one_off(container));
        containers.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(containers)
    }

    /// Starts what is to be started and shows lines, until there is a reason to end.
    async fn until_end(&mut self, follower: &mut Follower, plan: &Plan) -> Result<End> {
        let work = self.work;
        let hooks = HookOutput {
            project: &work.project.name,
            plan,
            prefixes: Mutex::new(follower.prefixes()),
            others: &Quiet,
        };
        let mut start = std::pin::pin!(work.carry_out_with(plan, &hooks));
        let mut started = false;
        let mut menu = Menu::open(self.up.menu)?;
        let end = loop {
            if let Some(menu) = &menu {
                menu.show(self.switch.is_on());
            }
            // Whoever watches may mend what has ended.
            if started && follower.is_over() && !self.switch.is_on() {
                break End::Over;
            }
            let exited = tokio::select! {
                done = &mut start, if !started => {
                    done?;
                    started = true;
                    ufw::warn_project(&*self.work.host, &self.work.project.name).await;
                    revisions::record(self.work, "up", false).await;
                    routes::print(self.work, false).await;
                    self.catch_up(follower, plan).await?
                }
                exited = follower.next() => exited?,
                error = self.switch.broken(), if started => {
                    out::warning(&format!("{error}; watch is disabled"));
                    None
                }
                () = self.signals.next() => break End::Interrupted,
                key = menu::next(&mut menu), if started => {
                    match key {
                        Key::Detach => break End::Detached,
                        Key::Enter => menu::make_room(),
                        Key::Watch => self
                            .switch
                            .turn()
                            .unwrap_or_else(|error| out::warning(&error.to_string())),
                    }
                    None
                }
            };
            if let Some(exited) = exited.filter(|exited| self.up.aborts(exited)) {
                break End::Aborted(exited);
            }
        };
        self.switch.turn_off();
        if !started {
            // Starts that are under way come to their end, so that what is stopped next is all there
            // is. Whether they succeed does not matter any more.
            let _ = tokio::time::timeout(STARTS_UNDER_WAY, start).await;
        }
        Ok(end)
    }

    /// Follows what was started and was not yet told by the stream of events. Returns one that ended
    /// already.
    async fn catch_up(&self, follower: &mut Follower, plan: &Plan) -> Result<Option<Exited>> {
        let to_start: BTreeSet<&str> = plan.started().collect();
        let mut ended = None;
        for container in self.containers().await? {
            if to_start.contains(container.name.as_str()) && !container.details.is_scheduled {
                ended = follower.started(&container).await?.or(ended);
            }
        }
        Ok(ended)
    }

    /// Stops everything in order, and kills it when somebody cannot wait.
    async fn stop(&mut self, follower: &mut Follower, services: Vec<String>) -> Result<()> {
        let goal = Goal::Stop(Stop {
            services: services.clone(),
            timeout: self.up.timeout,
        });
        // Containers still print, and a live display would leave a stale frame above each line.
        let mut work = self.work.clone();
        if matches!(work.options.progress, Mode::Auto | Mode::Tty) {
            work.options.progress = Mode::Plain;
        }
        let plan = work.plan(&goal).await?;
        tokio::select! {
            stopped = stop_and_show(&work, &plan, follower) => return stopped,
            () = self.signals.next() => {}
        }
        let goal = Goal::Kill(Kill {
            services,
            ..Kill::default()
        });
        let plan = work.plan(&goal).await?;
        work.carry_out(&plan, "kill").await
    }

    async fn code_of_service(&self) -> Result<Option<i32>> {
        let Some(service) = &self.up.exit_code_from else {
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

async fn stop_and_show(work: &Work<'_>, plan: &Plan, follower: &mut Follower) -> Result<()> {
    let display = Progress::new(work.options.progress, work.options.ansi, "stop");
    let hooks = HookOutput {
        project: &work.project.name,
        plan,
        prefixes: Mutex::new(follower.prefixes()),
        others: &display,
    };
    let mut stop = std::pin::pin!(work.carry_out_with(plan, &hooks));
    loop {
        tokio::select! {
            stopped = &mut stop => {
                stopped?;
                return follower.settle().await;
            }
            exited = follower.next() => drop(exited?),
        }
    }
}
