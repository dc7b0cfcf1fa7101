//! Remembers what the loader has read or looked for, so that `watch` can tell when loading again may give another project.

use std::collections::BTreeMap;
use std::fmt;
use std::path::{Path, PathBuf};

use orc_base::Result;
use parking_lot::Mutex;

use crate::load::files::{Files, LocalFiles, PathKind};

/// The text of each file. `None` if it is missing, unreadable or not a regular file.
pub type Texts = BTreeMap<PathBuf, Option<String>>;

/// The local files, with a record of their use. It holds secrets, so its `Debug` shows nothing.
#[derive(Default)]
pub struct Consulted {
    texts: Mutex<Texts>,
    pipe: Mutex<Option<PathBuf>>,
}

impl fmt::Debug for Consulted {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Consulted")
    }
}

impl Consulted {
    /// The files that differ from what was last seen, as they are now.
    pub fn edits(&self) -> Texts {
        let texts = self.texts.lock();
        let edits = texts.iter().filter_map(|(path, seen)| {
            let text = path.is_file().then(|| LocalFiles.read(path).ok()).flatten();
            (text != *seen).then(|| (path.clone(), text))
        });
        edits.collect()
    }

    /// The paths that were looked for, and had no text.
    pub fn unread(&self) -> Vec<PathBuf> {
        let texts = self.texts.lock();
        let unread = texts.iter().filter(|(_, text)| text.is_none());
        unread.map(|(path, _)| path.clone()).collect()
    }

    /// Counts `edits` as seen, also those that the next load does not get to.
    pub fn accept(&self, edits: Texts) {
        self.texts.lock().extend(edits);
    }

    /// A file that cannot be read a second time.
    pub fn pipe(&self) -> Option<PathBuf> {
        self.pipe.lock().clone()
    }
}

impl Files for Consulted {
    fn read(&self, path: &Path) -> Result<String> {
        let result = LocalFiles.read(path);
        let mut text = result.as_ref().ok().cloned();
        // `/dev/null` can be read again.
        if !path.is_file() && text.take().is_some_and(|text| !text.is_empty()) {
            *self.pipe.lock() = Some(path.to_owned());
        }
        self.texts.lock().insert(path.to_owned(), text);
        result
    }

    fn read_regular(&self, path: &Path) -> Option<Vec<u8>> {
        LocalFiles.read_regular(path)
    }

    fn stat(&self, path: &Path) -> PathKind {
        let kind = LocalFiles.stat(path);
        if kind == PathKind::Missing {
            self.texts.lock().insert(path.to_owned(), None);
        }
        kind
    }

    fn canonical(&self, path: &Path) -> PathBuf {
        LocalFiles.canonical(path)
    }
}
