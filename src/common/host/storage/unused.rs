//! Request and result types for pruning unused objects.

use std::collections::BTreeMap;

use orc_base::Time;
use serde::{Deserialize, Serialize};

use crate::image::Removal;
use crate::label::{has_label, has_labels};

/// Built-in networks, which are never pruned.
pub const PREDEFINED_NETWORKS: [&str; 3] = ["bridge", "host", "none"];

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PruneRequest {
    pub kind: PruneKind,
    pub filter: PruneFilter,
}

/// The kinds of objects that are pruned unless they are [in use](crate::storage::in_use).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PruneKind {
    /// Stopped containers.
    Containers,
    Networks,
    /// Anonymous volumes.
    Volumes {
        /// Also prune named volumes.
        named: bool,
    },
    /// Untagged images.
    Images {
        /// Also prune tagged images.
        named: bool,
    },
}

/// Restricts which objects are pruned.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct PruneFilter {
    /// Only objects created before this time.
    pub until: Option<Time>,
    /// Required labels. A label without a value matches any value.
    pub labels: Vec<(String, Option<String>)>,
    /// An object with any of these labels is kept.
    pub excluded_labels: Vec<(String, Option<String>)>,
}

/// What a prune removed.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct PruneReport {
    /// Container IDs, or network or volume names.
    pub removed: Vec<String>,
    /// Removed tags, images and layers.
    pub images: Vec<Removal>,
    /// Reclaimed disk space.
    pub bytes: u64,
}

impl PruneFilter {
    /// Whether an object with this creation time and these labels passes the filter.
    pub fn matches(&self, created: Option<Time>, labels: &BTreeMap<String, String>) -> bool {
        self.until.is_none_or(|until| created < Some(until))
            && has_labels(labels, &self.labels)
            && !self
                .excluded_labels
                .iter()
                .any(|label| has_label(labels, label))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn labels(pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
        let pairs = pairs.iter();
        pairs
            .map(|(key, value)| ((*key).to_owned(), (*value).to_owned()))
            .collect()
    }

    #[test]
    fn all_filters_must_match() {
        let label = |key: &str, value: Option<&str>| (key.to_owned(), value.map(str::to_owned));
        let filter = PruneFilter {
            until: Some(Time::from_secs(100)),
            labels: vec![label("a", None)],
            excluded_labels: vec![label("keep", Some("yes"))],
        };
        for (secs, pairs, expected) in [
            (99, &[("a", "1")][..], true),
            (100, &[("a", "1")], false),
            (1, &[("b", "1")], false),
            (1, &[("a", "1"), ("keep", "yes")], false),
            (1, &[("a", "1"), ("keep", "no")], true),
        ] {
            let created = Some(Time::from_secs(secs));
            assert_eq!(
                filter.matches(created, &labels(pairs)),
                expected,
                "{secs} {pairs:?}"
            );
        }
        // An image without a creation time counts as old.
        assert!(filter.matches(None, &labels(&[("a", "")])));
        assert!(PruneFilter::default().matches(None, &labels(&[])));
    }
}
