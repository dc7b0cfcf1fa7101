//! All containers by id and name. Names are unique, also while a container is being made.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use orc_base::{Error, Id, Name, Result, random_name};

use crate::container::cell::Cell;
use crate::container::names::{self, Reservation};
use crate::state::records::ContainerRecord;

/// The containers of one engine.
#[derive(Default)]
pub(crate) struct Registry(Mutex<Entries>);

#[derive(Default)]
struct Entries {
    names: BTreeMap<Name, Id>,
    cells: BTreeMap<Id, Arc<Cell>>,
    /// The containers that have had links.
    linking: BTreeSet<Id>,
}

impl Registry {
    /// Keeps `name`, or a random one, for the container `id`.
    pub(crate) fn reserve(&self, name: Option<Name>, id: &Id) -> Result<Reservation<'_>> {
        let mut entries = self.lock();
        let name = match name {
            Some(name) => name,
            None => random_name(|name| {
                name.parse()
                    .is_ok_and(|name: Name| entries.names.contains_key(&name))
            }),
        };
        entries.take(&name, id)?;
        drop(entries);
        Ok(Reservation::new(name, |name| self.release(name)))
    }

    /// Adds a container that has its records; its name was reserved or is on disk.
    pub(crate) fn insert(&self, cell: Arc<Cell>) {
        self.index_links(&cell.record());
        let mut entries = self.lock();
        entries
            .names
            .insert(cell.record().name.clone(), cell.id().clone());
        entries.cells.insert(cell.id().clone(), cell);
    }

    /// Forgets a container and frees its name.
    pub(crate) fn remove(&self, id: &Id) {
        let mut entries = self.lock();
        entries.cells.remove(id);
        entries.linking.remove(id);
        entries.names.retain(|_, other| other != id);
    }

    /// Keeps a second name for a container that is being renamed.
    pub(crate) fn reserve_new(&self, name: &Name, id: &Id) -> Result<()> {
        self.lock().take(name, id)
    }

    /// Frees one of the names of a container that was renamed, or could not be.
    pub(crate) fn release(&self, name: &Name) {
        self.lock().names.remove(name);
    }

    /// The container with this id.
    pub(crate) fn get(&self, id: &Id) -> Option<Arc<Cell>> {
        self.lock().cells.get(id).cloned()
    }

    /// What people call a container: full id, name, or the beginning of the id.
    pub(crate) fn find(&self, typed: &str) -> Result<Arc<Cell>> {
        let entries = self.lock();
        let bare = typed.trim_start_matches('/');
        let by_id = bare.parse().ok().and_then(|id| entries.cells.get(&id));
        let by_name = || entries.cells.get(entries.names.get(&bare.parse().ok()?)?);
        if let Some(cell) = by_id.or_else(by_name) {
            return Ok(cell.clone());
        }
        let whole = entries
            .names
            .iter()
            .filter(|(_, id)| entries.cells.contains_key(*id))
            .map(|(name, id)| (id, name));
        let id = names::resolve(typed, whole)?;
        Ok(entries.cells[id].clone())
    }

    /// All containers.
    pub(crate) fn all(&self) -> Vec<Arc<Cell>> {
        self.lock().cells.values().cloned().collect()
    }

    /// Call whenever a container may have gained links.
    pub(crate) fn index_links(&self, record: &ContainerRecord) {
        let mut places = record.places.iter();
        if places.any(|place| !place.spec.links.is_empty()) {
            self.lock().linking.insert(record.id.clone());
        }
    }

    /// The containers that may have links.
    pub(crate) fn linking(&self) -> Vec<Arc<Cell>> {
        let entries = self.lock();
        let ids = entries.linking.iter();
        ids.filter_map(|id| entries.cells.get(id).cloned())
            .collect()
    }

    fn lock(&self) -> MutexGuard<'_, Entries> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Entries {
    fn take(&mut self, name: &Name, id: &Id) -> Result<()> {
        if let Some(owner) = self.names.get(name) {
            return Err(Error::conflict(format!(
                "Conflict. The container name \"/{name}\" is already in use by container \"{owner}\". You have to remove (or rename) that container to be able to reuse that name."
            )));
        }
        self.names.insert(name.clone(), id.clone());
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use orc_base::Kind;

    use super::*;

    #[test]
    fn a_name_is_free_again_when_its_container_was_not_made() {
        let registry = Registry::default();
        let web: Name = "web".parse().unwrap();
        let id = Id::random();
        let first = registry.reserve(Some(web.clone()), &id).unwrap();
        let error = registry
            .reserve(Some(web.clone()), &Id::random())
            .map(drop)
            .unwrap_err();
        assert_eq!(error.kind(), Kind::Conflict);
        assert!(error.to_string().contains(&format!(
            "The container name \"/web\" is already in use by container \"{id}\"."
        )));
        assert!(registry.find("web").is_err(), "it does not exist yet");
        drop(first);
        registry.reserve(Some(web.clone()), &id).unwrap().keep();
        assert!(registry.reserve(Some(web), &id).is_err());
    }
}
