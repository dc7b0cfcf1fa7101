//! A repository in a directory of this host. `object_store` has one too, but it does not restrict file modes.

use std::fs::File;
use std::io::{Read, Seek, SeekFrom, Write};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::time::Duration;

use bytes::Bytes;
use orc_base::{Context, Id, Result, fs, os};
use rustix::fs::{CWD, RenameFlags};
use rustix::io::Errno;

use crate::store::api::Store;

const TEMPORARY_DIR: &str = "tmp";
const TEMPORARY_PREFIX: &str = "orc-upload-";
/// An older temporary file was left by a crash.
const STALE_AFTER: Duration = Duration::from_hours(1);

pub(crate) struct Directory(pub(crate) PathBuf);

impl Directory {
    fn temporary_path(&self) -> Result<PathBuf> {
        let directory = self.0.join(TEMPORARY_DIR);
        create_child(&directory)?;
        for path in fs::list(&directory)? {
            let age = path
                .metadata()
                .and_then(|file| file.modified())
                .ok()
                .and_then(|time| time.elapsed().ok());
            if age > Some(STALE_AFTER) && file_name(&path).starts_with(TEMPORARY_PREFIX) {
                fs::remove_file(&path)?;
            }
        }
        Ok(directory.join(format!("{TEMPORARY_PREFIX}{}", Id::random().short())))
    }
}

fn file_name(path: &Path) -> String {
    path.file_name()
        .unwrap_or_default()
        .to_string_lossy()
        .into_owned()
}

/// Fails without the parent, as when the repository's disk was unmounted.
fn create_child(directory: &Path) -> Result<()> {
    match rustix::fs::mkdir(directory, rustix::fs::Mode::RWXU) {
        Err(Errno::EXIST) => Ok(()),
        created => created
            .map_err(Into::into)
            .and_then(|()| fs::sync_directory(&directory.join(".."))),
    }
}

impl Store for Directory {
    fn list(&self, directory: &str) -> Result<Vec<(String, u64)>> {
        let mut files = Vec::new();
        for path in fs::list(&self.0.join(directory))? {
            for path in if path.is_dir() {
                fs::list(&path)?
            } else {
                vec![path]
            } {
                match path.metadata() {
                    Err(error) if error.kind() == std::io::ErrorKind::NotFound => {}
                    file => files.push((file_name(&path), file?.len())),
                }
            }
        }
        Ok(files)
    }

    fn read(&self, path: &str, range: Option<Range<u64>>) -> Result<Bytes> {
        let (mut file, range) = (
            File::open(self.0.join(path))?,
            range.unwrap_or(0..u32::MAX.into()),
        );
        let mut bytes = vec![
            0;
            range
                .end
                .min(file.metadata()?.len())
                .saturating_sub(range.start) as usize
        ];
        file.seek(SeekFrom::Start(range.start))?;
        file.read_exact(&mut bytes)?;
        Ok(bytes.into())
    }

    fn write(&self, path: &str, parts: Vec<Bytes>, is_exclusive: bool) -> Result<()> {
        let (target, temporary) = (self.0.join(path), self.temporary_path()?);
        let parent = target.parent().unwrap_or(&self.0);
        let write = || {
            let mut file = os::private_file_options()
                .create_new(true)
                .open(&temporary)?;
            // Live data may be on the same disk. The other files are small, and a prune needs them to free space.
            if path.starts_with("data/") {
                orc_snapshot::check_space(&file, parts.iter().map(|part| part.len() as u64).sum())?;
            }
            parts
                .into_iter()
                .try_for_each(|part| file.write_all(&part))?;
            file.sync_all()?;
            create_child(parent)?;
            let flags = if is_exclusive {
                RenameFlags::NOREPLACE
            } else {
                RenameFlags::empty()
            };
            match rustix::fs::renameat_with(CWD, &temporary, CWD, &target, flags) {
                // NFS has no such flag, but a link is exclusive too.
                Err(Errno::INVAL) => std::fs::hard_link(&temporary, &target).or_else(|error| {
                    if target.exists() {
                        Err(error)
                    } else {
                        std::fs::rename(&temporary, &target)
                    }
                })?,
                renamed => renamed?,
            }
            fs::sync_directory(parent)
        };
        write().and(fs::remove_file(&temporary))
    }

    fn remove(&self, path: &str) -> Result<()> {
        let path = self.0.join(path);
        fs::remove_file(&path)?;
        path.parent().map_or(Ok(()), fs::sync_directory)
    }

    fn create(&self) -> Result<()> {
        for name in ["data", "index", "keys", "locks", "snapshots"] {
            fs::create_dir_all(&self.0.join(name), 0o700)?;
        }
        rustix::fs::syncfs(File::open(&self.0)?).context(|| "sync the directory")
    }
}
