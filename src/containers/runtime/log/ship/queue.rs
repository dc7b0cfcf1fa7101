//! The bounded queue between the two threads of the shipping process.
//!
//! In blocking mode, and while the collector is reachable, a full queue blocks the reader and thus the
//! container. Otherwise new records are dropped.

use std::collections::VecDeque;
use std::time::Duration;

use parking_lot::{Condvar, Mutex};

use crate::log::format::Record;

/// How often a waiting reader checks whether the container has exited.
const EXIT_POLL_INTERVAL: Duration = Duration::from_millis(200);
/// After the container exits, the remaining records are dropped if none is sent for this long.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(30);

pub(super) struct Queue {
    max_bytes: usize,
    blocking: bool,
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Default)]
struct State {
    records: VecDeque<Record>,
    bytes: usize,
    unreachable: bool,
    /// No more records will be pushed.
    closed: bool,
    /// The sender has sent all records.
    finished: bool,
}

impl Queue {
    pub(super) fn new(max_bytes: usize, blocking: bool) -> Self {
        Self {
            max_bytes,
            blocking,
            state: Mutex::default(),
            changed: Condvar::new(),
        }
    }

    /// Once the container `has_exited`, a blocking queue may exceed its limit by the records left in the
    /// socket.
    pub(super) fn push(&self, mut record: Record, has_exited: impl Fn() -> bool) {
        if record.bytes.is_empty() {
            return;
        }
        record.bytes.shrink_to_fit();
        let mut state = self.state.lock();
        while state.bytes >= self.max_bytes {
            if !self.blocking || state.unreachable {
                return;
            }
            if has_exited() {
                break;
            }
            let is_full = |state: &mut State| state.bytes >= self.max_bytes && !state.unreachable;
            self.changed
                .wait_while_for(&mut state, is_full, EXIT_POLL_INTERVAL);
        }
        state.bytes += size(&record);
        state.records.push_back(record);
        self.changed.notify_all();
    }

    /// Waits for the next record; `None` once the queue is closed and empty.
    pub(super) fn pop(&self) -> Option<Record> {
        let is_idle = |state: &mut State| state.records.is_empty() && !state.closed;
        let mut state = self.state.lock();
        self.changed.wait_while(&mut state, is_idle);
        let record = state.records.pop_front()?;
        state.bytes -= size(&record);
        self.changed.notify_all();
        Some(record)
    }

    pub(super) fn set_unreachable(&self, unreachable: bool) {
        if std::mem::replace(&mut self.state.lock().unreachable, unreachable) != unreachable {
            self.changed.notify_all();
        }
    }

    pub(super) fn set_finished(&self) {
        self.state.lock().finished = true;
        self.changed.notify_all();
    }

    /// Waits until the sender has finished or is stuck. Calls `on_unreachable` if the collector is down.
    pub(super) fn close(&self, on_unreachable: impl Fn()) {
        let mut state = self.state.lock();
        state.closed = true;
        self.changed.notify_all();
        while !state.finished {
            let left = state.records.len();
            let is_stuck = |state: &State| !state.finished && state.records.len() == left;
            let keeps_waiting = |state: &mut State| {
                if state.unreachable {
                    on_unreachable();
                }
                is_stuck(state)
            };
            self.changed
                .wait_while_for(&mut state, keeps_waiting, DRAIN_TIMEOUT);
            if is_stuck(&state) {
                return;
            }
        }
    }
}

fn size(record: &Record) -> usize {
    size_of::<Record>() + record.bytes.len()
}

#[cfg(test)]
mod tests {
    use orc_base::Time;

    use super::*;
    use crate::log::format::Stream;

    /// Pushes 0 to 9 into a queue with room for two, and returns the records that are popped.
    fn delivered(blocking: bool, unreachable: bool, concurrent: bool) -> Vec<u8> {
        let queue = Queue::new(2 * size_of::<Record>(), blocking);
        queue.set_unreachable(unreachable);
        let pop_all = || std::iter::from_fn(|| Some(queue.pop()?.bytes[0])).collect();
        std::thread::scope(|scope| {
            let sender = concurrent.then(|| scope.spawn(pop_all));
            for number in 0..10 {
                let (stream, at, bytes) = (Stream::Stdout, Time::EPOCH, vec![number]);
                queue.push(Record { stream, at, bytes }, || false);
            }
            queue.set_finished();
            queue.close(|| {});
            sender.map_or_else(pop_all, |sender| sender.join().unwrap())
        })
    }

    #[test]
    fn a_full_queue_waits_only_for_a_reachable_collector() {
        assert_eq!(delivered(true, false, true), Vec::from_iter(0..10));
        assert_eq!(delivered(true, true, false), [0, 1]);
        assert_eq!(delivered(false, false, false), [0, 1]);
    }
}
