//! Renders build progress in BuildKit's plain format: `#5 [builder 2/4] RUN make`, `#5 0.312 text`,
//! `#5 DONE 0.4s`.
//!
//! The output of concurrent steps is interleaved. A step's name is repeated whenever the output switches back
//! to it.

use std::time::Instant;

use orc_base::units;
use orc_host::image::build::{BuildEvent, StepState};

use crate::build_state::{BuildState, format_seconds};
use crate::escape;

/// Converts build events to lines.
#[derive(Debug, Default)]
pub(crate) struct PlainRenderer {
    pub(crate) build: BuildState,
    /// The step that printed last, unless it has finished.
    current: Option<usize>,
    /// Identifies the build when several run at once, such as `web `.
    prefix: String,
}

impl PlainRenderer {
    /// Creates a renderer that prefixes each line with `name`.
    pub(crate) fn with_prefix(name: &str) -> Self {
        Self {
            prefix: format!("{} ", escape::line(name)),
            ..Self::default()
        }
    }

    /// Applies an event and returns the lines to print.
    pub(crate) fn apply(&mut self, event: &BuildEvent, now: Instant) -> Vec<String> {
        let log_lines = self.build.apply(event, now);
        let mut lines = Vec::new();
        match event {
            BuildEvent::Step { step, state, .. } => {
                let log_lines = log_lines
                    .into_iter()
                    .map(|(at, line)| (format_seconds(at), line));
                self.push_output(*step, log_lines.collect(), &mut lines);
                self.push_state(*step, state, now, &mut lines);
            }
            BuildEvent::Output { step, .. } => {
                let log_lines = log_lines
                    .into_iter()
                    .map(|(at, line)| (format_seconds(at), line));
                self.push_output(*step, log_lines.collect(), &mut lines);
            }
            BuildEvent::Progress {
                step,
                item: label,
                current,
                total: Some(total),
            } if current >= total => {
                let label = format!("{} {}", escape::line(label), units::format_bytes(*total));
                self.push_output(*step, vec![(label, "done".into())], &mut lines);
            }
            BuildEvent::CacheMiss { step, .. } => {
                self.switch_to(*step, &mut lines);
                let misses = self
                    .build
                    .steps
                    .get(*step)
                    .into_iter()
                    .flat_map(|step| &step.misses);
                lines.extend(misses.map(|line| format!("{}#{} {line}", self.prefix, step + 1)));
            }
            BuildEvent::Warning(text) => {
                lines.push(format!("{}warning: {}", self.prefix, escape::text(text)));
            }
            BuildEvent::Dockerfile { .. }
            | BuildEvent::Planned(_)
            | BuildEvent::Progress { .. }
            | BuildEvent::Shell { .. }
            | BuildEvent::Built { .. } => {}
        }
        lines
    }

    fn push_output(
        &mut self,
        step: usize,
        log_lines: Vec<(String, String)>,
        lines: &mut Vec<String>,
    ) {
        if log_lines.is_empty() {
            return;
        }
        self.switch_to(step, lines);
        let (prefix, number) = (&self.prefix, step + 1);
        lines.extend(
            log_lines
                .into_iter()
                .map(|(at, line)| format!("{prefix}#{number} {at} {line}")),
        );
    }

    fn push_state(
        &mut self,
        step: usize,
        state: &StepState,
        now: Instant,
        lines: &mut Vec<String>,
    ) {
        let Some(elapsed) = self.build.steps.get(step).map(|step| step.elapsed(now)) else {
            return;
        };
        let number = step + 1;
        let status = match state {
            StepState::Running => {
                self.switch_to(step, lines);
                return;
            }
            StepState::Cached => "CACHED".to_owned(),
            StepState::Done => format!("DONE {:.1}s", elapsed.as_secs_f64()),
            StepState::Failed { reason: why, .. } => format!("ERROR: {}", escape::line(why)),
            StepState::Cancelled => "CANCELED".to_owned(),
        };
        self.switch_to(step, lines);
        lines.push(format!("{}#{number} {status}", self.prefix));
        lines.push(String::new());
        self.current = None;
    }

    /// Prints the header of `step`, unless it is already the current step.
    fn switch_to(&mut self, step: usize, lines: &mut Vec<String>) {
        if self.current == Some(step) {
            return;
        }
        if let Some(other) = self.current.replace(step) {
            lines.push(format!("{}#{} ...", self.prefix, other + 1));
            lines.push(String::new());
        }
        if let Some(current_step) = self.build.steps.get(step) {
            lines.push(format!(
                "{}#{} {}",
                self.prefix,
                step + 1,
                current_step.name
            ));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::build_state::tests::{failed_state, output_event, plan_event, state};

    #[test]
    fn matches_buildkit_format() {
        let mut plain = PlainRenderer::default();
        let start = Instant::now();
        let mut lines = Vec::new();
        for (ms, event) in [
            (0, plan_event()),
            (0, state(0, StepState::Running)),
            (10, state(0, StepState::Done)),
            (10, state(1, StepState::Cached)),
            (20, state(2, StepState::Running)),
            (332, output_event(2, "cc a.c\ncc")),
            (400, output_event(2, " b.c\n")),
            (520, state(2, failed_state())),
            (530, BuildEvent::Warning("Dockerfile:1: odd".into())),
        ] {
            lines.extend(plain.apply(&event, start + Duration::from_millis(ms)));
        }
        assert_eq!(
            lines.join("\n"),
            "\
#1 [internal] load build context
#1 DONE 0.0s

#2 [1/2] FROM busybox
#2 CACHED

#3 [2/2] RUN make all
#3 0.312 cc a.c
#3 0.380 cc b.c
#3 ERROR: process \"/bin/sh -c make all\" did not complete successfully: exit code: 2

warning: Dockerfile:1: odd"
        );
    }

    #[test]
    fn concurrent_steps_interleave() {
        let mut plain = PlainRenderer::with_prefix("web");
        let now = Instant::now();
        let mut lines = Vec::new();
        for event in [
            plan_event(),
            state(1, StepState::Running),
            state(2, StepState::Running),
            output_event(1, "one\n"),
            output_event(2, "two\n"),
            state(2, StepState::Done),
            state(1, StepState::Cancelled),
        ] {
            lines.extend(plain.apply(&event, now));
        }
        assert_eq!(
            lines.join("\n"),
            "\
web #2 [1/2] FROM busybox
web #2 ...

web #3 [2/2] RUN make all
web #3 ...

web #2 [1/2] FROM busybox
web #2 0.000 one
web #2 ...

web #3 [2/2] RUN make all
web #3 0.000 two
web #3 DONE 0.0s

web #2 [1/2] FROM busybox
web #2 CANCELED
"
        );
    }
}
