//! Reports the progress of an operation to its client, who cancels it by disconnecting.

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::{StreamExt, stream};
use orc_base::{Error, Result};
use orc_host::backup::Event;
use orc_host::stream::Stream;
use parking_lot::Mutex;
use rustic_core::{Progress, ProgressBars, ProgressType, RusticProgress};
use tokio::sync::mpsc;

const REPORT_INTERVAL: Duration = Duration::from_millis(250);

/// The default has no client, and is never cancelled.
#[derive(Debug, Clone, Default)]
pub(crate) struct Reporter {
    events: Option<mpsc::UnboundedSender<Event>>,
    counter: Arc<Mutex<Counter>>,
}

#[derive(Debug, Default)]
struct Counter {
    done: u64,
    total: u64,
    reported: Option<Instant>,
}

/// Runs `work` in its own task, so that it can clean up after the client disconnects. It returns an ID, and a
/// value that is kept until then.
pub(crate) fn spawn<G: Send, F>(work: impl FnOnce(Reporter) -> F) -> Stream<Event>
where
    F: Future<Output = Result<(String, G)>> + Send + 'static,
{
    let (events, mut received) = mpsc::unbounded_channel();
    let work = work(Reporter {
        events: Some(events.clone()),
        ..Reporter::default()
    });
    tokio::spawn(async move {
        match work.await {
            Ok((id, _guard)) => {
                let _ = events.send(Event::Done(id));
                if std::mem::needs_drop::<G>() {
                    events.closed().await;
                }
            }
            Err(error) => drop(events.send(Event::Failed(error.to_string()))),
        }
    });
    Box::pin(stream::poll_fn(move |context| received.poll_recv(context)).map(Ok))
}

impl Reporter {
    fn send(&self, event: Event) {
        if let Some(events) = &self.events {
            let _ = events.send(event);
        }
    }

    pub(crate) fn step(&self, text: impl Into<String>) {
        self.send(Event::Step(text.into()));
    }

    pub(crate) fn warn(&self, text: String) {
        if self.events.is_none() {
            tracing::warn!("{text}");
        }
        self.send(Event::Warning(text));
    }

    pub(crate) async fn cancelled(&self) {
        match &self.events {
            Some(events) => events.closed().await,
            None => std::future::pending().await,
        }
    }

    pub(crate) fn check_cancelled(&self) -> Result<()> {
        if self
            .events
            .as_ref()
            .is_some_and(mpsc::UnboundedSender::is_closed)
        {
            return Err(Error::unavailable("the client disconnected"));
        }
        Ok(())
    }
}

impl RusticProgress for Reporter {
    fn is_hidden(&self) -> bool {
        false
    }

    fn set_length(&self, total: u64) {
        self.counter.lock().total = total;
    }

    fn set_title(&self, _: &str) {}

    fn inc(&self, bytes: u64) {
        let mut counter = self.counter.lock();
        counter.done += bytes;
        if counter.reported.get_or_insert_with(Instant::now).elapsed() >= REPORT_INTERVAL {
            counter.reported = Some(Instant::now());
            self.send(Event::Bytes {
                done: counter.done,
                total: counter.total,
            });
        }
    }

    fn finish(&self) {}
}

impl ProgressBars for Reporter {
    fn progress(&self, kind: ProgressType, _: &str) -> Progress {
        match kind {
            ProgressType::Bytes => Progress::new(Self {
                events: self.events.clone(),
                ..Self::default()
            }),
            ProgressType::Spinner | ProgressType::Counter => Progress::hidden(),
        }
    }
}
