//! Finds the code in a writable directory that is sent: the files that Git tracks.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Command;

use orc_base::{Context, Error, Result, os};
use orc_compose::record::paths::{is_database, is_in_checkout};

use crate::remote::git::REPOSITORY_VARIABLES;

/// Of the files that SQLite and DuckDB keep beside a database, and replay into it.
const JOURNAL_SUFFIXES: [&str; 4] = ["-wal", "-shm", "-journal", ".wal"];

/// The paths are relative. There are none if Git tracks only what keeps a directory. Fails outside a repository.
pub(super) fn code(directory: &Path) -> Result<BTreeSet<PathBuf>> {
    // A source's checkout has no repository, and only the files of a commit.
    let mut names = if is_in_checkout(directory) {
        all_names(directory)
    } else {
        tracked_names(directory)?
    };
    names.retain(|name| {
        let (text, found) = (os::to_slash(name), directory.join(name).symlink_metadata());
        !is_database(name)
            && !JOURNAL_SUFFIXES.iter().any(|suffix| text.ends_with(suffix))
            && found.is_ok_and(|found| found.is_file() || found.is_symlink())
    });
    if names.iter().all(|name| is_placeholder(&os::to_slash(name))) {
        names.clear();
    }
    Ok(names)
}

/// Git tracks no directory without a file.
pub(crate) fn is_placeholder(name: &str) -> bool {
    matches!(
        name.rsplit('/').next(),
        Some(".gitkeep" | ".gitignore" | ".keep")
    )
}

fn tracked_names(directory: &Path) -> Result<BTreeSet<PathBuf>> {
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
    let output = git.output().context(|| "start git")?;
    if !output.status.success() {
        let text = String::from_utf8_lossy(&output.stderr);
        return Err(Error::invalid(
            text.lines().next().unwrap_or("git failed").to_owned(),
        ));
    }
    let listed = String::from_utf8_lossy(&output.stdout);
    Ok(listed.split_terminator('\0').map(PathBuf::from).collect())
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
        cd app; touch 'main ü.py' lib/a.py gone.py db.sqlite3 db.sqlite3-wal; ln -s lib link; cd ..
        git init -q; git add .; rm app/gone.py; touch app/untracked.py uploads/photo";
    let mut shell = Command::new("sh");
    let status = shell.args(["-ec", script]).current_dir(&directory).status();
    assert!(status.unwrap().success());
    let found = |name| code(&directory.path().join(name)).unwrap();
    let tracked = ["lib/a.py", "link", "main ü.py"];
    assert_eq!(found("app"), tracked.map(PathBuf::from).into());
    assert_eq!(found("uploads"), BTreeSet::new());
    std::fs::remove_dir_all(directory.path().join(".git")).unwrap();
    code(&directory.path().join("app")).unwrap_err();
    let checkout = orc_compose::record::paths::CHECKOUT_DIR;
    let [from, to] = ["app", checkout].map(|name| directory.path().join(name));
    std::fs::rename(from, to).unwrap();
    let all = ["lib/a.py", "link", "main ü.py", "untracked.py"];
    assert_eq!(found(checkout), all.map(PathBuf::from).into());
}
