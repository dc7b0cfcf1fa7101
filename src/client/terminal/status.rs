//! The stream for progress and status messages: stderr, or stdout if `COMPOSE_STATUS_STDOUT` is set. Docker
//! Compose offers this for tools that treat any output on stderr as a failure.

use std::io::Write;
use std::sync::OnceLock;

use crate::{out, terminal};

/// The rows and columns assumed if the terminal size is unknown.
const DEFAULT_SIZE: (usize, usize) = (24, 80);

/// Writes a line to the status stream.
pub fn line(text: &str) {
    match uses_stdout() {
        true => out::line(text),
        false => out::error_line(text),
    }
}

/// Writes raw text to the status stream and flushes it.
pub fn draw(text: &str) {
    if uses_stdout() {
        return out::bytes(text.as_bytes());
    }
    let mut err = std::io::stderr().lock();
    let _ = err.write_all(text.as_bytes()).and_then(|()| err.flush());
}

/// Whether the status stream is a terminal.
pub(crate) fn is_terminal() -> bool {
    match uses_stdout() {
        true => terminal::stdout_is_terminal(),
        false => terminal::stderr_is_terminal(),
    }
}

/// The rows and columns of the status stream's terminal.
pub fn size() -> (usize, usize) {
    match uses_stdout() {
        true => {
            terminal::size().map_or(DEFAULT_SIZE, |size| (size.rows.into(), size.columns.into()))
        }
        false => terminal::stderr_size(),
    }
}

static USE_STDOUT: OnceLock<bool> = OnceLock::new();

/// Selects the stream, unless the environment variable is set. Must be called before the first output.
pub fn set_use_stdout(use_stdout: bool) {
    if std::env::var_os("COMPOSE_STATUS_STDOUT").is_none() {
        let _ = USE_STDOUT.set(use_stdout);
    }
}

fn uses_stdout() -> bool {
    let from_env = || std::env::var("COMPOSE_STATUS_STDOUT");
    *USE_STDOUT.get_or_init(|| from_env().is_ok_and(|value| is_truthy(&value)))
}

/// Whether Docker Compose would parse `value` as true.
pub fn is_truthy(value: &str) -> bool {
    let value = value.trim().to_ascii_lowercase();
    matches!(value.as_str(), "1" | "t" | "true" | "y" | "yes" | "on")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_truthy_values() {
        assert!(["1", "true", " Yes", "ON"].into_iter().all(is_truthy));
        assert!(
            ["", "0", "false", "no", "2"]
                .into_iter()
                .all(|value| !is_truthy(value))
        );
    }
}
