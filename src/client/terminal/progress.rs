//! Shows progress on stderr: live lines on a terminal, and plain lines or JSON elsewhere.
//!
//! `frame.rs` renders the live lines. This module holds their state and throttles redraws. Callers must call
//! [`Progress::tick`] periodically to keep the timers moving.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use clap::ValueEnum;
use orc_compose::converge::translate::Translator;
use orc_compose::converge::{Observer, OperationEvent, Phase};
use orc_compose::events::ResourceEvent;
use orc_compose::plan::outline::Outline;
use orc_host::image;
use orc_host::image::build::BuildEvent;
use parking_lot::Mutex;
use serde_json::{Map, Value, json};

use crate::build_plain::PlainRenderer;
use crate::color::Ansi;
use crate::frame::{self, Line, Style};
use crate::repeats::Repeats;
use crate::{escape, hints, out, status};

/// Type of progress output (`--progress`).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, ValueEnum)]
pub enum Mode {
    /// tty on a terminal, otherwise plain.
    #[default]
    Auto,
    /// Interactive display, updated in place.
    Tty,
    /// One line of text per event.
    Plain,
    /// One JSON object per event.
    #[value(alias = "rawjson")]
    Json,
    /// Print warnings only.
    #[value(alias = "none")]
    Quiet,
}

/// Which events a Compose command shows.
#[derive(Debug, Clone, Copy, Default)]
pub struct EventOptions {
    /// Plain and JSON output have Docker Compose's events instead of orc's steps.
    pub as_docker: bool,
    /// Hide the layers of pulls.
    pub quiet_pull: bool,
    /// Hide the output of builds, unless they fail.
    pub quiet_build: bool,
}

/// Starts each plain progress line of a dry run.
pub const DRY_RUN_PREFIX: &str = " DRY-RUN MODE - ";

const MIN_REDRAW_INTERVAL: Duration = Duration::from_millis(60);
/// How often callers should call [`Progress::tick`].
pub const TICK_INTERVAL: Duration = Duration::from_millis(100);

/// A progress display. Dropping it leaves the last lines on the screen.
pub struct Progress {
    mode: Mode,
    style: Style,
    options: EventOptions,
    dry_run: bool,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    lines: BTreeMap<usize, Line>,
    drawn_lines: usize,
    last_draw: Option<Instant>,
    /// The last status of each layer, so that plain output prints it only once.
    layers: BTreeMap<(String, String), String>,
    repeats: Repeats,
    /// The state of each build, by operation ID.
    builds: BTreeMap<usize, PlainRenderer>,
    /// The operation, exec ID and TTY flag of a debug shell that waits for the terminal.
    shell: Option<(usize, String, bool)>,
    translator: Translator,
}

impl State {
    /// Each subject has one line: a container that was created and then started shows only the start.
    fn apply(&mut self, event: OperationEvent, now: Instant) {
        let id = event.id;
        let line = self
            .lines
            .entry(id)
            .or_insert_with(|| Line::new(&event.subject, now));
        let subject = event.subject.clone();
        line.apply(event, now);
        self.lines
            .retain(|other, line| *other == id || !line.has_succeeded_for(&subject));
    }
}

impl Progress {
    /// `header` is the verb shown in the first line, such as `up`.
    pub fn new(mode: Mode, ansi: Ansi, header: &str) -> Self {
        let mode = match mode {
            Mode::Auto if status::is_terminal() && ansi != Ansi::Never => Mode::Tty,
            Mode::Auto => Mode::Plain,
            mode => mode,
        };
        Self {
            mode,
            style: Style {
                header: header.to_owned(),
                colored: ansi.stderr(),
            },
            options: EventOptions::default(),
            dry_run: false,
            state: Mutex::default(),
        }
    }

    #[must_use]
    pub fn with_options(mut self, options: EventOptions, dry_run: bool) -> Self {
        (self.options, self.dry_run) = (options, dry_run);
        self
    }

    /// The IDs of the events will be those of the plan's steps.
    #[must_use]
    pub fn for_plan(self, plan: &Outline) -> Self {
        if self.shows_compose_events() {
            self.state.lock().translator = Translator::new(plan);
        }
        self
    }

    pub fn shows_compose_events(&self) -> bool {
        self.options.as_docker && matches!(self.mode, Mode::Plain | Mode::Json)
    }

    /// Prints an event if [`Self::shows_compose_events`].
    pub fn report(&self, event: &ResourceEvent) {
        if !self.shows_compose_events() {
            return;
        }
        let event = &mut event.clone();
        event.id = orc_base::redact::logins(std::mem::take(&mut event.id));
        if self.mode == Mode::Json {
            return self.print_json(event.to_json());
        }
        let prefix = if self.dry_run { DRY_RUN_PREFIX } else { "" };
        status::line(&format!("{prefix} {}", escape::line(&event.to_string())));
    }

