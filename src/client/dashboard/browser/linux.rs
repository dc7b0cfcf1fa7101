//! Opens the browser on Linux. All users can read its command line, so the owner of the launch connection is
//! checked.

use std::net::SocketAddr;
use std::process::Stdio;

use orc_base::{os, sockets};
use tokio::process::Command;

pub(super) fn command(url: impl FnOnce() -> String) -> Option<Command> {
    let variable = |name| std::env::var_os(name).filter(|value| !value.is_empty());
    let has_desktop = variable("DISPLAY")
        .or(variable("WAYLAND_DISPLAY"))
        .is_some();
    let mut command = Command::new(variable("BROWSER").or(has_desktop.then(|| "xdg-open".into()))?);
    command.arg(url()).stdin(Stdio::null());
    Some(command)
}

pub(crate) fn is_launch_peer_allowed(peer: SocketAddr, server: SocketAddr) -> bool {
    let read = |file| std::fs::read_to_string(format!("/proc/self/net/{file}")).unwrap_or_default();
    let table = read("tcp") + &read("tcp6");
    let uid = os::effective_ids().0;
    // A socket that its process has closed is listed as root's, but is no longer established.
    sockets::parse(&table)
        .any(|row| (row.local, row.remote, row.state, row.uid) == (peer, server, "01", uid))
}
