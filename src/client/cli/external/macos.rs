//! On macOS the daemon runs in the Lima instance `orc`, which forwards its socket.

use std::path::{Path, PathBuf};

pub(super) const SETUP_INSTRUCTIONS: &str = "\
Containers need Linux. To run them on this Mac, in a Lima VM:

  brew install lima
  limactl start --name orc --param release=URL URL/orc.yaml

URL is where you got this release. If the VM exists, `limactl start orc` starts it.
";

pub(super) fn run_root() -> PathBuf {
    let lima = std::env::var_os("LIMA_HOME").filter(|path| !path.is_empty());
    let default = || {
        orc_base::os::home()
            .unwrap_or_else(|| "/".into())
            .join(".lima")
    };
    lima.map_or_else(default, PathBuf::from).join("orc/sock")
}

pub(super) fn no_daemon(socket: &Path) -> String {
    format!("no daemon is listening on {}", socket.display())
}
