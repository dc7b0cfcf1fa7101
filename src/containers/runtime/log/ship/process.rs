//! The shipping process: one thread reads records from the shim, another sends them to the collector.

use std::os::fd::{BorrowedFd, OwnedFd};
use std::sync::Arc;
use std::time::Duration;

use orc_base::clock::SystemClock;
use orc_base::{Clock, Result};
use rustix::event::PollFlags;
use rustix::net::Shutdown;

use crate::log::format::{Parsed, Record, Stream, parse};
use crate::log::lines::{LineBuffer, entries};
use crate::log::ship::connection::{Connection, has_event};
use crate::log::ship::encode::{Encoder, Message};
use crate::log::ship::queue::Queue;
use crate::shim::wire::{self, WireError};
use crate::spec::Collector;
use crate::sys::linux::{self, SingleThreaded};

/// The main function of the shipping process. Its first message to the shim is its startup error, or `null`.
pub(super) fn run(single_threaded: &SingleThreaded, socket: &OwnedFd, collector: &Collector) -> ! {
    let _ = rustix::thread::set_name(c"orc-log");
    // The shim's other descriptors must close when the shim exits.
    if rustix::stdio::dup2_stdin(socket).is_err() || linux::close_from(single_threaded, 3).is_err()
    {
        linux::exit(1);
    }
    let shim = rustix::stdio::stdin();
    let started = start_sender(collector);
    let _ = wire::send(shim, &started.as_ref().err().map(WireError::from), &[]);
    if let Ok(queue) = started {
        read(shim, &queue);
        queue.close(|| {
            let _ = rustix::net::shutdown(shim, Shutdown::Both);
        });
    }
    linux::exit(0)
}

fn start_sender(collector: &Collector) -> Result<Arc<Queue>> {
    let connection = (!collector.connect_later).then(|| Connection::open(collector));
    let sender = Sender {
        connection: connection.transpose()?,
        collector: collector.clone(),
        queue: Arc::new(Queue::new(collector.buffer_bytes, collector.blocking)),
    };
    let queue = Arc::clone(&sender.queue);
    std::thread::Builder::new().spawn(move || sender.run())?;
    Ok(queue)
}

/// Queues complete entries until the shim closes its socket, so that a full queue never drops half a line.
fn read(shim: BorrowedFd<'_>, queue: &Queue) {
    let mut lines = LineBuffer::default();
    let has_exited = || has_event(shim, PollFlags::RDHUP, Duration::ZERO);
    while let Ok(Some(packet)) = wire::receive(shim) {
        if let Parsed::Complete { mut record, .. } = parse(&packet.bytes) {
            record.bytes = lines.take(record.stream, &record.bytes, false);
            queue.push(record, has_exited);
        }
    }
    for stream in [Stream::Stdout, Stream::Stderr] {
        let (at, bytes) = (SystemClock.now(), lines.take(stream, &[], true));
        queue.push(Record { stream, at, bytes }, has_exited);
    }
}

struct Sender {
    collector: Collector,
    connection: Option<Connection>,
    queue: Arc<Queue>,
}

impl Sender {
    fn run(mut self) {
        let mut encoder = Encoder::new(&self.collector);
        while let Some(record) = self.queue.pop() {
            for entry in entries(&record.bytes) {
                if let Some(message) = encoder.encode(record.stream, record.at, entry) {
                    self.deliver(&message);
                }
            }
        }
        if let Some(connection) = self.connection {
            connection.close();
        }
        self.queue.set_finished();
    }

    /// The first retry is immediate: an idle connection may have broken without the collector being down.
    fn deliver(&mut self, message: &Message) {
        for attempt in 0..=self.collector.max_retries.max(1) {
            if self.send(message).is_ok() {
                return self.queue.set_unreachable(false);
            }
            if attempt > 0 {
                self.queue.set_unreachable(true);
                std::thread::sleep(self.collector.retry_wait);
            }
        }
    }

    fn send(&mut self, message: &Message) -> Result<()> {
        let max_age = self.collector.reconnect_after;
        let mut connection = match self.connection.take() {
            Some(connection) if connection.is_usable(max_age) => connection,
            old => {
                if let Some(old) = old {
                    old.close();
                }
                Connection::open(&self.collector)?
            }
        };
        connection.send(message)?;
        self.connection = Some(connection);
        Ok(())
    }
}
