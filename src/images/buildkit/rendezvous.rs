//! Lets concurrent calls find each other by an ID that the client chose. They arrive in any order.

use std::collections::HashMap;
use std::time::Duration;

use orc_base::error::excerpt;
use orc_base::{Error, Result};
use tokio::sync::watch;

/// How long a call waits for its counterpart.
pub(crate) const RENDEZVOUS_TIMEOUT: Duration = Duration::from_secs(30);

/// Values by ID. Clones share the map.
#[derive(Clone)]
pub(crate) struct Rendezvous<T> {
    /// Names the kind of value in error messages.
    noun: &'static str,
    entries: watch::Sender<HashMap<String, T>>,
}

/// Removes an entry when dropped.
pub(crate) struct Registration<T> {
    id: String,
    entries: watch::Sender<HashMap<String, T>>,
}

impl<T: Clone> Rendezvous<T> {
    pub(crate) fn new(noun: &'static str) -> Self {
        let entries = watch::Sender::new(HashMap::new());
        Self { noun, entries }
    }

    pub(crate) fn insert(&self, id: &str, value: T) -> Result<Registration<T>> {
        let inserted = self.entries.send_if_modified(|entries| {
            !entries.contains_key(id) && entries.insert(id.to_owned(), value).is_none()
        });
        if !inserted {
            let message = format!("{} `{}` already exists", self.noun, excerpt(id));
            return Err(Error::conflict(message));
        }
        Ok(Registration {
            id: id.to_owned(),
            entries: self.entries.clone(),
        })
    }

    /// Waits for the entry to appear.
    pub(crate) async fn get(&self, id: &str) -> Result<T> {
        let mut entries = self.entries.subscribe();
        let found = async {
            let entries = entries.wait_for(|entries| entries.contains_key(id)).await;
            entries.ok()?.get(id).cloned()
        };
        let found = tokio::time::timeout(RENDEZVOUS_TIMEOUT, found).await;
        let missing = || Error::unavailable(format!("no such {}: `{}`", self.noun, excerpt(id)));
        found.ok().flatten().ok_or_else(missing)
    }
}

impl<T> Drop for Registration<T> {
    fn drop(&mut self) {
        self.entries.send_modify(|entries| {
            entries.remove(&self.id);
        });
    }
}
