//! The files that a step reads, and how they differ from those of an earlier build.
//!
//! Every build fills a listing while it hashes the files, so it is a flat buffer that is parsed only after a change.
//! An entry is its mode, UID and GID (4 bytes each), 8 bytes that identify its content, its path, and a NUL.

use std::collections::BTreeMap;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use orc_notation::digest::Digest;

use crate::source::entry::{Entry, Kind};

const HEAD_BYTES: usize = 20;
/// The head of an entry whose path names the origin of the entries after it.
const ORIGIN: [u8; HEAD_BYTES] = [0xff; HEAD_BYTES];

#[derive(Debug, Default)]
pub(crate) struct Listing(pub(crate) Vec<u8>);

/// The head of each entry, by origin and path.
type Files<'a> = BTreeMap<(&'a [u8], &'a [u8]), &'a [u8; HEAD_BYTES]>;

impl Listing {
    /// Adds an entry below `base`. `content` is the digest of a regular file.
    pub(crate) fn push(&mut self, base: &Path, entry: &Entry, content: Option<&Digest>) {
        self.0.extend_from_slice(&entry.meta.mode.to_le_bytes());
        self.0.extend_from_slice(&entry.meta.uid.to_le_bytes());
        self.0.extend_from_slice(&entry.meta.gid.to_le_bytes());
        // A collision would only leave a file out of an explanation.
        match (content, &entry.kind) {
            (Some(digest), _) => self.push_prefix(digest),
            (None, Kind::Symlink(target)) => self.push_prefix(&Digest::of(target)),
            (None, _) => self.0.extend_from_slice(&entry.meta.device.to_le_bytes()),
        }
        let start = self.0.len();
        self.push_directory(base);
        self.push_directory(&entry.path);
        if !entry.is_directory() && self.0.len() > start {
            self.0.pop();
        }
        self.0.push(0);
    }

    fn push_prefix(&mut self, digest: &Digest) {
        self.0.extend_from_slice(&digest.hex().as_bytes()[..8]);
    }

    fn push_directory(&mut self, path: &Path) {
        if !path.as_os_str().is_empty() {
            self.0.extend_from_slice(path.as_os_str().as_bytes());
            self.0.push(b'/');
        }
    }

    /// Adds files that come from `origin`, such as `stage build`. It is empty for the main context.
    pub(crate) fn append(&mut self, origin: &str, files: &Self) {
        if !files.0.is_empty() {
            for part in [&ORIGIN[..], origin.as_bytes(), &[0], &files.0] {
                self.0.extend_from_slice(part);
            }
        }
    }

    fn files(&self) -> Files<'_> {
        let (mut rest, mut origin, mut files) = (&self.0[..], &[][..], Vec::new());
        while let Some((head, tail)) = rest.split_first_chunk::<HEAD_BYTES>()
            && let Some(end) = tail.iter().position(|byte| *byte == 0)
        {
            if *head == ORIGIN {
                origin = &tail[..end];
            } else {
                files.push(((origin, &tail[..end]), head));
            }
            rest = &tail[end + 1..];
        }
        files.into_iter().collect()
    }

    /// Describes each difference. Hidden paths come last, so that `.git` does not bury an edit.
    pub(crate) fn changes_since(&self, earlier: &Self) -> Vec<String> {
        let (old, new) = (earlier.files(), self.files());
        let mut changes = Vec::new();
        for (key, head) in &new {
            if let Some(before) = old.get(key).filter(|before| *before != head) {
                changes.push((*key, change(before, head)));
            }
        }
        for (files, others, what) in [(&new, &old, "was added"), (&old, &new, "was removed")] {
            let mut keys = files.keys().peekable();
            while let Some(key) = keys.next() {
                // A directory with contents is implied by them.
                let is_parent = key.1.last().is_none_or(|last| *last == b'/')
                    && keys.peek().is_some_and(|next| next.1.starts_with(key.1));
                if !is_parent && !others.contains_key(key) {
                    changes.push((*key, what.to_owned()));
                }
            }
        }
        changes.sort_by_key(|((_, path), _)| path.starts_with(b"."));
        let describe = |((origin, path), what): ((&[u8], &[u8]), String)| {
            let path = String::from_utf8_lossy(if path.is_empty() { b"./" } else { path });
            match origin {
                [] => format!("{path} {what}"),
                _ => format!("{path} in {} {what}", String::from_utf8_lossy(origin)),
            }
        };
        changes.into_iter().map(describe).collect()
    }
}

fn change(old: &[u8; HEAD_BYTES], new: &[u8; HEAD_BYTES]) -> String {
    let mode = |head: &[u8; HEAD_BYTES]| u16::from_le_bytes([head[0], head[1]]);
    if old[12..] != new[12..] {
        "changed".into()
    } else if mode(old) == mode(new) {
        "changed its owner".into()
    } else {
        format!("changed its mode from {:o} to {:o}", mode(old), mode(new))
    }
}
