//! Terminal modes on Unix, through termios(3).

use std::io::{self, stdin};
use std::os::fd::AsFd;

use orc_host::stream::TerminalSize;
pub(super) use rustix::termios::Termios as Settings;
use rustix::termios::{LocalModes, OptionalActions, tcgetattr, tcgetwinsize, tcsetattr};

/// A no-op: Unix terminals always interpret escape sequences.
pub fn enable_escapes() {}

pub(super) fn settings() -> io::Result<Settings> {
    Ok(tcgetattr(stdin())?)
}

pub(super) fn raw(mut settings: Settings) -> io::Result<()> {
    settings.make_raw();
    Ok(tcsetattr(stdin(), OptionalActions::Now, &settings)?)
}

pub(super) fn keys(mut settings: Settings) -> io::Result<()> {
    settings
        .local_modes
        .remove(LocalModes::ECHO | LocalModes::ICANON);
    Ok(tcsetattr(stdin(), OptionalActions::Now, &settings)?)
}

pub(super) fn hidden(mut settings: Settings) -> io::Result<()> {
    settings.local_modes.remove(LocalModes::ECHO);
    Ok(tcsetattr(stdin(), OptionalActions::Flush, &settings)?)
}

pub(super) fn restore(settings: &Settings) -> io::Result<()> {
    Ok(tcsetattr(stdin(), OptionalActions::Drain, settings)?)
}

pub(super) fn size(stream: &impl AsFd) -> Option<TerminalSize> {
    let size = tcgetwinsize(stream).ok()?;
    (size.ws_row > 0 && size.ws_col > 0).then_some(TerminalSize {
        rows: size.ws_row,
        columns: size.ws_col,
    })
}
