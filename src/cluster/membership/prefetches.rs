//! The images that this manager is having nodes fetch, which those nodes may therefore get from others.

use std::sync::{Arc, Weak};

use parking_lot::Mutex;

pub(crate) struct Prefetch {
    node: String,
    image: String,
}

/// The prefetches that this manager is waiting for.
#[derive(Clone, Default)]
pub(crate) struct Prefetches(Arc<Mutex<Vec<Weak<Prefetch>>>>);

impl Prefetches {
    /// The entry lasts until the result is dropped.
    pub(crate) fn add(&self, node: &str, image: &str) -> Arc<Prefetch> {
        let (node, image) = (node.to_owned(), image.to_owned());
        let (entry, mut all) = (Arc::new(Prefetch { node, image }), self.0.lock());
        all.retain(|other| other.strong_count() > 0);
        all.push(Arc::downgrade(&entry));
        entry
    }

    pub(crate) fn of(&self, node: &str) -> Vec<String> {
        let all = self.0.lock();
        let entries = all.iter().filter_map(Weak::upgrade);
        let own = entries.filter(|entry| entry.node == node);
        own.map(|entry| entry.image.clone()).collect()
    }
}
