//! Opens the browser on Windows, where only administrators can read the command lines of other users.

use std::net::SocketAddr;
use std::process::Stdio;

use tokio::process::Command;

pub(super) fn command(url: impl FnOnce() -> String) -> Option<Command> {
    let mut command = Command::new("rundll32");
    command
        .args(["url.dll,FileProtocolHandler", &url()])
        .stdin(Stdio::null());
    Some(command)
}

/// No check is needed, because only the browser knows the URL.
pub(crate) fn is_launch_peer_allowed(_: SocketAddr, _: SocketAddr) -> bool {
    true
}
