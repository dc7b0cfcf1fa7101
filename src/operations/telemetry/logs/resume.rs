//! Follows the logs of another node through restarts of its daemon and network failures.

use std::time::Duration;

use futures_util::TryStreamExt as _;
use orc_base::{Result, Time};
use orc_host::stream::Stream;
use orc_host::telemetry::{LogEvent, LogQuery, Telemetry};

use crate::logs::merge::{generate, warn_on_error};

const RETRY_INTERVAL: Duration = Duration::from_secs(2);

/// Forwards `first`, the node's response to `query` at time `now`. If a followed stream breaks, warns once
/// and resumes after the last line when the node is back.
pub fn follow_with_reconnect(
    node: String,
    daemon: impl Telemetry + 'static,
    mut query: LogQuery,
    first: Result<Stream<LogEvent>>,
    now: Time,
) -> Stream<LogEvent> {
    let mut events = warn_on_error(format!("node {node}"), first);
    if !query.follow || query.until.is_some() {
        return events;
    }
    generate(|sink| async move {
        let (mut since, mut is_caught_up) = (now, false);
        loop {
            while let Some(event) = events.try_next().await? {
                match &event {
                    LogEvent::Line { line, .. } => {
                        since = since.max(line.time.plus(Duration::from_nanos(1)));
                    }
                    LogEvent::CaughtUp { .. } if std::mem::replace(&mut is_caught_up, true) => {
                        continue;
                    }
                    _ => {}
                }
                sink.send(event).await;
            }
            if !std::mem::replace(&mut is_caught_up, true) {
                sink.send(LogEvent::CaughtUp { containers: 0 }).await;
            }
            (query.since, query.tail) = (query.since.max(Some(since)), None);
            events = loop {
                tokio::time::sleep(RETRY_INTERVAL).await;
                if let Ok(events) = daemon.search_logs(&query, true).await {
                    break warn_on_error(format!("node {node}"), Ok(events));
                }
            };
        }
    })
}
