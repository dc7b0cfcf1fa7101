//! Packs files by path, in sorted order.

use std::fs::{File, Metadata};
use std::io::{ErrorKind, Read, Write};
use std::path::Path;
use std::time::UNIX_EPOCH;

use orc_base::{Context, Error, Result, Time, fs, os};
use orc_host::volume::project_files::CODE_LINK_TIME;

use crate::entry::EntryKind;
use crate::name::MAX_DEPTH;
use crate::options::{Accept, NamedPath, Source};
use crate::writer::{Header, TarWriter};

const CHUNK_BYTES: usize = 256 << 10;

pub(crate) fn pack_files(
    files: &[NamedPath],
    accept: &Accept<'_>,
    out: &mut dyn Write,
) -> Result<()> {
    let mut packer = Packer::new(out, Some((0, 0)), None);
    for (
        index,
        NamedPath {
            path,
            archive_name,
            is_emptied,
        },
    ) in files.iter().enumerate()
    {
        let context = || path.display().to_string();
        let mut found = lstat(path)?;
        let file = found
            .as_ref()
            .filter(|_| !is_emptied)
            .and_then(|found| open(path, found))
            .transpose()
            .context(context)?;
        // Another file may have taken the name in between.
        if let Some(file) = &file {
            found = Some(file.metadata().context(context)?);
        }
        if let Some(metadata) = found.filter(|found| accept(index, found)) {
            packer
                .write(path, &metadata, file, archive_name)
                .context(context)?;
        }
    }
    packer.finish()
}

pub(crate) fn pack_tree(
    directory: &Path,
    name: &Path,
    archive_name: &Path,
    out: &mut dyn Write,
) -> Result<()> {
    let (path, mut packer) = (directory.join(name), Packer::new(out, None, None));
    let metadata = lstat(&path)?;
    let metadata = metadata
        .ok_or_else(|| Error::not_found(format!("{} no longer exists", archive_name.display())))?;
    packer.add(&path, &metadata, archive_name)?;
    if metadata.is_dir() {
        walk(&path, Path::new(""), &mut |relative, metadata| {
            packer.add(&path.join(relative), metadata, &archive_name.join(relative))?;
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
    let metadata = lstat(&source.path)?;
    match &metadata {
        Some(metadata) if metadata.is_dir() => packer.add(&source.path, metadata, root)?,
        Some(_) => {}
        None => packer.placeholder(root, EntryKind::Directory, 0o755)?,
    }
    let mut bytes = 0;
    let mut add = |path: &Path, relative: &Path, metadata: &Metadata| {
        if source.hidden.contains(relative) {
            return Ok(false);
        }
        bytes += if metadata.is_file() {
            metadata.len()
        } else {
            0
        };
        let name = relative.file_name().unwrap_or_default();
        source
            .check(name.as_encoded_bytes(), bytes)
            .context(|| relative.display().to_string())?;
        packer.added_xattr = source.mark(relative);
        packer
            .add(path, metadata, &root.join(relative))
            .map(|()| true)
    };
    match metadata {
        Some(metadata) if metadata.is_dir() => {
            walk(&source.path, Path::new(""), &mut |relative, metadata| {
                add(&source.path.join(relative), relative, metadata)
            })?;
        }
        Some(metadata) => {
            add(
                &source.path,
                source.path.file_name().unwrap_or_default().as_ref(),
                &metadata,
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

/// Returns `None` if the file does not exist.
fn lstat(path: &Path) -> Result<Option<Metadata>> {
    match path.symlink_metadata() {
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => {
            Ok(None)
        }
        metadata => metadata
            .map(Some)
            .context(|| format!("lstat {}", path.display())),
    }
}

/// Opens a regular file.
fn open(path: &Path, metadata: &Metadata) -> Option<std::io::Result<File>> {
    metadata.is_file().then(|| File::open(path))
}

/// Visits the entries of `root/relative` recursively, descending into a directory if `visit` returns `true`.
fn walk(
    root: &Path,
    relative: &Path,
    visit: &mut dyn FnMut(&Path, &Metadata) -> Result<bool>,
) -> Result<()> {
    if relative.iter().count() > MAX_DEPTH {
        return Err(Error::exhausted(format!(
            "{} is nested more than {MAX_DEPTH} directories deep",
            relative.display()
        )));
    }
    for path in fs::list(&root.join(relative))? {
        let relative = relative.join(path.file_name().unwrap_or_default());
        if let Some(metadata) = lstat(&path)?
            && visit(&relative, &metadata)?
            && metadata.is_dir()
        {
            walk(root, &relative, visit)?;
        }
    }
    Ok(())
}

struct Packer<'o> {
    writer: TarWriter<'o>,
    owner: Option<(u32, u32)>,
    /// The upper bound on modification times.
    clamp: Option<Time>,
    buffer: Vec<u8>,
    /// An extended attribute that the next regular files get.
    added_xattr: Option<(Vec<u8>, Vec<u8>)>,
}

impl<'o> Packer<'o> {
    fn new(out: &'o mut dyn Write, owner: Option<(u32, u32)>, clamp: Option<Time>) -> Self {
        Self {
            writer: TarWriter::new(out),
            owner,
            clamp,
            buffer: vec![0; CHUNK_BYTES],
            added_xattr: None,
        }
    }

    fn add(&mut self, path: &Path, metadata: &Metadata, archive_name: &Path) -> Result<()> {
        let context = || path.display().to_string();
        let file = open(path, metadata).transpose().context(context)?;
        self.write(path, metadata, file, archive_name)
            .context(context)
    }

    fn write(
        &mut self,
        path: &Path,
        metadata: &Metadata,
        file: Option<File>,
        archive_name: &Path,
    ) -> Result<()> {
        let mut name = os::to_slash(archive_name);
        let kind = if metadata.is_dir() {
            name = format!("{}/", name.trim_end_matches('/'));
            EntryKind::Directory
        } else if metadata.is_symlink() {
            EntryKind::Symlink(os::to_slash(path.read_link()?).into())
        } else if metadata.is_file() {
            EntryKind::File(file.as_ref().map_or(0, |_| metadata.len()))
        } else {
            return Ok(());
        };
        let (uid, gid) = self.owner.unwrap_or(os::owner(metadata));
        let modified = metadata
            .modified()?
            .duration_since(UNIX_EPOCH)
            .unwrap_or_default();
        let mtime = if self.added_xattr.is_some() && metadata.is_symlink() {
            CODE_LINK_TIME
        } else {
            modified.as_secs().cast_signed()
        };
        self.writer.write_header(&Header {
            name: name.into(),
            kind,
            mode: os::mode(metadata),
            uid,
            gid,
            mtime: self.clamp.map_or(mtime, |clamp| mtime.min(clamp.secs())),
            nanos: 0,
            xattrs: Vec::from_iter(self.added_xattr.clone().filter(|_| metadata.is_file())),
        })?;
        let Some(mut file) = file.map(|file| file.take(metadata.len())) else {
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
            .write_header(&Header::synthetic(os::to_slash(name).into(), kind, mode))
    }

    fn finish(self) -> Result<()> {
        self.writer.finish().map(drop)
    }
}
