//! Renders one frame of live progress: a header, a line per operation, and a line per image layer.
//!
//! Rendering performs no I/O, and the result always fits the terminal.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use orc_base::units;
use orc_compose::converge::{OperationEvent, Phase};
use orc_host::image;

use crate::build_state::{BuildState, Step};
use crate::color::{Color, GREEN, RED, YELLOW};
use crate::{escape, hints};

pub(crate) struct Style {
    /// The verb in the header, such as `up`.
    pub(crate) header: String,
    pub(crate) colored: bool,
}

/// The progress line of one operation.
#[derive(Debug)]
pub(crate) struct Line {
    subject: String,
    text: String,
    result: Option<(Outcome, Duration)>,
    started: Instant,
    layers: BTreeMap<String, Layer>,
    build: BuildState,
}

/// A layer's progress, with the time and byte count from which its rate is measured.
#[derive(Debug)]
struct Layer {
    progress: image::Progress,
    rate_baseline: Option<(Instant, u64)>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Outcome {
    Succeeded,
    Failed,
}

const SPINNER: [char; 10] = ['⠋', '⠙', '⠹', '⠸', '⠼', '⠴', '⠦', '⠧', '⠇', '⠏'];
const SPINNER_FRAME_MS: u128 = 100;
/// The transfer rate is too noisy to show before this time.
const MIN_RATE_SECONDS: f64 = 0.5;
/// In characters.
const BAR_WIDTH: u64 = 20;
/// A longer status of a running operation gets its own line, so that 80 columns do not cut it off.
const MAX_INLINE_STATUS: usize = 32;

impl Line {
    pub(crate) fn new(subject: &str, start: Instant) -> Self {
        Self {
            subject: escape::line(subject).into_owned(),
            text: String::new(),
            result: None,
            started: start,
            layers: BTreeMap::new(),
            build: BuildState::default(),
        }
    }

    /// Whether this is an operation on `subject` that succeeded.
    pub(crate) fn has_succeeded_for(&self, subject: &str) -> bool {
        matches!(self.result, Some((Outcome::Succeeded, _))) && self.subject == subject
    }

    pub(crate) fn apply(&mut self, event: OperationEvent, now: Instant) {
        let elapsed = now.duration_since(self.started);
        let text = escape::line(&event.text).into_owned();
        match event.phase {
            Phase::Started => self.text = text,
            Phase::Waiting(reason) => {
                self.text = escape::line(&hints::complete(&reason)).into_owned();
            }
            Phase::Warning(_) | Phase::Output { .. } => {}
            Phase::Done => {
                self.text = text;
                self.result = Some((Outcome::Succeeded, elapsed));
            }
            Phase::Failed(_) => {
                self.text = "Error".into();
                self.result = Some((Outcome::Failed, elapsed));
            }
            Phase::Build(build_event) => drop(self.build.apply(&build_event, now)),
            Phase::Progress(progress) => match progress.layer.clone() {
                Some(layer) => self.update_layer(layer, progress, now),
                None => self.text = escape::line(&progress.status).into_owned(),
            },
        }
    }

    fn update_layer(&mut self, name: String, progress: image::Progress, now: Instant) {
        let previous = self.layers.remove(&name);
        // Restart the rate measurement when the status changes, such as from downloading to extracting.
        let same_status = previous.filter(|previous| previous.progress.status == progress.status);
        let baseline = same_status.and_then(|previous| previous.rate_baseline);
        let baseline = baseline.or_else(|| progress.bytes.map(|(done, _)| (now, done)));
        self.layers.insert(
            name,
            Layer {
                progress,
                rate_baseline: baseline,
            },
        );
    }

