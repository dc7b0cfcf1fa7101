//! Updates of the code in a directory that has been written to.

use std::fs::File;
use std::process::Command;

use orc_host::volume::project_files::{CODE_LINK_TIME, CODE_XATTR, UNSEALED};
use rustix::fs::XattrFlags;
use tempfile::TempDir;

use super::*;
use crate::volume::sent::listing::Size;

fn run(directory: &TempDir, script: &str) -> String {
    let mut shell = Command::new("sh");
    let output = shell.args(["-ec", script]).current_dir(directory).output();
    let output = output.unwrap();
    assert!(output.status.success(), "{script}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

/// A version as a node has it. All files are code, but those that `untracked` creates.
fn version(tracked: &str, untracked: &str) -> (TempDir, Listing) {
    let directory = tempfile::tempdir().unwrap();
    run(&directory, tracked);
    for name in run(&directory, "find . -type f").lines() {
        let path = directory.path().join(name);
        rustix::fs::setxattr(path, CODE_XATTR, UNSEALED, XattrFlags::empty()).unwrap();
    }
    let links = format!("find . -type l -exec touch -h -d @{CODE_LINK_TIME} {{}} +");
    run(&directory, &format!("{links}; {untracked}"));
    let listing = Listing::new(directory.path(), Size::MAX).unwrap();
    let mut listing = listing.read(directory.path()).unwrap();
    listing.seal_code(directory.path()).unwrap();
    (directory, listing)
}

const APP: &str = "mkdir lib; echo 1 | tee app lib/a lib/b todo";
const LOCAL: &str = "echo local >db";

/// The files after the server has run `written` and the client `edit`, or the error.
fn deploy(written: &str, edit: &str, untracked: &str, has_base: bool) -> String {
    let ((live, _), (_, base)) = (version(APP, LOCAL), version(APP, LOCAL));
    run(&live, &format!("echo server >db; {written}"));
    let (staged, new) = version(&format!("{APP}; {edit}"), untracked);
    let all = "(grep -r . .; find . -type l -printf '%p=%l\\n')";
    let list = || run(&live, &format!("{all} | cut -c3- | LC_ALL=C sort | xargs"));
    let merge = Merge::plan(live.path(), has_base.then_some(&base), &new).unwrap();
    match merge.check_conflicts() {
        Ok(()) => {
            merge.check_unchanged(live.path()).unwrap();
            merge.apply(live.path(), staged.path()).unwrap();
            list().trim().to_owned()
        }
        Err(error) => {
            let text = error.to_string();
            let names = text.split(':').next().unwrap();
            names.replace("both the project and the server have changed", "conflict:")
        }
    }
}

#[test]
fn code_follows_the_client_and_data_stays() {
    for (written, edit, untracked, expected) in [
        (
            "echo up >lib/upload",
            "echo 2 >app; rm lib/b; mkdir -p new/er; echo 2 >new/er/c",
            "echo other | tee db db-wal lib/upload",
            "app:2 db:server lib/a:1 lib/upload:up new/er/c:2 todo:1",
        ),
        // A file that only the server has changed.
        (
            "echo x >todo",
            "echo 2 >app",
            "",
            "app:2 db:server lib/a:1 lib/b:1 todo:x",
        ),
        (
            "echo x >todo",
            "rm todo",
            "",
            "app:1 db:server lib/a:1 lib/b:1 todo:x",
        ),
        (
            "chmod 600 app; cp -a lib/a copy",
            "echo 2 >app",
            "",
            "app:2 copy:1 db:server lib/a:1 lib/b:1 todo:1",
        ),
        // Both have made the same change, or the client's is no longer tracked.
        (
            "echo 2 >todo",
            "echo 2 >todo",
            "",
            "app:1 db:server lib/a:1 lib/b:1 todo:2",
        ),
        (
            "",
            "rm todo",
            "echo 2 >todo",
            "app:1 db:server lib/a:1 lib/b:1 todo:1",
        ),
        // A file becomes a directory, and a directory a file.
        (
            "mkdir lib/__pycache__; echo 1 >lib/__pycache__/a.pyc",
            "rm -r lib app; echo 2 >lib; mkdir app; echo 2 >app/main",
            "",
            "app/main:2 db:server lib:2 todo:1",
        ),
        (
            "mkdir lib/mounted",
            "rm -r lib",
            "",
            "app:1 db:server todo:1",
        ),
        (
            "",
            "rm -r lib todo; ln -s . lib; ln -s app todo",
            "",
            "app:1 db:server lib=. todo=app",
        ),
        // A database that was committed, and then removed from the repository.
        (
            "echo x >lib/a",
            "rm lib/*; echo keep >lib/.gitkeep",
            "",
            "app:1 db:server lib/.gitkeep:keep lib/a:x lib/b:1 todo:1",
        ),
        (
            "echo x >todo",
            "echo 2 | tee app todo",
            "",
            "conflict: todo",
        ),
        ("echo x >new", "echo 2 >new", "", "conflict: new"),
        (
            "echo x >lib/upload",
            "rm -r lib; echo 2 >lib",
            "",
            "conflict: lib",
        ),
        (
            "mv lib data; ln -s data lib",
            "echo 2 >lib/a",
            "",
            "conflict: lib/a",
        ),
    ] {
        assert_eq!(deploy(written, edit, untracked, true), expected, "{edit}");
        let without_base = deploy(written, edit, untracked, false);
        assert!(
            without_base == expected || without_base == "conflict: lib/a, lib/b",
            "{edit}: {without_base}"
        );
    }
}

#[test]
fn the_deployed_version_tells_what_the_client_has_not_changed() {
    let (removed, replaced) = ("rm todo", "echo x >new; mv new todo");
    let rest = "app:2 db:server lib/a:1 lib/b:1";
    for (written, has_base, expected) in [
        (removed, true, rest.to_owned()),
        (removed, false, format!("{rest} todo:1")),
        (replaced, true, format!("{rest} todo:x")),
        (replaced, false, "conflict: todo".to_owned()),
    ] {
        let edit = "echo 2 >app; chmod g+w todo";
        assert_eq!(deploy(written, edit, "", has_base), expected);
    }
    let rewritten = deploy("sed -i s/x/y/ todo", "echo 2 >app; rm todo", "", true);
    assert_eq!(rewritten, rest);
}

/// Applies what does not conflict, as a rollback does.
fn update(live: &TempDir, base: &Listing, (staged, new): &(TempDir, Listing)) {
    let merge = Merge::plan(live.path(), Some(base), new).unwrap();
    merge.apply(live.path(), staged.path()).unwrap();
}

#[test]
fn links_follow_unless_the_server_has_replaced_them() {
    let links = "echo 1 >app; for name in moved gone file own; do ln -s 1 $name; done";
    let (live, base) = version(links, LOCAL);
    run(&live, "ln -sf server own");
    let new = "echo 1 | tee app file; for name in moved own added; do ln -s 2 $name; done";
    update(&live, &base, &version(new, ""));
    let found = run(
        &live,
        "find . -mindepth 1 -printf '%P=%l\\n' | sort | xargs",
    );
    assert_eq!(found, "added=2 app= db= file= moved=2 own=server\n");
}

#[test]
fn a_file_that_is_no_longer_tracked_stays_when_another_clone_lacks_it() {
    let (live, first) = version("echo 1 | tee app .env", LOCAL);
    let second = version("echo 2 >app", "echo 1 >.env");
    update(&live, &first, &second);
    update(&live, &second.1, &version("echo 3 >app", ""));
    assert_eq!(run(&live, "cat app .env"), "3\n1\n");
}

#[test]
fn files_keep_the_owner_and_permissions_that_a_service_gave_them() {
    let (live, base) = version("umask 22; echo 1 | tee key run", LOCAL);
    let owner = if rustix::process::geteuid().is_root() {
        "1234".to_owned()
    } else {
        rustix::process::geteuid().as_raw().to_string()
    };
    run(
        &live,
        &format!("chown -R {owner} .; chmod 600 key; chmod 640 run"),
    );
    let new = "umask 22; mkdir lib; echo 2 | tee key run lib/a; chmod +x run";
    update(&live, &base, &version(new, ""));
    let found = run(&live, "stat -c %u:%a key run lib lib/a | xargs");
    let expected = ["600", "750", "755", "644"].map(|mode| format!("{owner}:{mode}"));
    assert_eq!(found.trim(), expected.join(" "));
}

#[test]
fn a_stored_seal_is_read() {
    let text =
        include_str!("../../../../../../tests/fixtures/optional-members/sent-directory.json");
    let stored = &text.parse::<serde_json::Value>().unwrap()["code"];
    let field = |name: &str| stored[name].as_str().unwrap();
    let (live, _) = version("", "mkdir lib");
    let path = live.path().join(field("path"));
    std::fs::write(&path, field("content")).unwrap();
    let seal = field("user.orc.code").as_bytes();
    rustix::fs::setxattr(path, "user.orc.code", seal, XattrFlags::empty()).unwrap();
    let (staged, new) = version("mkdir lib; echo 2 >lib/a", "");
    let merge = Merge::plan(live.path(), None, &new).unwrap();
    merge.apply(live.path(), staged.path()).unwrap();
    assert_eq!(run(&live, "cat lib/a"), "2\n");
}

#[test]
fn an_empty_directory_of_the_server_stays() {
    let ((live, _), (staged, new)) = (version(APP, "mkdir uploads"), version(APP, ""));
    let merge = Merge::plan(live.path(), None, &new).unwrap();
    merge.apply(live.path(), staged.path()).unwrap();
    assert!(live.path().join("uploads").is_dir());
}

#[test]
fn a_write_after_the_plan_is_noticed() {
    let ((live, _), (_, new)) = (version(APP, LOCAL), version("echo 2 >app", ""));
    let merge = Merge::plan(live.path(), None, &new).unwrap();
    let open = |name| File::options().append(true).open(live.path().join(name));
    let _database = open("db").unwrap();
    merge.check_unchanged(live.path()).unwrap();
    let writer = open("app").unwrap();
    let error = merge.check_unchanged(live.path()).unwrap_err();
    assert_eq!(error.to_string(), "app is open for writing");
    drop(writer);
    run(&live, "echo 11 >lib/a");
    let error = merge.check_unchanged(live.path()).unwrap_err();
    assert_eq!(error.to_string(), "lib/a has changed");
}
