//! What counts as a write to a sent directory, and updates between its versions.

use std::process::Command;

use tempfile::TempDir;

use super::*;

fn run(directory: &TempDir, script: &str) {
    let mut shell = Command::new("sh");
    let status = shell.args(["-ec", script]).current_dir(directory).status();
    assert!(status.unwrap().success(), "{script}");
}

fn tree(script: &str) -> TempDir {
    let directory = tempfile::tempdir().unwrap();
    run(&directory, script);
    directory
}

fn read(directory: &TempDir) -> Listing {
    let listing = Listing::new(directory.path(), Size::MAX).unwrap();
    listing.read(directory.path()).unwrap()
}

const SITE: &str = "mkdir a; echo 1 >a/f; echo 1 >g; ln -s g link";

#[test]
fn every_write_counts_but_mount_points_and_bytecode_do_not() {
    let sent = read(&tree(SITE)).digest();
    for (script, is_write) in [
        ("touch g a/f; mkdir -p node_modules a/b/c", false),
        ("mkdir a/__pycache__; echo 1 >a/__pycache__/f.pyc", false),
        ("echo 2 >g", true),
        (": >a/new", true),
        ("rm a/f", true),
        ("mv g h", true),
        ("ln -sf a/f link", true),
        ("chmod +x g", true),
        ("chmod +t a", true),
    ] {
        let digest = read(&tree(&format!("{SITE}; {script}"))).digest();
        assert_eq!(digest != sent, is_write, "{script}");
    }
}

#[test]
fn each_version_becomes_each_other_one() {
    let versions = [
        SITE,
        "mkdir -p a/f/deep empty/too; echo 2 >a/f/deep/x; echo 2 >g; chmod 750 . a",
        "echo 3 >a; mkdir g link; echo 3 >link/f",
        "ln -s /tmp a; echo 1 >g; chmod +x g",
        "mkdir a; echo 5 >other",
    ];
    for (from, to) in versions.iter().flat_map(|a| versions.map(|b| (a, b))) {
        let (live, staged) = (tree(&format!("{from}; mkdir mounted")), tree(to));
        let (old, new) = (read(&live), read(&staged));
        old.check_unchanged(live.path(), &new).unwrap();
        old.apply(live.path(), &new, staged.path()).unwrap();
        assert_eq!(read(&live).entries, new.entries, "{from} -> {to}");
        assert!(live.path().join("mounted").is_dir());
    }
}

#[test]
fn a_write_after_the_comparison_is_noticed() {
    let new = read(&tree("echo 2 >g"));
    for script in ["echo 11 >g", ": >a/new", "rm a/f", "mv a b"] {
        let live = tree(SITE);
        let old = read(&live);
        run(&live, script);
        assert!(old.check_unchanged(live.path(), &new).is_err(), "{script}");
    }
    let live = tree(SITE);
    let old = read(&live);
    let _writer = File::options().append(true).open(live.path().join("g"));
    let error = old.check_unchanged(live.path(), &new).unwrap_err();
    assert_eq!(error.to_string(), "g is open for writing");
}

#[test]
fn an_interrupted_update_is_told_from_a_write() {
    let versions = ["echo 1 | tee a b old", "echo 2 | tee a b new"].map(|it| read(&tree(it)));
    for (script, is_mix) in [
        ("echo 2 >a; echo 1 >b", true),
        ("echo 2 | tee a b new; echo 1 >old", true),
        ("echo 2 >a; echo 3 >b", false),
        ("echo 2 >a", false),
        ("echo 2 | tee a b upload", false),
    ] {
        assert_eq!(read(&tree(script)).is_mix_of(&versions), is_mix, "{script}");
    }
}
