//! Stores what orc knows about a backup in the tags of its snapshot. Snapshots without them are left alone.

use std::collections::BTreeMap;

use orc_host::backup::{Backup, Deployment, Series};
use rustic_core::repofile::SnapshotFile;

use crate::restic::nodes::from_timestamp;

const SUBJECT: &str = "orc:";
const SERIES: &str = "orc-series:";
/// Followed by `IDENTITY:PATH`.
const DATA: &str = "orc-data:";
const MANUAL: &str = "orc-manual";
const PARTIAL: &str = "orc-partial";

pub(super) fn add(
    snapshot: &mut SnapshotFile,
    deployment: &Deployment,
    is_manual: bool,
    is_partial: bool,
    identities: &BTreeMap<String, String>,
) {
    let tags = [
        Some(format!("{SUBJECT}{}", deployment.subject)),
        deployment
            .series
            .as_ref()
            .map(|Series { id, generation }| format!("{SERIES}{id}/{generation}")),
        is_manual.then(|| MANUAL.to_owned()),
        is_partial.then(|| PARTIAL.to_owned()),
    ];
    let data = identities
        .iter()
        .map(|(path, identity)| format!("{DATA}{identity}:{path}"));
    tags.into_iter()
        .flatten()
        .chain(data)
        .for_each(|tag| snapshot.tags.add(tag));
}

pub(crate) fn describe(snapshot: &SnapshotFile) -> Option<Backup> {
    let summary = snapshot.summary.as_ref();
    let tag = |prefix: &str| {
        snapshot
            .tags
            .iter()
            .find_map(|tag| tag.strip_prefix(prefix))
    };
    Some(Backup {
        id: snapshot.id.to_hex().as_str().to_owned(),
        time: from_timestamp(snapshot.time.timestamp()),
        subject: tag(SUBJECT)?.to_owned(),
        host: snapshot.hostname.clone(),
        bytes: summary.map_or(0, |summary| summary.total_bytes_processed),
        added_bytes: summary.map_or(0, |summary| summary.data_added_packed),
        series: tag(SERIES).map(|text| {
            let (id, generation) = text.rsplit_once('/').unwrap_or((text, ""));
            Series {
                id: id.to_owned(),
                generation: generation.parse().unwrap_or(0),
            }
        }),
        is_manual: snapshot.tags.contains(MANUAL),
        is_partial: snapshot.tags.contains(PARTIAL),
        identities: snapshot
            .tags
            .iter()
            .filter_map(|tag| tag.strip_prefix(DATA)?.split_once(':'))
            .map(|(identity, path)| (path.to_owned(), identity.to_owned()))
            .collect(),
    })
}
