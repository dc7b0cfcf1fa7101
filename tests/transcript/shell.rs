//! Runs steps one at a time in one bash, so that variables and background jobs persist.

use std::io::{BufRead, BufReader, Write};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{Receiver, channel};
use std::time::Duration;

use crate::journal::Journal;
use crate::parse::{Format, Step, steps};

const STEP_TIMEOUT: Duration = Duration::from_secs(120);

/// Runs transcripts in [`Format::Terminal`] in one [`Shell`]. Panics at the first step that fails.
#[track_caller]
pub fn replay(shell: &mut Command, directory: impl AsRef<Path>, transcripts: &[String]) {
    let mut shell = Shell::new(shell, directory.as_ref());
    for text in transcripts {
        shell.replay(text);
    }
}

pub struct Shell {
    bash: Child,
    finished: Receiver<()>,
    journal: Journal,
    steps_run: usize,
}

impl Shell {
    /// Runs `shell`, which must start a bash that can write to `directory`.
    pub fn new(shell: &mut Command, directory: &Path) -> Self {
        static SHELLS: AtomicUsize = AtomicUsize::new(0);
        std::fs::create_dir_all(directory).expect("create the directory");
        let started = shell
            .current_dir(directory)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::inherit())
            .spawn();
        let mut bash = started.expect("spawn the shell");
        let output = BufReader::new(bash.stdout.take().expect("stdout is piped"));
        let (sender, finished) = channel();
        std::thread::spawn(move || {
            let mut lines = output.lines().map_while(Result::ok);
            lines.all(|_| sender.send(()).is_ok())
        });
        let mut shell = Self {
            bash,
            finished,
            journal: Journal::new(directory, SHELLS.fetch_add(1, Ordering::Relaxed)),
            steps_run: 0,
        };
        shell.send(&shell.journal.prelude());
        shell
    }

    /// Runs a transcript in [`Format::Terminal`]. Panics at the first step that fails.
    #[track_caller]
    pub fn replay(&mut self, text: &str) {
        self.run(&steps(text, Format::Terminal));
    }

    /// Panics at the first step that fails.
    #[track_caller]
    pub fn run(&mut self, steps: &[Step]) {
        for step in steps {
            self.steps_run += 1;
            self.send(&(self.journal.script(self.steps_run, step) + "echo\n"));
            // After a timeout or the shell's exit, the journal shows that the step did not finish.
            let _ = self.finished.recv_timeout(STEP_TIMEOUT);
            let outcome = self.journal.outcome(self.steps_run);
            if let Err(report) = outcome.check(&step.expected, step.format) {
                panic!("line {}: $ {}\n{report}", step.line, step.command);
            }
        }
    }

    fn send(&mut self, code: &str) {
        let stdin = self.bash.stdin.as_mut().expect("stdin is piped");
        let written = stdin.write_all(code.as_bytes());
        written.expect("write to the shell");
    }
}

impl Drop for Shell {
    fn drop(&mut self) {
        let _ = self.bash.kill();
        let _ = self.bash.wait();
    }
}
