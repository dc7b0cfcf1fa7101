//! The node side of the log archive: reports the log tails of pod containers as they change.
//!
//! It polls the size of each log, so the cost does not depend on how much a container writes.

use std::collections::HashMap;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use futures_util::{StreamExt as _, TryStreamExt as _};
use orc_base::Time;
use orc_engine::{Engine, LogCursor};
use orc_host::event::{EventFilter, Subject};
use orc_host::network::cluster::POD_UID;
use orc_host::stream::{LogOptions, Stream};
use orc_host::telemetry::{TailUpdate, TextLine};
use orc_host::{Containers as _, System as _};
use tokio::time::Instant;

use crate::logs::filter::text_line;
use crate::logs::merge::generate;

/// The limits of one container's tail.
pub(crate) const MAX_LINES: usize = 100;
pub(crate) const MAX_BYTES: usize = 16 << 10;
/// Bounds how much output is lost along with a node.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Streams an initial update for each pod container, then one whenever a container changes.
pub fn watch_tails(engine: Arc<Engine>) -> Stream<TailUpdate> {
    generate(|sink| async move {
        let exits = engine.events(EventFilter {
            subjects: vec![Subject::Container],
            actions: vec!["die".into()],
            labels: vec![(POD_UID.into(), None)],
            ..EventFilter::default()
        });
        let mut exits = exits.await?.ready_chunks(1024);
        let mut cursor = LogCursor::default();
        // The time of each container's last line that was sent.
        let mut sent = HashMap::<String, Time>::new();
        loop {
            for change in engine.pod_log_changes(&mut cursor) {
                let (id, mut lines) = (&change.origin.id, Vec::new());
                let since = sent.remove(id).unwrap_or(Time::EPOCH);
                if !change.is_removed {
                    lines = last_lines(&engine, id, since).await;
                    sent.insert(id.clone(), lines.last().map_or(since, |line| line.time));
                }
                let update = TailUpdate {
                    origin: change.origin,
                    lines,
                    failed: change.has_failed,
                    removed: change.is_removed,
                };
                sink.send(update).await;
            }
            // Wake up on exits, because a failed container may be removed before the next poll.
            if let Ok(None) = tokio::time::timeout_at(next_poll(), exits.next()).await {
                return Ok(());
            }
        }
    })
}

/// The streams of all managers poll together, so that an idle node wakes once.
fn next_poll() -> Instant {
    static FIRST: LazyLock<Instant> = LazyLock::new(Instant::now);
    *FIRST + POLL_INTERVAL * (FIRST.elapsed().div_duration_f64(POLL_INTERVAL) as u32 + 1)
}

/// Empty if the container is gone or its log driver cannot be read.
async fn last_lines(engine: &Engine, id: &str, since: Time) -> Vec<TextLine> {
    let options = LogOptions {
        tail: Some(MAX_LINES),
        ..LogOptions::default()
    };
    let Ok(lines) = engine.logs(id, &options).await else {
        return Vec::new();
    };
    // The log may grow faster than it is read.
    let lines = lines.take(MAX_LINES).map_ok(|line| text_line(&line));
    let mut lines: Vec<TextLine> = lines.try_collect().await.unwrap_or_default();
    lines.retain(|line| line.time >= since);
    keep_last(&mut lines, MAX_BYTES);
    lines
}

/// Keeps the last lines that fit into `budget` bytes. An oversized final line is truncated.
pub(crate) fn keep_last(lines: &mut Vec<TextLine>, budget: usize) {
    if let Some(last) = lines.last_mut() {
        last.text.truncate(last.text.floor_char_boundary(budget));
    }
    let mut total = 0;
    let fitting = lines.iter().rev().take(MAX_LINES).take_while(|line| {
        total += line.text.len();
        total <= budget
    });
    let kept = fitting.count();
    lines.drain(..lines.len() - kept);
}
