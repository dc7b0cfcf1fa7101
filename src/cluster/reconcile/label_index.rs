//! Finds objects by their labels, without a scan of their namespace.

use std::collections::{BTreeSet, HashMap};

use orc_kube::selector::Labels;

/// The names of the objects of one kind, by namespace, label key and label value.
#[derive(Debug, Default)]
pub(crate) struct LabelIndex(HashMap<[String; 3], BTreeSet<String>>);

fn keys(namespace: &str, labels: Option<&Labels>) -> impl Iterator<Item = [String; 3]> {
    let all = labels.into_iter().flatten();
    all.map(|(key, value)| [namespace.to_owned(), key.clone(), value.clone()])
}

impl LabelIndex {
    /// `None` means that the object does not exist.
    pub(crate) fn update(
        &mut self,
        namespace: &str,
        name: &str,
        old: Option<&Labels>,
        new: Option<&Labels>,
    ) {
        if old == new {
            return;
        }
        for key in keys(namespace, old) {
            if let Some(names) = self.0.get_mut(&key)
                && names.remove(name)
                && names.is_empty()
            {
                self.0.remove(&key);
            }
        }
        for key in keys(namespace, new) {
            self.0.entry(key).or_default().insert(name.to_owned());
        }
    }

    /// The sorted names of the objects that have all these labels. Nothing matches an empty selector.
    pub(crate) fn select(
        &self,
        namespace: &str,
        selector: &Labels,
    ) -> impl Iterator<Item = &String> {
        let sets = keys(namespace, Some(selector)).map(|key| self.0.get(&key));
        let sets = sets.collect::<Option<Vec<_>>>().unwrap_or_default();
        let smallest = sets.iter().copied().min_by_key(|names| names.len());
        let candidates = smallest.into_iter().flatten();
        candidates.filter(move |name| sets.iter().all(|names| names.contains(*name)))
    }
}

#[test]
fn follows_relabelling_and_deletion() {
    let labels = |keys: &str| Labels::from_iter(keys.chars().map(|key| (key.into(), "x".into())));
    let select =
        |index: &LabelIndex, keys| String::from_iter(index.select("n", &labels(keys)).cloned());
    let mut index = LabelIndex::default();
    for (namespace, name, keys) in [
        ("n", "2", "ab"),
        ("n", "1", "a"),
        ("n", "3", "b"),
        ("other", "4", "ab"),
    ] {
        index.update(namespace, name, None, Some(&labels(keys)));
    }
    assert_eq!(
        ["a", "ab", "ac", ""].map(|keys| select(&index, keys)),
        ["12", "2", "", ""]
    );
    index.update("n", "2", Some(&labels("ab")), Some(&labels("bc")));
    index.update("n", "1", Some(&labels("a")), None);
    assert_eq!(
        ["a", "b", "bc"].map(|keys| select(&index, keys)),
        ["", "23", "2"]
    );
    assert_eq!(index.0.len(), 4);
}
