//! Finds the code in a writable directory that is sent: the files that Git tracks.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::Read as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use orc_base::{Context, Error, Result, os};
use orc_compose::record::paths::{is_database, is_in_checkout};

use crate::remote::git::REPOSITORY_VARIABLES;

/// Of the files that SQLite and DuckDB keep beside a database, and replay into it.
const JOURNAL_SUFFIXES: [&str; 4] = ["-wal", "-shm", "-journal", ".wal"];
const TEXT_SAMPLE_BYTES: u64 = 8000;

/// The paths are relative. There are none if Git tracks only what keeps a directory. Fails outside a repository.
pub(super) fn code(directory: &Path) -> Result<BTreeSet<PathBuf>> {
    // A source's checkout has no repository, and only the files of a commit and of `--with-file`.
    let mut names = if is_in_checkout(directory) {
        all_names(directory)
    } else {
        tracked_names(directory)?
    };
    names.retain(|name| {
        let found = directory.join(name).symlink_metadata();
        !is_database(name)
            && !is_journal(directory, name)
            && found.is_ok_and(|found| found.is_file() || found.is_symlink())
    });
    if names.iter().all(|name| is_placeholder(&os::to_slash(name))) {
        names.clear();
    }
    Ok(names)
}

/// A database can have any name, and a checkout may lack it. So only text, such as the script `archive-wal`, is no journal.
fn is_journal(directory: &Path, name: &Path) -> bool {
    let text = os::to_slash(name);
    let stem = JOURNAL_SUFFIXES
        .iter()
        .find_map(|suffix| text.strip_suffix(suffix));
    stem.is_some_and(|stem| is_database(stem.as_ref()) || !is_text(&directory.join(name)))
}

/// As in Git, text has no NUL near its start.
fn is_text(path: &Path) -> bool {
    let mut start = Vec::new();
    let read = |file: File| file.take(TEXT_SAMPLE_BYTES).read_to_end(&mut start);
    path.is_file()
        && File::open(path).and_then(read).is_ok_and(|bytes| bytes > 0)
        && !start.contains(&0)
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
    let paths = output.stdout.split(|byte| *byte == 0);
    Ok(paths
        .filter(|path| !path.is_empty())
        .filter_map(|path| {
            path.split(|byte| *byte == b'/')
                .map(os::file_name)
                .collect()
        })
        .collect())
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

#[test]
#[cfg(target_os = "linux")]
fn a_script_is_code_whatever_its_name() {
    let directory = tempfile::tempdir().unwrap();
    let script = r"printf '\067\177\006\202\000\055' >store-wal; touch store.s3db-journal
        for name in archive-wal app.db-shm $(printf 'caf\351'); do echo '#!/bin/sh' >$name; done
        git init -q; git add .";
    let mut shell = Command::new("sh");
    let status = shell.args(["-ec", script]).current_dir(&directory).status();
    assert!(status.unwrap().success());
    let names: [&[u8]; _] = [b"archive-wal", b"caf\xe9"];
    let expected = names.map(|name| PathBuf::from(os::file_name(name).unwrap()));
    assert_eq!(code(directory.path()).unwrap(), expected.into());
}
