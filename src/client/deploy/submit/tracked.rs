//! Finds the code in a writable directory that is sent: the files that Git tracks.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Command;

use orc_base::os;
use orc_compose::record::paths::{is_database, is_in_checkout};

use crate::backup::environment::is_placeholder;
use crate::remote::git::REPOSITORY_VARIABLES;

/// The paths are relative. There are none outside a repository, or if Git tracks only what keeps a directory.
pub(super) fn code(directory: &Path) -> BTreeSet<PathBuf> {
    // A source's checkout has no repository, and only the files of a commit.
    let mut names = if is_in_checkout(directory) {
        all_names(directory)
    } else {
        tracked_names(directory)
    };
    names.retain(|name| {
        let path = directory.join(name);
        !is_database(&path) && path.symlink_metadata().is_ok_and(|found| found.is_file())
    });
    if names.iter().all(|name| is_placeholder(&os::to_slash(name))) {
        names.clear();
    }
    names
}

fn tracked_names(directory: &Path) -> BTreeSet<PathBuf> {
    let mut git = Command::new("git");
    for name in REPOSITORY_VARIABLES {
        git.env_remove(name);
    }
    // A commit can contain a bare repository, whose configuration names programs.
    git.current_dir(directory)
        .args([
            "-c",
            "core.fsmonitor=",
            "-c",
            "safe.bareRepository=explicit",
        ])
        .args(["ls-files", "-z", "--recurse-submodules"]);
    let listed = git.output().map(|output| output.stdout).unwrap_or_default();
    let listed = String::from_utf8_lossy(&listed);
    listed.split_terminator('\0').map(PathBuf::from).collect()
}

fn all_names(directory: &Path) -> BTreeSet<PathBuf> {
    let (mut pending, mut names) = (vec![PathBuf::new()], BTreeSet::new());
    while let Some(parent) = pending.pop() {
        for entry in directory
            .join(&parent)
            .read_dir()
            .into_iter()
            .flatten()
            .flatten()
        {
            let name = parent.join(entry.file_name());
            if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
                pending.push(name);
            } else {
                names.insert(name);
            }
        }
    }
    names
}

#[test]
#[cfg(unix)]
fn code_is_what_git_tracks_but_for_databases() {
    let directory = tempfile::tempdir().unwrap();
    let script = "mkdir -p app/lib uploads; touch uploads/.gitkeep
        cd app; touch 'main ü.py' lib/a.py gone.py db.sqlite3; ln -s lib link; cd ..
        git init -q; git add .; rm app/gone.py; touch app/untracked.py uploads/photo";
    let mut shell = Command::new("sh");
    let status = shell.args(["-ec", script]).current_dir(&directory).status();
    assert!(status.unwrap().success());
    let found = |name| code(&directory.path().join(name));
    assert_eq!(found("app"), ["lib/a.py".into(), "main ü.py".into()].into());
    assert_eq!(found("uploads"), BTreeSet::new());
    std::fs::remove_dir_all(directory.path().join(".git")).unwrap();
    assert_eq!(found("app"), BTreeSet::new());
    let checkout = orc_compose::record::paths::CHECKOUT_DIR;
    let [from, to] = ["app", checkout].map(|name| directory.path().join(name));
    std::fs::rename(from, to).unwrap();
    let all = ["lib/a.py", "main ü.py", "untracked.py"];
    assert_eq!(found(checkout), all.map(PathBuf::from).into());
}
