//! Compares the portable implementation with the Linux one, and tests it with hostile archives.

use std::fs::{File, Permissions};
use std::os::unix::fs::{FileExt, PermissionsExt, symlink};
use std::path::Path;

use orc_hostile::builder::tar_builder;
use orc_hostile::cases::{self, Expected};
use orc_hostile::file_tree::FileTree;
use orc_hostile::model::WhiteoutMode;
use orc_hostile::sentinel::Sentinel;

use crate::linux::local as linux;
use crate::options::{NamedPath, Source, UnpackOptions};
use crate::portable;

fn tree() -> tempfile::TempDir {
    let directory = tempfile::tempdir().unwrap();
    let at = |path: &str| directory.path().join(path);
    for path in ["a/b", "a.b", "empty", &"long".repeat(40)] {
        std::fs::create_dir_all(at(path)).unwrap();
    }
    for (path, mode) in [("a/b/run.sh", 0o755), ("a/secret", 0o600), ("größe", 0o644)] {
        std::fs::write(at(path), path.repeat(40_000)).unwrap();
        std::fs::set_permissions(at(path), Permissions::from_mode(mode)).unwrap();
    }
    symlink("b", at("a/relative")).unwrap();
    symlink("/etc/passwd", at("absolute")).unwrap();
    directory
}

/// Packs with both implementations, asserts that the archives are identical, and returns one.
macro_rules! packed {
    ($function:ident($($argument:expr),*)) => {{
        let (mut expected, mut actual) = (Vec::new(), Vec::new());
        linux::$function($($argument),*, &mut expected).unwrap();
        portable::$function($($argument),*, &mut actual).unwrap();
        assert!(expected == actual, "{}", stringify!($($argument),*));
        actual
    }};
}

/// A daemon compares a client's fingerprint of a project directory with its own.
#[test]
fn both_pack_ordinary_files_to_the_same_bytes() {
    let tree = tree();
    for name in [".", "a", "größe", "absolute"] {
        packed!(pack_tree(tree.path(), Path::new(name), Path::new("new")));
    }
    let files = ["a", "gone", "a/secret", "a/secret/gone", "a/relative"].map(|name| NamedPath {
        path: tree.path().join(name),
        archive_name: name.into(),
        is_emptied: false,
    });
    let all = packed!(pack_files(&files, &|_, _| true));
    let some = packed!(pack_files(&files, &|index, _| {
        assert!(!files[index].path.ends_with("gone"));
        index != 2
    }));
    assert!(all.len() > 40_000 && some.len() < 40_000);
    for (path, hidden) in [
        ("", "a/secret"),
        ("a", "b"),
        ("größe", "x"),
        ("missing", "x"),
    ] {
        let source = Source {
            path: tree.path().join(path).components().collect(),
            hidden: [hidden.into()].into(),
            code: ["a/b/run.sh".into(), "a/relative".into()].into(),
            ..Source::default()
        };
        packed!(pack_project(
            &source,
            Path::new("."),
            Some(orc_base::Time::EPOCH)
        ));
        packed!(pack_project(&source, Path::new("."), None));
    }
}

#[test]
fn both_unpack_to_the_same_tree() {
    let tree = tree();
    std::fs::hard_link(tree.path().join("größe"), tree.path().join("second")).unwrap();
    let sparse = File::create(tree.path().join("sparse")).unwrap();
    sparse.write_all_at(b"middle", 17 << 20).unwrap();
    sparse.set_len(18 << 20).unwrap();
    let mut tar = Vec::new();
    linux::pack_tree(tree.path(), Path::new("."), Path::new("old"), &mut tar).unwrap();
    let options = || UnpackOptions {
        rename: Some(("old".into(), "new".into())),
        ..UnpackOptions::default()
    };
    let [expected, actual] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    // The second round overwrites the first.
    for _ in 0..2 {
        linux::unpack(expected.path(), options(), &tar[..]).unwrap();
        portable::unpack(actual.path(), options(), &tar[..]).unwrap();
    }
    let [expected, actual] = [&expected, &actual].map(|directory| {
        let mut view = FileTree::read(directory.path());
        // The time of a symbolic link is not restored.
        view.0
            .values_mut()
            .filter(|entry| entry.mode.is_none())
            .for_each(|entry| entry.mtime = None);
        view
    });
    assert!(expected.0.contains_key(&b"new/a/b/run.sh"[..]));
    assert_eq!(expected.differences(&actual), Vec::<String>::new());
}

#[test]
fn a_file_and_a_directory_do_not_replace_each_other() {
    let tree = tree();
    let before = FileTree::read(tree.path());
    for tar in [
        tar_builder().file("a", b"x"),
        tar_builder().directory("größe"),
        tar_builder().file(".", b"x"),
    ] {
        let result = portable::unpack(tree.path(), UnpackOptions::default(), &tar.finish()[..]);
        assert_eq!(result.unwrap_err().kind(), orc_base::Kind::Invalid);
    }
    assert_eq!(FileTree::read(tree.path()), before);
}

#[test]
fn no_hostile_archive_escapes_the_destination() {
    let trap = Sentinel::new();
    for (index, case) in cases::corpus(&trap.outside()).iter().enumerate() {
        let directory = trap.path().join(format!("tree-{index}"));
        std::fs::create_dir(&directory).unwrap();
        let unpack =
            |tar: &Vec<u8>| portable::unpack(&directory, UnpackOptions::default(), &tar[..]);
        let outcome = case.layers.iter().try_for_each(unpack);
        trap.assert_unchanged(&case.name);
        if let Expected::Rejected(words) = case.expected(WhiteoutMode::Plain)
            && words.iter().any(|word| word.contains("escapes"))
        {
            assert!(outcome.is_err(), "{}", case.name);
        }
        crate::linux::removal::remove_tree(&directory).unwrap();
    }
}
