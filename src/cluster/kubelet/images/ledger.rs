//! Records which images the cluster pulled or built on this node. All others belong to the user and are never
//! garbage-collected.
//!
//! An image is recorded after it has arrived, so a crash or a lost file can only prevent a collection.

use std::collections::BTreeMap;
use std::path::PathBuf;

use orc_base::Time;
use orc_base::format::Format;
use orc_base::fs::Durability;
use orc_host::image::Image;
use orc_host::volume::project_files::copy_tag;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

/// The on-disk format of the list of cluster-managed images.
pub const IMAGE_LEDGER: Format = Format {
    name: "cluster image list",
    version: 1,
};
const MAX_BYTES: u64 = 16 << 20;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Entry {
    /// If the image gets another tag or is pulled again later, it belongs to the user.
    tags: Vec<String>,
    pulled: Option<Time>,
    /// When it was pulled, or last requested by a task.
    pub(crate) used: Time,
    /// `orc up` has built or pulled it, and may not have deployed it yet.
    pub(crate) pending: bool,
}

#[derive(Default, Serialize, Deserialize)]
struct Stored {
    images: BTreeMap<String, Entry>,
}

pub(crate) struct ImageLedger {
    file: Option<PathBuf>,
    stored: Mutex<Stored>,
}

impl ImageLedger {
    pub(crate) fn open(mut file: Option<PathBuf>) -> Self {
        let read = file.as_ref().map_or(Ok(None), |file| {
            IMAGE_LEDGER.read::<Stored>(file, MAX_BYTES)
        });
        let stored = read.unwrap_or_else(|error| {
            tracing::warn!(%error, "the images that are here now will not be collected: remove unused ones with `orc image prune -a`");
            // A file from a newer version must not be overwritten.
            file.take_if(|_| error.kind() == orc_base::Kind::Unsupported);
            None
        });
        Self {
            file,
            stored: Mutex::new(stored.unwrap_or_default()),
        }
    }

    /// `None` if the image is not recorded, or now belongs to the user.
    pub(crate) fn get(&self, image: &Image) -> Option<Entry> {
        let entry = self.stored.lock().images.get(&image.id).cloned()?;
        let is_known = |tag: &String| entry.tags.contains(tag) || *tag == copy_tag(&image.id);
        (image.tags.iter().all(is_known) && image.pulled <= entry.pulled).then_some(entry)
    }

    pub(crate) fn add(&self, image: &Image, pending: bool, now: Time) {
        let entry = Entry {
            tags: image.tags.clone(),
            pulled: image.pulled,
            used: now,
            pending,
        };
        let mut stored = self.stored.lock();
        stored.images.insert(image.id.clone(), entry);
        self.save(&stored);
    }

    /// Records that a task uses the image. This is persisted only with the next change.
    pub(crate) fn touch(&self, id: &str, now: Time) {
        if let Some(entry) = self.stored.lock().images.get_mut(id) {
            (entry.used, entry.pending) = (now, false);
        }
    }

    /// Forgets the images that are missing from a list which was requested at `listed`.
    pub(crate) fn retain(&self, images: &[Image], listed: Time) {
        let mut stored = self.stored.lock();
        let before = stored.images.len();
        stored
            .images
            .retain(|id, entry| entry.used >= listed || images.iter().any(|image| image.id == *id));
        if stored.images.len() < before {
            self.save(&stored);
        }
    }

    fn save(&self, stored: &Stored) {
        if let Some(file) = &self.file
            && let Err(error) = IMAGE_LEDGER.write(file, stored, Durability::Synced)
        {
            tracing::warn!(%error, "cannot record the cluster's images");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn format_1_is_read() {
        crate::fixtures::assert_round_trip::<Stored>("records/cluster-images.json");
        let file = concat!(
            env!("CARGO_MANIFEST_DIR"),
            "/../../../tests/fixtures/cluster-images-1/cluster-images.json"
        );
        let ledger = ImageLedger::open(Some(file.into()));
        let entry = ledger
            .stored
            .lock()
            .images
            .values()
            .next()
            .cloned()
            .unwrap();
        assert_eq!(entry.tags, ["127.0.0.1:5000/app:latest"]);
        assert!(entry.pulled.is_some_and(|pulled| pulled <= entry.used) && !entry.pending);
    }
}
