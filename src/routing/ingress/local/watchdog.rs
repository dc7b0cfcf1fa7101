//! Kills a proxy that has stalled. The controller then replaces it like one that has crashed.
//!
//! This shares no lock with the controller, which may be waiting for that proxy.

use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use orc_base::stall;
use orc_proxy::Control;
use tokio::sync::{Notify, watch};

/// After this much of [`stall::LIMIT`], reports say that the proxy does not respond, and no longer wait for it.
const REPORT_AFTER: Duration = Duration::from_millis(1500);
const MIN_INTERVAL: Duration = Duration::from_millis(500);

#[derive(Default)]
pub(super) struct Watchdog {
    in_use: Notify,
    is_stalled: watch::Sender<bool>,
}

impl Watchdog {
    /// Asks for a check of the proxy. Without routes, nothing does, and the watchdog sleeps.
    pub(super) fn check(&self) {
        self.in_use.notify_one();
    }

    /// Returns once the proxy is known not to respond.
    pub(super) async fn stalled(&self) {
        let _ = self
            .is_stalled
            .subscribe()
            .wait_for(|stalled| *stalled)
            .await;
    }

    pub(super) async fn run(&self, socket: PathBuf) {
        let control = Control::new(socket.clone());
        let find = move || stall::find(&["daemon", "proxy"], |process| holds(process, &socket));
        let set = |now| {
            self.is_stalled
                .send_if_modified(|stalled| std::mem::replace(stalled, now) != now);
        };
        loop {
            self.in_use.notified().await;
            let mut is_late = false;
            let on_late = |time| {
                is_late = true;
                set(time >= REPORT_AFTER);
            };
            stall::kill_unless_answered("the proxy", control.pid(), find.clone(), on_late).await;
            set(false);
            // The request may have timed out while the controller still waits.
            if is_late {
                self.check();
            }
            tokio::time::sleep(MIN_INTERVAL).await;
        }
    }
}

/// Each proxy keeps the file of its control socket open. The socket's peer credentials would name the first proxy,
/// even after another has taken over.
fn holds(process: &Path, socket: &Path) -> bool {
    let identity = |path: &Path| path.metadata().ok().map(|file| (file.dev(), file.ino()));
    identity(socket).is_some_and(|socket| {
        stall::entries(&process.join("fd")).any(|file| identity(&file) == Some(socket))
    })
}
