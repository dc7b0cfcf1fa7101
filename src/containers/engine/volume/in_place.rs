//! Installs restored data where a directory cannot be swapped: in a host directory, on a mounted file system,
//! or behind a plugin. The old data is removed only once the new is complete beside it.

use std::ffi::OsString;
use std::fs::File;
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use orc_archive::limits::Limits;
use orc_archive::project::kind;
use orc_base::failpoint::failpoint;
use orc_base::{Context, Error, Result, fs, os};
use orc_host::volume::snapshot::{Destination, Source, UNUSED_EXTENSION};
use orc_image::archive::volume;
use orc_linux::root::{Root, fd_path};
use rustix::fs::{Mode, OFlags};

use crate::core::Core;
use crate::volume::lease::MountLease;
use crate::volume::replaced;
use crate::volume::snapshot::users;

const STAGING_DIR: &str = ".orc-restore";

/// Blocks.
pub(crate) fn install(core: &Arc<Core>, data: &Path, destination: &Destination) -> Result<()> {
    let mounts = MountLease::new(core);
    let (directory, file) = resolve(core, destination, &mounts)?;
    let target = file
        .as_ref()
        .map_or(directory.clone(), |file| directory.join(file));
    if let Some(user) = users(core, std::slice::from_ref(&target), true)
        .iter()
        .find(|user| !user.phase().is_stopped())
    {
        return Err(Error::conflict(format!(
            "{} is in use by running container {}: stop it first",
            destination.source,
            user.record().name
        )));
    }
    if core
        .store
        .dirs()
        .data()
        .canonicalize()?
        .starts_with(&target)
    {
        return Err(Error::invalid(format!(
            "{} contains the data root",
            destination.source
        )));
    }
    let staging = directory.join(STAGING_DIR);
    fs::remove_dir_all(&staging)?;
    if !destination.replace && kind(&target)?.has_content() {
        return Err(Error::conflict(format!(
            "{} is not empty: use --force to replace its contents",
            destination.source
        )));
    }
    if let Some(kept) = &destination.keep_as
        && kind(&target)?.has_content()
    {
        replaced::keep(core, kept, |to| match &file {
            Some(name) => copy_file(&target, &to.join(name)),
            None => copy(&directory, to),
        })
        .context(|| "keep the replaced data (`--discard-replaced` does without)")?;
    }
    // A backup that was made after an interrupted restore has one too.
    fs::remove_dir_all(&data.join(STAGING_DIR))?;
    if std::fs::rename(data, &staging).is_err() {
        fs::create_dir_all(&staging, 0o700)?;
        copy(data, &staging).inspect_err(|_| drop(fs::remove_dir_all(&staging)))?;
    }
    let (root, disk) = (Root::open(&directory)?, File::open(&directory)?);
    for path in destination.secret_files.iter().filter(|_| file.is_none()) {
        if let Ok(relative) = path
            .canonicalize()
            .unwrap_or_default()
            .strip_prefix(&directory)
        {
            keep_content(&root, &Root::open(&staging)?, relative)
                .context(|| format!("keep the current {}", path.display()))?;
        }
    }
    rustix::fs::syncfs(&disk)?;
    failpoint("restore", "staged");
    let is_preserved = |path: &PathBuf| {
        destination
            .preserved
            .iter()
            .any(|name| path.ends_with(name))
    };
    for new in fs::list(&staging)?.into_iter().filter(is_preserved) {
        std::fs::rename(&new, new.with_added_extension(UNUSED_EXTENSION))?;
    }
    if file.is_none() {
        for old in fs::list(&directory)?
            .iter()
            .filter(|old| **old != staging && !is_preserved(old))
        {
            root.remove_all(old.file_name().unwrap_or_default())?;
        }
    }
    for new in fs::list(&staging)? {
        std::fs::rename(
            &new,
            directory.join(file.as_deref().or(new.file_name()).unwrap_or_default()),
        )?;
    }
    if file.is_none() {
        // Only the directory's own attributes are left.
        copy(&staging, &directory)?;
    }
    fs::remove_dir_all(&staging)?;
    Ok(rustix::fs::syncfs(&disk)?)
}

/// Otherwise the next `up` would deploy the password of the backup, which may have been revoked.
fn keep_content(old: &Root, new: &Root, path: &Path) -> Result<()> {
    let open = |root: &Root| {
        let flags = OFlags::RDONLY | OFlags::NONBLOCK;
        let file = File::from(root.open_at(path, flags, Mode::empty()).ok()?);
        Some((file.metadata().ok().filter(|found| found.is_file())?, file))
    };
    let (Some((metadata, mut from)), Some(_)) = (open(old), open(new)) else {
        return Ok(());
    };
    new.remove_all(path)?;
    let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL;
    let mut to = File::from(new.open_at(path, flags, Mode::RUSR)?);
    std::io::copy(&mut from, &mut to)?;
    os::set_owner_if_root(&to, os::owner(&metadata))?;
    Ok(to.set_permissions(metadata.permissions())?)
}

/// Creates the destination's directory, and returns its canonical path and the name of a single file.
fn resolve(
    core: &Core,
    destination: &Destination,
    mounts: &MountLease,
) -> Result<(PathBuf, Option<OsString>)> {
    let (root, path) = match &destination.source {
        Source::Volume { name, subpath } => (
            Root::open(&core.volumes.mount(name, &mounts.id)?)?,
            Path::new("/").join(subpath),
        ),
        Source::Path(path) => (Root::open(Path::new("/"))?, path.clone()),
        Source::Image { .. } => return Err(Error::invalid("cannot restore into an image")),
    };
    let mut path = root.canonical(&path).unwrap_or(path);
    let file = destination
        .is_file
        .then(|| path.file_name().unwrap_or_default().to_owned());
    if file.is_some() {
        path.pop();
    }
    Ok((fd_path(root.create_dir_all(path, 0o755)?.as_fd())?, file))
}

fn copy_file(from: &Path, to: &Path) -> Result<()> {
    let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
    let (mut from, mut to) = (
        File::from(rustix::fs::open(from, flags, Mode::empty())?),
        File::create_new(to)?,
    );
    let metadata = from.metadata()?;
    orc_snapshot::check_space(&to, metadata.len())?;
    std::io::copy(&mut from, &mut to)?;
    os::set_owner_if_root(&to, os::owner(&metadata))?;
    Ok(to.set_permissions(metadata.permissions())?)
}

fn copy(from: &Path, to: &Path) -> Result<()> {
    let (writer, reader) = tokio::io::duplex(256 << 10);
    let export = volume::export(File::open(from)?, writer);
    let import = volume::import(to.to_owned(), Limits::UNCOMPRESSED, reader);
    let (exported, imported) =
        tokio::runtime::Handle::current().block_on(async { tokio::join!(export, import) });
    imported.and(exported)
}
