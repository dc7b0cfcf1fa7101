//! What a client has found at the paths of a project. The daemon knows nothing else about them.
//!
//! A question without an answer is noted, and gets a stand-in, so that one pass finds all that are missing. The result of
//! such a pass must not be used: see [`Paths::missing`].

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use orc_base::Result;
use orc_host::volume::project_files::PathKind;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

/// A path on the client, after following symbolic links.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Stat {
    pub kind: Result<PathKind>,
    /// `None` if it does not exist.
    pub real_path: Option<PathBuf>,
    pub bytes: u64,
    pub mode: u32,
    pub owner: (u32, u32),
    /// It is a file, or a directory with more than files such as `.gitkeep`.
    pub has_visible_files: bool,
    /// It is a writable directory whose changes may replace a copy that nothing has written to. Set only if it is sent.
    #[serde(default)]
    pub is_replaceable: bool,
    /// It is replaceable, and Git tracks files in it.
    #[serde(default)]
    pub has_code: bool,
    /// Why Git cannot tell that, for a writable directory with visible files that is sent.
    #[serde(default)]
    pub git_error: Option<String>,
    /// It is a Windows path, which only a daemon in WSL on the same machine has.
    #[serde(default)]
    pub is_on_windows: bool,
    /// The device and inode, unless the client is remote.
    pub id: Option<(u64, u64)>,
    /// Of the content of a small writable directory on a remote client, without its code.
    pub digest: Option<String>,
}

impl Default for Stat {
    fn default() -> Self {
        Self {
            kind: Ok(PathKind::Missing),
            real_path: None,
            bytes: 0,
            mode: 0,
            owner: (0, 0),
            has_visible_files: false,
            is_replaceable: false,
            has_code: false,
            git_error: None,
            is_on_windows: false,
            id: None,
            digest: None,
        }
    }
}

/// A file or directory as it is archived.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Tree {
    pub path: PathBuf,
    /// Relative paths that become empty mount points.
    pub hidden: BTreeSet<PathBuf>,
    /// Everything is owned by root, which is how a rootless daemon sees the user's files.
    pub as_root: bool,
    pub is_layer: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Question {
    Stat(PathBuf),
    /// Of a file of at most 1 MiB.
    Content(PathBuf),
    Fingerprint(Tree),
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Answers {
    pub stats: BTreeMap<PathBuf, Stat>,
    pub contents: BTreeMap<PathBuf, Result<Encoded>>,
    pub fingerprints: Vec<(Tree, Result<String>)>,
}

/// A file's content in Base64. It may be a secret, so it does not show itself in logs.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Encoded(String);

impl Encoded {
    pub fn new(bytes: &[u8]) -> Self {
        Self(BASE64_STANDARD.encode(bytes))
    }

    pub fn bytes(&self) -> Result<Vec<u8>> {
        BASE64_STANDARD
            .decode(&self.0)
            .map_err(|error| orc_base::Error::invalid(error.to_string()))
    }
}

impl std::fmt::Debug for Encoded {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Encoded")
    }
}

/// Clones share the missing questions.
#[derive(Debug, Clone, Default)]
pub struct Paths {
    answers: Arc<Answers>,
    missing: Arc<Mutex<BTreeSet<Question>>>,
    is_closed: bool,
}

impl Paths {
    pub fn new(answers: Answers) -> Self {
        Self {
            answers: Arc::new(answers),
            missing: Arc::default(),
            is_closed: false,
        }
    }

    /// For a revision, which has no client to ask: what `answers` lacks does not exist.
    pub fn closed(answers: Answers) -> Self {
        Self {
            is_closed: true,
            ..Self::new(answers)
        }
    }

    /// Replaces what is known about a file.
    pub fn insert_file(&mut self, path: &Path, stat: Stat, content: Encoded) {
        let answers = Arc::make_mut(&mut self.answers);
        answers.stats.insert(path.to_owned(), stat);
        answers.contents.insert(path.to_owned(), Ok(content));
    }

    fn stand_in<T>(&self, path: &Path, value: T) -> Result<T> {
        if self.is_closed {
            return Err(orc_base::Error::denied(format!(
                "the server has no copy of {}: deploy that version with `orc up`",
                path.display()
            )));
        }
        Ok(value)
    }

    /// The questions that have got a stand-in.
    pub fn missing(&self) -> BTreeSet<Question> {
        self.missing.lock().clone()
    }

    fn or_note<T>(&self, answer: Option<T>, question: impl FnOnce() -> Question) -> Option<T> {
        if answer.is_none() && !self.is_closed {
            self.missing.lock().insert(question());
        }
        answer
    }

    pub fn stat(&self, path: &Path) -> Stat {
        let answer = self.answers.stats.get(path).cloned();
        self.or_note(answer, || Question::Stat(path.into()))
            .unwrap_or_default()
    }

    pub fn kind(&self, path: &Path) -> Result<PathKind> {
        self.stat(path).kind
    }

    pub fn exists(&self, path: &Path) -> bool {
        self.kind(path).is_ok_and(|kind| kind != PathKind::Missing)
    }

    pub fn is_file(&self, path: &Path) -> bool {
        matches!(self.kind(path), Ok(PathKind::File))
    }

    pub fn is_dir(&self, path: &Path) -> bool {
        matches!(self.kind(path), Ok(PathKind::Empty | PathKind::Directory))
    }

    /// `None` unless it is a regular file of at most `max_bytes`.
    pub fn small_file(&self, path: &Path, max_bytes: usize) -> Option<Stat> {
        Some(self.stat(path)).filter(|stat| {
            matches!(stat.kind, Ok(PathKind::File)) && stat.bytes <= max_bytes as u64
        })
    }

    /// `path` itself if it does not exist.
    pub fn real_path(&self, path: &Path) -> PathBuf {
        self.stat(path).real_path.unwrap_or_else(|| path.to_owned())
    }

    /// Fails with `Exhausted` above 1 MiB.
    pub fn read(&self, path: &Path) -> Result<Vec<u8>> {
        let answer = self.answers.contents.get(path).cloned();
        // A cluster has no empty secrets.
        self.or_note(answer, || Question::Content(path.into()))
            .map_or_else(|| self.stand_in(path, vec![0]), |content| content?.bytes())
    }

    /// A digest of names, contents, modes, owners and links.
    pub fn fingerprint(&self, tree: &Tree) -> Result<String> {
        let answer = self
            .answers
            .fingerprints
            .iter()
            .find(|(known, _)| known == tree);
        self.or_note(answer, || Question::Fingerprint(tree.clone()))
            .map_or_else(
                || self.stand_in(&tree.path, "0".repeat(32)),
                |(_, fingerprint)| fingerprint.clone(),
            )
    }
}
