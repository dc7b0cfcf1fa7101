//! The exit codes of containers that have just removed themselves.
//!
//! Clients start a container with `AutoRemove` and only then wait for it. Docker has the same race, but removes a
//! container slowly enough to hide it.

use std::collections::VecDeque;
use std::time::Duration;

use orc_base::Time;
use orc_host::container::Exit;
use parking_lot::Mutex;

const RETENTION: Duration = Duration::from_secs(5);
const MAX_ENTRIES: usize = 1024;
/// The length of a short ID. Anything shorter is more likely the name of another container.
const MIN_ID_PREFIX_LEN: usize = 12;

#[derive(Default)]
pub(crate) struct RecentExits(Mutex<VecDeque<Entry>>);

struct Entry {
    id: String,
    name: String,
    exit: Exit,
    removed: Time,
}

impl RecentExits {
    pub(crate) fn record(&self, id: &str, name: &str, exit: Exit, now: Time) {
        let mut entries = self.0.lock();
        entries.retain(|entry| now.since(entry.removed) < RETENTION);
        entries.truncate(MAX_ENTRIES - 1);
        entries.push_front(Entry {
            id: id.into(),
            name: name.into(),
            exit,
            removed: now,
        });
    }

    /// The exit of the latest container with this name or ID.
    pub(crate) fn find(&self, reference: &str, now: Time) -> Option<Exit> {
        let entries = self.0.lock();
        let entry = entries.iter().find(|entry| {
            entry.name == reference.trim_start_matches('/')
                || reference.len() >= MIN_ID_PREFIX_LEN && entry.id.starts_with(reference)
        })?;
        (now.since(entry.removed) < RETENTION).then(|| entry.exit.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn remembers_the_latest_exit_briefly() {
        let at = |seconds: i64| Time::from_nanos(seconds * 1_000_000_000);
        let exit = |code| Exit {
            code,
            error: None,
            oom_killed: false,
            started_at: Some(at(0)),
            finished_at: at(0),
        };
        let exits = RecentExits::default();
        exits.record(&"a".repeat(64), "job", exit(3), at(0));
        exits.record(&"b".repeat(64), "job", exit(4), at(1));
        for (reference, seconds, code) in [
            ("aaaaaaaaaaaa", 2, Some(3)),
            ("job", 2, Some(4)),
            ("a", 2, None),
            ("aaaaaaaaaaaa", 5, None),
            ("job", 6, None),
        ] {
            let found = exits.find(reference, at(seconds));
            assert_eq!(found.map(|exit| exit.code), code, "{reference} {seconds}");
        }
    }
}
