//! Records when each reference was last pulled, for `pull_policy: daily`.
//!
//! The times are kept in one small file. Losing it only causes an extra pull, so it is not synced, and an
//! unreadable file is discarded.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use orc_base::format::Format;
use orc_base::fs::{self, Durability};
use orc_base::{Kind, Result, Time};
use parking_lot::Mutex;
use serde::Deserialize;

/// The file's name in the data root.
pub(crate) const FILE: &str = "pulled.json";
pub(crate) const FORMAT: Format = Format {
    name: "pull times",
    version: 1,
};

#[derive(Deserialize)]
struct Stored {
    #[serde(rename = "format")]
    _format: Option<u32>,
    #[serde(flatten)]
    times: BTreeMap<String, Time>,
}

const MAX_FILE_BYTES: u64 = 4 << 20;
/// The maximum number of entries. The oldest are evicted first.
const MAX_REFERENCES: usize = 4096;

/// The time of the last pull of each reference, keyed by its familiar name.
#[derive(Debug)]
pub(crate) struct PullTimes {
    file: PathBuf,
    times: Mutex<BTreeMap<String, Time>>,
}

impl PullTimes {
    pub(crate) fn open(file: &Path) -> Self {
        let stored = fs::read_json::<Stored>(file, MAX_FILE_BYTES);
        let times = stored.map(|stored| stored.times).unwrap_or_else(|error| {
            if error.kind() != Kind::NotFound {
                tracing::warn!("{}", error.within("discarding unreadable image pull times"));
            }
            BTreeMap::new()
        });
        Self {
            file: file.to_owned(),
            times: Mutex::new(times),
        }
    }

    pub(crate) fn record(&self, reference: &str, now: Time) -> Result<()> {
        let mut times = self.times.lock();
        times.insert(reference.to_owned(), now);
        while times.len() > MAX_REFERENCES {
            let oldest = times.iter().min_by_key(|(_, time)| **time);
            let Some(oldest) = oldest.map(|(name, _)| name.clone()) else {
                break;
            };
            times.remove(&oldest);
        }
        FORMAT.write(&self.file, &*times, Durability::Process)
    }

    /// The most recent pull of any of `references`.
    pub(crate) fn last_pull(&self, references: &[String]) -> Option<Time> {
        let times = self.times.lock();
        let found = references.iter().filter_map(|name| times.get(name));
        found.max().copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pull_times_survive_reopening() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("pulled.json");
        let pulls = PullTimes::open(&file);
        assert_eq!(pulls.last_pull(&["a:1".into()]), None);
        pulls.record("a:1", Time::from_secs(5)).unwrap();
        pulls.record("b:1", Time::from_secs(9)).unwrap();
        pulls.record("a:1", Time::from_secs(7)).unwrap();
        let next = PullTimes::open(&file);
        assert_eq!(next.last_pull(&["a:1".into()]), Some(Time::from_secs(7)));
        let both = ["a:1".to_owned(), "b:1".to_owned()];
        assert_eq!(next.last_pull(&both), Some(Time::from_secs(9)));
        std::fs::write(&file, "{").unwrap();
        assert_eq!(
            PullTimes::open(&file).last_pull(&both),
            None,
            "a corrupt file should be discarded"
        );
    }

    #[test]
    fn evicts_oldest_entry() {
        let directory = tempfile::tempdir().unwrap();
        let pulls = PullTimes::open(&directory.path().join("pulled.json"));
        let many = (0..MAX_REFERENCES).map(|index| (format!("x:{index}"), Time::from_secs(9)));
        pulls.times.lock().extend(many);
        pulls
            .times
            .lock()
            .insert("old:1".into(), Time::from_secs(1));
        pulls.record("new:1", Time::from_secs(10)).unwrap();
        assert_eq!(pulls.last_pull(&["old:1".into()]), None);
        assert_eq!(
            pulls.last_pull(&["new:1".into()]),
            Some(Time::from_secs(10))
        );
    }
}
