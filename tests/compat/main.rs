//! Runs scenario files against orc and Docker, and compares the output with Docker's recorded output.
//!
//! Usage, from the repository root: `compat SETUP[,SETUP]|record FILE[:TITLE]...`. See `README.md`.

mod host;

use std::error::Error;
use std::fmt::Write as _;
use std::process::ExitCode;
use std::sync::Mutex;
use std::time::Instant;

use host::ScenarioRun;
use orc_transcript::{Format, Scenario};

type Result<T> = std::result::Result<T, Box<dyn Error>>;

/// Which client talks to which engine: both Docker's, Docker's and orc's, or both orc's.
const SETUPS: [&str; 3] = ["docker", "engine", "orc"];

/// The page with the table of deliberate differences.
const DIFFERENCES_PAGE: &str = "docs/reference/docker.md";

fn main() -> Result<ExitCode> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let Some((mode, files)) = arguments
        .split_first()
        .filter(|(_, files)| !files.is_empty())
    else {
        return Err("usage: compat SETUP[,SETUP]|record FILE[:TITLE]...".into());
    };
    if mode == "record" {
        files.iter().try_for_each(|file| record(file))?;
        return Ok(ExitCode::SUCCESS);
    }
    let setups = Vec::from_iter(mode.split(','));
    if let Some(unknown) = setups.iter().find(|setup| !SETUPS.contains(setup)) {
        return Err(format!("unknown setup {unknown:?}: use one of {SETUPS:?}").into());
    }
    let jobs = files
        .iter()
        .flat_map(|file| setups.iter().map(move |setup| (file, *setup)));
    let jobs = jobs.filter(|(file, setup)| *setup != "orc" || !file.contains("clients/"));
    let (jobs, failures) = (Mutex::new(jobs), Mutex::new(String::new()));
    let threads = std::env::var("RUST_TEST_THREADS").map_or(Ok(2), |text| text.parse())?;
    std::thread::scope(|scope| {
        for _ in 0..threads {
            scope.spawn(|| {
                while let Some((file, setup)) = jobs.lock().ok().and_then(|mut jobs| jobs.next()) {
                    let started = Instant::now();
                    let report =
                        compare(file, setup).unwrap_or_else(|error| format!("{file}: {error}\n"));
                    let result = if report.is_empty() { "ok" } else { "FAILED" };
                    println!(
                        "test {file} on {setup} ({}s) ... {result}",
                        started.elapsed().as_secs()
                    );
                    failures.lock().expect("lock poisoned").push_str(&report);
                }
            });
        }
    });
    let failures = failures.into_inner()?;
    if failures.is_empty() {
        return Ok(ExitCode::SUCCESS);
    }
    println!("\nfailures:\n{failures}test result: FAILED");
    Ok(ExitCode::FAILURE)
}

/// Reads `FILE[:TITLE]`: its path, its text, and the scenarios whose title contains `TITLE`.
fn load(selector: &str) -> Result<(&str, String, Vec<Scenario>)> {
    let (path, title) = selector.split_once(':').unwrap_or((selector, ""));
    let text = std::fs::read_to_string(path)?;
    let mut scenarios = orc_transcript::parse(&text, Format::Recorded)?;
    scenarios.retain(|scenario| scenario.title.contains(title));
    if scenarios.is_empty() {
        return Err(format!("no scenario matches {selector:?}").into());
    }
    Ok((path, text, scenarios))
}

fn record(selector: &str) -> Result<()> {
    let (path, text, scenarios) = load(selector)?;
    let run = ScenarioRun::new(path, &scenarios, "docker")?;
    let mut outputs = Vec::new();
    for (index, scenario) in scenarios.iter().enumerate() {
        for step in &scenario.steps {
            let outcome = run.outcome(index, step);
            if let Err(report) = outcome.check(&step.expected, step.format) {
                println!("{path}:{}\n$ {}\n{report}", step.line, step.command);
            }
            if outcome.finished {
                outputs.push((step, outcome.output));
            }
        }
    }
    Ok(std::fs::write(
        path,
        orc_transcript::record(&text, &outputs),
    )?)
}

/// Returns a report of the differences, which is empty if there are none.
fn compare(selector: &str, setup: &str) -> Result<String> {
    let (path, _, scenarios) = load(selector)?;
    let manual = std::fs::read_to_string(DIFFERENCES_PAGE)?;
    let run = ScenarioRun::new(path, &scenarios, setup)?;
    let mut report = String::new();
    for (index, Scenario { title, steps }) in scenarios.iter().enumerate() {
        for step in steps {
            let location = format!("{path}:{} ({title}) on {setup}", step.line);
            for topic in step.differences.iter().map(|difference| &difference.topic) {
                if !manual.contains(&format!("\n| {topic} |")) {
                    writeln!(
                        report,
                        "{location}: {DIFFERENCES_PAGE} does not list the difference {topic:?}"
                    )?;
                }
            }
            let outcome = run.outcome(index, step);
            if let Err(problem) = outcome.check(step.expected_on(setup), step.format) {
                writeln!(report, "{location}\n$ {}\n{problem}", step.command)?;
            }
            if !outcome.finished {
                writeln!(report, "engine log:\n{}", run.engine_log())?;
                break;
            }
        }
    }
    Ok(report)
}
