//! The client-only build for Linux uses the daemon of the full package.

use std::path::{Path, PathBuf};

pub(super) const SETUP_INSTRUCTIONS: &str = "\
This binary is only the client. To run containers on this host, install the full package and run:

  sudo orc system install
";

pub(super) fn run_root() -> PathBuf {
    orc_base::dirs::RUN_ROOT.into()
}

pub(super) fn no_daemon(socket: &Path) -> String {
    format!("no daemon is listening on {}", socket.display())
}