    fn render(&self, style: &Style, width: usize, now: Instant) -> Vec<(String, Option<Color>)> {
        let elapsed = self
            .result
            .map_or_else(|| now.duration_since(self.started), |(_, elapsed)| elapsed);
        let (symbol, color) = match self.result {
            Some((Outcome::Succeeded, _)) => ('✔', Some(GREEN)),
            Some((Outcome::Failed, _)) => ('✘', Some(RED)),
            None => (
                SPINNER[(elapsed.as_millis() / SPINNER_FRAME_MS) as usize % SPINNER.len()],
                Some(YELLOW),
            ),
        };
        let is_long = self.result.is_none() && self.text.chars().count() > MAX_INLINE_STATUS;
        let head = format!(
            " {symbol} {:width$}  {:<12} {:>5.1}s",
            self.subject,
            if is_long { "Waiting" } else { &self.text },
            elapsed.as_secs_f64()
        );
        let color = color.filter(|_| style.colored);
        let mut lines = vec![(head, color)];
        lines.extend(is_long.then(|| (format!("   {}", self.text), None)));
        if self.result.is_none() {
            lines.extend(self.layers.values().map(|layer| (layer.render(now), None)));
        }
        lines.extend(self.build_lines(now).map(|line| (line, None)));
        lines
    }
}

impl Line {
    /// The build steps that explain a cache miss, and the running ones, each with its last output line.
    fn build_lines(&self, now: Instant) -> impl Iterator<Item = String> {
        let is_running = move |step: &Step| self.result.is_none() && step.is_running();
        let steps = self.build.steps.iter();
        let shown = steps.filter(move |step| is_running(step) || !step.misses.is_empty());
        shown.flat_map(move |step| {
            let elapsed = step.elapsed(now).as_secs_f64();
            let last = step
                .log_tail
                .back()
                .filter(|_| is_running(step))
                .map(|(_, line)| format!("     # {line}"));
            let misses = step.misses.iter().map(|line| format!("     {line}"));
            std::iter::once(format!("   {}  {elapsed:.1}s", step.name))
                .chain(misses)
                .chain(last)
        })
    }
}

impl Layer {
    fn render(&self, now: Instant) -> String {
        let progress = &self.progress;
        let rate = self
            .rate_baseline
            .zip(progress.bytes)
            .and_then(|(baseline, bytes)| {
                let (since, before) = baseline;
                let seconds = now.duration_since(since).as_secs_f64();
                let transferred = bytes.0.checked_sub(before)?;
                (seconds >= MIN_RATE_SECONDS && transferred > 0)
                    .then(|| (transferred as f64 / seconds) as u64)
            });
        format_layer(progress, rate)
    }
}

fn format_layer(progress: &image::Progress, rate: Option<u64>) -> String {
    let name = escape::line(progress.layer.as_deref().unwrap_or_default()).into_owned();
    let status = escape::line(&progress.status).into_owned();
    match progress.bytes {
        Some((done, total)) if total > 0 && done < total => {
            let filled = (done * BAR_WIDTH / total).min(BAR_WIDTH) as usize;
            let bar = format!(
                "{}{}",
                "=".repeat(filled),
                " ".repeat(BAR_WIDTH as usize - filled)
            );
            let (done, total) = (units::format_bytes(done), units::format_bytes(total));
            let rate = rate.map(|rate| format!(" {}/s", units::format_bytes(rate)));
            format!(
                "   {name}  {status:<14} [{bar}] {done}/{total}{}",
                rate.unwrap_or_default()
            )
        }
        _ => format!("   {name}  {status}"),
    }
}

/// Renders the frame to fit `rows` and `columns`.
pub(crate) fn frame<'a>(
    style: &Style,
    lines: impl Iterator<Item = &'a Line>,
    now: Instant,
    rows: usize,
    columns: usize,
) -> Vec<String> {
    let lines: Vec<&Line> = lines.collect();
    let done = lines.iter().filter(|line| line.result.is_some()).count();
    let width = lines
        .iter()
        .map(|line| line.subject.chars().count())
        .max()
        .unwrap_or(0);
    let mut rendered = vec![(format!("[+] {} {done}/{}", style.header, lines.len()), None)];
    // If not everything fits, running operations take priority over finished ones.
    let mut body: Vec<Vec<(String, Option<Color>)>> = lines
        .iter()
        .map(|line| line.render(style, width, now))
        .collect();
    let max_lines = rows.saturating_sub(2).max(1);
    if body.iter().map(Vec::len).sum::<usize>() > max_lines {
        let mut ordered: Vec<(bool, Vec<_>)> = lines
            .iter()
            .map(|line| line.result.is_some())
            .zip(body)
            .collect();
        ordered.sort_by_key(|(ended, _)| *ended);
        body = ordered.into_iter().map(|(_, lines)| lines).collect();
    }
    let body: Vec<_> = body.into_iter().flatten().collect();
    let hidden = match body.len() > max_lines {
        true => body.len() - (max_lines - 1),
        false => 0,
    };
    rendered.extend(body.into_iter().take(max_lines - usize::from(hidden > 0)));
    if hidden > 0 {
        rendered.push((format!("   … {hidden} more"), None));
    }
    let fit_and_paint = |(line, color): (String, Option<Color>)| {
        let truncated: String = line.chars().take(columns.saturating_sub(1)).collect();
        color.map_or(truncated.clone(), |color| color.paint(&truncated, true))
    };
    rendered.into_iter().map(fit_and_paint).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn event(id: usize, text: &str, phase: Phase) -> OperationEvent {
        OperationEvent {
            id,
            subject: format!("Container demo-web-{id}"),
            text: text.into(),
            phase,
        }
    }

    fn lines(count: usize) -> (Instant, Vec<Line>) {
        let start = Instant::now();
        let lines = (1..=count).map(|id| {
            let mut line = Line::new(&format!("Container demo-web-{id}"), start);
            line.apply(event(id, "Starting", Phase::Started), start);
            line
        });
        (start, lines.collect())
    }

    fn style() -> Style {
        Style {
            header: "up".into(),
            colored: false,
        }
    }

    #[test]
    fn a_long_status_gets_its_own_line() {
        let (start, mut lines) = lines(1);
        let reason = "web: not healthy yet (probe 2 of 40: connection refused)";
        lines[0].apply(event(1, "Waiting", Phase::Waiting(reason.into())), start);
        assert_eq!(lines[0].render(&style(), 20, start)[1].0.trim(), reason);
    }

    #[test]
    fn one_line_per_operation() {
        let (start, mut lines) = lines(2);
        lines[0].apply(
            event(1, "Started", Phase::Done),
            start + Duration::from_millis(1500),
        );
        let later = start + Duration::from_secs(2);
        assert_eq!(
            frame(&style(), lines.iter(), later, 24, 80),
            [
                "[+] up 1/2",
                " ✔ Container demo-web-1  Started        1.5s",
                " ⠋ Container demo-web-2  Starting       2.0s",
            ]
        );
    }

    #[test]
    fn frame_fits_the_terminal() {
        let (start, lines) = lines(50);
        let rendered = frame(&style(), lines.iter(), start, 10, 20);
        assert_eq!(rendered.len(), 9);
        assert_eq!(rendered[8], "   … 43 more");
        assert!(rendered.iter().all(|line| line.chars().count() < 20));
    }

    #[test]
    fn shows_layer_progress_and_rate() {
        let (start, mut lines) = lines(1);
        let progress = image::Progress {
            layer: Some("0123456789ab".into()),
            status: "Downloading".into(),
            bytes: Some((512_000, 1_024_000)),
            image: None,
        };
        lines[0].apply(event(1, "", Phase::Progress(progress)), start);
        let rendered = frame(&style(), lines.iter(), start, 24, 80);
        assert_eq!(
            rendered[2],
            "   0123456789ab  Downloading    [==========          ] 512kB/1.02MB"
        );
        let more = image::Progress {
            layer: Some("0123456789ab".into()),
            status: "Downloading".into(),
            bytes: Some((912_000, 1_024_000)),
            image: None,
        };
        let later = start + Duration::from_secs(2);
        lines[0].apply(event(1, "", Phase::Progress(more)), later);
        let rendered = frame(&style(), lines.iter(), later, 24, 80);
        assert_eq!(
            rendered[2],
            "   0123456789ab  Downloading    [=================   ] 912kB/1.02MB 200kB/s"
        );
    }
}
