//! Tests of extracting tar entries into a directory.

use std::os::unix::fs::{FileExt, FileTypeExt, MetadataExt, PermissionsExt};
use std::path::Path;

use orc_base::Result;

use orc_archive::limits::{Limits, MAX_XATTR_BYTES};
use orc_archive::linux::unpack::{UnpackStats, Unpacker};
use orc_archive::reader::Reader;
use orc_hostile::builder::{TarBuilder, tar_builder};

fn unpack(into: &Path, archive: TarBuilder) -> Result<UnpackStats> {
    unpack_with_limits(into, archive, Limits::default())
}

fn unpack_with_limits(into: &Path, archive: TarBuilder, limits: Limits) -> Result<UnpackStats> {
    let bytes = archive.finish();
    let mut tree = Unpacker::new(into, limits)?;
    let mut reader = Reader::new(&bytes[..]);
    while let Some(entry) = reader.next_entry()? {
        tree.write_entry(&entry, &mut |sink| reader.read_data(sink))?;
    }
    tree.finish()
}

fn dir() -> tempfile::TempDir {
    tempfile::tempdir().unwrap()
}

fn is_opaque(path: &Path) -> bool {
    let mut value = [0; 8];
    let size = rustix::fs::getxattr(path, "trusted.overlay.opaque", &mut value[..]);
    size.is_ok_and(|size| &value[..size] == b"y")
}

fn is_whiteout(path: &Path) -> bool {
    let meta = path.symlink_metadata().unwrap();
    meta.file_type().is_char_device() && meta.rdev() == 0
}

#[test]
fn preserves_types_and_metadata() {
    let dir = dir();
    let root = dir.path();
    let written = unpack(
        root,
        tar_builder()
            .directory("./")
            .raw_with_data(b"#!", |header| {
                header[..7].copy_from_slice(b"bin/su\0");
                header[100..107].copy_from_slice(b"0004755");
                header[108..115].copy_from_slice(b"0001750");
            })
            .link(b'1', "bin/also", "./bin/su")
            .link(b'2', "bin/sh", "/bin/su")
            .pax(&[("mtime", b"12.5"), ("SCHILY.xattr.user.k", b"a\nb")])
            .directory("d")
            .file("d/f", b"x")
            .raw(|header| {
                header[..5].copy_from_slice(b"fifo\0");
                header[156] = b'6';
                header[100..107].copy_from_slice(b"0000622");
            }),
    )
    .unwrap();
    let su = root.join("bin/su").metadata().unwrap();
    assert_eq!((su.mode() & 0o7777, su.uid()), (0o4755, 1000));
    assert_eq!(su.mtime(), 1_610_612_736);
    assert_eq!(root.join("bin/also").metadata().unwrap().ino(), su.ino());
    assert_eq!(
        root.join("bin/sh").read_link().unwrap(),
        Path::new("/bin/su")
    );
    let d = root.join("d").metadata().unwrap();
    assert_eq!((d.mtime(), d.mtime_nsec()), (12, 500_000_000));
    let mut value = [0; 8];
    let size = rustix::fs::getxattr(root.join("d"), "user.k", &mut value[..]).unwrap();
    assert_eq!(&value[..size], b"a\nb");
    let fifo = root.join("fifo").metadata().unwrap();
    assert!(fifo.file_type().is_fifo());
    assert_eq!(fifo.permissions().mode() & 0o7777, 0o622);
    assert_eq!(
        written,
        UnpackStats {
            entries: 7,
            file_bytes: 3,
            has_root: true
        }
    );
}

