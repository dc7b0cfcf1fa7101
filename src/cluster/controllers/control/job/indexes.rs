//! Completion indexes: a pod's index and failure count, and the Kubernetes notation for index sets, such as
//! `0,2-5,7`.

use std::collections::BTreeSet;

use k8s_openapi::api::core::v1::Pod;
use orc_reconcile::object::ResourceExt;
use orc_reconcile::pods;

/// The annotation with a pod's completion index.
pub(crate) const INDEX: &str = "batch.kubernetes.io/job-completion-index";
/// The annotation with the number of earlier failures of the pod's index.
pub(crate) const FAILURES: &str = "batch.kubernetes.io/job-index-failure-count";
/// The maximum number of indexes parsed from a status, which covers any valid Job.
const MAX_INDEXES: usize = 100_000;

pub(crate) fn index(pod: &Pod) -> Option<i32> {
    pod.annotations().get(INDEX)?.parse().ok()
}

/// The number of failures of the pod's index, including this pod.
pub(crate) fn failure_count(pod: &Pod) -> i32 {
    let before = pod.annotations().get(FAILURES);
    let before: i32 = before.and_then(|text| text.parse().ok()).unwrap_or(0);
    before.saturating_add(i32::from(pods::phase(pod) == "Failed"))
}

/// Parses an index set, skipping invalid parts.
pub(crate) fn parse(text: &str) -> BTreeSet<i32> {
    let mut all = BTreeSet::new();
    for part in text.split(',') {
        let (first, last) = part.split_once('-').unwrap_or((part, part));
        if let (Ok(first), Ok(last)) = (first.trim().parse::<i32>(), last.trim().parse::<i32>()) {
            let room = MAX_INDEXES.saturating_sub(all.len());
            all.extend((first..=last).take(room));
        }
    }
    all
}

pub(crate) fn format(indexes: &BTreeSet<i32>) -> String {
    let mut parts: Vec<(i32, i32)> = Vec::new();
    for index in indexes {
        match parts.last_mut() {
            Some((_, last)) if *last + 1 == *index => *last = *index,
            _ => parts.push((*index, *index)),
        }
    }
    let text = parts.into_iter().map(|(first, last)| match last - first {
        0 => first.to_string(),
        1 => format!("{first},{last}"),
        _ => format!("{first}-{last}"),
    });
    text.collect::<Vec<_>>().join(",")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn index_sets_round_trip() {
        for text in ["", "0", "0,1", "0-2", "1,3-5,7", "0-99999"] {
            assert_eq!(format(&parse(text)), text);
        }
        assert_eq!(parse("x,1-,0-999999999").len(), MAX_INDEXES);
    }
}
