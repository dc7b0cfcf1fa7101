//! Follows a container's log as it grows, until the container exits.

use std::sync::Arc;

use orc_base::{Kind, Result};
use orc_runtime::log::{LogReader, Record};

use crate::container::handle::ContainerHandle;
use crate::core::Core;
use crate::stdio::tails::LogWatch;

/// What a reader of a container's output finds next.
pub(crate) enum Entry {
    Record(Record),
    /// A part of the log is corrupt, or was rotated out before it was read.
    Gap,
}

pub(crate) struct Follower {
    container: Arc<ContainerHandle>,
    pub(crate) reader: LogReader,
    tail: LogWatch,
    /// The container's exit count when following began.
    exit_count: u64,
    /// Stop at the current end of the log instead of waiting for more.
    pub(crate) draining: bool,
}

impl Follower {
    /// Follows from the position of `reader`. Unless `wait` is set and the container runs, it stops at the end of the
    /// log.
    pub(crate) fn new(
        core: &Core,
        container: &Arc<ContainerHandle>,
        reader: LogReader,
        wait: bool,
    ) -> Self {
        let (directory, state) = (core.store.log_dir(container.id()), container.wait_state());
        Self {
            exit_count: state.exit_count,
            tail: core.log_watcher.watch(&directory),
            container: container.clone(),
            reader,
            draining: !(wait && (state.running || state.starting)),
        }
    }

    /// The next entry, or `None` once the container has exited and all its output has been returned.
    pub(crate) async fn next(&mut self) -> Result<Option<Entry>> {
        loop {
            if let Some(entry) = read_entry(&mut self.reader)? {
                return Ok(Some(entry));
            }
            if self.draining {
                return Ok(None);
            }
            let exit_count = self.exit_count;
            let exited = self
                .container
                .wait_until(move |state| state.has_exited_since(exit_count));
            let reader = &mut self.reader;
            tokio::select! {
                // The shim writes all output before it reports the exit.
                _ = exited => self.draining = true,
                found = self.tail.wait_for_change(|| read_entry(reader).transpose()) => {
                    if let Some(found) = found {
                        return found.map(Some);
                    }
                }
            }
        }
    }
}

/// Returns `None` at the current end of the log.
pub(crate) fn read_entry(reader: &mut LogReader) -> Result<Option<Entry>> {
    match reader.next().transpose() {
        Err(error) if error.kind() == Kind::Invalid => tracing::warn!("{error}"),
        Err(error) if error.kind() == Kind::Expired => {}
        other => return Ok(other?.map(Entry::Record)),
    }
    Ok(Some(Entry::Gap))
}
