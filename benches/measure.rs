//! Helpers shared by the benchmarks: medians and report output.

use std::time::Duration;

/// Runs the part named by the second command-line argument, or all parts.
pub(crate) fn run_parts(parts: &[(&str, fn())]) {
    let Some(only) = std::env::args().nth(2) else {
        return parts.iter().for_each(|(_, part)| part());
    };
    let Some((_, part)) = parts.iter().find(|(name, _)| *name == only) else {
        let names: Vec<_> = parts.iter().map(|(name, _)| *name).collect();
        eprintln!("unknown part {only:?}: use one of {}", names.join(", "));
        std::process::exit(2);
    };
    part();
}

pub(crate) fn block_on<T>(future: impl Future<Output = T>) -> T {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build();
    runtime.expect("build the runtime").block_on(future)
}

/// With an even count, returns the slower of the two middle values.
pub(crate) fn median(times: &[Duration]) -> Duration {
    let mut times = times.to_vec();
    times.sort();
    times[times.len() / 2]
}

/// Reports the median of `times` in milliseconds.
pub(crate) fn report_time(title: &str, times: &[Duration], target: &str) {
    let longest = times.iter().max().copied().unwrap_or_default();
    let details = format!(
        "median of {}; at most {:.1} ms",
        times.len(),
        millis(longest)
    );
    report_metric(title, millis(median(times)), "ms", target, &details);
}

/// Reports the ratio of two medians.
pub(crate) fn report_ratio(title: &str, times: &[Duration], baseline: &[Duration], target: &str) {
    let [time, baseline] = [times, baseline].map(|times| millis(median(times)));
    let details = format!("{time:.1} ms / {baseline:.1} ms");
    report_metric(title, time / baseline, "x", target, &details);
}

pub(crate) fn millis(time: Duration) -> f64 {
    time.as_secs_f64() * 1e3
}

/// Prints a line for `report.sh`. `target` is `<= NUMBER`, `>= NUMBER` or empty.
pub(crate) fn report_metric(title: &str, value: f64, unit: &str, target: &str, details: &str) {
    let scale = if value < 10.0 {
        100.0
    } else if value < 100.0 {
        10.0
    } else {
        1.0
    };
    let value = (value * scale).round() / scale;
    println!("figure | {title} | {value} | {unit} | {target} | {details}");
}

/// The proportional set size of a process.
pub(crate) fn pss_mib(pid: &str) -> f64 {
    let text =
        std::fs::read_to_string(format!("/proc/{pid}/smaps_rollup")).expect("read smaps_rollup");
    let kib = text
        .split_whitespace()
        .skip_while(|word| *word != "Pss:")
        .nth(1);
    kib.expect("smaps_rollup has a Pss line")
        .parse::<f64>()
        .expect("parse nanoseconds")
        / 1024.0
}
