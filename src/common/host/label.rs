//! Label filters, as in `--filter label=KEY[=VALUE]`.

use std::collections::BTreeMap;

/// A key and the value that it must have. Without a value, any value matches.
pub type Label = (String, Option<String>);

/// Whether `labels` matches one label filter.
pub fn has_label(labels: &BTreeMap<String, String>, (key, wanted): &Label) -> bool {
    let found = labels.get(key);
    found.is_some_and(|found| wanted.as_ref().is_none_or(|wanted| wanted == found))
}

/// Whether `labels` matches all the filters.
pub fn has_labels(labels: &BTreeMap<String, String>, wanted: &[Label]) -> bool {
    wanted.iter().all(|wanted| has_label(labels, wanted))
}
