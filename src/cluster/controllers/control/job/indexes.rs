//! Completion indexes: a pod's index and failure counts, and sets of indexes in Kubernetes' notation, such as
//! `0,2-5,7`.

use std::fmt;

use k8s_openapi::api::core::v1::Pod;
use orc_reconcile::object::ResourceExt;

/// The annotation with a pod's completion index.
pub(crate) const INDEX: &str = "batch.kubernetes.io/job-completion-index";
/// The annotations with the earlier failures of the pod's index.
pub(crate) const FAILURES: &str = "batch.kubernetes.io/job-index-failure-count";
pub(crate) const IGNORED_FAILURES: &str = "batch.kubernetes.io/job-index-ignored-failure-count";

pub(crate) fn index(pod: &Pod) -> Option<i32> {
    number(pod, INDEX)
}

fn number(pod: &Pod, annotation: &str) -> Option<i32> {
    let number = pod.annotations().get(annotation)?.parse().ok();
    number.filter(|number| *number >= 0)
}

/// How often an index has failed.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Failures {
    /// Those that count towards `backoffLimitPerIndex`.
    pub(crate) counted: i32,
    /// Those that an `Ignore` rule matched. They only lengthen the delay.
    pub(crate) ignored: i32,
}

impl Failures {
    /// The failures of a failed pod's index, including its own.
    pub(crate) fn after(pod: &Pod, is_ignored: bool) -> Self {
        let count = |annotation, is_own| {
            let before = number(pod, annotation).unwrap_or(0);
            before.saturating_add(i32::from(is_own))
        };
        Self {
            counted: count(FAILURES, !is_ignored),
            ignored: count(IGNORED_FAILURES, is_ignored),
        }
    }

    pub(crate) fn total(self) -> i32 {
        self.counted.saturating_add(self.ignored)
    }
}

/// A set of indexes, as sorted inclusive ranges with gaps between them.
#[derive(Debug, Clone, Default)]
pub(crate) struct Indexes(Vec<(i32, i32)>);

impl Indexes {
    /// Skips invalid parts, and the indexes that a Job with this many completions does not have.
    pub(crate) fn parse(text: &str, completions: i32) -> Self {
        let mut all = Self::default();
        for part in text.split(',') {
            let (first, last) = part.split_once('-').unwrap_or((part, part));
            if let (Ok(first), Ok(last)) = (first.trim().parse(), last.trim().parse::<i32>()) {
                all.insert_range(first, last.min(completions.saturating_sub(1)));
            }
        }
        all
    }

    pub(crate) fn insert(&mut self, index: i32) {
        self.insert_range(index, index);
    }

    fn insert_range(&mut self, first: i32, last: i32) {
        if first > last {
            return;
        }
        let start = self.0.partition_point(|range| range.1 < first - 1);
        let end = self.0.partition_point(|range| range.0 - 1 <= last);
        let merged = self.0.drain(start..end).fold((first, last), |all, range| {
            (all.0.min(range.0), all.1.max(range.1))
        });
        self.0.insert(start, merged);
    }

    pub(crate) fn contains(&self, index: i32) -> bool {
        let at = self.0.partition_point(|range| range.1 < index);
        self.0.get(at).is_some_and(|range| range.0 <= index)
    }

    pub(crate) fn count(&self) -> i32 {
        self.count_within(0, i32::MAX)
    }

    /// The number of indexes that are in both sets.
    pub(crate) fn count_common(&self, other: &Self) -> i32 {
        let ranges = other.0.iter();
        ranges
            .map(|range| self.count_within(range.0, range.1))
            .sum()
    }

    fn count_within(&self, first: i32, last: i32) -> i32 {
        let start = self.0.partition_point(|range| range.1 < first);
        let overlapping = self.0[start..].iter().take_while(|range| range.0 <= last);
        overlapping
            .map(|range| range.1.min(last) - range.0.max(first) + 1)
            .sum()
    }
}

impl fmt::Display for Indexes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let parts = self.0.iter().map(|(first, last)| match last - first {
            0 => first.to_string(),
            1 => format!("{first},{last}"),
            _ => format!("{first}-{last}"),
        });
        f.write_str(&Vec::from_iter(parts).join(","))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn index_sets_round_trip() {
        for text in ["", "0", "0,1", "0-2", "1,3-5,7", "0-999999999"] {
            assert_eq!(Indexes::parse(text, i32::MAX).to_string(), text);
        }
        assert_eq!(Indexes::parse("x,1-,0-999999999", 7).count(), 7);
        assert_eq!(Indexes::parse("5,3,9,4", 9).to_string(), "3-5");
    }

    #[test]
    fn ranges_behave_as_a_set() {
        let mut rng = fastrand::Rng::with_seed(1);
        let mut random = || {
            let (mut ranges, mut model) = (Indexes::default(), BTreeSet::new());
            for _ in 0..rng.u8(..20) {
                let index = rng.i32(0..20);
                ranges.insert(index);
                model.insert(index);
            }
            (Indexes::parse(&ranges.to_string(), 20), model)
        };
        for _ in 0..200 {
            let ((ranges, model), (other, other_model)) = (random(), random());
            assert!((0..20).all(|index| ranges.contains(index) == model.contains(&index)));
            assert_eq!(ranges.count() as usize, model.len());
            let common = model.intersection(&other_model).count();
            assert_eq!(ranges.count_common(&other) as usize, common);
        }
    }
}
