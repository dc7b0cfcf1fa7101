//! Tests of the store's API: image visibility, crash recovery and garbage collection.

use orc_host::image::ImageConfig;

use super::*;
use orc_archive::stream::StreamMonitor;
use orc_hostile::builder::{gzip, tar_builder};
use orc_registry::oci::config::ConfigFile;
use orc_registry::oci::manifest::{Descriptor, Manifest, OCI_LAYER_GZIP};

pub(super) struct Fixture {
    pub(super) dir: tempfile::TempDir,
    pub(super) store: Store,
}

/// An uncommitted image whose blobs and layers are in the store.
pub(super) struct TestImage {
    pub(super) manifest: Digest,
    document: Manifest,
    pub(super) blobs: Vec<Digest>,
    pub(super) diff_ids: Vec<Digest>,
}

impl Fixture {
    pub(super) fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let store = Store::open(dir.path(), Durability::Process).unwrap();
        Self { dir, store }
    }

    /// Simulates a crash by dropping the store, then reopens it.
    pub(super) fn restart(self) -> Self {
        drop(self.store);
        let store = Store::open(self.dir.path(), Durability::Process).unwrap();
        Self {
            dir: self.dir,
            store,
        }
    }

    /// Stores the blobs and layers of an image without committing it.
    pub(super) fn put(&self, user: &str, layers: &[&str]) -> TestImage {
        let content = self.store.content();
        let write_blob = |bytes: &[u8]| {
            let digest = Digest::of(bytes);
            content.write_whole(&digest, bytes).unwrap();
            digest
        };
        let (mut descriptors, mut diff_ids) = (Vec::new(), Vec::new());
        for layer in layers {
            let tar = tar_builder().file("f", layer.as_bytes()).finish();
            let packed = gzip(&tar);
            let (blob, diff_id) = (write_blob(&packed), Digest::of(&tar));
            self.store
                .layers()
                .unpack(
                    &diff_id,
                    &packed[..],
                    &StreamMonitor::default(),
                    &mut |_| (),
                )
                .unwrap();
            descriptors.push(Descriptor {
                media_type: OCI_LAYER_GZIP.into(),
                digest: blob,
                size: packed.len() as u64,
                platform: None,
            });
            diff_ids.push(diff_id);
        }
        let file = ConfigFile {
            config: ImageConfig {
                user: user.into(),
                ..ImageConfig::default()
            },
            diff_ids: diff_ids.clone(),
            ..ConfigFile::default()
        };
        let (manifest, document) = self
            .store
            .content()
            .write_image(&file, descriptors)
            .unwrap();
        let blobs = document.layers.iter().map(|layer| layer.digest.clone());
        TestImage {
            manifest: manifest.digest,
            blobs: blobs.collect(),
            document,
            diff_ids,
        }
    }

    pub(super) fn commit(&self, name: &str, image: &TestImage) -> Result<Image> {
        let reference = Reference::parse(name).unwrap();
        let ingest = self.store.begin_ingest();
        self.store.commit(
            &ingest,
            &Commit {
                reference: Some(&reference),
                target: Some(&image.manifest),
                digest: &image.manifest,
                manifest: &image.document,
            },
        )
    }

    pub(super) fn add_image(&self, name: &str, layers: &[&str]) -> Image {
        self.commit(name, &self.put(name, layers)).unwrap()
    }

    /// The numbers of blobs, layers and partial downloads on disk.
    pub(super) fn counts(&self) -> (usize, usize, usize) {
        let partial = fs::list(&self.dir.path().join("blobs/partial")).unwrap();
        (
            self.store.content().list().unwrap().len(),
            self.store.layers().list().unwrap().len(),
            partial.len(),
        )
    }
}

pub(super) fn unused(_: &Digest) -> Option<String> {
    None
}

#[test]
fn image_is_visible_only_after_commit() {
    let fixture = Fixture::new();
    let parts = fixture.put("app", &["one", "two"]);
    assert!(fixture.store.find("app").is_err());
    let image = fixture.commit("app:1", &parts).unwrap();
    assert_eq!(image.layers, parts.diff_ids);
    assert_eq!((image.size_bytes, image.config.user.as_str()), (6, "app"));
    assert_eq!(image.repo_digests, [format!("app@{}", parts.manifest)]);
    let fixture = fixture.restart();
    assert_eq!(fixture.store.find("app:1").unwrap(), image);
    assert_eq!(fixture.store.list().unwrap(), [image]);
}

