//! On Windows the daemon runs in WSL 2, and this client has no local socket.

use std::path::{Path, PathBuf};

pub(super) const SETUP_INSTRUCTIONS: &str = "\
Containers need Linux. To run them on this PC, in WSL 2:

  wsl --install -d Debian

Then, in Debian, with `systemd=true` under `[boot]` in /etc/wsl.conf:

  curl -fsSLO URL/install.sh && sudo sh install.sh URL

URL is where you got this release. Run `orc` in Debian to use that daemon.
";

/// Nothing listens there. It only gives the default context an address.
pub(super) fn run_root() -> PathBuf {
    orc_base::dirs::RUN_ROOT.into()
}

pub(super) fn no_daemon(_: &Path) -> String {
    "no daemon is selected".into()
}
