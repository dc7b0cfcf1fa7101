//! Gives a user whom the image does not know a name and a home, in the container's writable layer.
//!
//! This runs before any mount covers a part of the root, so it cannot change a file of the host or of a volume.

use std::io::Write;

use orc_base::{Kind, Result};
use orc_linux::root::Root;
use rustix::fs::{AtFlags, Gid, Mode, OFlags, Uid};

use crate::isolation::user::{GROUP, PASSWD, read};
use crate::isolation::user_namespace::UserNs;
use crate::spec::Account;

pub(super) fn add(root: &Root, account: &Account, userns: &UserNs<'_>) -> Result<()> {
    let Account { name, uid, gid } = account;
    append(root, GROUP, name, *gid, |name| {
        Ok(format!("{name}:x:{gid}:"))
    })?;
    append(root, PASSWD, name, *uid, |name| {
        let home = format!("/home/{name}");
        match root.open_at(&home, OFlags::PATH, Mode::empty()) {
            Err(error) if error.kind() == Kind::NotFound => rustix::fs::chownat(
                root.create_dir_all(&home, 0o755)?,
                "",
                Some(Uid::from_raw(userns.host_uid(*uid)?)),
                Some(Gid::from_raw(userns.host_gid(*gid)?)),
                AtFlags::EMPTY_PATH,
            )?,
            other => drop(other?),
        }
        // With `x` as the password, PAM would need an entry in /etc/shadow.
        Ok(format!("{name}:*:{uid}:{gid}::{home}:/bin/sh"))
    })
}

/// Adds the line of `id` to passwd(5) or group(5), unless it has one. A name that is taken gets the ID as a suffix.
fn append(
    root: &Root,
    path: &str,
    name: &str,
    id: u32,
    line: impl FnOnce(&str) -> Result<String>,
) -> Result<()> {
    let text = read(root, path)?;
    let has = |field, value: &str| {
        text.lines()
            .any(|line| line.split(':').nth(field) == Some(value))
    };
    if has(2, &id.to_string()) {
        return Ok(());
    }
    let line = if has(0, name) {
        line(&format!("{name}{id}"))
    } else {
        line(name)
    }?;
    let separator = if text.is_empty() || text.ends_with('\n') {
        ""
    } else {
        "\n"
    };
    root.create_dir_all("/etc", 0o755)?;
    let flags = OFlags::WRONLY | OFlags::APPEND | OFlags::CREATE;
    let file = root.open_at(path, flags, Mode::from_raw_mode(0o644))?;
    Ok(std::fs::File::from(file).write_all(format!("{separator}{line}\n").as_bytes())?)
}