#[test]
fn incomplete_image_is_rejected() {
    let fixture = Fixture::new();
    let parts = fixture.put("app", &["one", "two"]);
    fixture.store.content().remove(&parts.blobs[1]).unwrap();
    assert_eq!(
        fixture.commit("app", &parts).unwrap_err().kind(),
        Kind::NotFound
    );
    let parts = fixture.put("app", &["one", "two"]);
    fixture
        .store
        .layers()
        .move_to_trash(parts.diff_ids[0].hex())
        .unwrap();
    let error = fixture.commit("app", &parts).unwrap_err();
    assert!(error.to_string().contains("not unpacked"), "{error}");
    let mut parts = fixture.put("app", &["one"]);
    parts.document.layers.clear();
    assert!(fixture.commit("app", &parts).is_err());
    assert!(fixture.store.list().unwrap().is_empty());
}

#[test]
fn shared_layers_are_removed_with_last_image() {
    let fixture = Fixture::new();
    let first = fixture.add_image("first", &["base", "first"]);
    let second = fixture.add_image("second", &["base", "second"]);
    assert_eq!(fixture.counts(), (7, 3, 0));
    let removed = fixture.store.remove("first", false, &unused).unwrap();
    assert_eq!(
        removed,
        [
            Removal::Untagged("first:latest".into()),
            Removal::Untagged(first.repo_digests[0].clone()),
            Removal::Deleted(first.id.to_string()),
            Removal::Deleted(first.layers[1].to_string()),
        ]
    );
    assert_eq!(fixture.counts(), (4, 2, 0));
    fixture
        .store
        .remove(second.id.short(), true, &unused)
        .unwrap();
    assert_eq!(fixture.counts(), (0, 0, 0));
    let left = fs::list(&fixture.dir.path().join("layers")).unwrap();
    assert!(left.is_empty(), "{left:?}");
}

#[test]
fn retagged_image_is_removable_by_id() {
    let fixture = Fixture::new();
    let old = fixture.add_image("app", &["old"]);
    let new = fixture.add_image("app", &["new"]);
    assert_eq!(fixture.store.find("app").unwrap().id, new.id);
    let old = fixture.store.find(old.id.as_str()).unwrap();
    assert!(old.references.is_empty());
    fixture
        .store
        .remove(old.id.as_str(), false, &unused)
        .unwrap();
    assert_eq!(fixture.counts(), (3, 1, 0));
}

#[test]
fn in_use_callback_may_query_store() {
    let fixture = Fixture::new();
    fixture.add_image("app", &["x"]);
    let in_use = |id: &Digest| {
        let image = fixture.store.find(id.as_str()).unwrap();
        Some(image.id.short().to_owned())
    };
    let error = fixture.store.remove("app", false, &in_use).unwrap_err();
    assert_eq!(error.kind(), Kind::Conflict);
    assert_eq!(fixture.store.list().unwrap().len(), 1);
}

#[test]
fn gc_waits_for_running_ingest() {
    let fixture = Fixture::new();
    fixture.add_image("old", &["shared"]);
    let ingest = fixture.store.begin_ingest();
    let parts = fixture.put("new", &["shared", "own"]);
    fixture.store.remove("old", false, &unused).unwrap();
    let reference = Reference::parse("new").unwrap();
    let commit = Commit {
        reference: Some(&reference),
        target: None,
        digest: &parts.manifest,
        manifest: &parts.document,
    };
    fixture.store.commit(&ingest, &commit).unwrap();
    drop(ingest);
    // The removed image's config and manifest are now collected.
    assert_eq!(fixture.counts(), (4, 2, 0));
}

#[test]
fn only_transient_failures_keep_downloads() {
    for (error, left) in [
        (Error::invalid("wrong digest"), (0, 0, 0)),
        (Error::exhausted("no space left on device"), (0, 0, 0)),
        (Error::unavailable("connection reset"), (0, 0, 4)),
        (Error::timeout("stalled"), (0, 0, 4)),
    ] {
        let fixture = Fixture::new();
        let ingest = fixture.store.begin_ingest();
        fixture.put("app", &["x"]);
        let digest = Digest::of(b"half");
        let content = fixture.store.content();
        content.partial(&digest).unwrap().append(b"ha").unwrap();
        ingest.mark_failed(&error);
        let clone = ingest.clone();
        drop(ingest);
        assert_eq!(
            fixture.counts(),
            (3, 1, 1),
            "GC should wait for the ingest's remaining clone"
        );
        drop(clone);
        assert_eq!(fixture.counts(), left, "{error}");
    }
}

