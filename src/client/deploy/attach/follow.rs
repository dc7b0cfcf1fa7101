//! Streams the logs of several containers to one terminal, across restarts.
//!
//! One task per container reads its log into a shared bounded queue, and daemon events report starts and
//! exits. The consumer drains the queue at its own rate, so a slow terminal applies backpressure to the
//! readers. If they are attached, as in `up`, it reaches the containers too, and no line is lost.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::try_join_all;
use orc_base::{Error, Kind, Result, Time};
use orc_compose::model::Project;
use orc_compose::state::{labels, names};
use orc_host::Host;
use orc_host::container::{Container, State};
use orc_host::event::{Event, EventFilter, Subject};
use orc_host::stream::{Begin, LogLine, LogOptions, Stream};
use orc_terminal::out;
use orc_terminal::prefix::Prefixes;
use tokio::sync::mpsc;
use tokio::task::JoinSet;

const QUEUE_CAPACITY: usize = 256;
/// How long to wait for the next of the last lines of stopped containers.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Debug)]
enum LogMessage {
    /// A log line of the container with this ID.
    Line(String, LogLine),
    /// The log of the container with this ID ended, because the container stopped.
    Ended(String),
    /// A log could not be read.
    Failed(String, Error),
}

/// A container exited with this code, and all its output has been printed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Exited(pub(crate) i32);

/// Selects services by name. `None` selects all.
#[derive(Debug, Default)]
pub struct ServiceSelection {
    /// Other services are ignored entirely.
    pub followed: Option<BTreeSet<String>>,
    /// The followed services whose logs are printed. For the rest, only exits are tracked.
    pub shown: Option<BTreeSet<String>>,
    /// The followed services whose exits are reported and waited for.
    pub awaited: Option<BTreeSet<String>>,
}

/// Selects the services of a version of the project.
pub type Selector<'a> = &'a dyn Fn(&Project) -> Result<ServiceSelection>;

/// Follows the logs and exits of a project's containers.
pub struct LogFollower {
    host: Arc<dyn Host>,
    project: String,
    prefixes: Prefixes,
    services: ServiceSelection,
    events: Stream<Event>,
    sender: mpsc::Sender<LogMessage>,
    receiver: mpsc::Receiver<LogMessage>,
    readers: JoinSet<()>,
    followed: BTreeMap<String, FollowedContainer>,
    /// The output of the containers' next runs, by ID.
    next_runs: BTreeMap<String, Stream<LogLine>>,
    mode: Mode,
    printed_lines: u64,
    /// What [`Self::next`] has received, until it has handled that. Callers cancel it at any time.
    pending: Option<Pending>,
}

#[derive(Clone)]
enum Pending {
    /// The ID of a container whose log has ended.
    Exit(String),
    Event(Event),
}

/// The command that follows the containers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mode {
    /// Reads their logs, and writes their standard error to standard output.
    Logs,
    /// Attaches to them.
    Up,
}

#[derive(Debug)]
struct FollowedContainer {
    name: String,
    prints_logs: bool,
    awaited: bool,
    /// The container is running, or some of its output has not been printed yet.
    is_active: bool,
    /// The container exited, and its restart policy will start it again.
    will_restart: bool,
    /// The timestamp of the last printed line.
    last_line_at: Option<Time>,
    /// The time of the last reported exit, so that no exit is reported twice.
    reported_exit: Option<Time>,
}

impl LogFollower {
    /// Subscribes to events. Nothing is printed until [`LogFollower::add`] is called or a container starts.
    pub async fn new(
        host: Arc<dyn Host>,
        project: &str,
        prefixes: Prefixes,
        services: ServiceSelection,
        mode: Mode,
    ) -> Result<Self> {
        let filter = EventFilter {
            subjects: vec![Subject::Container],
            actions: vec!["start".into(), "die".into()],
            labels: vec![(labels::PROJECT.into(), Some(project.into()))],
            ..EventFilter::default()
        };
        let events = host.events(filter).await?;
        let (sender, receiver) = mpsc::channel(QUEUE_CAPACITY);
        Ok(Self {
            host,
            project: project.to_owned(),
            prefixes,
            services,
            events,
            sender,
            receiver,
            readers: JoinSet::new(),
            followed: BTreeMap::new(),
            next_runs: BTreeMap::new(),
            mode,
            printed_lines: 0,
            pending: None,
        })
    }

    /// Also selects `more`.
    pub(crate) fn extend(&mut self, more: ServiceSelection) {
        for (own, more) in [
            (&mut self.services.followed, more.followed),
            (&mut self.services.shown, more.shown),
            (&mut self.services.awaited, more.awaited),
        ] {
            *own = own.take().zip(more).map(|(own, more)| &own | &more);
        }
    }

    /// The prefixes of the containers that are known so far.
    pub(crate) fn prefixes(&self) -> Prefixes {
        self.prefixes.clone()
    }

