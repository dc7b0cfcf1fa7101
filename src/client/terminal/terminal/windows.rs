//! Terminal modes on Windows, through the console API.

use std::io::{self, stderr, stdin, stdout};
use std::os::windows::io::AsRawHandle;

use orc_host::stream::TerminalSize;
pub(super) use windows_sys::Win32::System::Console::CONSOLE_MODE as Settings;
use windows_sys::Win32::System::Console::{
    CONSOLE_SCREEN_BUFFER_INFO, ENABLE_ECHO_INPUT, ENABLE_LINE_INPUT, ENABLE_PROCESSED_INPUT,
    ENABLE_VIRTUAL_TERMINAL_INPUT, ENABLE_VIRTUAL_TERMINAL_PROCESSING, GetConsoleMode,
    GetConsoleScreenBufferInfo, SetConsoleMode,
};

fn mode(stream: &impl AsRawHandle) -> io::Result<Settings> {
    let mut mode = 0;
    // SAFETY: the handle is open, and `mode` is writable.
    let done = unsafe { GetConsoleMode(stream.as_raw_handle(), &raw mut mode) };
    (done != 0)
        .then_some(mode)
        .ok_or_else(io::Error::last_os_error)
}

fn set_mode(stream: &impl AsRawHandle, mode: Settings) -> io::Result<()> {
    // SAFETY: the handle is open.
    let done = unsafe { SetConsoleMode(stream.as_raw_handle(), mode) };
    (done != 0)
        .then_some(())
        .ok_or_else(io::Error::last_os_error)
}

/// Makes the console interpret escape sequences. Errors are ignored, because a redirected stream has no
/// console mode.
pub fn enable_escapes() {
    fn enable(stream: &impl AsRawHandle) -> io::Result<()> {
        set_mode(stream, mode(stream)? | ENABLE_VIRTUAL_TERMINAL_PROCESSING)
    }
    let _ = (enable(&stdout()), enable(&stderr()));
}

pub(super) fn settings() -> io::Result<Settings> {
    mode(&stdin())
}

pub(super) fn raw(settings: Settings) -> io::Result<()> {
    keys(settings & !ENABLE_PROCESSED_INPUT | ENABLE_VIRTUAL_TERMINAL_INPUT)
}

pub(super) fn keys(settings: Settings) -> io::Result<()> {
    hidden(settings & !ENABLE_LINE_INPUT)
}

pub(super) fn hidden(settings: Settings) -> io::Result<()> {
    set_mode(&stdin(), settings & !ENABLE_ECHO_INPUT)
}

pub(super) fn restore(settings: &Settings) -> io::Result<()> {
    set_mode(&stdin(), *settings)
}

pub(super) fn size(stream: &impl AsRawHandle) -> Option<TerminalSize> {
    let mut info = CONSOLE_SCREEN_BUFFER_INFO::default();
    // SAFETY: the handle is open, and `info` is writable.
    let done = unsafe { GetConsoleScreenBufferInfo(stream.as_raw_handle(), &raw mut info) };
    let window = (done != 0).then_some(info.srWindow)?;
    Some(TerminalSize {
        rows: (window.Bottom - window.Top + 1).try_into().ok()?,
        columns: (window.Right - window.Left + 1).try_into().ok()?,
    })
}
