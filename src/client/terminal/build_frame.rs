//! Renders one frame of build progress for a terminal: a line per step, plus the log tail of running steps.
//!
//! Rendering performs no I/O, and the result always fits the terminal.

use std::time::{Duration, Instant};

use orc_base::units;
use orc_host::image::build::StepState;

use crate::build_state::{BuildState, Step};
use crate::color::{Color, GREEN, RED, YELLOW};

/// The number of output lines shown for a running step.
const LOG_LINES: usize = 6;

/// Renders the frame of a build that has been running for `elapsed`.
pub(crate) fn frame(
    build: &BuildState,
    elapsed: Duration,
    now: Instant,
    (rows, columns): (usize, usize),
    colored: bool,
) -> Vec<String> {
    let done = build.steps.iter().filter(|step| step.is_finished()).count();
    let header = format!(
        "[+] Building {:.1}s ({done}/{})",
        elapsed.as_secs_f64(),
        build.steps.len()
    );
    let mut started: Vec<&Step> = build
        .steps
        .iter()
        .filter(|step| step.state.is_some())
        .collect();
    let max_lines = rows.saturating_sub(2).max(1);
    let height = |step: &Step| 1 + details(step).len();
    let mut excess = started
        .iter()
        .map(|step| height(step))
        .sum::<usize>()
        .saturating_sub(max_lines);
    // Hide finished steps, starting with the oldest, and last those that explain a cache miss.
    for explains in [false, true] {
        started.retain(|step| {
            let hide = excess > 0 && step.is_finished() && (explains || step.misses.is_empty());
            excess = excess.saturating_sub(if hide { height(step) } else { 0 });
            !hide
        });
    }
    let mut lines: Vec<(String, Option<Color>)> = vec![(header, None)];
    for step in started {
        lines.push(step_line(step, now, columns));
        lines.extend(details(step).into_iter().map(|text| (text, None)));
    }
    lines.truncate(max_lines + 1);
    let truncate = |(text, color): (String, Option<Color>)| {
        let text: String = text.chars().take(columns.saturating_sub(1)).collect();
        match color.filter(|_| colored) {
            Some(color) => color.paint(&text, true),
            None => text,
        }
    };
    lines.into_iter().map(truncate).collect()
}

/// The step's name, with its elapsed time right-aligned.
fn step_line(step: &Step, now: Instant, columns: usize) -> (String, Option<Color>) {
    let (label, color) = match &step.state {
        Some(StepState::Cached) => ("CACHED ", Some(GREEN)),
        Some(StepState::Done) => ("", Some(GREEN)),
        Some(StepState::Failed { .. }) => ("ERROR ", Some(RED)),
        Some(StepState::Cancelled) => ("CANCELED ", Some(YELLOW)),
        Some(StepState::Running) | None => ("", None),
    };
    let time = format!("{:.1}s", step.elapsed(now).as_secs_f64());
    let width = columns.saturating_sub(time.len() + 2);
    let name = format!(" => {label}{}", step.name);
    let name: String = match name.chars().count() > width {
        true => name
            .chars()
            .take(width.saturating_sub(1))
            .chain(['…'])
            .collect(),
        false => name,
    };
    (format!("{name:<width$} {time}"), color)
}

fn details(step: &Step) -> Vec<String> {
    let misses = step.misses.iter().map(|line| format!(" => => {line}"));
    if !step.is_running() {
        return misses.collect();
    }
    let transfers = step.transfers.iter().map(|(name, current, total)| {
        let current = units::format_bytes(*current);
        match total {
            Some(total) => format!(" => => {name} {current} / {}", units::format_bytes(*total)),
            None => format!(" => => {name} {current}"),
        }
    });
    let skip = step.log_tail.len().saturating_sub(LOG_LINES);
    let log = step.log_tail.iter().skip(skip);
    let log = log.map(|(_, line)| format!(" => => # {}", line.replace('\t', "    ")));
    misses.chain(transfers).chain(log).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::build_state::tests::{output_event, plan_event, state};

    fn sample_build(now: Instant) -> BuildState {
        let mut build = BuildState::default();
        for event in [
            plan_event(),
            state(0, StepState::Running),
            state(0, StepState::Done),
            state(1, StepState::Cached),
            state(2, StepState::Running),
        ] {
            build.apply(&event, now);
        }
        for number in 1..=8 {
            build.apply(&output_event(2, &format!("line {number}\n")), now);
        }
        build
    }

    #[test]
    fn running_step_shows_log_tail() {
        let start = Instant::now();
        let mut build = sample_build(start);
        let now = start + Duration::from_millis(2100);
        let rendered = frame(&build, now - start, now, (24, 40), false);
        assert_eq!(
            rendered.join("\n"),
            "\
[+] Building 2.1s (2/3)
 => [internal] load build context  0.0s
 => CACHED [1/2] FROM busybox      0.0s
 => [2/2] RUN make all             2.1s
 => => # line 3
 => => # line 4
 => => # line 5
 => => # line 6
 => => # line 7
 => => # line 8"
        );
        build.apply(&state(2, StepState::Done), now);
        let rendered = frame(&build, now - start, now, (24, 40), true);
        assert_eq!(
            rendered.len(),
            4,
            "a finished step should hide its log: {rendered:?}"
        );
        assert!(rendered[3].starts_with("\u{1b}[32m"), "{rendered:?}");
    }

    #[test]
    fn frame_fits_the_terminal() {
        let now = Instant::now();
        for rows in 1..12 {
            let rendered = frame(&sample_build(now), Duration::ZERO, now, (rows, 20), false);
            assert!(rendered.len() < rows.max(3), "{rows}: {rendered:?}");
            assert!(rendered.iter().all(|line| line.chars().count() < 20));
        }
        let rendered = frame(&sample_build(now), Duration::ZERO, now, (9, 40), false);
        assert!(
            rendered[1].contains("RUN make"),
            "the oldest lines should be dropped first: {rendered:?}"
        );
    }
}
