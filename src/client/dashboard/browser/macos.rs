//! Opens the browser on macOS. All users can read a command line, so the URL is passed through a pipe and
//! then an Apple event.

use std::io::Write;
use std::net::SocketAddr;

use tokio::process::Command;

pub(super) fn command(url: impl FnOnce() -> String) -> Option<Command> {
    let (reader, mut writer) = std::io::pipe().ok()?;
    writeln!(writer, "open location \"{}\"", url()).ok()?;
    let mut command = Command::new("/usr/bin/osascript");
    command.stdin(reader);
    Some(command)
}

/// No check is needed, because only the browser knows the URL.
pub(crate) fn is_launch_peer_allowed(_: SocketAddr, _: SocketAddr) -> bool {
    true
}
