//! Merges search results: those of containers on a node, and those of nodes on a manager.

use std::collections::{BTreeMap, VecDeque};
use std::future::ready;

use futures_util::{FutureExt as _, StreamExt as _, stream};
use orc_base::Result;
use orc_host::stream::Stream;
use orc_host::telemetry::LogEvent;
use tokio::sync::mpsc;

const QUEUE_CAPACITY: usize = 256;

/// The sending side of a [`generate`]d stream.
pub(crate) struct Sink<T>(mpsc::Sender<Result<T>>);

impl<T> Sink<T> {
    pub(crate) async fn send(&self, item: T) {
        // The receiver is dropped only together with the future that sends.
        let _ = self.0.send(Ok(item)).await;
    }
}

/// Returns a stream of the items that `work` sends, followed by its error, if any. `work` runs only while the
/// stream is polled.
pub(crate) fn generate<T, F>(work: impl FnOnce(Sink<T>) -> F) -> Stream<T>
where
    T: Send + 'static,
    F: Future<Output = Result<()>> + Send + 'static,
{
    let (sender, mut receiver) = mpsc::channel(QUEUE_CAPACITY);
    let work = work(Sink(sender.clone()));
    let driver = async move {
        if let Err(error) = work.await {
            let _ = sender.send(Err(error)).await;
        }
    };
    let items = stream::poll_fn(move |context| receiver.poll_recv(context));
    let driver = driver.into_stream().filter_map(|()| ready(None));
    Box::pin(stream::select(items, driver))
}

/// Turns the failure of one input of a search into a warning, so that the others continue.
pub(crate) fn warn_on_error(
    source_name: String,
    events: Result<Stream<LogEvent>>,
) -> Stream<LogEvent> {
    let events = events.unwrap_or_else(|error| Box::pin(stream::iter([Err(error)])));
    Box::pin(events.scan(false, move |has_failed, event| {
        let had_failed = std::mem::replace(has_failed, event.is_err());
        let event = event.unwrap_or_else(|error| LogEvent::Warning {
            message: format!("cannot read the logs of {source_name}: {error}"),
        });
        ready((!had_failed).then_some(Ok(event)))
    }))
}

/// Merges the inputs: first the last `tail` lines of their backlogs in time order, then new lines as they
/// arrive.
pub fn merge(mut inputs: Vec<Stream<LogEvent>>, tail: Option<usize>) -> Stream<LogEvent> {
    generate(|sink| async move {
        let (mut heads, mut buffered, mut containers) = (BTreeMap::new(), VecDeque::new(), 0);
        let mut unread: Vec<usize> = (0..inputs.len()).collect();
        loop {
            while let Some(index) = unread.pop() {
                match inputs[index].next().await.transpose()? {
                    Some(LogEvent::CaughtUp { containers: more }) => containers += more,
                    Some(LogEvent::Line { node, source, line }) => {
                        heads.insert((line.time, index), LogEvent::Line { node, source, line });
                    }
                    Some(warning) => {
                        sink.send(warning).await;
                        unread.push(index);
                    }
                    None => inputs[index] = Box::pin(stream::empty()),
                }
            }
            let Some(((_, index), line)) = heads.pop_first() else {
                break;
            };
            unread.push(index);
            let Some(tail) = tail else {
                sink.send(line).await;
                continue;
            };
            buffered.push_back(line);
            if buffered.len() > tail {
                buffered.pop_front();
            }
        }
        buffered.push_back(LogEvent::CaughtUp { containers });
        let mut rest = stream::iter(buffered)
            .map(Ok)
            .chain(stream::select_all(inputs));
        while let Some(event) = rest.next().await {
            sink.send(event?).await;
        }
        Ok(())
    })
}

#[cfg(test)]
mod tests {
    use futures_util::TryStreamExt as _;
    use orc_base::{Error, Time};
    use orc_host::stream::Output;
    use orc_host::telemetry::TextLine;

    use super::*;

    /// A number is a line at that second, `|` ends the backlog, and `!` is an error.
    fn input(script: &'static str) -> Stream<LogEvent> {
        let event = |token: &str| match token {
            "|" => Ok(LogEvent::CaughtUp { containers: 1 }),
            "!" => Err(Error::unavailable("reset")),
            second => Ok(LogEvent::Line {
                node: String::new(),
                source: String::new(),
                line: TextLine {
                    time: Time::from_secs(second.parse().unwrap()),
                    stream: Output::Stdout,
                    text: second.to_owned(),
                },
            }),
        };
        warn_on_error(
            "n2".into(),
            Ok(Box::pin(stream::iter(script.split(' ').map(event)))),
        )
    }

    async fn merged(scripts: &[&'static str], tail: Option<usize>) -> String {
        let events = merge(scripts.iter().copied().map(input).collect(), tail);
        let words = events.map_ok(|event| match event {
            LogEvent::Line { line, .. } => line.text,
            LogEvent::Warning { message } => format!("({message})"),
            LogEvent::CaughtUp { containers } => format!("|{containers}"),
        });
        words.try_collect::<Vec<_>>().await.unwrap().join(" ")
    }

    #[tokio::test]
    async fn sorts_and_tails_only_the_backlog() {
        assert_eq!(merged(&["1 4 | 2", "3 5 |"], None).await, "1 3 4 5 |2 2");
        assert_eq!(merged(&["1 4 | 2", "3 5 |"], Some(2)).await, "4 5 |2 2");
        assert_eq!(merged(&["1 | 2"], Some(0)).await, "|1 2");
    }

    #[tokio::test]
    async fn a_failed_input_does_not_end_the_others() {
        assert_eq!(
            merged(&["1 ! 9", "2 3 |"], None).await,
            "1 (cannot read the logs of n2: reset) 2 3 |1"
        );
    }
}
