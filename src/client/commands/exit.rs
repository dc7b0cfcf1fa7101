//! The result of a command: an exit code, and at most one error to print.

use std::future::Future;

use orc_base::os::{SignalKind, signal};
use orc_base::{Context, Error};

#[derive(Debug)]
pub struct Failure {
    pub code: u8,
    /// `None` if the error has already been printed.
    pub error: Option<Error>,
}

/// The result of a command. `Ok` holds the exit code, which may be that of a container.
pub type Outcome = std::result::Result<u8, Failure>;

pub const OK: u8 = 0;
/// Docker's exit code for a `run` error that is not the container's own.
pub const DAEMON_ERROR: u8 = 125;
/// The command of `run` or `exec` cannot be executed.
pub const NOT_EXECUTABLE: u8 = 126;
/// The command of `run` or `exec` was not found.
pub const COMMAND_NOT_FOUND: u8 = 127;
/// The shell's exit code for SIGINT.
pub const INTERRUPTED: u8 = 130;

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        Self {
            code: 1,
            error: Some(error),
        }
    }
}

impl Failure {
    /// A failure whose error has already been printed.
    pub fn silent(code: u8) -> Self {
        Self { code, error: None }
    }
}

/// Attaches an exit code to an error.
pub trait OrExit<T> {
    fn or_exit(self, code: u8) -> std::result::Result<T, Failure>;
}

impl<T> OrExit<T> for orc_base::Result<T> {
    fn or_exit(self, code: u8) -> std::result::Result<T, Failure> {
        self.map_err(|error| Failure {
            code,
            error: Some(error),
        })
    }
}

/// Fails with [`INTERRUPTED`] if SIGINT or SIGTERM arrives before `future` completes, as Docker Compose does.
/// Not for commands that handle signals themselves.
pub async fn or_interrupted(future: impl Future<Output = Outcome>) -> Outcome {
    let listen = |kind| signal(kind).context(|| "install signal handlers");
    let mut interrupt = listen(SignalKind::interrupt())?;
    let mut terminate = listen(SignalKind::terminate())?;
    tokio::select! {
        outcome = future => outcome,
        _ = interrupt.recv() => Err(Failure::silent(INTERRUPTED)),
        _ = terminate.recv() => Err(Failure::silent(INTERRUPTED)),
    }
}

/// Converts a container's exit code to a process exit code, 0 to 255.
pub fn exit_code(code: i32) -> u8 {
    u8::try_from(code).unwrap_or(DAEMON_ERROR)
}