#[test]
fn cancelled_ingest_can_resume() {
    let fixture = Fixture::new();
    let ingest = fixture.store.begin_ingest();
    let parts = fixture.put("app", &["x"]);
    drop(ingest);
    assert_eq!(fixture.counts(), (0, 0, 3));
    let partial = fixture.store.content().partial(&parts.blobs[0]).unwrap();
    let size = partial.offset();
    partial.finish(size).unwrap();
    assert!(fixture.store.content().contains(&parts.blobs[0]));
}

#[test]
fn crash_recovery_drops_layers_and_demotes_blobs() {
    let fixture = Fixture::new();
    let image = fixture.add_image("kept", &["kept"]);
    fixture.put("lost", &["lost"]);
    let layers = fixture.dir.path().join("layers");
    std::fs::create_dir_all(layers.join(".new-1/fs/d")).unwrap();
    std::fs::write(fixture.dir.path().join(".images.json.00.tmp"), b"torn").unwrap();
    let fixture = fixture.restart();
    assert_eq!(fixture.counts(), (3, 1, 3));
    assert_eq!(fixture.store.find("kept").unwrap(), image);
    assert!(!layers.join(".new-1").exists());
    assert!(!fixture.dir.path().join(".images.json.00.tmp").exists());
}

#[test]
fn a_damaged_config_hides_one_image_which_can_still_be_removed() {
    let fixture = Fixture::new();
    let bad = fixture.add_image("bad", &["x"]);
    let good = fixture.add_image("good", &["y"]);
    std::fs::write(fixture.store.content().path(&bad.id), b"{}").unwrap();
    assert_eq!(fixture.store.list().unwrap(), [good]);
    let error = fixture.store.find("bad").unwrap_err().to_string();
    assert!(
        error.contains(bad.id.short()) && error.contains("corrupt on disk"),
        "{error}"
    );
    fixture.store.remove("bad", false, &unused).unwrap();
    assert_eq!(fixture.counts(), (3, 1, 0));
}

#[test]
fn corrupt_catalog_is_restored_from_backup_or_blobs() {
    let fixture = Fixture::new();
    let image = fixture.add_image("app", &["x"]);
    let path = fixture.dir.path().join("images.json");
    let good = std::fs::read(&path).unwrap();
    let mut flipped = good.clone();
    flipped[40] ^= 4;
    for bad in [&b""[..], b"{", b"[]", &flipped] {
        std::fs::write(&path, bad).unwrap();
        let store = Store::open(fixture.dir.path(), Durability::Process).unwrap();
        assert_eq!(store.list().unwrap(), std::slice::from_ref(&image));
        assert_eq!(std::fs::read(&path).unwrap(), good);
        let aside = fixture.dir.path().join("images.json.damaged");
        assert_eq!(std::fs::read(aside).unwrap(), bad);
    }
    std::fs::write(&path, &flipped).unwrap();
    std::fs::write(fixture.dir.path().join("images.copy.json"), b"").unwrap();
    let fixture = fixture.restart();
    let rebuilt = fixture.store.find(image.id.as_str()).unwrap();
    assert!(rebuilt.references.is_empty() && rebuilt.layers == image.layers);
    assert_eq!(fixture.counts(), (3, 1, 0));
}

#[test]
fn newer_catalog_is_not_overwritten() {
    let fixture = Fixture::new();
    fixture.add_image("app", &["x"]);
    let path = fixture.dir.path().join("images.json");
    let text = std::fs::read_to_string(&path).unwrap();
    let json = text.lines().next().unwrap();
    let newer = json.replacen("\"version\":1", "\"version\":9", 1);
    std::fs::write(&path, &newer).unwrap();
    let error = Store::open(fixture.dir.path(), Durability::Process).unwrap_err();
    assert_eq!(error.kind(), Kind::Unsupported);
    assert_eq!(std::fs::read_to_string(&path).unwrap(), newer);
    assert_eq!(fixture.counts(), (3, 1, 0));
}

#[test]
fn directories_are_private() {
    use std::os::unix::fs::PermissionsExt;
    let fixture = Fixture::new();
    fixture.add_image("app", &["x"]);
    for name in ["layers", "blobs", "blobs/sha256"] {
        let path = fixture.dir.path().join(name);
        let mode = path.metadata().unwrap().permissions().mode();
        assert!(mode & 0o077 == 0, "{name}: {mode:o}");
    }
}

#[tokio::test]
async fn ingest_end_waits_for_clones() {
    let fixture = Fixture::new();
    let ingest = fixture.store.begin_ingest();
    fixture.put("app", &["x"]);
    ingest.mark_failed(&Error::invalid("wrong"));
    let straggler = ingest.clone();
    let work = tokio::task::spawn_blocking(move || drop(straggler));
    ingest.end().await;
    assert_eq!(fixture.counts(), (0, 0, 0));
    work.await.unwrap();
}
