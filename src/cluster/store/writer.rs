//! Group commit for the write-ahead log: one writer, and one fsync for all queued requests.
//!
//! Requests become durable in submission order. Those that arrive during an fsync share the next one. After
//! the first failure nothing more is written and every request fails: a failed fsync may have lost earlier
//! writes (<https://wiki.postgresql.org/wiki/Fsync_Errors>), so the process must exit.

use orc_base::{Error, Result};
use tokio::sync::mpsc;

use crate::wal::{Record, Wal};
use crate::watch_channel;

/// The maximum number of requests that share one fsync.
const MAX_BATCH_SIZE: usize = 4096;

/// Receives the result of a request.
pub(crate) type Callback = Box<dyn FnOnce(Result<()>) + Send>;

/// A handle for submitting writes. The log is closed when the last handle is dropped.
#[derive(Clone)]
pub(crate) struct Writer {
    requests: mpsc::UnboundedSender<Request>,
    failure: watch_channel::Receiver<Option<Error>>,
}

struct Request {
    records: Vec<Record>,
    callback: Option<Callback>,
    /// The log is closed after it.
    is_last: bool,
}

impl Writer {
    /// Runs the worker on a dedicated thread.
    pub(crate) fn spawn_thread(log: Wal) -> Result<Self> {
        let (writer, mut worker) = Self::new(log);
        std::thread::Builder::new()
            .name("orc-store-log".to_owned())
            .spawn(move || {
                while let Some(first) = worker.requests.blocking_recv() {
                    worker.write_batch(first);
                }
                worker.close();
            })?;
        Ok(writer)
    }

    /// Runs the worker as a task, for simulations. `delay` gives the latency of each sync.
    #[cfg(test)]
    pub(crate) fn spawn_task(
        log: Wal,
        mut delay: impl FnMut() -> std::time::Duration + Send + 'static,
    ) -> Self {
        let (writer, mut worker) = Self::new(log);
        tokio::spawn(async move {
            while let Some(first) = worker.requests.recv().await {
                tokio::time::sleep(delay()).await;
                worker.write_batch(first);
            }
            worker.close();
        });
        writer
    }

    fn new(log: Wal) -> (Self, Worker) {
        let (sender, requests) = mpsc::unbounded_channel();
        let (failed, failure) = watch_channel::channel(None);
        let writer = Self {
            requests: sender,
            failure,
        };
        let worker = Worker {
            log,
            requests,
            failed,
            is_closed: false,
        };
        (writer, worker)
    }

    /// Queues records. `callback` is called once they are durable or the write has failed.
    pub(crate) fn submit(&self, records: Vec<Record>, callback: Option<Callback>) {
        self.send(Request {
            records,
            callback,
            is_last: false,
        });
    }

    fn send(&self, request: Request) {
        if let Err(mpsc::error::SendError(Request {
            callback: Some(callback),
            ..
        })) = self.requests.send(request)
        {
            callback(Err(Error::unavailable("the raft log is closed")));
        }
    }

    /// Writes records and waits until they are durable.
    pub(crate) async fn write(&self, records: Vec<Record>) -> Result<()> {
        self.call(records, false).await
    }

    /// Afterwards, the log's files no longer change, even if handles remain.
    pub(crate) async fn close(&self) {
        // Errors are reported through `failure`.
        let _ = self.call(Vec::new(), true).await;
    }

    async fn call(&self, records: Vec<Record>, is_last: bool) -> Result<()> {
        let (sender, receiver) = tokio::sync::oneshot::channel();
        let callback: Callback = Box::new(move |result| {
            let _ = sender.send(result);
        });
        self.send(Request {
            records,
            callback: Some(callback),
            is_last,
        });
        receiver
            .await
            .unwrap_or_else(|_| Err(Error::unavailable("the raft log is closed")))
    }

    /// Subscribes to the first write error.
    pub(crate) fn failure(&self) -> watch_channel::Receiver<Option<Error>> {
        self.failure.clone()
    }
}

struct Worker {
    log: Wal,
    requests: mpsc::UnboundedReceiver<Request>,
    failed: watch_channel::Sender<Option<Error>>,
    is_closed: bool,
}

impl Worker {
    /// Writes `first` together with the requests queued behind it.
    fn write_batch(&mut self, first: Request) {
        let Request {
            mut records,
            callback,
            mut is_last,
        } = first;
        if self.is_closed {
            if let Some(callback) = callback {
                callback(Err(Error::unavailable("the raft log is closed")));
            }
            return;
        }
        let mut callbacks = vec![callback];
        while callbacks.len() < MAX_BATCH_SIZE
            && let Ok(next) = self.requests.try_recv()
        {
            records.extend(next.records);
            callbacks.push(next.callback);
            is_last |= next.is_last;
        }
        let failure = self.failed.borrow().clone();
        let result = match failure {
            Some(error) => Err(error),
            None if is_last && records.is_empty() => Ok(()),
            None => self.log.write(&records),
        };
        if let Err(error) = &result {
            self.failed.send_if_modified(|failure| match failure {
                Some(_) => false,
                None => failure.replace(error.clone()).is_none(),
            });
        }
        if is_last {
            self.close();
        }
        for callback in callbacks.into_iter().flatten() {
            callback(result.clone());
        }
    }

    fn close(&mut self) {
        if !std::mem::replace(&mut self.is_closed, true)
            && self.failed.borrow().is_none()
            && let Err(error) = self.log.close()
        {
            self.failed.send_replace(Some(error));
        }
    }
}
