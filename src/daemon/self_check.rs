//! Checks what the daemon depends on but does not use all the time: its data root, and the processes that it cannot
//! replace.

use std::path::Path;
use std::sync::Arc;

use futures_util::FutureExt as _;
use orc_alerts::NodeCheck;
use orc_base::dirs::Dirs;
use orc_base::task::blocking;
use orc_base::{Error, Result, bridge_net, fs, stall};
use orc_docker_api::health::{NOT_RESPONDING, NOT_WRITABLE};
use orc_membership::lock;
use tokio::sync::Mutex;

use crate::daemon::rootless::keeper;

pub(crate) fn check_writable(data_root: &Path) -> Result<()> {
    fs::check_writable(data_root).map_err(|error| {
        let text =
            format!("the data root cannot be written: {error}; see `sudo dmesg` for disk errors");
        Error::new(error.kind(), text)
    })
}

pub(super) fn node_check(dirs: &Dirs) -> NodeCheck {
    let dirs = Arc::new(Mutex::new(dirs.clone()));
    Arc::new(move || {
        let dirs = dirs.clone();
        async move {
            // A disk that hangs holds one thread, not one for each request.
            let dirs = dirs.lock_owned().await;
            blocking(move || Ok(problems(&dirs))).await
        }
        .boxed()
    })
}

fn problems(dirs: &Dirs) -> Vec<(&'static str, String)> {
    let unwritable = check_writable(dirs.data()).err();
    let mut problems = Vec::from_iter(unwritable.map(|error| (NOT_WRITABLE, error.to_string())));
    let supervisor = lock::holder(&lock::supervisor_path(dirs)).unwrap_or_default();
    let mut helpers = vec![("the daemon's supervisor", supervisor)];
    if bridge_net::is_separate() {
        helpers.extend(keeper::processes(dirs));
    }
    let stopped = Vec::from_iter(helpers.into_iter().filter_map(|(name, pid)| {
        let pid = pid.filter(|pid| stall::is_stopped(*pid))?;
        Some(format!("{name} is stopped: run `kill -CONT {pid}`"))
    }));
    problems.extend((!stopped.is_empty()).then(|| (NOT_RESPONDING, stopped.join("; "))));
    problems
}
