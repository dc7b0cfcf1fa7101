//! How plans are executed and displayed.

use orc_terminal::color::Ansi;
use orc_terminal::progress::{EventOptions, Mode, Progress};

/// The settings that all operations on a project share.
#[derive(Debug, Clone, Copy)]
pub struct RunOptions {
    /// The type of progress output.
    pub progress: Mode,
    /// When output is colored.
    pub ansi: Ansi,
    /// Print plans instead of executing them.
    pub dry_run: bool,
    /// The maximum number of concurrent operations.
    pub parallel: usize,
    pub events: EventOptions,
}

impl RunOptions {
    /// Whether a dry run prints its steps to stdout. As `docker`, it has only the events of a real run.
    pub fn prints_steps(self) -> bool {
        self.dry_run && !self.events.as_docker
    }

    /// The progress display of a command, such as `up`.
    pub fn display(self, verb: &str) -> Progress {
        let mode = match self.progress {
            Mode::Json | Mode::Quiet => self.progress,
            _ if self.prints_steps() => Mode::Quiet,
            _ if self.dry_run => Mode::Plain,
            mode => mode,
        };
        Progress::new(mode, self.ansi, verb).with_options(self.events, self.dry_run)
    }
}

/// The error of a dry run that would attach to a process. `verb` is `run` or `exec`.
pub fn not_in_dry_run(verb: &str) -> orc_base::Error {
    orc_base::Error::invalid(format!(
        "interactive {verb} is not supported in dry-run mode"
    ))
}

/// The environment variables that are valid Unicode. Others cannot be used in a Compose file.
pub fn environment() -> std::collections::BTreeMap<String, String> {
    orc_base::os::env_vars().collect()
}