    /// The entry of a container; `None` when it is not followed.
    fn entry(&mut self, container: &Container) -> Option<&mut FollowedContainer> {
        let is_selected = |services: &Option<BTreeSet<String>>| {
            services
                .as_ref()
                .is_none_or(|services| services.contains(names::service(container)))
        };
        if names::is_one_off(container) || !is_selected(&self.services.followed) {
            return None;
        }
        let shown = is_selected(&self.services.shown);
        let awaited = is_selected(&self.services.awaited);
        let name = names::display(container, &self.project);
        if shown {
            self.prefixes.add(&name);
        }
        Some(
            self.followed
                .entry(container.id.clone())
                .or_insert_with(|| FollowedContainer {
                    name,
                    prints_logs: shown,
                    awaited,
                    is_active: false,
                    will_restart: false,
                    last_line_at: None,
                    reported_exit: None,
                }),
        )
    }

    /// Reserves prefix width for a container that is yet to start, and skips the output of its earlier runs.
    /// Returns its name if its logs will be printed.
    pub fn reserve_prefix(&mut self, container: &Container) -> Option<String> {
        let followed = self.entry(container)?;
        let exited_at = container.state.exit().map(|exit| exit.finished_at);
        (followed.last_line_at, followed.reported_exit) = (exited_at, exited_at);
        followed.prints_logs.then(|| followed.name.clone())
    }

    /// Attaches to containers before they start. Their output is printed once they have.
    pub(crate) async fn attach_before_start(&mut self, ids: Vec<String>) -> Result<()> {
        let options = LogOptions {
            follow: true,
            attach: Some(Begin::Now),
            ..LogOptions::default()
        };
        let outputs = try_join_all(ids.iter().map(|id| self.host.logs(id, &options))).await?;
        self.next_runs.extend(ids.into_iter().zip(outputs));
        Ok(())
    }

    /// Follows a container's log with `options`. Returns its name if its logs are printed.
    pub fn add(&mut self, container: &Container, options: LogOptions) -> Option<String> {
        let followed = self.entry(container)?;
        let (name, shown) = (followed.name.clone(), followed.prints_logs);
        if !followed.is_active {
            followed.is_active = true;
            followed.will_restart = false;
            if shown {
                let (host, id, sender) = (
                    Arc::clone(&self.host),
                    container.id.clone(),
                    self.sender.clone(),
                );
                let attached = self.next_runs.remove(&id);
                self.readers.spawn(async move {
                    let lines = match attached {
                        Some(lines) => Ok(lines),
                        None => host.logs(&id, &options).await,
                    };
                    read(lines, id, sender).await;
                });
            }
        }
        shown.then_some(name)
    }

    /// Follows a container that has started, unless its start was already handled.
    pub(crate) async fn on_start(&mut self, container: &Container) -> Result<Option<Exited>> {
        let Some(followed) = self.entry(container) else {
            return Ok(None);
        };
        let exited_at = container.state.exit().map(|exit| exit.finished_at);
        let is_earlier_run = !container.state.is_running() && exited_at == followed.reported_exit;
        let (last_line_at, shown) = (followed.last_line_at, followed.prints_logs);
        if followed.is_active || is_earlier_run {
            return Ok(None);
        }
        self.add(container, options_after(last_line_at, self.mode));
        match shown || container.state.is_running() {
            true => Ok(None),
            // No log reader exists that would notice its exit.
            false => self.on_exit(&container.id.clone()).await,
        }
    }

    /// Prints lines until a log ends or a container without printed logs exits. Returns `None` if the
    /// container is running again, or its exit was already reported.
    pub async fn next(&mut self) -> Result<Option<Exited>> {
        loop {
            if let Some(pending) = self.pending.clone() {
                let exited = match &pending {
                    Pending::Exit(id) => self.on_exit(id).await,
                    Pending::Event(event) => self.on_event(event).await,
                };
                self.pending = None;
                if matches!(pending, Pending::Exit(_)) || !matches!(exited, Ok(None)) {
                    return exited;
                }
            }
            tokio::select! {
                // Prefer log lines, so that a container's output is printed before its exit.
                biased;
                Some(message) = self.receiver.recv() => match message {
                    LogMessage::Line(id, line) => self.print_line(&id, &line),
                    LogMessage::Ended(id) => self.pending = Some(Pending::Exit(id)),
                    LogMessage::Failed(id, error) => {
                        if error.kind() != Kind::NotFound {
                            if self.mode == Mode::Up {
                                let name = self.followed.get(&id).map_or(&id, |followed| &followed.name);
                                return Err(error.within(format!("attach to {name}")));
                            }
                            out::warning(&format!("cannot read the logs of {id}: {error}"));
                        }
                        self.pending = Some(Pending::Exit(id));
                    }
                },
                event = self.events.next() => {
                    let Some(event) = event else {
                        return Err(Error::unavailable("the daemon closed the event stream"));
                    };
                    self.pending = Some(Pending::Event(event?));
                }
            }
        }
    }