    /// Reports the objects that need no step of the plan.
    pub fn announce(&self, plan: &Outline) {
        if self.shows_compose_events() {
            for event in &plan.stepless {
                self.report(event);
            }
        }
    }

    /// Redraws to update the elapsed times.
    pub fn tick(&self) {
        if self.mode == Mode::Tty {
            self.draw(&mut self.state.lock(), false);
        }
    }

    /// Reports the progress of an image transfer. `subject` names the image, as in `Image busybox`.
    pub fn transfer(&self, subject: &str, progress: &image::Progress) {
        self.event(OperationEvent {
            id: 0,
            subject: subject.to_owned(),
            text: String::new(),
            phase: Phase::Progress(progress.clone()),
        });
    }

    /// Ends the live line of a transfer. The other modes have already printed its last status.
    pub fn end_transfer(&self, subject: &str, succeeded: bool) {
        if self.mode == Mode::Tty {
            self.show_live(OperationEvent {
                id: 0,
                subject: subject.to_owned(),
                text: "Done".to_owned(),
                phase: if succeeded {
                    Phase::Done
                } else {
                    Phase::Failed(String::new())
                },
            });
        }
    }

    /// Draws the final state.
    pub fn finish(&self) {
        if self.mode == Mode::Tty {
            let mut state = self.state.lock();
            self.draw(&mut state, true);
            state.drawn_lines = 0;
            state.lines.clear();
        }
    }

    fn show_live(&self, event: OperationEvent) {
        let mut state = self.state.lock();
        if let Phase::Warning(text) = &event.phase {
            self.erase(&mut state);
            out::warning(text);
        }
        if let Phase::Output { service, line } = &event.phase {
            self.erase(&mut state);
            status::line(&hook_line(service, line));
        }
        state.apply(event, Instant::now());
        self.draw(&mut state, false);
    }

    fn draw(&self, state: &mut State, force: bool) {
        let is_throttled = state
            .last_draw
            .is_some_and(|last| last.elapsed() < MIN_REDRAW_INTERVAL);
        if state.lines.is_empty() || (is_throttled && !force) {
            return;
        }
        let (rows, columns) = status::size();
        let frame = frame::frame(
            &self.style,
            state.lines.values(),
            Instant::now(),
            rows,
            columns,
        );
        let mut text = cursor_up(state.drawn_lines);
        for line in &frame {
            text.push_str(line);
            text.push_str("\u{1b}[K\n");
        }
        text.push_str("\u{1b}[J");
        status::draw(&text);
        state.drawn_lines = frame.len();
        state.last_draw = Some(Instant::now());
    }

    fn erase(&self, state: &mut State) {
        status::draw(&format!("{}\u{1b}[J", cursor_up(state.drawn_lines)));
        state.drawn_lines = 0;
        state.last_draw = None;
    }

    fn show_plain(&self, event: &OperationEvent) {
        if self.state.lock().repeats.is_repeated(event) {
            return;
        }
        let subject = escape::line(&event.subject);
        match &event.phase {
            Phase::Started | Phase::Done => {
                status::line(&format!(" {subject} {}", escape::line(&event.text)));
            }
            Phase::Waiting(reason) => {
                let reason = hints::complete(reason);
                status::line(&format!(" {subject} Waiting: {}", escape::line(&reason)));
            }
            Phase::Failed(reason) => {
                // The remaining lines are printed with the final error.
                let reason = reason.lines().next().unwrap_or_default();
                let reason = hints::complete(reason);
                status::line(&format!(" {subject} Error {}", escape::line(&reason)));
            }
            Phase::Output { service, line } => status::line(&hook_line(service, line)),
            Phase::Warning(text) => out::warning(text),
            Phase::Progress(progress) => self.show_plain_transfer(&subject, progress),
            // Already printed by `show_build`.
            Phase::Build(_) => {}
        }
    }

    /// Updates a build's state, and prints its lines in plain mode. On failure, prints the failure report in
    /// every mode except JSON.
    fn show_build(&self, event: &OperationEvent) {
        let mut state = self.state.lock();
        match &event.phase {
            Phase::Build(build_event) => {
                let image_name = event.subject.trim_start_matches("Image ");
                let plain = state
                    .builds
                    .entry(event.id)
                    .or_insert_with(|| PlainRenderer::with_prefix(image_name));
                let lines = plain.apply(build_event, Instant::now());
                if let BuildEvent::Shell { exec, tty } = build_event {
                    state.shell = Some((event.id, exec.clone(), *tty));
                }
                if let BuildEvent::Warning(text) = build_event
                    && self.mode == Mode::Tty
                {
                    self.erase(&mut state);
                    out::warning(text);
                } else if self.mode == Mode::Plain && !self.options.quiet_build {
                    // Compose writes the output of builds to stdout.
                    let print = if self.options.as_docker {
                        out::line
                    } else {
                        status::line
                    };
                    lines.iter().for_each(|line| print(line));
                }
            }
            Phase::Failed(_) => self.show_build_failure(&mut state, event.id),
            _ => {}
        }
    }

