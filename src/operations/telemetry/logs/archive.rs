//! The archive of every task's log tail, which each manager keeps outside raft.
//!
//! A tail is held in memory while the task's container exists, and written to disk when the container fails
//! or its node is lost. Searches use it once the container's own log is unreachable.

use std::collections::HashMap;
use std::path::PathBuf;
use std::time::Duration;

use futures_util::stream;
use orc_base::format::Format;
use orc_base::fs::{self, Durability};
use orc_base::{Id, Result, Time};
use orc_host::container::origin::Origin;
use orc_host::stream::Stream;
use orc_host::telemetry::{LogEvent, TailUpdate, TextLine};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use crate::logs::filter::Filter;
use crate::logs::tails::{MAX_BYTES, keep_last};

const FORMAT: Format = Format {
    name: "saved task log",
    version: 1,
};
const MAX_FILE_BYTES: u64 = 1 << 20;
/// The total budget for all tails. Beyond 4096 tasks, each tail gets a smaller share.
const MAX_TOTAL_BYTES: usize = 64 << 20;
/// Limits on the memory that a worker can make a manager use.
const MAX_TASKS: usize = 50_000;
const MAX_ORIGIN_BYTES: usize = 2048;
const MAX_SAVED: usize = 1000;
const RETENTION: Duration = Duration::from_secs(7 * 24 * 3600);

/// The archive of one manager.
pub struct Archive {
    directory: PathBuf,
    tails: Mutex<HashMap<Id, Tail>>,
}

#[derive(Default, Serialize, Deserialize)]
struct Tail {
    node: String,
    origin: Origin,
    lines: Vec<TextLine>,
    /// When it was written to disk.
    saved: Option<Time>,
    /// Whether its node still reports the container, and therefore has the full log.
    #[serde(skip)]
    is_present: bool,
}

impl Archive {
    /// Loads what was saved in `directory`.
    pub fn open(directory: PathBuf) -> Self {
        let load = |path: PathBuf| {
            let id = path
                .file_name()?
                .to_str()?
                .strip_suffix(".json")?
                .parse()
                .ok()?;
            let tail = FORMAT.read(&path, MAX_FILE_BYTES);
            let tail =
                tail.inspect_err(|error| tracing::warn!(%error, "skipping a saved task log"));
            Some((id, tail.ok()??))
        };
        let files = fs::list(&directory).unwrap_or_default();
        Self {
            tails: Mutex::new(files.into_iter().filter_map(load).collect()),
            directory,
        }
    }

    /// Applies an update from `node`.
    pub fn update(&self, node: &str, update: TailUpdate, now: Time) -> Result<()> {
        // Validate the ID, because it comes from a worker and becomes a file name.
        let id: Id = update.origin.id.parse()?;
        let mut tails = self.tails.lock();
        let is_full = tails.len() >= MAX_TASKS && !tails.contains_key(&id);
        if is_full || serde_json::to_vec(&update.origin)?.len() > MAX_ORIGIN_BYTES {
            return Ok(());
        }
        let budget = MAX_BYTES.min(MAX_TOTAL_BYTES / (tails.len() + 1));
        let tail = tails.entry(id.clone()).or_insert_with(|| Tail {
            node: node.to_owned(),
            ..Tail::default()
        });
        if tail.node != node {
            return Ok(());
        }
        if let Some(first) = update.lines.first() {
            tail.lines.retain(|line| line.time < first.time);
        }
        tail.lines.extend(update.lines);
        keep_last(&mut tail.lines, budget);
        (tail.origin, tail.is_present) = (update.origin, !update.removed);
        if update.failed && !tail.lines.is_empty() {
            self.save(&id, tail, now)?;
            return self.expire(&mut tails, now);
        }
        let was_saved = tail.saved.take().is_some();
        if update.removed {
            tails.remove(&id);
        }
        if was_saved {
            fs::remove_file(&self.file(&id))
        } else {
            Ok(())
        }
    }

    /// Saves the tails reported by `node`, which may never come back.
    pub fn on_node_lost(&self, node: &str, now: Time) -> Result<()> {
        let mut tails = self.tails.lock();
        tails.retain(|_, tail| tail.node != node || !tail.lines.is_empty());
        let mut result = Ok(());
        for (id, tail) in tails.iter_mut().filter(|(_, tail)| tail.node == node) {
            if std::mem::take(&mut tail.is_present) {
                result = result.and(self.save(id, tail, now));
            }
        }
        result.and(self.expire(&mut tails, now))
    }

    /// Searches the tails of containers that were removed, or whose node is not in `reachable_nodes`.
    pub fn search(
        &self,
        filter: &Filter,
        reachable_nodes: &[&str],
        now: Time,
    ) -> Vec<Stream<LogEvent>> {
        let tails = self.tails.lock();
        let matching = tails.values().filter(|tail| {
            let has_own_log = tail.is_present && reachable_nodes.contains(&tail.node.as_str());
            !has_own_log && !tail.has_expired(now) && filter.query.selector.matches(&tail.origin)
        });
        let events = |tail: &Tail| -> Stream<LogEvent> {
            let lines = tail.lines.iter().filter(|line| filter.matches(line));
            let lines = lines.map(|line| LogEvent::Line {
                node: tail.node.clone(),
                source: tail.origin.display_name(),
                line: line.clone(),
            });
            let events: Vec<_> = lines
                .chain([LogEvent::CaughtUp { containers: 1 }])
                .map(Ok)
                .collect();
            Box::pin(stream::iter(events))
        };
        matching.map(events).collect()
    }

    fn save(&self, id: &Id, tail: &mut Tail, now: Time) -> Result<()> {
        tail.saved = Some(now);
        fs::create_dir_all(&self.directory, 0o700)?;
        FORMAT.write(&self.file(id), tail, Durability::Process)
    }