    /// Whether no awaited container is running or due to restart.
    pub fn is_finished(&self) -> bool {
        self.followed
            .values()
            .all(|followed| !followed.awaited || (!followed.is_active && !followed.will_restart))
    }

    /// Prints the last lines of stopped containers, however slowly the terminal takes them. Those that keep running
    /// are not waited for.
    pub async fn drain(&mut self) -> Result<()> {
        while !self.is_finished() {
            let printed_lines = self.printed_lines;
            match tokio::time::timeout(DRAIN_TIMEOUT, self.next()).await {
                Ok(exited) => drop(exited?),
                Err(_) if self.printed_lines > printed_lines && self.is_draining().await => {}
                Err(_) => break,
            }
        }
        Ok(())
    }

    /// Whether a container has exited whose output is still being printed.
    async fn is_draining(&self) -> bool {
        for (id, _) in self
            .followed
            .iter()
            .filter(|(_, followed)| followed.is_active)
        {
            let container = self.host.inspect_container(id).await;
            if container.is_ok_and(|container| !container.state.is_running()) {
                return true;
            }
        }
        false
    }

    fn print_line(&mut self, id: &str, line: &LogLine) {
        if let Some(followed) = self.followed.get_mut(id) {
            followed.last_line_at = Some(line.time);
            let bytes = self.prefixes.line(&followed.name, line.time, &line.bytes);
            self.printed_lines += 1;
            if self.mode == Mode::Logs {
                out::bytes(&bytes);
            } else {
                out::stream(line.output, &bytes);
            }
        }
    }

    async fn on_event(&mut self, event: &Event) -> Result<Option<Exited>> {
        match event.action.as_str() {
            "start" => match self.host.inspect_container(&event.id).await {
                Ok(container) => self.on_start(&container).await,
                Err(error) if error.kind() == Kind::NotFound => Ok(None),
                Err(error) => Err(error),
            },
            // For a container whose logs are printed, the reader reports the exit after its last line.
            "die"
                if self
                    .followed
                    .get(&event.id)
                    .is_some_and(|followed| !followed.prints_logs && followed.is_active) =>
            {
                self.on_exit(&event.id).await
            }
            _ => Ok(None),
        }
    }

    /// Called once all of a container's output is printed. Reports its exit, or follows it again if it has
    /// restarted.
    async fn on_exit(&mut self, id: &str) -> Result<Option<Exited>> {
        let Some(followed) = self.followed.get_mut(id) else {
            return Ok(None);
        };
        let inspected = self.host.inspect_container(id).await;
        followed.is_active = false;
        let container = match inspected {
            Ok(container) => container,
            // The container was removed, so its exit code is unknown.
            Err(error) if error.kind() == Kind::NotFound => {
                followed.will_restart = false;
                return Ok(followed.awaited.then_some(Exited(0)));
            }
            Err(error) => return Err(error),
        };
        followed.will_restart = matches!(container.state, State::Restarting { .. });
        let last_line_at = followed.last_line_at;
        let Some(exit) = container.state.exit() else {
            // It restarted before it was inspected.
            self.add(&container, options_after(last_line_at, self.mode));
            return Ok(None);
        };
        if followed.reported_exit == Some(exit.finished_at) {
            return Ok(None);
        }
        if self.mode == Mode::Up && followed.will_restart && followed.prints_logs {
            let options = options_after(last_line_at, self.mode);
            let next_run = self.host.logs(id, &options).await;
            self.next_runs
                .extend(next_run.map(|lines| (id.to_owned(), lines)));
        }
        followed.reported_exit = Some(exit.finished_at);
        if !followed.awaited {
            return Ok(None);
        }
        let restarting = if followed.will_restart {
            " (restarting)"
        } else {
            ""
        };
        let text = format!("exited with code {}{restarting}", exit.code);
        out::line(&self.prefixes.status(&followed.name, &text));
        Ok(Some(Exited(exit.code)))
    }
}

/// Selects the lines after the last printed one.
fn options_after(last_line_at: Option<Time>, mode: Mode) -> LogOptions {
    LogOptions {
        follow: true,
        since: last_line_at.map(|last_line_at| last_line_at.plus(Duration::from_nanos(1))),
        attach: (mode == Mode::Up).then_some(Begin::Start),
        ..LogOptions::default()
    }
}

async fn read(lines: Result<Stream<LogLine>>, id: String, sender: mpsc::Sender<LogMessage>) {
    let result = async {
        let mut lines = lines?;
        while let Some(line) = lines.next().await {
            if sender
                .send(LogMessage::Line(id.clone(), line?))
                .await
                .is_err()
            {
                break;
            }
        }
        Ok(())
    };
    let message = match result.await {
        Ok(()) => LogMessage::Ended(id),
        Err(error) => LogMessage::Failed(id, error),
    };
    // The receiver is gone once the command has finished.
    let _ = sender.send(message).await;
}
