//! Terminal modes and size.
//!
//! A mode change is always undone: when its guard is dropped, including during a panic, and by [`restore`],
//! which `out::exit` calls. The original settings are kept in a global for that purpose.

#[cfg(unix)]
mod unix;
#[cfg(windows)]
mod windows;

use std::io::{BufRead, IsTerminal, Read, Write};
use std::sync::atomic::{AtomicBool, Ordering};

use orc_base::{Context, Result};
use orc_host::stream::TerminalSize;
use parking_lot::Mutex;

#[cfg(unix)]
use self::unix as system;
#[cfg(windows)]
use self::windows as system;
use system::Settings;
pub use system::enable_escapes;

/// The longest input that [`read_password`] reads.
const MAX_LINE_BYTES: u64 = 64 << 10;

static SAVED_SETTINGS: Mutex<Option<Settings>> = Mutex::new(None);

/// Keeps stdin in raw mode until it is dropped.
pub struct RawMode(());

impl RawMode {
    /// Delivers every key immediately and without echo.
    pub fn enter() -> Result<Self> {
        change_mode(system::raw).context(|| "set the terminal to raw mode")?;
        Ok(Self(()))
    }
}

impl Drop for RawMode {
    fn drop(&mut self) {
        restore();
    }
}

/// Keeps stdin in cbreak mode until it is dropped: keys are delivered immediately and without echo, but still
/// generate signals.
pub struct CbreakMode(());

impl CbreakMode {
    pub fn enter() -> Result<Self> {
        change_mode(system::keys).context(|| "set the terminal to non-canonical mode")?;
        Ok(Self(()))
    }
}

impl Drop for CbreakMode {
    fn drop(&mut self) {
        restore();
    }
}

/// Prompts on stderr and reads a line with echo disabled.
pub fn read_password(prompt: &str) -> Result<String> {
    let mut err = std::io::stderr().lock();
    let _ = write!(err, "{prompt}").and_then(|()| err.flush());
    let mut line = String::new();
    let read = change_mode(system::hidden)
        .context(|| "disable terminal echo")
        .and_then(|()| {
            let mut limited = std::io::stdin().lock().take(MAX_LINE_BYTES);
            limited.read_line(&mut line).context(|| "read input")
        });
    restore();
    let _ = writeln!(err);
    read?;
    Ok(line.trim_end_matches(['\n', '\r']).to_owned())
}

/// Restores the original terminal settings, if they were changed.
pub fn restore() {
    if let Some(saved) = SAVED_SETTINGS.lock().take() {
        let _ = system::restore(&saved);
    }
}

fn change_mode(apply: fn(Settings) -> std::io::Result<()>) -> Result<()> {
    *SAVED_SETTINGS.lock() = Some(system::settings().context(|| "read terminal attributes")?);
    Ok(apply(system::settings()?)?)
}

static IS_UNATTENDED: AtomicBool = AtomicBool::new(false);

/// From now on, whatever needs a confirmation behaves as it does without a terminal.
pub fn stop_prompting() {
    IS_UNATTENDED.store(true, Ordering::Relaxed);
}

pub fn stdin_is_terminal() -> bool {
    !IS_UNATTENDED.load(Ordering::Relaxed) && std::io::stdin().is_terminal()
}

pub fn stdout_is_terminal() -> bool {
    std::io::stdout().is_terminal()
}

pub fn stderr_is_terminal() -> bool {
    std::io::stderr().is_terminal()
}

/// The size of the terminal on standard output, or else on standard input.
pub fn size() -> Option<TerminalSize> {
    system::size(&std::io::stdout()).or_else(|| system::size(&std::io::stdin()))
}

/// The rows and columns of the terminal on stderr, or 24 by 80 if unknown.
pub(crate) fn stderr_size() -> (usize, usize) {
    system::size(&std::io::stderr())
        .map_or((24, 80), |size| (size.rows.into(), size.columns.into()))
}
