//! The in-memory index of sandboxes by ID and name.
//!
//! Names are unique, including those of sandboxes that are being created or removed. A container that is
//! being created in a sandbox holds a [`JoinGuard`] until it is registered, so a concurrent removal always
//! sees either the guard or the container.

use std::collections::BTreeMap;
use std::sync::Arc;

use orc_base::{Error, Id, Name, Result};
use orc_net::model;
use parking_lot::Mutex;

use crate::container::names::{self, Reservation};
use crate::state::records::SandboxRecord;

#[derive(Default)]
pub(crate) struct Sandboxes(Mutex<Entries>);

#[derive(Default)]
struct Entries {
    names: BTreeMap<Name, Id>,
    sandboxes: BTreeMap<Id, Entry>,
}

struct Entry {
    record: Arc<SandboxRecord>,
    /// The number of containers that are being created in the sandbox.
    pending_containers: usize,
    /// Removal has begun.
    removing: bool,
}

/// Prevents the removal of a sandbox while a container is being created in it.
pub(crate) struct JoinGuard<'a> {
    sandboxes: &'a Sandboxes,
    pub record: Arc<SandboxRecord>,
}

impl Sandboxes {
    /// Reserves `name` for the sandbox `id`.
    pub(crate) fn reserve(&self, name: &Name, id: &Id) -> Result<Reservation<'_>> {
        let mut entries = self.0.lock();
        if entries.names.contains_key(name) {
            return Err(Error::conflict(format!("sandbox {name} already exists")));
        }
        entries.names.insert(name.clone(), id.clone());
        drop(entries);
        let release = |name: &Name| drop(self.0.lock().names.remove(name));
        Ok(Reservation::new(name.clone(), release))
    }

    /// Adds a fully created sandbox. Its name was reserved, or was loaded from disk.
    pub(crate) fn insert(&self, record: SandboxRecord) {
        let (mut entries, id) = (self.0.lock(), record.id.clone());
        entries.names.insert(record.name.clone(), id.clone());
        let entry = Entry {
            record: Arc::new(record),
            pending_containers: 0,
            removing: false,
        };
        entries.sandboxes.insert(id, entry);
    }

    /// Replaces the record of a sandbox.
    pub(crate) fn update(&self, record: SandboxRecord) {
        if let Some(entry) = self.0.lock().sandboxes.get_mut(&record.id) {
            entry.record = Arc::new(record);
        }
    }

    /// Removes a sandbox and releases its name.
    pub(crate) fn remove(&self, id: &Id) {
        let mut entries = self.0.lock();
        entries.sandboxes.remove(id);
        entries.names.retain(|_, other| other != id);
    }

    /// The sandbox with this ID, unless it is being removed.
    pub(crate) fn get(&self, id: &Id) -> Option<Arc<SandboxRecord>> {
        let entries = self.0.lock();
        let entry = entries.sandboxes.get(id).filter(|entry| !entry.removing);
        entry.map(|entry| entry.record.clone())
    }

    /// Finds a sandbox by full ID, name or ID prefix.
    pub(crate) fn find(&self, reference: &str) -> Result<Arc<SandboxRecord>> {
        let entries = self.0.lock();
        let id = entries.find(reference)?;
        Ok(entries.sandboxes[&id].record.clone())
    }

    /// All sandboxes, sorted by name.
    pub(crate) fn all(&self) -> Vec<Arc<SandboxRecord>> {
        let entries = self.0.lock();
        let ids = entries.names.values();
        ids.filter_map(|id| Some(entries.sandboxes.get(id)?.record.clone()))
            .collect()
    }

    /// The network sandboxes for the network layer to restore.
    pub(crate) fn models(&self) -> Vec<model::Sandbox> {
        let entries = self.0.lock();
        let records = entries.sandboxes.values().map(|entry| &entry.record);
        records
            .filter_map(|record| record.network.clone())
            .collect()
    }

    /// Begins the creation of a container in a sandbox. Fails if the sandbox is being removed.
    pub(crate) fn join(&self, reference: &str) -> Result<JoinGuard<'_>> {
        let mut entries = self.0.lock();
        let id = entries.find(reference)?;
        let entry = entries
            .sandboxes
            .get_mut(&id)
            .expect("find returned an existing ID");
        if entry.removing {
            return Err(Error::conflict(format!(
                "sandbox {} is being removed",
                entry.record.name
            )));
        }
        entry.pending_containers += 1;
        Ok(JoinGuard {
            sandboxes: self,
            record: entry.record.clone(),
        })
    }

    /// Marks a sandbox as being removed, so that no container can join it. Fails if a container is being
    /// created in it, or if `running_container` returns a name.
    pub(crate) fn begin_removal(
        &self,
        id: &Id,
        running_container: impl FnOnce() -> Option<Name>,
    ) -> Result<()> {
        let mut entries = self.0.lock();
        let Some(entry) = entries.sandboxes.get_mut(id) else {
            return Ok(());
        };
        let name = &entry.record.name;
        if entry.pending_containers > 0 {
            return Err(Error::conflict(format!(
                "a container is being created in sandbox {name}"
            )));
        }
        if let Some(running_container) = running_container() {
            return Err(Error::conflict(format!(
                "sandbox {name} is in use by container {running_container}: remove the container first"
            )));
        }
        entry.removing = true;
        Ok(())
    }
}

