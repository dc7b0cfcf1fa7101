//! Tests of the conversion of EROFS layers. They run on every kernel.

use std::os::unix::fs::FileExt;

use orc_base::Time;

use super::cache_records::CacheRecord;
use super::convert::Reserve;
use super::tests::{Fixture, unused};
use super::*;

const IMAGE: &[u8] = include_bytes!("../../../../tests/fixtures/layer-2/layer.erofs");

/// Adds an image whose layer is an EROFS image with other files than its blob. Returns its ID, its diff ID and that file.
fn add_erofs(fixture: &Fixture, name: &str) -> (Digest, Digest, PathBuf) {
    let (id, layers) = (fixture.add_image(name, &[name]).id, fixture.store.layers());
    let diff_id = fixture.store.diff_ids(&id).unwrap().remove(0);
    let file = layers.image_path(&diff_id);
    fs::remove_dir_all(&layers.path(&diff_id)).unwrap();
    std::fs::write(&file, IMAGE).unwrap();
    (id, diff_id, file)
}

/// Reserves nothing, so that the result does not depend on how full this machine's disk is.
fn convert(fixture: &Fixture, users: &dyn Fn() -> Vec<(Digest, Time)>) -> Result<bool> {
    fixture
        .store
        .convert_leaving(users, |_, _| Reserve::default())
}

fn contents(fixture: &Fixture, diff_id: &Digest) -> String {
    std::fs::read_to_string(fixture.store.layers().tree(diff_id).unwrap().join("f")).unwrap()
}

#[test]
fn image_stays_only_for_its_earlier_users() {
    let fixture = Fixture::new();
    let (id, diff_id, file) = add_erofs(&fixture, "used");
    let (.., idle) = add_erofs(&fixture, "idle");
    let (earlier, later) = (
        (id.clone(), Time::from_secs(1)),
        (id, Time::from_secs(SystemClock.now().secs() + 3600)),
    );
    assert!(!convert(&fixture, &|| vec![later.clone(), earlier.clone()]).unwrap());
    assert!(file.exists());
    assert!(!idle.exists());
    assert_eq!(contents(&fixture, &diff_id), "used");

    let fixture = fixture.restart();
    assert!(convert(&fixture, &|| vec![later.clone()]).unwrap());
    assert!(!file.exists());
    assert_eq!(contents(&fixture, &diff_id), "used");
}

#[test]
fn image_stays_during_a_build_and_can_be_removed_halfway() {
    let fixture = Fixture::new();
    let (.., file) = add_erofs(&fixture, "base");
    let build = fixture.store.begin_ingest();
    assert!(!convert(&fixture, &Vec::new).unwrap());
    assert!(file.exists());
    fixture.store.remove("base", false, &unused).unwrap();
    drop(build);
    assert!(convert(&fixture, &Vec::new).unwrap());
    assert_eq!(fixture.counts(), (0, 0, 0));
}

#[test]
fn layer_of_only_the_build_cache_is_dropped() {
    let fixture = Fixture::new();
    let (id, diff_id, _) = add_erofs(&fixture, "step");
    let mut record = CacheRecord::new(id, "COPY", SystemClock.now());
    record.layer = Some(diff_id);
    fixture
        .store
        .cache_put(&fixture.store.begin_ingest(), record)
        .unwrap();
    fixture.store.remove("step", false, &unused).unwrap();
    assert_eq!(fixture.counts(), (0, 1, 0));
    assert!(convert(&fixture, &Vec::new).unwrap());
    assert_eq!(fixture.counts(), (0, 0, 0));
}

#[test]
fn layer_that_does_not_fit_is_kept_until_it_does() {
    let fixture = Fixture::new();
    let (_, diff_id, file) = add_erofs(&fixture, "large");
    let (.., small) = add_erofs(&fixture, "small");
    let file = File::options().read(true).write(true).open(file).unwrap();
    // The image's root, the layer's, and those of its 10 files and directories.
    assert_eq!(layer_mounts::inode_count(&file).unwrap(), 12);
    let set_inodes = |count: u64| file.write_all_at(&count.to_le_bytes(), 1040).unwrap();
    set_inodes(1 << 50);
    let error = convert(&fixture, &Vec::new).unwrap_err();
    assert_eq!(error.kind(), Kind::Exhausted);
    assert!(fixture.store.layers().is_image(&diff_id));
    assert!(!small.exists());
    set_inodes(12);
    let whole_disk = |disk: &rustix::fs::StatVfs, _| Reserve {
        bytes: disk.f_blocks * disk.f_frsize,
        inodes: 0,
    };
    let error = fixture
        .store
        .convert_leaving(&Vec::new, whole_disk)
        .unwrap_err();
    assert_eq!(error.kind(), Kind::Exhausted);
    assert!(convert(&fixture, &Vec::new).unwrap());
    assert_eq!(contents(&fixture, &diff_id), "large");
}
