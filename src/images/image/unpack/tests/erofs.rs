//! Compares a stored EROFS layer, as the kernel reads it, with the same layer in a directory.

use std::os::unix::fs::MetadataExt;
use std::path::Path;

use orc_archive::stream::StreamMonitor;
use orc_hostile::builder::{TarBuilder, tar_builder};
use orc_notation::digest::Digest;

use crate::store::compare::diff_trees;
use crate::store::layers::Layers;

const FIXTURE: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/../../../tests/fixtures/layer-2"
);

/// `None`, with the test reported as skipped, if this host cannot mount images.
fn store(directory: &Path) -> Option<Layers> {
    let layers = Layers::open(directory).unwrap();
    let fixture = directory.join("fixture");
    copy_fixture(&fixture);
    let mounted = crate::store::layer_mounts::mount(&fixture);
    layers.move_to_trash("fixture").unwrap();
    layers.empty_trash().unwrap();
    if let Err(error) = mounted {
        orc_base::skip_test(&format!("the kernel cannot mount EROFS files: {error}"));
        return None;
    }
    Some(layers)
}

fn copy_fixture(layer: &Path) {
    std::fs::create_dir_all(layer.join("mnt")).unwrap();
    for name in ["facts.json", "layer.erofs"] {
        std::fs::copy(Path::new(FIXTURE).join(name), layer.join(name)).unwrap();
    }
}

/// The archive of the fixture.
fn every_type() -> TarBuilder {
    let capability = [[1, 0, 0, 2, 0, 4].as_slice(), &[0; 14]].concat();
    let device = |kind| {
        move |header: &mut [u8; 512]| {
            header[156] = kind;
            header[329..345].copy_from_slice(b"0000401\x000007001\0");
        }
    };
    tar_builder()
        .pax(&[
            ("uid", b"70000"),
            ("gid", b"4000000000"),
            ("SCHILY.xattr.user.d", b""),
        ])
        .directory(".")
        .pax(&[
            ("mtime", b"1700000000.123456789"),
            ("SCHILY.xattr.security.capability", &capability),
            ("SCHILY.xattr.user.long", &[7; 901]),
            ("SCHILY.xattr.trusted.overlay.redirect", b"/x"),
        ])
        .file("implied/parent/file", b"contents")
        .directory("implied")
        .link(b'1', "hard", "implied/parent/file")
        .pax(&[("linkpath", &[b'x'; 700])])
        .link(b'2', "soft", "x")
        .pax(&[("mtime", b"-5")])
        .file("!empty", b"")
        .file(".wh.removed", b"")
        .file("opaque/.wh..wh..opq", b"")
        .pax(&[("path", b"char")])
        .raw(device(b'3'))
        .pax(&[("path", b"block")])
        .raw(device(b'4'))
        .pax(&[("path", b"fifo")])
        .raw(device(b'6'))
}

/// Unpacks the archive into `layers`, unless it is there, and into a directory.
fn assert_same_as_directory(layers: &Layers, archive: &[u8]) -> Digest {
    let (other, diff_id) = (
        tempfile::tempdir_in("/var/tmp").unwrap(),
        Digest::of(archive),
    );
    let plain = Layers::open(other.path()).unwrap();
    for store in [&plain, layers] {
        store
            .unpack(&diff_id, archive, &StreamMonitor::default(), &mut |_| ())
            .unwrap();
    }
    let differences = layers.inspect(&diff_id, |tree| diff_trees(&plain.path(&diff_id), tree));
    assert_eq!(differences.unwrap(), [""; 0]);
    assert_eq!(
        layers.metadata(&diff_id).unwrap(),
        plain.metadata(&diff_id).unwrap()
    );
    diff_id
}

#[test]
fn stored_image_opens_and_is_removed_with_its_mount() {
    let (directory, archive) = (
        tempfile::tempdir_in("/var/tmp").unwrap(),
        every_type().finish(),
    );
    let Some(layers) = store(directory.path()) else {
        return;
    };
    copy_fixture(&directory.path().join(Digest::of(&archive).hex()));
    let diff_id = assert_same_as_directory(&layers, &archive);
    let tree = layers.tree(&diff_id).unwrap();
    let file = tree.join("hard");
    assert_eq!(file.metadata().unwrap().mtime_nsec(), 123_456_789);
    assert_eq!(tree.metadata().unwrap().nlink(), 4);
    assert!(rustix::fs::getxattr(&file, "trusted.overlay.redirect", &mut [0; 8][..]).is_err());
    layers.unmount_all().unwrap();
    assert!(!tree.exists());
    assert!(layers.tree(&diff_id).unwrap().exists());
    layers.move_to_trash(diff_id.hex()).unwrap();
    layers.empty_trash().unwrap();
    assert_eq!(directory.path().read_dir().unwrap().count(), 0);
}
