//! Keyboard shortcuts of an attached `up` in a terminal.
//!
//! `d` detaches, `w` toggles watch mode, and Enter prints a blank line. Ctrl-C still raises SIGINT. Docker's
//! GUI shortcuts, `v` and `o`, print the equivalent command.

use orc_base::Result;
use orc_terminal::terminal::{self, CbreakMode};
use orc_terminal::{footer, out};
use tokio::io::{AsyncReadExt, Stdin};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Key {
    /// Exit and leave the containers running.
    Detach,
    /// Toggle watch mode.
    Watch,
    /// Print a blank line.
    Enter,
}

/// Reads keys and shows the footer until it is dropped.
pub(crate) struct Menu {
    stdin: Stdin,
    is_closed: bool,
    _cbreak: CbreakMode,
}

impl Menu {
    /// Returns `None` unless `enabled` is set and both stdin and stderr are terminals.
    pub(crate) fn open(enabled: bool) -> Result<Option<Self>> {
        if !enabled || !terminal::stdin_is_terminal() || !terminal::stderr_is_terminal() {
            return Ok(None);
        }
        Ok(Some(Self {
            _cbreak: CbreakMode::enter()?,
            stdin: tokio::io::stdin(),
            is_closed: false,
        }))
    }

    /// Shows the shortcuts in the footer.
    pub(crate) fn show(&self, watching: bool) {
        footer::show(match watching {
            true => "w Disable Watch   d Detach",
            false => "w Enable Watch   d Detach",
        });
    }

    /// Waits for the next shortcut. Never completes once stdin is closed.
    async fn read_key(&mut self) -> Key {
        while !self.is_closed {
            match self.stdin.read_u8().await {
                Ok(byte) => {
                    if let Some(text) = gui_hint(byte) {
                        out::note(text);
                    }
                    if let Some(key) = parse_key(byte) {
                        return key;
                    }
                }
                Err(_) => self.is_closed = true,
            }
        }
        std::future::pending().await
    }
}

impl Drop for Menu {
    fn drop(&mut self) {
        footer::hide();
    }
}

/// Never completes if there is no menu.
pub(crate) async fn next(menu: &mut Option<Menu>) -> Key {
    match menu {
        Some(menu) => menu.read_key().await,
        None => std::future::pending().await,
    }
}

pub(crate) fn print_blank_line() {
    out::note("");
}

/// The hint for a key that opens a GUI in docker compose.
fn gui_hint(byte: u8) -> Option<&'static str> {
    match byte {
        b'v' | b'V' => Some(
            "orc has no GUI: use `orc compose graph` for a graph of this project, or `orc compose ps` to list its containers",
        ),
        b'o' | b'O' => {
            Some("orc has no GUI: use `orc compose config` to view this project's configuration")
        }
        _ => None,
    }
}

fn parse_key(byte: u8) -> Option<Key> {
    match byte {
        b'd' | b'D' => Some(Key::Detach),
        b'w' | b'W' => Some(Key::Watch),
        b'\n' | b'\r' => Some(Key::Enter),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_shortcuts() {
        assert_eq!(parse_key(b'd'), Some(Key::Detach));
        assert_eq!(parse_key(b'w'), Some(Key::Watch));
        assert_eq!(parse_key(b'\n'), Some(Key::Enter));
        assert_eq!(parse_key(b'x'), None);
        for byte in *b"vo" {
            assert_eq!(parse_key(byte), None);
            assert!(gui_hint(byte).is_some_and(|text| text.contains("orc compose")));
        }
        assert_eq!(gui_hint(b'd'), None);
    }

    #[test]
    fn disabled_menu_does_not_open() {
        assert!(Menu::open(false).unwrap().is_none());
    }
}