    fn show_build_failure(&self, state: &mut State, id: usize) {
        let Some(plain) = state
            .builds
            .get_mut(&id)
            .filter(|_| self.mode != Mode::Json)
        else {
            return;
        };
        let lines = plain.build.failure_report();
        if self.mode == Mode::Tty {
            self.erase(state);
        }
        lines.iter().for_each(|line| status::line(line));
    }

    /// If a build has opened a debug shell, makes room for it, and returns its exec ID and whether it has a TTY.
    pub fn take_shell(&self) -> Option<(String, bool)> {
        let mut state = self.state.lock();
        let (id, exec, tty) = state.shell.take()?;
        self.show_build_failure(&mut state, id);
        Some((exec, tty))
    }

    fn show_plain_transfer(&self, subject: &str, progress: &image::Progress) {
        let Some(layer) = &progress.layer else {
            return status::line(&format!(" {subject} {}", escape::line(&progress.status)));
        };
        let mut state = self.state.lock();
        let key = (subject.to_owned(), layer.clone());
        if state.layers.get(&key) != Some(&progress.status) {
            state.layers.insert(key, progress.status.clone());
            status::line(&format!(
                " {} {}",
                escape::line(layer),
                escape::line(&progress.status)
            ));
        }
    }

    fn show_json(&self, event: &OperationEvent) {
        let (status, details) = match &event.phase {
            Phase::Started => ("Working", json!({})),
            Phase::Waiting(reason) => ("Working", json!({"details": reason})),
            Phase::Done => ("Done", json!({})),
            Phase::Failed(reason) => ("Error", json!({"details": reason})),
            Phase::Output { service, line } => {
                ("Output", json!({"service": service, "details": line}))
            }
            Phase::Warning(text) => ("Warning", json!({"details": text})),
            Phase::Progress(progress) => ("Working", transfer_json(&event.subject, progress)),
            Phase::Build(build_event) => ("Working", json!({"build": build_event})),
        };
        let object = json!({"id": event.subject, "status": status, "text": event.text});
        let members = [&object, &details].into_iter().filter_map(Value::as_object);
        self.print_json(members.flat_map(Map::clone).collect());
    }

    fn print_json(&self, members: Map<String, Value>) {
        let marker = self.dry_run.then(|| ("dry-run".to_owned(), json!(true)));
        status::line(&Value::Object(marker.into_iter().chain(members).collect()).to_string());
    }

    fn show_compose_events(&self, event: &OperationEvent) {
        if let Phase::Warning(text) = &event.phase {
            out::warning(text);
        }
        let events = self.state.lock().translator.translate(event);
        events.iter().for_each(|event| self.report(event));
    }
}

fn cursor_up(lines: usize) -> String {
    match lines {
        0 => String::new(),
        lines => format!("\u{1b}[{lines}A"),
    }
}

/// Formats a line of hook output with the name of its service.
fn hook_line(service: &str, line: &str) -> String {
    format!("{} | {}", escape::line(service), escape::line(line))
}

fn transfer_json(subject: &str, progress: &image::Progress) -> serde_json::Value {
    let mut object = json!({"text": progress.status});
    if let Some(layer) = &progress.layer {
        object["id"] = json!(layer);
        object["parent_id"] = json!(subject);
    }
    if let Some((current, total)) = progress.bytes {
        object["current"] = json!(current);
        object["total"] = json!(total);
        object["percent"] = json!(current.saturating_mul(100) / total.max(1));
    }
    object
}

impl Observer for Progress {
    fn event(&self, mut event: OperationEvent) {
        event.subject = orc_base::redact::logins(event.subject);
        self.show_build(&event);
        match (self.mode, &event.phase) {
            (_, Phase::Progress(_)) if self.options.quiet_pull => {}
            (_, Phase::Build(_)) if self.options.quiet_build => {}
            _ if self.shows_compose_events() => self.show_compose_events(&event),
            (Mode::Tty, _) => self.show_live(event),
            (Mode::Json, _) => self.show_json(&event),
            (Mode::Quiet, Phase::Warning(text)) => out::warning(text),
            (Mode::Quiet, _) => {}
            (Mode::Plain | Mode::Auto, _) => self.show_plain(&event),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn later_operation_reuses_the_subjects_line() {
        let mut state = State::default();
        for (id, subject, phase) in [
            (0, "Container a", Phase::Done),
            (1, "Container b", Phase::Failed(String::new())),
            (2, "Container c", Phase::Done),
            (3, "Container a", Phase::Started),
            (4, "Container b", Phase::Started),
        ] {
            let (subject, text) = (subject.to_owned(), String::new());
            state.apply(
                OperationEvent {
                    id,
                    subject,
                    text,
                    phase,
                },
                Instant::now(),
            );
        }
        assert_eq!(Vec::from_iter(state.lines.into_keys()), [1, 2, 3, 4]);
    }
}
