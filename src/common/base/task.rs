//! Background work that ends with its owner.

use std::any::Any;
use std::future::Future;
use std::pin::Pin;

use parking_lot::Mutex;
use tokio::task::JoinSet;

use crate::error::{Error, Result};

/// Tasks that are aborted when this is dropped. A task that panics is logged under its name, and the
/// others go on.
#[derive(Debug, Default)]
pub struct Tasks(Mutex<JoinSet<()>>);

impl Tasks {
    /// Starts long-running work as a [duty](crate::duty), which starts again after a panic.
    pub fn supervise<F: Future<Output = ()> + Send + 'static>(
        &self,
        name: &'static str,
        start: impl FnMut() -> F + Send + 'static,
    ) {
        self.spawn(name, crate::duty::supervise(name, start));
    }

    /// Starts work that runs once, or that has its own [`Duty`](crate::duty::Duty). A panic is logged under `name`.
    pub fn spawn(&self, name: &'static str, work: impl Future<Output = ()> + Send + 'static) {
        self.spawn_boxed(name, Box::pin(work));
    }

    /// Tokio's task machinery is compiled anew for each type of future.
    fn spawn_boxed(&self, name: &'static str, work: Pin<Box<dyn Future<Output = ()> + Send>>) {
        let mut set = self.0.lock();
        while set.try_join_next().is_some() {}
        set.spawn(async move {
            let work = tokio::spawn(work);
            let _abort = AbortOnDrop(work.abort_handle());
            if let Err(error) = work.await
                && error.is_panic()
            {
                tracing::error!(task = name, "task panicked: this is a bug in orc");
            }
        });
    }
}

/// Runs work that blocks on a thread of its own.
pub async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T> + Send + 'static,
) -> Result<T> {
    let result = blocking_boxed(Box::new(move || Ok(Box::new(work()?)))).await?;
    Ok(*result
        .downcast()
        .expect("the result has the type of the work"))
}

type Erased = Box<dyn Any + Send>;

/// Tokio's task machinery is compiled anew for each type of closure and result.
async fn blocking_boxed(work: Box<dyn FnOnce() -> Result<Erased> + Send>) -> Result<Erased> {
    let done = tokio::task::spawn_blocking(work).await;
    done.map_err(|error| {
        Error::internal(format!("internal error (this is a bug in orc): {error}"))
    })?
}

struct AbortOnDrop(tokio::task::AbortHandle);

impl Drop for AbortOnDrop {
    fn drop(&mut self) {
        self.0.abort();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn ends_with_its_owner() {
        let tasks = Tasks::default();
        let (alive, mut ended) = tokio::sync::mpsc::channel::<()>(1);
        tasks.spawn("waits", async move {
            std::future::pending::<()>().await;
            drop(alive);
        });
        tokio::task::yield_now().await;
        drop(tasks);
        assert!(ended.recv().await.is_none());
    }
}