#[test]
fn later_entries_replace_earlier_ones() {
    let dir = dir();
    let root = dir.path();
    unpack(
        root,
        tar_builder()
            .file("a/b/c", b"deep")
            .file("a/b", b"file instead of directory")
            .file("f", b"one")
            .file("f", b"two")
            .link(b'2', "l", "f")
            .file("l", b"own")
            .link(b'2', "s", "/etc")
            .directory("s")
            .directory("keep")
            .file("keep/x", b"x")
            .directory("keep"),
    )
    .unwrap();
    let read = |name: &str| std::fs::read(root.join(name)).unwrap();
    assert_eq!(read("a/b"), b"file instead of directory");
    assert_eq!((read("f"), read("l")), (b"two".into(), b"own".into()));
    assert!(root.join("s").symlink_metadata().unwrap().is_dir());
    assert_eq!(read("keep/x"), b"x");
}

#[test]
fn cached_parent_is_invalidated_when_replaced() {
    let dir = dir();
    unpack(
        dir.path(),
        tar_builder()
            .file("a/one", b"")
            .file("a", b"")
            .directory("a")
            .file("a/two", b""),
    )
    .unwrap();
    assert!(dir.path().join("a/two").is_file());
    assert!(!dir.path().join("a/one").exists());
}

#[test]
fn whiteouts_affect_only_lower_layers() {
    let dir = dir();
    let root = dir.path();
    unpack(
        root,
        tar_builder()
            .file(".wh.gone", b"")
            .file("x/.wh.gone", b"")
            .file("f1", b"stays")
            .file(".wh.f1", b"")
            .file(".wh.f2", b"")
            .file("f2", b"stays")
            .directory("d1")
            .file(".wh.d1", b"")
            .file(".wh.d2", b"")
            .directory("d2")
            .file(".wh.d3", b"")
            .file("d3/f", b"")
            .file("before/f", b"")
            .file("before/.wh..wh..opq", b"")
            .file("after/.wh..wh..opq", b"")
            .file("after/f", b"")
            .file(".wh..wh.plnk", b"")
            .file(".wh..wh..opq", b""),
    )
    .unwrap();
    assert!(is_whiteout(&root.join("gone")) && is_whiteout(&root.join("x/gone")));
    for name in ["f1", "f2"] {
        assert_eq!(std::fs::read(root.join(name)).unwrap(), b"stays");
    }
    for name in ["d1", "d2", "d3", "before", "after", ""] {
        assert!(is_opaque(&root.join(name)), "{name}");
    }
    for name in ["d3/f", "before/f", "after/f"] {
        assert!(root.join(name).is_file());
    }
    assert!(!root.join(".wh..wh.plnk").exists());
}

#[test]
fn drops_overlayfs_and_selinux_xattrs() {
    let dir = dir();
    let caps = b"\x01\0\0\x02\0\x04\0\0\0\0\0\0\0\0\0\0\0\0\0\0";
    unpack(
        dir.path(),
        tar_builder()
            .pax(&[
                ("SCHILY.xattr.trusted.overlay.opaque", b"y"),
                ("SCHILY.xattr.trusted.overlay.redirect", b"/etc"),
                ("SCHILY.xattr.user.overlay.opaque", b"y"),
                ("SCHILY.xattr.security.selinux", b"x"),
                ("SCHILY.xattr.security.capability", caps),
            ])
            .file("f", b""),
    )
    .unwrap();
    let mut names = vec![0; 1000];
    let size = rustix::fs::listxattr(dir.path().join("f"), &mut names[..]).unwrap();
    assert_eq!(&names[..size], b"security.capability\0");
}

