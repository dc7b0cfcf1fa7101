//! What earlier builds read, so that the builder can explain a cache miss. The contents are opaque here.
//!
//! ```text
//! cache-inputs/<build>         a summary of the last builds of one Dockerfile
//! cache-inputs/<build>.<key>   the files that its step with this cache key read
//! ```
//!
//! A listing is collected with its cache record. A summary is small and stays, because it tells a pruned cache from a
//! first build. Losing either costs only an explanation.

use std::cmp::Reverse;
use std::path::{Path, PathBuf};

use orc_base::Result;
use orc_base::fs::{self, Durability};
use orc_notation::digest::Digest;

use crate::store::Store;

const DIRECTORY: &str = "cache-inputs";
/// A larger summary or listing is not kept.
const MAX_FILE_BYTES: u64 = 16 << 20;
/// Beyond these, the oldest files are removed.
const MAX_FILES: usize = 1000;
const MAX_TOTAL_BYTES: u64 = 128 << 20;

impl Store {
    /// The summary of `build`, or with `key`, the listing of one of its steps.
    pub fn read_inputs(&self, build: &Digest, key: Option<&Digest>) -> Option<Vec<u8>> {
        fs::read_limited(&self.inputs_path(build, key), MAX_FILE_BYTES).ok()
    }

    /// Replaces a summary, or adds a listing unless it exists.
    pub fn write_inputs(&self, build: &Digest, key: Option<&Digest>, bytes: &[u8]) -> Result<()> {
        let (directory, path) = (
            self.0.directory.join(DIRECTORY),
            self.inputs_path(build, key),
        );
        if bytes.len() as u64 > MAX_FILE_BYTES || (key.is_some() && path.exists()) {
            return Ok(());
        }
        fs::create_dir_all(&directory, 0o700)?;
        fs::write_atomic(&path, bytes, Durability::Volatile)?;
        remove_oldest(&directory, MAX_FILES, MAX_TOTAL_BYTES)
    }

    /// Removes the listings for whose build and key `keep` is false.
    pub fn retain_listings(&self, keep: impl Fn(&Digest, &Digest) -> bool) -> Result<()> {
        let digest = |hex: &str| Digest::parse(&format!("sha256:{hex}")).ok();
        let parse = |path: &Path| {
            let (build, key) = path.file_name()?.to_str()?.split_once('.')?;
            digest(build).zip(digest(key))
        };
        for path in fs::list(&self.0.directory.join(DIRECTORY))? {
            if parse(&path).is_some_and(|(build, key)| !keep(&build, &key)) {
                fs::remove_file(&path)?;
            }
        }
        Ok(())
    }

    fn inputs_path(&self, build: &Digest, key: Option<&Digest>) -> PathBuf {
        let path = self.0.directory.join(DIRECTORY).join(build.hex());
        path.with_extension(key.map_or("", Digest::hex))
    }
}

fn remove_oldest(directory: &Path, max_files: usize, max_bytes: u64) -> Result<()> {
    let stat = |path: PathBuf| {
        let meta = path.metadata().ok()?;
        Some((Reverse(meta.modified().ok()?), meta.len(), path))
    };
    let mut files = Vec::from_iter(fs::list(directory)?.into_iter().filter_map(stat));
    files.sort();
    let mut total = 0;
    for (index, (_, bytes, path)) in files.iter().enumerate() {
        total += bytes;
        if index >= max_files || total > max_bytes {
            fs::remove_file(path)?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, UNIX_EPOCH};

    use super::*;

    #[test]
    fn the_oldest_files_go_beyond_either_bound() {
        for (max_files, max_bytes, kept) in [(3, 30, "abc"), (2, 30, "ac"), (3, 19, "a")] {
            let directory = tempfile::tempdir().unwrap();
            for (name, seconds) in [("a", 3), ("b", 1), ("c", 2)] {
                let file = std::fs::File::create(directory.path().join(name)).unwrap();
                file.set_len(10).unwrap();
                let modified = UNIX_EPOCH + Duration::from_secs(seconds);
                file.set_modified(modified).unwrap();
            }
            remove_oldest(directory.path(), max_files, max_bytes).unwrap();
            let paths = fs::list(directory.path()).unwrap();
            let names = paths.iter().filter_map(|path| path.file_name()?.to_str());
            assert_eq!(String::from_iter(names), kept);
        }
    }
}
