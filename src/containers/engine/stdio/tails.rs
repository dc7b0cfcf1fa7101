//! Notifies log followers when a log grows.
//!
//! The kernel allows each user few inotify instances but many watches, so all readers share one instance. If
//! inotify is unavailable (the limit is reached, or the file system does not support it), readers poll
//! instead.

use std::collections::HashMap;
use std::mem::MaybeUninit;
use std::os::fd::OwnedFd;
use std::path::Path;
use std::sync::{Arc, Weak};
use std::time::Duration;

use orc_base::Result;
use parking_lot::Mutex;
use rustix::fs::inotify::{self, CreateFlags, WatchFlags};
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;
use tokio::sync::Notify;

use crate::stdio::pipes::register_fd;

/// The polling interval without inotify.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// The polling interval with inotify, as a safeguard against lost events.
const RECHECK_INTERVAL: Duration = Duration::from_secs(5);

/// Watches log directories. Holds `None` if inotify is unavailable.
#[derive(Clone)]
pub(crate) struct LogWatcher(Option<Arc<Inotify>>);

struct Inotify {
    inotify: AsyncFd<OwnedFd>,
    watches: Mutex<HashMap<i32, Weak<WatchedDir>>>,
}

/// An inotify watch, shared by all readers of one directory.
struct WatchedDir {
    watcher: Arc<Inotify>,
    descriptor: i32,
    changed: Notify,
}

/// One reader's subscription to a directory.
pub(crate) struct LogWatch(Option<Arc<WatchedDir>>);

impl LogWatcher {
    /// Must be called in a tokio runtime. The caller must spawn [`LogWatcher::run`].
    pub(crate) fn open() -> Self {
        let open = || -> Result<Arc<Inotify>> {
            let inotify = inotify::init(CreateFlags::CLOEXEC | CreateFlags::NONBLOCK)?;
            Ok(Arc::new(Inotify {
                inotify: register_fd(inotify, Interest::READABLE)?,
                watches: Mutex::new(HashMap::new()),
            }))
        };
        match open() {
            Ok(watcher) => Self(Some(watcher)),
            Err(error) => {
                tracing::warn!(
                    "falling back to polling for logs: {}",
                    error.within("watch logs with inotify")
                );
                Self(None)
            }
        }
    }

    /// Dispatches inotify events to readers until the task is cancelled.
    pub(crate) async fn run(self) {
        let Some(watcher) = self.0 else { return };
        let mut buffer = [MaybeUninit::uninit(); 4096];
        while let Ok(mut ready) = watcher.inotify.readable().await {
            let mut reader = inotify::Reader::new(watcher.inotify.get_ref(), &mut buffer);
            loop {
                match reader.next() {
                    Ok(event) if event.events().contains(inotify::ReadFlags::QUEUE_OVERFLOW) => {
                        watcher.wake_all();
                    }
                    Ok(event) => watcher.wake(event.wd()),
                    Err(rustix::io::Errno::INTR) => {}
                    Err(_) => break,
                }
            }
            ready.clear_ready();
        }
    }

    pub(crate) fn watch(&self, directory: &Path) -> LogWatch {
        LogWatch(
            self.0
                .as_ref()
                .and_then(|watcher| watcher.watch(directory).ok()),
        )
    }
}

impl Inotify {
    fn watch(self: &Arc<Self>, directory: &Path) -> Result<Arc<WatchedDir>> {
        let mut watches = self.watches.lock();
        let flags = WatchFlags::MODIFY | WatchFlags::CREATE | WatchFlags::MOVED_TO;
        let descriptor = inotify::add_watch(self.inotify.get_ref(), directory, flags)?;
        // inotify returns the same descriptor for a directory that is already watched.
        if let Some(watched) = watches.get(&descriptor).and_then(Weak::upgrade) {
            return Ok(watched);
        }
        let watched = Arc::new(WatchedDir {
            watcher: self.clone(),
            descriptor,
            changed: Notify::new(),
        });
        watches.insert(descriptor, Arc::downgrade(&watched));
        Ok(watched)
    }

    fn wake(&self, descriptor: i32) {
        let watched = self.watches.lock().get(&descriptor).and_then(Weak::upgrade);
        if let Some(watched) = watched {
            watched.changed.notify_waiters();
        }
    }

    fn wake_all(&self) {
        let all: Vec<Arc<WatchedDir>> = self
            .watches
            .lock()
            .values()
            .filter_map(Weak::upgrade)
            .collect();
        for watched in all {
            watched.changed.notify_waiters();
        }
    }
}

impl Drop for WatchedDir {
    fn drop(&mut self) {
        let mut watches = self.watcher.watches.lock();
        // Another reader may have subscribed meanwhile and received the same descriptor.
        if watches
            .get(&self.descriptor)
            .is_some_and(|other| other.strong_count() == 0)
        {
            watches.remove(&self.descriptor);
            // The directory may be gone, and its watch with it.
            let _ = inotify::remove_watch(self.watcher.inotify.get_ref(), self.descriptor);
        }
    }
}

impl LogWatch {
    /// Returns the result of `poll`, retrying once after the directory changes. The first call comes after
    /// subscribing, so that no change is missed.
    pub(crate) async fn wait_for_change<T>(
        &self,
        mut poll: impl FnMut() -> Option<T>,
    ) -> Option<T> {
        let Some(watched) = &self.0 else {
            tokio::time::sleep(POLL_INTERVAL).await;
            return poll();
        };
        let changed = watched.changed.notified();
        tokio::pin!(changed);
        changed.as_mut().enable();
        if let Some(found) = poll() {
            return Some(found);
        }
        // A timeout just means polling again.
        let _ = tokio::time::timeout(RECHECK_INTERVAL, changed).await;
        poll()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn change_wakes_all_readers() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("log");
        let watcher = LogWatcher::open();
        let run = tokio::spawn(watcher.clone().run());
        let poll = || {
            let size = std::fs::metadata(&file).map_or(0, |file| file.len());
            (size > 0).then_some(size)
        };
        let (first, second) = (watcher.watch(dir.path()), watcher.watch(dir.path()));
        drop(watcher.watch(dir.path()));
        let write = async {
            tokio::time::sleep(Duration::from_millis(30)).await;
            std::fs::write(&file, b"x").unwrap();
        };
        let wait = async {
            loop {
                let (a, b) =
                    tokio::join!(first.wait_for_change(poll), second.wait_for_change(poll));
                if a.is_some() && b.is_some() {
                    return;
                }
            }
        };
        tokio::time::timeout(Duration::from_secs(30), async {
            tokio::join!(write, wait);
        })
        .await
        .unwrap();
        run.abort();
    }

    #[tokio::test]
    async fn polls_without_inotify() {
        let tail = LogWatcher(None).watch(Path::new("/nowhere"));
        assert_eq!(tail.wait_for_change(|| Some(1)).await, Some(1));
    }
}
