//! A footer line with key bindings that stays below all other terminal output.
//!
//! Writers erase it with `suspend`, and it is redrawn afterwards. It is drawn on stderr and only after
//! [`show`], so it never ends up in a pipe.

use std::io::Write;

use parking_lot::{Mutex, MutexGuard};

use crate::terminal;

static FOOTER: Mutex<Option<String>> = Mutex::new(None);

/// Moves to the first column and erases the line (ECMA-48, EL).
const ERASE_LINE: &str = "\r\x1b[2K";

/// Sets or replaces the footer.
pub fn show(text: &str) {
    suspend().0.replace(text.to_owned());
}

/// Removes the footer.
pub fn hide() {
    suspend().0.take();
}

/// Keeps the footer erased until it is dropped.
pub struct SuspendGuard(MutexGuard<'static, Option<String>>);

/// Erases the footer until the guard is dropped.
pub(crate) fn suspend() -> SuspendGuard {
    let footer = FOOTER.lock();
    if footer.is_some() {
        write(ERASE_LINE);
    }
    SuspendGuard(footer)
}

impl Drop for SuspendGuard {
    fn drop(&mut self) {
        if let Some(text) = &*self.0 {
            let (_, columns) = terminal::stderr_size();
            // Leave the last column free, or the cursor would wrap to the next line.
            let truncated: String = text.chars().take(columns.saturating_sub(1)).collect();
            write(&truncated);
        }
    }
}

fn write(text: &str) {
    let mut err = std::io::stderr().lock();
    let _ = err.write_all(text.as_bytes()).and_then(|()| err.flush());
}
