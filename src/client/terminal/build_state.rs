//! The state of a build, accumulated from its events: the steps, their progress and their log tails.
//!
//! `build_plain.rs` and `build_frame.rs` render it. The failure report is the same for both, so it is built
//! here.

use std::collections::{BTreeSet, VecDeque};
use std::time::{Duration, Instant};

use orc_dockerfile::syntax::parse;
use orc_host::image::build::{BuildEvent, BuildStep, StepState};
use orc_host::stream::Output;

use crate::escape;

/// The number of output lines kept per step, for the failure report.
const LOG_TAIL_LINES: usize = 20;
const MAX_LINE_CHARS: usize = 2000;
/// The number of Dockerfile lines shown before and after the failed instruction.
const CONTEXT_LINES: usize = 2;

#[derive(Debug, Default)]
pub(crate) struct BuildState {
    /// Indexed by step number.
    pub(crate) steps: Vec<Step>,
    dockerfile: Option<(String, String)>,
    failed_state: Option<usize>,
}

#[derive(Debug)]
pub(crate) struct Step {
    /// For example, `[builder 2/4] RUN make`.
    pub(crate) name: String,
    /// The line in the Dockerfile, or 0 if there is none.
    line: usize,
    /// `None` until the step starts.
    pub(crate) state: Option<StepState>,
    started: Option<Instant>,
    finished: Option<Instant>,
    /// The unterminated last line of stdout and of stderr.
    partial: [Vec<u8>; 2],
    /// The last lines, each with its time since the step started.
    pub(crate) log_tail: VecDeque<(Duration, String)>,
    /// The reasons of a cache miss, as lines.
    pub(crate) misses: Vec<String>,
    /// The name, current bytes and total bytes of each transfer.
    pub(crate) transfers: Vec<(String, u64, Option<u64>)>,
}

impl Step {
    /// The time since the step started, or its duration if it has finished.
    pub(crate) fn elapsed(&self, now: Instant) -> Duration {
        let start = self.started.unwrap_or(now);
        self.finished
            .unwrap_or(now)
            .saturating_duration_since(start)
    }

    pub(crate) fn is_finished(&self) -> bool {
        self.state.is_some() && !self.is_running()
    }

    pub(crate) fn is_running(&self) -> bool {
        self.state == Some(StepState::Running)
    }
}

impl BuildState {
    /// Applies an event. Returns the output lines that it completed, each with its time since the step
    /// started.
    pub(crate) fn apply(&mut self, event: &BuildEvent, now: Instant) -> Vec<(Duration, String)> {
        match event {
            BuildEvent::Dockerfile { name, text } => {
                self.dockerfile = Some((name.clone(), text.clone()));
            }
            BuildEvent::Planned(steps) => self.plan(steps),
            BuildEvent::Step { step, state, .. } => return self.set_step_state(*step, state, now),
            BuildEvent::Output {
                step,
                output,
                bytes,
            } => {
                if let Some(step) = self.steps.get_mut(*step) {
                    return step.write(*output, bytes, now);
                }
            }
            BuildEvent::Progress {
                step,
                item: what,
                current,
                total,
            } => {
                if let Some(step) = self.steps.get_mut(*step) {
                    let now = (escape::line(what).into_owned(), *current, *total);
                    match step
                        .transfers
                        .iter_mut()
                        .find(|(other, ..)| *other == now.0)
                    {
                        Some(row) => *row = now,
                        None => step.transfers.push(now),
                    }
                }
            }
            BuildEvent::CacheMiss { step, reasons } => {
                if let Some(step) = self.steps.get_mut(*step) {
                    let line = |reason: &String| format!("cache miss: {}", escape::line(reason));
                    step.misses = reasons.iter().map(line).collect();
                }
            }
            BuildEvent::Warning(_) | BuildEvent::Shell { .. } | BuildEvent::Built { .. } => {}
        }
        Vec::new()
    }

    fn plan(&mut self, steps: &[BuildStep]) {
        let stages: BTreeSet<&str> = steps
            .iter()
            .filter(|step| step.position.is_some())
            .map(|step| step.stage.as_str())
            .collect();
        let single_stage = stages.len() == 1;
        // The plan may be sent again with more steps appended.
        for (number, step) in steps.iter().enumerate() {
            let name = step_name(step, single_stage);
            match self.steps.get_mut(number) {
                Some(existing) => existing.name = name,
                None => self.steps.push(Step {
                    name,
                    line: step.line,
                    state: None,
                    started: None,
                    finished: None,
                    partial: Default::default(),
                    log_tail: VecDeque::new(),
                    misses: Vec::new(),
                    transfers: Vec::new(),
                }),
            }
        }
    }

