//! Opens the dashboard in the user's browser.

use std::process::Stdio;

use orc_ui::out;
use tokio::process::Command;

use crate::guard::Guard;

/// Does nothing without a desktop, or under sudo, where the browser would run as root.
pub(crate) fn open(guard: &Guard) {
    let variable = |name| std::env::var_os(name).filter(|value| !value.is_empty());
    let has_desktop = variable("DISPLAY")
        .or(variable("WAYLAND_DISPLAY"))
        .is_some();
    let program = variable("BROWSER").or(has_desktop.then(|| "xdg-open".into()));
    let Some(program) = program.filter(|_| variable("SUDO_USER").is_none()) else {
        return;
    };
    let started = Command::new(&program)
        .arg(guard.launch_url())
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        // Ctrl+C must not reach the browser.
        .process_group(0)
        .spawn();
    if let Err(error) = started {
        out::warning(&format!(
            "cannot run {}: {error}; open the URL yourself",
            program.display()
        ));
    }
}
