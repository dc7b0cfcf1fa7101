//! Opens the dashboard in the user's browser without exposing its token to other users of this host.

#[cfg(target_os = "linux")]
mod linux;
#[cfg(target_os = "macos")]
mod macos;
#[cfg(windows)]
mod windows;

use std::process::Stdio;

use orc_base::os;
use orc_terminal::out;

#[cfg(target_os = "linux")]
use self::linux as system;
#[cfg(target_os = "macos")]
use self::macos as system;
#[cfg(windows)]
use self::windows as system;
pub(crate) use system::is_launch_peer_allowed;

/// Does nothing without a desktop, or under sudo, where the browser would run as root.
pub(crate) fn open(launch_url: impl FnOnce() -> String) {
    let under_sudo = std::env::var_os("SUDO_USER").is_some_and(|user| !user.is_empty());
    let Some(mut command) = (!under_sudo).then(|| system::command(launch_url)).flatten() else {
        return;
    };
    command.stdout(Stdio::null()).stderr(Stdio::null());
    if let Err(error) = os::new_process_group(&mut command).spawn() {
        out::warning(&format!(
            "cannot run {}: {error}; open the URL yourself",
            command.as_std().get_program().display()
        ));
    }
}