    fn set_step_state(
        &mut self,
        number: usize,
        state: &StepState,
        now: Instant,
    ) -> Vec<(Duration, String)> {
        let Some(step) = self.steps.get_mut(number) else {
            return Vec::new();
        };
        step.state = Some(state.clone());
        match state {
            StepState::Running => {
                step.started.get_or_insert(now);
                return Vec::new();
            }
            StepState::Failed { .. } => self.failed_state = self.failed_state.or(Some(number)),
            StepState::Cached | StepState::Done | StepState::Cancelled => {}
        }
        step.finished = Some(now);
        step.flush(now)
    }

    /// The failed step's log tail and Dockerfile excerpt. Empty if no step failed, or if it was reported before.
    pub(crate) fn failure_report(&mut self) -> Vec<String> {
        let Some(step) = self
            .failed_state
            .take()
            .and_then(|number| self.steps.get(number))
        else {
            return Vec::new();
        };
        let mut rendered = vec!["------".to_owned(), format!(" > {}:", step.name)];
        let last = step.log_tail.iter();
        rendered.extend(last.map(|(at, line)| format!("{} {line}", format_seconds(*at))));
        rendered.push("------".into());
        rendered.extend(self.excerpt(step.line));
        rendered
    }

    fn excerpt(&self, line: usize) -> Vec<String> {
        let Some((name, source)) = self.dockerfile.as_ref().filter(|_| line > 0) else {
            return Vec::new();
        };
        let (first, lines) = (line - 1, Vec::from_iter(source.lines()));
        if first >= lines.len() {
            return Vec::new();
        }
        let last = parse::last_line(source, line) - 1;
        let from = first.saturating_sub(CONTEXT_LINES);
        let to = (last + CONTEXT_LINES).min(lines.len() - 1);
        let separator = "-".repeat(20);
        let mut rendered = vec![format!("{}:{line}", escape::line(name)), separator.clone()];
        for (index, text) in lines.iter().enumerate().take(to + 1).skip(from) {
            let mark = match (first..=last).contains(&index) {
                true => ">>>",
                false => "   ",
            };
            rendered.push(format!("{:>4} | {mark} {}", index + 1, escape::text(text)));
        }
        rendered.push(separator);
        rendered
    }
}

impl Step {
    fn write(&mut self, output: Output, bytes: &[u8], now: Instant) -> Vec<(Duration, String)> {
        let at = self.elapsed(now);
        let partial = &mut self.partial[usize::from(output == Output::Stderr)];
        partial.extend_from_slice(bytes);
        let mut complete = Vec::new();
        while let Some(end) = partial.iter().position(|byte| *byte == b'\n') {
            let line: Vec<u8> = partial.drain(..=end).collect();
            complete.push((at, sanitize_line(&line[..end])));
        }
        // Flush an overlong line to bound the buffer.
        if partial.len() > 4 * MAX_LINE_CHARS {
            complete.push((at, sanitize_line(&std::mem::take(partial))));
        }
        self.push_tail(&complete);
        complete
    }

    /// Returns the unterminated output as complete lines.
    fn flush(&mut self, now: Instant) -> Vec<(Duration, String)> {
        let at = self.elapsed(now);
        let partial = self
            .partial
            .iter_mut()
            .filter(|partial| !partial.is_empty());
        let complete: Vec<_> = partial
            .map(|partial| (at, sanitize_line(&std::mem::take(partial))))
            .collect();
        self.push_tail(&complete);
        complete
    }

    fn push_tail(&mut self, lines: &[(Duration, String)]) {
        self.log_tail.extend(lines.iter().cloned());
        while self.log_tail.len() > LOG_TAIL_LINES {
            self.log_tail.pop_front();
        }
    }
}

/// Formats a time like BuildKit's log prefix.
pub(crate) fn format_seconds(time: Duration) -> String {
    format!("{:.3}", time.as_secs_f64())
}

/// A generated stage name is omitted if there is only one stage.
fn step_name(step: &BuildStep, single_stage: bool) -> String {
    let text = escape::line(&step.text);
    let stage = escape::line(&step.stage);
    let unnamed = single_stage && step.stage.starts_with("stage-");
    match (step.position, stage.as_ref()) {
        (Some((at, total)), _) if unnamed => format!("[{at}/{total}] {text}"),
        (Some((at, total)), stage) => format!("[{stage} {at}/{total}] {text}"),
        (None, "") => format!("[internal] {text}"),
        (None, stage) => format!("[{stage}] {text}"),
    }
}

