//! The threads that serve connections. Each has its own runtime, so a request never moves between threads.

use std::cell::Cell;
use std::num::NonZero;
use std::sync::atomic::{AtomicUsize, Ordering};

use orc_base::{Context, Result};
use tokio::runtime::{Builder, Handle};
use tokio::sync::oneshot;

pub(crate) const MAX_WORKERS: usize = 4;

thread_local! {
    static INDEX: Cell<usize> = const { Cell::new(0) };
}

/// The calling worker's index, below [`MAX_WORKERS`].
pub(crate) fn current() -> usize {
    INDEX.get()
}

/// Dropping it aborts all tasks and ends the threads.
pub(crate) struct Workers {
    threads: Vec<(Handle, oneshot::Sender<()>)>,
    next: AtomicUsize,
}

impl Workers {
    pub(crate) fn start() -> Result<Self> {
        let cores = std::thread::available_parallelism().map_or(1, NonZero::get);
        let mut threads = Vec::new();
        for index in 0..cores.min(MAX_WORKERS) {
            let runtime = Builder::new_current_thread().enable_all().build()?;
            let (alive, dropped) = oneshot::channel();
            threads.push((runtime.handle().clone(), alive));
            let thread = std::thread::Builder::new().name(format!("proxy-{index}"));
            let started = thread.spawn(move || {
                INDEX.set(index);
                let _ = runtime.block_on(dropped);
            });
            started.context(|| "start a worker thread")?;
        }
        let next = AtomicUsize::new(0);
        Ok(Self { threads, next })
    }

    /// Completes once every worker has run a task.
    pub(crate) fn respond(&self) -> impl Future<Output = ()> + use<> {
        let tasks = Vec::from_iter(
            self.threads
                .iter()
                .map(|(thread, _)| thread.spawn(async {})),
        );
        async move {
            for task in tasks {
                let _ = task.await;
            }
        }
    }

    /// Assigns tasks to the workers in round-robin order.
    pub(crate) fn spawn(&self, task: impl Future<Output: Send> + Send + 'static) {
        let index = self.next.fetch_add(1, Ordering::Relaxed) % self.threads.len();
        self.threads[index].0.spawn(task);
    }
}
