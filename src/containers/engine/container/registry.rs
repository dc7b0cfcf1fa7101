//! The in-memory index of containers by ID and name. Names are unique, including those of containers that are
//! still being created.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use orc_base::{Error, Id, Name, Result, random_name};
use parking_lot::Mutex;

use crate::container::handle::ContainerHandle;
use crate::container::names::{self, Reservation};
use crate::container::recent_exits::RecentExits;
use crate::state::records::ContainerRecord;

#[derive(Default)]
pub(crate) struct Registry {
    entries: Mutex<Entries>,
    pub(crate) recent_exits: RecentExits,
}

#[derive(Default)]
struct Entries {
    names: BTreeMap<Name, Id>,
    containers: BTreeMap<Id, Arc<ContainerHandle>>,
    /// The containers that have had links.
    with_links: BTreeSet<Id>,
}

impl Registry {
    /// Reserves `name`, or a random name, for the container `id`.
    pub(crate) fn reserve(&self, name: Option<Name>, id: &Id) -> Result<Reservation<'_>> {
        let mut entries = self.entries.lock();
        let name = match name {
            Some(name) => name,
            None => random_name(|name| {
                name.parse()
                    .is_ok_and(|name: Name| entries.names.contains_key(&name))
            }),
        };
        entries.claim_name(&name, id)?;
        drop(entries);
        Ok(Reservation::new(name, |name| self.release(name)))
    }

    /// Adds a container whose records are saved. Its name was reserved, or was loaded from disk.
    pub(crate) fn insert(&self, container: Arc<ContainerHandle>) {
        self.index_links(&container.record());
        let mut entries = self.entries.lock();
        entries
            .names
            .insert(container.record().name.clone(), container.id().clone());
        entries.containers.insert(container.id().clone(), container);
    }

    /// Removes a container and releases its name.
    pub(crate) fn remove(&self, id: &Id) {
        let mut entries = self.entries.lock();
        entries.containers.remove(id);
        entries.with_links.remove(id);
        entries.names.retain(|_, other| other != id);
    }

    /// Reserves the new name of a container that is being renamed.
    pub(crate) fn reserve_new(&self, name: &Name, id: &Id) -> Result<()> {
        self.entries.lock().claim_name(name, id)
    }

    /// Releases a name: the old one after a rename, or the new one after a failed rename.
    pub(crate) fn release(&self, name: &Name) {
        self.entries.lock().names.remove(name);
    }

    pub(crate) fn get(&self, id: &Id) -> Option<Arc<ContainerHandle>> {
        self.entries.lock().containers.get(id).cloned()
    }

    /// Finds a container by full ID, name or ID prefix.
    pub(crate) fn find(&self, reference: &str) -> Result<Arc<ContainerHandle>> {
        let entries = self.entries.lock();
        let unprefixed = reference.trim_start_matches('/');
        let by_id = unprefixed
            .parse()
            .ok()
            .and_then(|id| entries.containers.get(&id));
        let by_name = || {
            entries
                .containers
                .get(entries.names.get(&unprefixed.parse().ok()?)?)
        };
        if let Some(container) = by_id.or_else(by_name) {
            return Ok(container.clone());
        }
        let created = entries
            .names
            .iter()
            .filter(|(_, id)| entries.containers.contains_key(*id))
            .map(|(name, id)| (id, name));
        let id = names::resolve(reference, created)?;
        Ok(entries.containers[id].clone())
    }

    pub(crate) fn all(&self) -> Vec<Arc<ContainerHandle>> {
        self.entries.lock().containers.values().cloned().collect()
    }

    /// Call whenever a container may have gained links.
    pub(crate) fn index_links(&self, record: &ContainerRecord) {
        let mut attachments = record.attachments.iter();
        if attachments.any(|attachment| !attachment.spec.links.is_empty()) {
            self.entries.lock().with_links.insert(record.id.clone());
        }
    }

    /// The containers that may have links.
    pub(crate) fn with_links(&self) -> Vec<Arc<ContainerHandle>> {
        let entries = self.entries.lock();
        let ids = entries.with_links.iter();
        ids.filter_map(|id| entries.containers.get(id).cloned())
            .collect()
    }
}

impl Entries {
    fn claim_name(&mut self, name: &Name, id: &Id) -> Result<()> {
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
    fn dropped_reservation_releases_name() {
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
        assert!(
            registry.find("web").is_err(),
            "a reserved name must not resolve to a container"
        );
        drop(first);
        registry.reserve(Some(web.clone()), &id).unwrap().commit();
        assert!(registry.reserve(Some(web), &id).is_err());
    }
}
