//! A cache of decoded CustomResourceDefinitions.
//!
//! There is no watch: each lookup reads the store entry, and decodes it only if it has changed.

use std::collections::HashMap;
use std::sync::Arc;

use orc_base::Result;
use orc_kube::kinds::CRD;
use orc_store::{Consistency, Entry, Key, Range, Store};
use parking_lot::Mutex;

use crate::custom::definition::Definition;

#[derive(Default)]
pub(crate) struct Registry(Mutex<HashMap<Key, Arc<Definition>>>);

impl Registry {
    /// The definition named `PLURAL.GROUP`.
    pub(crate) async fn get(
        &self,
        store: &dyn Store,
        name: &str,
    ) -> Result<Option<Arc<Definition>>> {
        let key = Key::new(format!("{}{name}", prefix()))?;
        // A client may have just created it through another manager.
        for read in [Consistency::Local, Consistency::Latest] {
            if let Some(entry) = store.get(&key, read).await?.entry {
                return self.decode(entry).map(Some);
            }
        }
        self.0.lock().remove(&key);
        Ok(None)
    }

    pub(crate) async fn all(&self, store: &dyn Store) -> Result<Vec<Arc<Definition>>> {
        let range = Range {
            prefix: prefix(),
            ..Range::default()
        };
        let entries = store.list(&range, Consistency::Local).await?.entries;
        self.0
            .lock()
            .retain(|key, _| entries.binary_search_by(|entry| entry.key.cmp(key)).is_ok());
        entries
            .into_iter()
            .map(|entry| self.decode(entry))
            .collect()
    }

    fn decode(&self, entry: Entry) -> Result<Arc<Definition>> {
        let cached = self.0.lock().get(&entry.key).cloned();
        if let Some(cached) = cached.filter(|cached| cached.entry.modified == entry.modified) {
            return Ok(cached);
        }
        let definition = Arc::new(Definition::decode(entry)?);
        self.0
            .lock()
            .insert(definition.entry.key.clone(), definition.clone());
        Ok(definition)
    }
}

fn prefix() -> String {
    format!("/registry/{}/", CRD.storage())
}
