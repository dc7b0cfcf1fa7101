//! Runs scenarios on a throwaway host, through `host.sh`, and collects what each command printed.

use std::fs;
use std::io::{self, Error};
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicUsize, Ordering};

use orc_transcript::{Journal, Outcome, Scenario, Step};

/// What scenarios find in `/run/compat`.
const HELPERS: [(&str, &str); 5] = [
    (".", "lib.sh"),
    ("generate", "files.py"),
    ("observe", "observe.sh"),
    ("observe", "probe.sh"),
    ("observe", "upstream.py"),
];

/// The files of one run. Dropping it removes them.
pub(crate) struct ScenarioRun(PathBuf);

impl ScenarioRun {
    /// Runs the scenarios of the file `path` one after another on a new engine.
    pub(crate) fn new(path: &str, scenarios: &[Scenario], setup: &str) -> io::Result<Self> {
        static RUNS: AtomicUsize = AtomicUsize::new(0);
        let number = RUNS.fetch_add(1, Ordering::Relaxed);
        let run =
            Self(std::env::temp_dir().join(format!("orc-compat-{}-{number}", std::process::id())));
        fs::create_dir(&run.0)?;
        let orc = std::env::var_os("ORC").map_or(
            std::env::current_exe()?.with_file_name("orc"),
            PathBuf::from,
        );
        symlink(fs::canonicalize(orc)?, run.0.join("orc"))?;
        symlink(fs::canonicalize("target/images")?, run.0.join("images"))?;
        for (directory, name) in HELPERS {
            fs::copy(format!("tests/compat/{directory}/{name}"), run.0.join(name))?;
        }
        for (index, scenario) in scenarios.iter().enumerate() {
            let journal = Journal::new(Path::new("/run/compat"), index);
            let mut script = journal.prelude();
            script.extend(
                scenario
                    .steps
                    .iter()
                    .map(|step| journal.script(step.line, step)),
            );
            fs::write(run.0.join(format!("{index:04}.scenario")), script)?;
        }
        let root = if setup == "orc" && !path.contains("automation/") {
            "/"
        } else {
            "target/compat/root"
        };
        // Not a pipe, which the host's background processes would keep open.
        let log = fs::File::create(run.0.join("host.log"))?;
        let status = Command::new("tests/compat/host.sh")
            .args([&fs::canonicalize(root)?, &run.0, Path::new(setup)])
            .stdin(Stdio::null())
            .stdout(log.try_clone()?)
            .stderr(log)
            .status()?;
        if !status.success() {
            let logs = ["host.log", "engine.log"].map(|name| tail(&run.0.join(name)));
            return Err(Error::other(format!(
                "the host failed ({status}):\n{}",
                logs.concat()
            )));
        }
        Ok(run)
    }

    /// `scenario` is the index of the step's scenario.
    pub(crate) fn outcome(&self, scenario: usize, step: &Step) -> Outcome {
        Journal::new(&self.0, scenario).outcome(step.line)
    }

    pub(crate) fn engine_log(&self) -> String {
        tail(&self.0.join("engine.log"))
    }
}

impl Drop for ScenarioRun {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.0);
    }
}

fn read(path: &Path) -> String {
    String::from_utf8_lossy(&fs::read(path).unwrap_or_default()).into_owned()
}

/// The last lines of a file, indented.
fn tail(path: &Path) -> String {
    let text = read(path);
    let skipped = text.lines().count().saturating_sub(12);
    text.lines()
        .skip(skipped)
        .map(|line| format!("    {line}\n"))
        .collect()
}
