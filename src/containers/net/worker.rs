//! A dedicated thread that owns a value and runs jobs on it, in order and to completion.
//!
//! Cancelling the caller does not cancel its job. A job that panics returns an error, and the thread
//! continues. The thread stays in the network namespace of the thread that started it, and exits when the
//! last handle is dropped.

use std::panic::AssertUnwindSafe;
use std::sync::mpsc::{self, Sender};

use orc_base::{Context, Error, Result};
use tokio::sync::oneshot;

type Job<T> = Box<dyn FnOnce(&mut T) + Send>;

/// A handle to the thread.
#[derive(Debug)]
pub(crate) struct Worker<T>(Sender<Job<T>>);

impl<T> Clone for Worker<T> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

impl<T: 'static> Worker<T> {
    /// Starts the thread, and calls `init` on it to create the value.
    pub(crate) async fn start(
        name: &str,
        init: impl FnOnce() -> Result<T> + Send + 'static,
    ) -> Result<Self> {
        let (jobs, receiver) = mpsc::channel::<Job<T>>();
        let (started, ready) = oneshot::channel();
        std::thread::Builder::new()
            .name(name.to_owned())
            .spawn(move || {
                let mut value = match init() {
                    Ok(value) => {
                        let _ = started.send(Ok(()));
                        value
                    }
                    Err(error) => {
                        let _ = started.send(Err(error));
                        return;
                    }
                };
                while let Ok(job) = receiver.recv() {
                    // After a panic, the caller sees that the result channel was dropped.
                    let _ = std::panic::catch_unwind(AssertUnwindSafe(|| job(&mut value)));
                }
            })
            .context(|| format!("start thread {name}"))?;
        ready.await.map_err(|_| worker_failed())??;
        Ok(Self(jobs))
    }

    /// Queues `job` and waits for its result.
    pub(crate) async fn run<R: Send + 'static>(
        &self,
        job: impl FnOnce(&mut T) -> Result<R> + Send + 'static,
    ) -> Result<R> {
        let (sender, result) = oneshot::channel();
        let job: Job<T> = Box::new(move |value| {
            let _ = sender.send(job(value));
        });
        self.0.send(job).map_err(|_| worker_failed())?;
        result.await.map_err(|_| worker_failed())?
    }
}

fn worker_failed() -> Error {
    Error::internal("the network thread failed: this is a bug in orc; see the daemon log")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn survives_cancellation_and_panics() {
        let worker = Worker::start("test", || Ok(1)).await.unwrap();
        {
            let slow = worker.run(|value| {
                std::thread::sleep(std::time::Duration::from_millis(20));
                *value += 1;
                Ok(())
            });
            // Submitted, and then cancelled by the caller.
            let _ = tokio::time::timeout(std::time::Duration::from_millis(1), slow).await;
        }
        assert_eq!(worker.run(|value| Ok(*value)).await.unwrap(), 2);
        let panicked = worker.run(|_| -> Result<()> { panic!("intentional panic") });
        assert!(panicked.await.is_err());
        assert_eq!(worker.run(|value| Ok(*value)).await.unwrap(), 2);
        let failed = Worker::<u8>::start("test", || Err(Error::denied("no"))).await;
        assert_eq!(failed.unwrap_err().kind(), orc_base::Kind::Denied);
    }
}
