//! Decides which backups of a deployment have expired. Does no I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use orc_base::{Error, Result, Time};
use orc_host::backup::{Backup, Deployment, Keep, Retention};
use rustic_core::KeepOptions;
use rustic_core::jiff::tz::TimeZone;
use rustic_core::repofile::SnapshotFile;

use crate::restic::nodes::timestamp;

/// A rule such as `daily` keeps only the newest backup of today, which may be from just after the damage.
const RECENT: Duration = Duration::from_hours(6);
/// Without a schedule, `keep` can only be meant for manual backups.
const MANUAL_WITHOUT_SCHEDULE: Duration = Duration::from_hours(7 * 24);

/// Returns the IDs.
pub(super) fn expired(
    all: &[Backup],
    deployment: &Deployment,
    retention: Retention,
    now: Time,
) -> Result<Vec<String>> {
    let Retention {
        keep,
        is_scheduled,
        is_exact,
    } = retention;
    if keep == Keep::default() {
        return Ok(Vec::new());
    }
    // A backup from a clock that was ahead must not take the place of the current ones.
    let counted = || {
        all.iter().filter(|backup| {
            deployment.owns(backup)
                && backup.time <= now
                && (is_exact || !is_scheduled || !backup.is_manual)
        })
    };
    let mut kept = apply(keep, counted(), now)?;
    kept.append(&mut apply(
        keep,
        counted().filter(|backup| !backup.is_partial),
        now,
    )?);
    kept.extend(deployment.restore().map(|restore| restore.backup.clone()));
    // Data that was removed or created anew must not push its own backups out.
    let mut by_age = Vec::from_iter(counted());
    by_age.sort_by_key(|backup| backup.time);
    for counts_partial in [true, false] {
        let backups = by_age
            .iter()
            .filter(|backup| counts_partial || !backup.is_partial);
        let last = BTreeMap::from_iter(
            backups.flat_map(|backup| backup.identities.iter().map(|item| (item, &backup.id))),
        );
        kept.extend(last.into_values().cloned());
    }
    let has_periods = Keep { last: 0, ..keep } != Keep::default();
    let is_recent = |backup: &Backup| {
        let age = now.since(backup.time);
        has_periods && age < RECENT || backup.is_manual && age < MANUAL_WITHOUT_SCHEDULE
    };
    Ok(counted()
        .filter(|backup| !kept.contains(&backup.id) && (is_exact || !is_recent(backup)))
        .map(|backup| backup.id.clone())
        .collect())
}

/// The IDs that `restic forget` would keep.
fn apply<'b>(
    keep: Keep,
    backups: impl Iterator<Item = &'b Backup>,
    now: Time,
) -> Result<BTreeSet<String>> {
    let Keep {
        last,
        hourly,
        daily,
        weekly,
        monthly,
        yearly,
    } = keep;
    let mut options = KeepOptions::default();
    [
        options.keep_last,
        options.keep_hourly,
        options.keep_daily,
        options.keep_weekly,
        options.keep_monthly,
        options.keep_yearly,
    ] = [last, hourly, daily, weekly, monthly, yearly]
        .map(|count| (count > 0).then_some(count.into()));
    let zoned = |time| timestamp(time).to_zoned(TimeZone::UTC);
    let snapshots = backups.map(|backup| SnapshotFile {
        time: zoned(backup.time),
        label: backup.id.clone(),
        ..SnapshotFile::default()
    });
    let decided = options
        .apply(snapshots.collect(), &zoned(now))
        .map_err(|error| Error::internal(error.display_log()))?;
    Ok(decided
        .into_iter()
        .filter(|item| item.keep)
        .map(|item| item.snapshot.label)
        .collect())
}

#[cfg(test)]
mod tests {
    use orc_host::backup::Series;

    use super::*;

    /// A backup is its age in hours, and letters for manual, partial, of another series, and of release 0.3.0.
    /// A capital is the identity of its volume.
    #[test]
    fn only_what_is_safe_to_lose_expires() {
        let series = |id: &str| {
            Some(Series {
                id: id.into(),
                generation: 0,
            })
        };
        let deployment = Deployment {
            series: series("own"),
            hosts: ["host".into()].into(),
            ..Deployment::default()
        };
        // 23:00 UTC.
        let time = |age: i64| Time::from_secs((1000 * 24 + 23 - age) * 3600);
        for (keep, mode, backups, expected) in [
            ("last=2", "scheduled", "3 2 1 0", "3 2"),
            ("last=1", "scheduled", "3 2 1p 0p", "3 1p"),
            ("last=1", "scheduled", "2p 1", "2p"),
            ("last=1", "scheduled", "900m 2 1 0m", "2"),
            ("last=1", "scheduled", "3l 2o 1 0o -5", "3l"),
            ("daily=1", "scheduled", "30 7 5 1 0", "30 7"),
            ("last=1", "unscheduled", "900m 100m 0m", "900m"),
            ("daily=1", "exact", "2m 1 0m", "2m 1"),
            ("last=1", "exact", "1m 0mp", ""),
            ("", "exact", "2 1 0", ""),
            ("last=2", "scheduled", "5A 4A 3B 2B 1B 0B", "5A 3B 2B"),
            ("last=1", "exact", "3A 2A 1 0p", "3A"),
            ("last=1", "exact", "4A 3A 2Ap 1Ap 0B", "4A 2Ap"),
        ] {
            let all = Vec::from_iter(backups.split(' ').map(|id| {
                Backup {
                    id: id.into(),
                    time: time(id.trim_end_matches(char::is_alphabetic).parse().unwrap()),
                    subject: String::new(),
                    host: "host".into(),
                    bytes: 0,
                    added_bytes: 0,
                    series: series(if id.contains('o') { "other" } else { "own" })
                        .filter(|_| !id.contains('l')),
                    is_manual: id.contains('m'),
                    is_partial: id.contains('p'),
                    identities: id
                        .chars()
                        .filter(char::is_ascii_uppercase)
                        .map(|identity| ("volumes/db".into(), identity.into()))
                        .collect(),
                }
            }));
            let retention = Retention {
                keep: keep.parse().unwrap(),
                is_scheduled: mode != "unscheduled",
                is_exact: mode == "exact",
            };
            assert_eq!(
                expired(&all, &deployment, retention, time(0))
                    .unwrap()
                    .join(" "),
                expected,
                "{keep} {mode} {backups}"
            );
        }
    }
}