impl Entries {
    fn find(&self, reference: &str) -> Result<Id> {
        let records = self.sandboxes.values().map(|entry| &entry.record);
        let named = records.map(|record| (&record.id, &record.name));
        names::resolve_as("sandbox", reference, named).cloned()
    }
}

impl Drop for JoinGuard<'_> {
    fn drop(&mut self) {
        if let Some(entry) = self.sandboxes.0.lock().sandboxes.get_mut(&self.record.id) {
            entry.pending_containers -= 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use orc_base::{Kind, Time};
    use orc_host::container::sandbox::SandboxSpec;

    use super::*;
    use crate::state::records::FORMAT;

    fn record(name: &str) -> SandboxRecord {
        SandboxRecord {
            format: FORMAT,
            boot: String::new(),
            id: Id::random(),
            name: name.parse().unwrap(),
            created: Time::EPOCH,
            spec: SandboxSpec::default(),
            hostname: name.into(),
            attachments: Vec::new(),
            network: None,
        }
    }

    fn error_kind<T>(result: Result<T>) -> Kind {
        result.map(drop).unwrap_err().kind()
    }

    #[test]
    fn joining_and_removal_exclude_each_other() {
        let sandboxes = Sandboxes::default();
        let pod = record("pod");
        let id = pod.id.clone();
        sandboxes.insert(pod);
        let guard = sandboxes.join("pod").unwrap();
        assert_eq!(
            error_kind(sandboxes.begin_removal(&id, || None)),
            Kind::Conflict
        );
        drop(guard);
        let running_container = || Some("web".parse().unwrap());
        let error = sandboxes.begin_removal(&id, running_container).unwrap_err();
        assert!(error.to_string().contains("web"), "{error}");
        sandboxes.begin_removal(&id, || None).unwrap();
        assert_eq!(error_kind(sandboxes.join("pod")), Kind::Conflict);
        let name = "pod".parse().unwrap();
        let taken = sandboxes.reserve(&name, &Id::random());
        assert_eq!(error_kind(taken), Kind::Conflict);
        sandboxes.remove(&id);
        assert_eq!(error_kind(sandboxes.join("pod")), Kind::NotFound);
        sandboxes.begin_removal(&id, || None).unwrap();
    }

    #[test]
    fn dropped_reservation_releases_name() {
        let sandboxes = Sandboxes::default();
        let (name, id) = ("pod".parse().unwrap(), Id::random());
        drop(sandboxes.reserve(&name, &id).unwrap());
        let reservation = sandboxes.reserve(&name, &id).unwrap();
        assert!(
            sandboxes.all().is_empty(),
            "a reserved sandbox should not be listed"
        );
        reservation.commit();
        assert_eq!(error_kind(sandboxes.reserve(&name, &id)), Kind::Conflict);
    }
}
