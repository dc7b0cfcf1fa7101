//! The interface of volume drivers, and the records that each of them keeps.

use std::collections::BTreeMap;
use std::path::PathBuf;

use orc_base::{Error, Id, Result, fs};
use orc_host::volume::Volume;
use parking_lot::{Mutex, MutexGuard};

use crate::container::names::escape;
use crate::state::records::VolumeRecord;
use crate::state::store::Store;

/// Fails while a container refers to the volume.
pub(crate) type CheckUnused<'a> = &'a dyn Fn() -> Result<()>;

/// Provides volumes. Every method may block. `contract.rs` tests what all drivers have in common.
pub(crate) trait VolumeDriver {
    fn records(&self) -> &Records;

    /// Creates a volume unless it exists, and also returns whether it is new. The caller holds the name's lock.
    fn create(&self, requested: Volume) -> Result<(Volume, bool)>;

    /// The volume's current state, which may differ from its record.
    fn inspect(&self, name: &str) -> Result<Option<Volume>> {
        Ok(self.records().get(name))
    }

    /// Returns the volume's directory, which stays available until `owner` is released. Idempotent.
    fn mount(&self, name: &str, owner: &Id) -> Result<PathBuf>;

    /// Takes over a mount that an earlier daemon made for `owner`.
    fn adopt_mount(&self, name: &str, owner: &Id);

    /// Ends all mounts of `owner`. Idempotent.
    fn release(&self, owner: &Id) -> Result<()>;

    /// The directory of a volume that is available without an owner.
    fn data_dir(&self, name: &str) -> Result<PathBuf>;

    /// Returns `None` if the driver has no such volume.
    fn remove(&self, name: &str, check_unused: CheckUnused<'_>) -> Result<Option<Volume>>;

    /// Drops the record of a volume whose plugin is gone, and leaves its data.
    fn forget(&self, name: &str) -> Result<()>;
}

/// One driver's volumes. A record is durable before it is visible.
pub(crate) struct Records {
    store: Store,
    by_name: Mutex<BTreeMap<String, VolumeRecord>>,
}

impl Records {
    pub(super) fn new(store: &Store, records: Vec<VolumeRecord>) -> Self {
        let by_name = records
            .into_iter()
            .map(|record| (record.volume.name.clone(), record));
        Self {
            store: store.clone(),
            by_name: Mutex::new(by_name.collect()),
        }
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, BTreeMap<String, VolumeRecord>> {
        self.by_name.lock()
    }

    pub(super) fn record(&self, name: &str) -> Result<VolumeRecord> {
        self.lock()
            .get(name)
            .cloned()
            .ok_or_else(|| not_found(name))
    }

    pub(super) fn get(&self, name: &str) -> Option<Volume> {
        self.lock().get(name).map(|record| record.volume.clone())
    }

    pub(super) fn list(&self) -> Vec<Volume> {
        self.lock()
            .values()
            .map(|record| record.volume.clone())
            .collect()
    }

    /// Keeps a volume whose data is elsewhere from taking over a directory with data.
    pub(super) fn check_no_local_data(&self, name: &str) -> Result<()> {
        if self.get(name).is_none() && self.store.volume_data(name).exists() {
            return Err(Error::conflict(
                "a local volume with a damaged record has this name",
            ));
        }
        Ok(())
    }

    pub(super) fn save(&self, record: VolumeRecord) -> Result<()> {
        let mut records = self.lock();
        fs::create_dir_all(&self.store.volume_dir(&record.volume.name), 0o700)?;
        self.store.save_volume(&record)?;
        records.insert(record.volume.name.clone(), record);
        Ok(())
    }

    /// Only for a volume whose data is elsewhere.
    pub(super) fn remove(&self, name: &str) -> Result<()> {
        if self.lock().remove(name).is_some() {
            fs::remove_dir_all(&self.store.volume_dir(name))?;
        }
        Ok(())
    }
}

pub(super) fn not_found(name: &str) -> Error {
    Error::not_found(format!("get {}: no such volume", escape(name)))
}
