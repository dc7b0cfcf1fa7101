//! Shows build progress on stderr: live on a terminal, as plain lines, or as JSON.
//!
//! `build_plain.rs` and `build_frame.rs` produce the text. This module writes it and throttles redraws.
//! Callers must call [`BuildDisplay::tick`] periodically to keep the timers moving.

use std::io::Write;
use std::time::{Duration, Instant};

use orc_base::Error;
use orc_host::image::build::BuildEvent;
use serde_json::json;

use crate::build_frame::frame;
use crate::build_plain::PlainRenderer;
use crate::color::Ansi;
use crate::progress::Mode;
use crate::{out, terminal};

const MIN_REDRAW_INTERVAL: Duration = Duration::from_millis(60);

/// The progress display of one build.
pub struct BuildDisplay {
    mode: Mode,
    colored: bool,
    plain: PlainRenderer,
    started: Instant,
    drawn_lines: usize,
    last_draw: Option<Instant>,
}

impl BuildDisplay {
    /// Creates the display and starts its timer.
    pub fn new(mode: Mode) -> Self {
        Self {
            mode: match mode {
                Mode::Auto if terminal::stderr_is_terminal() => Mode::Tty,
                Mode::Auto => Mode::Plain,
                mode => mode,
            },
            colored: Ansi::Auto.stderr(),
            plain: PlainRenderer::default(),
            started: Instant::now(),
            drawn_lines: 0,
            last_draw: None,
        }
    }

    pub fn event(&mut self, event: &BuildEvent) {
        let lines = self.plain.apply(event, Instant::now());
        match (self.mode, event) {
            (Mode::Plain | Mode::Auto, _) => lines.iter().for_each(|line| out::note(line)),
            (Mode::Json, event) => out::note(&json!(event).to_string()),
            (Mode::Tty, BuildEvent::Warning(text)) => {
                self.erase();
                out::warning(text);
            }
            (Mode::Tty, _) => self.draw(false),
            (Mode::Quiet, _) => {}
        }
        if let BuildEvent::Shell { .. } = event
            && self.mode != Mode::Json
        {
            // The terminal now belongs to the shell.
            self.report_failure();
            self.mode = Mode::Quiet;
        }
    }

    /// Redraws to update the elapsed times.
    pub fn tick(&mut self) {
        if self.mode == Mode::Tty {
            self.draw(false);
        }
    }

    /// Draws the final state.
    pub fn finish(&mut self) {
        if self.mode == Mode::Tty {
            self.draw(true);
            self.drawn_lines = 0;
        }
    }

    /// Draws the final state and the failed step's context. The caller prints the error itself.
    pub fn fail(&mut self, error: &Error) {
        match self.mode {
            Mode::Json => out::note(&json!({"error": {"message": error.to_string()}}).to_string()),
            _ => self.report_failure(),
        }
    }

    fn report_failure(&mut self) {
        self.finish();
        let lines = self.plain.build.failure_report();
        lines.iter().for_each(|line| out::note(line));
    }

    fn draw(&mut self, force: bool) {
        let is_throttled = self
            .last_draw
            .is_some_and(|last| last.elapsed() < MIN_REDRAW_INTERVAL);
        if self.plain.build.steps.is_empty() || (is_throttled && !force) {
            return;
        }
        let drawn_at = Instant::now();
        let elapsed = drawn_at.duration_since(self.started);
        let size = terminal::stderr_size();
        let lines = frame(&self.plain.build, elapsed, drawn_at, size, self.colored);
        let mut text = cursor_up(self.drawn_lines);
        for line in &lines {
            text.push_str(line);
            text.push_str("\u{1b}[K\n");
        }
        text.push_str("\u{1b}[J");
        let mut err = std::io::stderr().lock();
        let _ = err.write_all(text.as_bytes()).and_then(|()| err.flush());
        self.drawn_lines = lines.len();
        self.last_draw = Some(drawn_at);
    }

    fn erase(&mut self) {
        let mut err = std::io::stderr().lock();
        let _ = err.write_all(format!("{}\u{1b}[J", cursor_up(self.drawn_lines)).as_bytes());
        self.drawn_lines = 0;
        self.last_draw = None;
    }
}

fn cursor_up(lines: usize) -> String {
    match lines {
        0 => String::new(),
        lines => format!("\u{1b}[{lines}A"),
    }
}