/// Strips control sequences from a line, and keeps only the text after the last carriage return.
fn sanitize_line(line: &[u8]) -> String {
    let text = String::from_utf8_lossy(line);
    let text = text.trim_end_matches('\r');
    let text = text.rsplit('\r').next().unwrap_or_default();
    let mut plain = String::with_capacity(text.len().min(MAX_LINE_CHARS));
    let mut characters = text.chars().take(MAX_LINE_CHARS).peekable();
    while let Some(character) = characters.next() {
        if character == '\u{1b}' && characters.peek() == Some(&'[') {
            characters.next();
            // The final byte of a control sequence (ECMA-48, 5.4).
            let end = |c: &char| ('\u{40}'..='\u{7e}').contains(c);
            while characters.next().is_some_and(|c| !end(&c)) {}
            continue;
        }
        plain.push(character);
    }
    escape::text(&plain).into_owned()
}

#[cfg(test)]
pub(crate) mod tests {
    use orc_base::Time;

    use super::*;

    pub(crate) fn plan_event() -> BuildEvent {
        let step = |stage: &str, position, text: &str, line| BuildStep {
            stage: stage.into(),
            position,
            text: text.into(),
            line,
        };
        BuildEvent::Planned(vec![
            step("", None, "load build context", 0),
            step("stage-0", Some((1, 2)), "FROM busybox", 2),
            step("stage-0", Some((2, 2)), "RUN make all", 3),
        ])
    }

    pub(crate) fn state(step: usize, state: StepState) -> BuildEvent {
        let time = Time::EPOCH;
        BuildEvent::Step { step, state, time }
    }

    pub(crate) fn output_event(step: usize, text: &str) -> BuildEvent {
        BuildEvent::Output {
            step,
            output: Output::Stdout,
            bytes: text.as_bytes().to_vec(),
        }
    }

    pub(crate) fn failed_state() -> StepState {
        StepState::Failed {
            reason: "process \"/bin/sh -c make all\" did not complete successfully: exit code: 2"
                .into(),
            exit_code: Some(2),
            command: Vec::new(),
        }
    }

    fn dockerfile() -> BuildEvent {
        BuildEvent::Dockerfile {
            name: "Dockerfile".into(),
            text: "# demo\nFROM busybox\nRUN make \\\n  all\nCMD x\nUSER y\nLABEL z=1\n".into(),
        }
    }

    #[test]
    fn failure_shows_log_tail_and_dockerfile_excerpt() {
        let mut build = BuildState::default();
        let start = Instant::now();
        build.apply(&dockerfile(), start);
        build.apply(&plan_event(), start);
        build.apply(&state(2, StepState::Running), start);
        for number in 0..30 {
            let later = start + Duration::from_millis(number);
            build.apply(&output_event(2, &format!("line {number}\n")), later);
        }
        let later = start + Duration::from_millis(31);
        build.apply(&output_event(2, "no line feed"), later);
        build.apply(&state(2, failed_state()), later);
        let rendered = build.failure_report();
        assert_eq!(rendered[1], " > [2/2] RUN make all:");
        assert_eq!(rendered[2], "0.011 line 11");
        assert_eq!(rendered[21], "0.031 no line feed");
        assert_eq!(
            rendered[22..].join("\n"),
            "------\nDockerfile:3\n--------------------\n   1 |     # demo\n   2 |     FROM busybox\n   3 | >>> RUN make \\\n   4 | >>>   all\n   5 |     CMD x\n   6 |     USER y\n--------------------"
        );
    }

    #[test]
    fn output_is_sanitized() {
        for (written, rendered) in [
            ("plain", "plain"),
            ("\u{1b}[31mred\u{1b}[0m", "red"),
            ("10%\r50%\r100%\r", "100%"),
            ("\u{1b}]0;title\u{7}", "\\u{1b}]0;title\\u{7}"),
            ("tab\there", "tab\there"),
        ] {
            assert_eq!(sanitize_line(written.as_bytes()), rendered);
        }
    }

    #[test]
    fn stages_have_names_when_there_are_several() {
        let mut build = BuildState::default();
        build.apply(&plan_event(), Instant::now());
        let names: Vec<_> = build.steps.iter().map(|step| step.name.as_str()).collect();
        assert_eq!(
            names,
            [
                "[internal] load build context",
                "[1/2] FROM busybox",
                "[2/2] RUN make all"
            ]
        );
        let BuildEvent::Planned(mut steps) = plan_event() else {
            unreachable!()
        };
        steps[2].stage = "web".into();
        build.apply(&BuildEvent::Planned(steps), Instant::now());
        assert_eq!(build.steps[1].name, "[stage-0 1/2] FROM busybox");
        assert_eq!(build.steps[2].name, "[web 2/2] RUN make all");
    }
}
