//! Runs independent operations concurrently, with progress. They need no plan, because their order does not
//! matter.

use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use futures_util::stream;
use orc_base::Result;
use orc_compose::converge::{Observer, OperationEvent, Phase};
use orc_host::image as host;
use orc_host::stream::Stream;
use orc_terminal::progress::{Progress, TICK_INTERVAL};

/// One operation.
pub struct Task<'a> {
    /// The object shown in the progress line, such as `Container demo-web-1`.
    pub subject: String,
    /// The status texts at start and on success, such as `Pausing` and `Paused`.
    pub labels: (&'static str, &'static str),
    /// Not started until it is polled.
    pub future: BoxFuture<'a, Result<()>>,
}

/// Runs at most `parallelism` tasks at a time. The results are in the order of `tasks`.
pub async fn run_all(
    display: &Progress,
    parallelism: usize,
    tasks: Vec<Task<'_>>,
) -> Vec<Result<()>> {
    let count = tasks.len();
    let mut running = stream::iter(tasks.into_iter().enumerate())
        .map(|(id, task)| run_one(display, id, task))
        .buffer_unordered(parallelism.max(1));
    let mut results: Vec<Option<Result<()>>> = (0..count).map(|_| None).collect();
    let mut ticker = tokio::time::interval(TICK_INTERVAL);
    loop {
        tokio::select! {
            finished = running.next() => match finished {
                Some((id, result)) => results[id] = Some(result),
                None => break,
            },
            _ = ticker.tick() => display.tick(),
        }
    }
    display.finish();
    results.into_iter().flatten().collect()
}

/// Displays a transfer's progress until it completes.
pub async fn show_progress(
    display: &Progress,
    id: usize,
    subject: &str,
    mut steps: Stream<host::Progress>,
) -> Result<()> {
    while let Some(step) = steps.next().await {
        display.event(OperationEvent {
            id,
            subject: subject.to_owned(),
            text: String::new(),
            phase: Phase::Progress(step?),
        });
    }
    Ok(())
}

async fn run_one(display: &Progress, id: usize, task: Task<'_>) -> (usize, Result<()>) {
    let report = |text: &str, phase| {
        display.event(OperationEvent {
            id,
            subject: task.subject.clone(),
            text: text.to_owned(),
            phase,
        });
    };
    report(task.labels.0, Phase::Started);
    let result = task.future.await;
    match &result {
        Ok(()) => report(task.labels.1, Phase::Done),
        Err(error) => report("Error", Phase::Failed(error.to_string())),
    }
    (id, result)
}
