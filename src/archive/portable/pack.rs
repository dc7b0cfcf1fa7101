//! Packs files by their paths, in the order of their names.

use std::fs::{File, Metadata};
use std::io::{ErrorKind, Read, Write};
use std::path::Path;
use std::time::UNIX_EPOCH;

use orc_base::{Context, Error, Result, Time, fs, os};

use crate::entry::EntryKind;
use crate::name::MAX_DEPTH;
use crate::options::{Named, Source};
use crate::writer::{Header, TarWriter};

const CHUNK_BYTES: usize = 256 << 10;

pub(crate) fn pack_each(things: &[Named], out: &mut dyn Write) -> Result<()> {
    let mut packer = Packer::new(out, Some((0, 0)), None);
    for Named { path, called } in things {
        if let Some(found) = lstat(path)? {
            packer.add(path, &found, called)?;
        }
    }
    packer.finish()
}

pub(crate) fn pack_tree(
    directory: &Path,
    name: &Path,
    called: &Path,
    out: &mut dyn Write,
) -> Result<()> {
    let (path, mut packer) = (directory.join(name), Packer::new(out, None, None));
    let found = lstat(&path)?;
    let found =
        found.ok_or_else(|| Error::not_found(format!("{} no longer exists", called.display())))?;
    packer.add(&path, &found, called)?;
    if found.is_dir() {
        walk(&path, Path::new(""), &mut |below, found| {
            packer.add(&path.join(below), found, &called.join(below))?;
            Ok(true)
        })?;
    }
    packer.finish()
}

pub(crate) fn pack_project(
    source: &Source,
    root: &Path,
    clamp: Option<Time>,
    out: &mut dyn Write,
) -> Result<()> {
    let mut packer = Packer::new(out, source.as_root.then_some((0, 0)), clamp);
    let found = lstat(&source.path)?;
    match &found {
        Some(found) if found.is_dir() => packer.add(&source.path, found, root)?,
        Some(_) => {}
        None => packer.placeholder(root, EntryKind::Directory, 0o755)?,
    }
    let mut bytes = 0;
    let mut add = |path: &Path, below: &Path, found: &Metadata| {
        if source.hidden.contains(below) {
            return Ok(false);
        }
        bytes += if found.is_file() { found.len() } else { 0 };
        let name = below.file_name().unwrap_or_default();
        source
            .check(name.as_encoded_bytes(), bytes)
            .context(|| below.display().to_string())?;
        packer.add(path, found, &root.join(below)).map(|()| true)
    };
    match found {
        Some(found) if found.is_dir() => walk(&source.path, Path::new(""), &mut |below, found| {
            add(&source.path.join(below), below, found)
        })?,
        Some(found) => {
            add(
                &source.path,
                source.path.file_name().unwrap_or_default().as_ref(),
                &found,
            )?;
        }
        None => {}
    }
    for path in &source.hidden {
        if source.path.join(path).is_file() {
            packer.placeholder(&root.join(path), EntryKind::File(0), 0)?;
        } else {
            packer.placeholder(&root.join(path), EntryKind::Directory, 0o755)?;
        }
    }
    packer.finish()
}

/// `None` if it is gone by now.
fn lstat(path: &Path) -> Result<Option<Metadata>> {
    match path.symlink_metadata() {
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => {
            Ok(None)
        }
        found => found
            .map(Some)
            .context(|| format!("lstat {}", path.display())),
    }
}

/// Visits what is in the directory `below` of `root`, and enters a directory if `visit` returns true.
fn walk(
    root: &Path,
    below: &Path,
    visit: &mut dyn FnMut(&Path, &Metadata) -> Result<bool>,
) -> Result<()> {
    if below.iter().count() > MAX_DEPTH {
        return Err(Error::exhausted(format!(
            "{} is nested more than {MAX_DEPTH} directories deep",
            below.display()
        )));
    }
    for path in fs::list(&root.join(below))? {
        let below = below.join(path.file_name().unwrap_or_default());
        if let Some(found) = lstat(&path)?
            && visit(&below, &found)?
            && found.is_dir()
        {
            walk(root, &below, visit)?;
        }
    }
    Ok(())
}

struct Packer<'o> {
    writer: TarWriter<'o>,
    owner: Option<(u32, u32)>,
    /// No entry is newer.
    clamp: Option<Time>,
    buffer: Vec<u8>,
}

impl<'o> Packer<'o> {
    fn new(out: &'o mut dyn Write, owner: Option<(u32, u32)>, clamp: Option<Time>) -> Self {
        Self {
            writer: TarWriter::new(out),
            owner,
            clamp,
            buffer: vec![0; CHUNK_BYTES],
        }
    }

    fn add(&mut self, path: &Path, found: &Metadata, called: &Path) -> Result<()> {
        self.write(path, found, called)
            .context(|| path.display().to_string())
    }

    fn write(&mut self, path: &Path, found: &Metadata, called: &Path) -> Result<()> {
        let mut name = os::slashed(called);
        let kind = if found.is_dir() {
            name = format!("{}/", name.trim_end_matches('/'));
            EntryKind::Directory
        } else if found.is_symlink() {
            EntryKind::Symlink(os::slashed(path.read_link()?).into())
        } else if found.is_file() {
            EntryKind::File(found.len())
        } else {
            return Ok(());
        };
        let file = found.is_file().then(|| File::open(path)).transpose()?;
        let (uid, gid) = self.owner.unwrap_or(os::owner(found));
        let modified = found
            .modified()?
            .duration_since(UNIX_EPOCH)
            .unwrap_or_default();
        let mtime = modified.as_secs().cast_signed();
        self.writer.header(&Header {
            name: name.into(),
            kind,
            mode: os::mode(found),
            uid,
            gid,
            mtime: self.clamp.map_or(mtime, |clamp| mtime.min(clamp.secs())),
            nanos: 0,
            xattrs: Vec::new(),
        })?;
        let Some(mut file) = file.map(|file| file.take(found.len())) else {
            return Ok(());
        };
        while file.limit() > 0 {
            match file.read(&mut self.buffer) {
                Ok(0) => return Err(Error::conflict("file shrank while being read")),
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                count => self.writer.data(&self.buffer[..count?])?,
            }
        }
        Ok(())
    }

    fn placeholder(&mut self, name: &Path, kind: EntryKind, mode: u32) -> Result<()> {
        self.writer
            .header(&Header::synthetic(os::slashed(name).into(), kind, mode))
    }

    fn finish(self) -> Result<()> {
        self.writer.finish().map(drop)
    }
}