    /// Deletes expired tails. Over the limit, it evicts the oldest tails of the service that has the most, so
    /// a crash loop evicts only its own.
    fn expire(&self, tails: &mut HashMap<Id, Tail>, now: Time) -> Result<()> {
        let mut saved: Vec<_> = tails
            .iter()
            .filter(|(_, tail)| tail.saved.is_some())
            .collect();
        saved.sort_by_key(|(_, tail)| std::cmp::Reverse(tail.saved));
        let mut counts = HashMap::<_, usize>::new();
        let mut ranked: Vec<_> = saved
            .into_iter()
            .map(|(id, tail)| {
                let count = counts
                    .entry((&tail.origin.namespace, &tail.origin.service))
                    .or_default();
                *count += 1;
                (tail.has_expired(now), *count, id.clone())
            })
            .collect();
        ranked.sort_by_key(|(has_expired, rank, _)| (*has_expired, *rank));
        for (position, (has_expired, _, id)) in ranked.into_iter().enumerate() {
            if has_expired || position >= MAX_SAVED {
                tails.remove(&id);
                fs::remove_file(&self.file(&id))?;
            }
        }
        Ok(())
    }

    fn file(&self, id: &Id) -> PathBuf {
        self.directory.join(format!("{id}.json"))
    }
}

impl Tail {
    fn has_expired(&self, now: Time) -> bool {
        self.saved.is_some_and(|saved| now.since(saved) > RETENTION)
    }
}

#[cfg(test)]
mod tests {
    use futures_util::TryStreamExt as _;
    use orc_host::stream::Output;
    use orc_host::telemetry::LogQuery;

    use super::*;
    use crate::logs::merge::merge;

    const NOW: Time = Time::EPOCH;

    fn update(number: usize, service: &str, lines: &[(i64, &str)]) -> TailUpdate {
        let line = |(second, text): &(i64, &str)| TextLine {
            time: Time::from_secs(*second),
            stream: Output::Stdout,
            text: (*text).to_owned(),
        };
        TailUpdate {
            origin: Origin {
                id: format!("{number:064x}"),
                service: service.to_owned(),
                ..Origin::default()
            },
            lines: lines.iter().map(line).collect(),
            failed: false,
            removed: false,
        }
    }

    fn failed_and_removed(update: TailUpdate) -> TailUpdate {
        TailUpdate {
            failed: true,
            removed: true,
            ..update
        }
    }

    async fn texts(archive: &Archive, reachable_nodes: &[&str], now: Time) -> Vec<String> {
        let filter = Filter::new(&LogQuery::default()).unwrap();
        let events = merge(archive.search(&filter, reachable_nodes, now), None);
        let events: Vec<_> = events.try_collect().await.unwrap();
        let text = |event| match event {
            LogEvent::Line { line, .. } => Some(line.text),
            _ => None,
        };
        events.into_iter().filter_map(text).collect()
    }

    #[tokio::test]
    async fn serves_only_unreachable_logs() {
        let directory = tempfile::tempdir().unwrap();
        let archive = Archive::open(directory.path().into());
        archive
            .update("n2", update(1, "web", &[(1, "a"), (2, "b")]), NOW)
            .unwrap();
        archive
            .update("n2", update(1, "web", &[(2, "bc"), (3, "d")]), NOW)
            .unwrap();
        assert!(texts(&archive, &["n2"], NOW).await.is_empty());
        assert_eq!(texts(&archive, &[], NOW).await, ["a", "bc", "d"]);

        archive.on_node_lost("n2", NOW).unwrap();
        let archive = Archive::open(directory.path().into());
        assert_eq!(texts(&archive, &["n2"], NOW).await, ["a", "bc", "d"]);
        assert!(
            texts(&archive, &[], NOW.plus(RETENTION * 2))
                .await
                .is_empty()
        );

        archive.update("n2", update(1, "web", &[]), NOW).unwrap();
        assert!(texts(&archive, &["n2"], NOW).await.is_empty());
        assert!(fs::list(directory.path()).unwrap().is_empty());
    }

    #[tokio::test]
    async fn a_crash_loop_evicts_only_its_own_logs() {
        let directory = tempfile::tempdir().unwrap();
        let archive = Archive::open(directory.path().into());
        for number in 0..MAX_SAVED + 10 {
            let service = if number == 0 { "db" } else { "web" };
            let update = failed_and_removed(update(number, service, &[(number as i64, service)]));
            archive
                .update("n2", update, Time::from_secs(number as i64))
                .unwrap();
        }
        assert_eq!(fs::list(directory.path()).unwrap().len(), MAX_SAVED);
        assert_eq!(texts(&archive, &[], NOW).await[0], "db");
    }

    #[tokio::test]
    async fn rejects_path_ids_and_updates_from_other_nodes() {
        let directory = tempfile::tempdir().unwrap();
        let archive = Archive::open(directory.path().into());
        let mut escaping = failed_and_removed(update(1, "web", &[(1, "a")]));
        archive.update("n2", escaping.clone(), NOW).unwrap();
        archive
            .update("n3", update(1, "web", &[(1, "forged")]), NOW)
            .unwrap();
        escaping.origin.id = "../member".into();
        assert!(archive.update("n3", escaping, NOW).is_err());
        assert_eq!(texts(&archive, &[], NOW).await, ["a"]);
    }

    #[tokio::test]
    async fn reads_format_1() {
        crate::fixtures::assert_round_trip::<Tail>("records/task-log.json");
        let fixture = concat!(
            env!("CARGO_MANIFEST_DIR"),
            "/../../../tests/fixtures/task-logs-1"
        );
        assert_eq!(
            texts(&Archive::open(fixture.into()), &[], NOW).await,
            ["out of disk space"]
        );
    }
}