#[test]
fn invalid_entries_fail_with_specific_errors() {
    for (archive, text) in [
        (tar_builder().file("../x", b""), "`../x`"),
        (tar_builder().link(b'2', "./", "/etc"), "`./`"),
        (tar_builder().file("/", b""), "ends with a slash"),
        (
            tar_builder().link(b'1', "h", "missing"),
            "not a file in this layer",
        ),
        (
            tar_builder().link(b'1', "h", "/etc/passwd"),
            "not a file in this layer",
        ),
        (
            tar_builder().link(b'1', "h", "../x"),
            "link target: path escapes",
        ),
        (
            tar_builder().directory("d").link(b'1', "h", "d"),
            "not a file in this layer",
        ),
        (
            tar_builder().link(b'1', "h", "h"),
            "not a file in this layer",
        ),
        (tar_builder().link(b'2', "s", ""), "`s`"),
        (
            tar_builder().link(b'2', "s", "nowhere").file("s/f", b""),
            "`s/f`",
        ),
        (tar_builder().file("f", b"").file("f/x", b""), "`f/x`"),
        (
            tar_builder().file("d/a", b"").link(b'1', "d", "d/a"),
            "not a file in this layer",
        ),
        (
            tar_builder()
                .pax(&[("SCHILY.xattr.user.x", &vec![b'x'; MAX_XATTR_BYTES + 1])])
                .file("f", b""),
            "extended attribute `user.x`",
        ),
    ] {
        let error = unpack(dir().path(), archive).unwrap_err().to_string();
        assert!(error.contains(text), "{text}: {error}");
        assert!(!error.contains('\n'));
    }
}

#[test]
fn a_hard_link_to_itself_changes_nothing() {
    let dir = dir();
    let archive = tar_builder().file("f", b"x").link(b'1', "./f", "f");
    unpack(dir.path(), archive).unwrap();
    assert_eq!(std::fs::read(dir.path().join("f")).unwrap(), b"x");
}

#[test]
fn symlinks_in_parent_path_resolve_inside_root() {
    let dir = dir();
    unpack(
        dir.path(),
        tar_builder()
            .directory("usr/lib")
            .link(b'2', "lib", "/usr/lib")
            .link(b'2', "usr/again", "../usr")
            .file("lib/a", b"")
            .file("usr/again/b", b"")
            .file("lib/.wh.c", b""),
    )
    .unwrap();
    assert!(dir.path().join("usr/lib/a").is_file());
    assert!(dir.path().join("usr/b").is_file());
    assert!(is_whiteout(&dir.path().join("usr/lib/c")));
}

#[test]
fn rejects_write_through_escaping_symlink() {
    let dir = dir();
    let archive = tar_builder()
        .directory("usr")
        .link(b'2', "up", "../../../../usr")
        .file("up/b", b"");
    let error = unpack(dir.path(), archive).unwrap_err().to_string();
    assert!(
        error.contains("`up/b`") && error.contains("escapes the layer root through a symlink"),
        "{error}"
    );
}

#[test]
fn errors_name_the_exceeded_limit() {
    let tight = Limits {
        entries: 2,
        file_bytes: 10,
        directory_name_bytes: 100,
        ..Limits::default()
    };
    for (archive, text) in [
        (
            tar_builder().file("a", b"").file("b", b"").file("c", b""),
            "2 entries",
        ),
        (tar_builder().file("a", &[0; 11]), "10 bytes of file data"),
        (
            tar_builder().directory(&"a".repeat(90)),
            "100 bytes of directory names",
        ),
        (
            tar_builder()
                .pax(&[
                    ("GNU.sparse.size", b"1099511627776"),
                    ("GNU.sparse.map", b""),
                ])
                .file("s", b""),
            "10 bytes of file data",
        ),
    ] {
        let error = unpack_with_limits(dir().path(), archive, tight).unwrap_err();
        assert!(error.to_string().contains(text), "{error}");
        assert_eq!(error.kind(), orc_base::Kind::Exhausted);
    }
}

#[test]
fn sparse_files_stay_sparse() {
    let dir = dir();
    unpack(
        dir.path(),
        tar_builder()
            .pax(&[
                ("GNU.sparse.size", b"100000000"),
                ("GNU.sparse.map", b"0,2,50000000,3"),
            ])
            .file("s", b"abcde"),
    )
    .unwrap();
    let path = dir.path().join("s");
    let meta = path.metadata().unwrap();
    assert_eq!(meta.len(), 100_000_000);
    assert!(meta.blocks() < 1000);
    let file = std::fs::File::open(path).unwrap();
    let mut bytes = [0; 4];
    file.read_exact_at(&mut bytes, 49_999_999).unwrap();
    assert_eq!(&bytes, b"\0cde");
}
