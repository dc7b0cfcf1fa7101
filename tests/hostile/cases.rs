//! The corpus: named archives with their expected results.
//!
//! Most cases are lists of entries, for which [`crate::model`] computes the result. Cases that such a list
//! cannot express (wrong sizes, malformed records, truncated streams) are written as raw bytes with an
//! explicit result.

mod attributes;
mod bombs;
mod irregular;
mod links;
mod names;
mod numbers;
mod order;
mod pax;
mod random;
mod sparse;
mod streams;
mod whiteouts;

use std::path::Path;

use crate::builder::TarBuilder;
use crate::entry::{Entry, Kind, archive};
use crate::file_tree::FileTree;
use crate::model::{self, WhiteoutMode};

pub use links::all_link_cases;
pub use order::redirected_directories;

/// A single archive, or the layers of one image.
#[derive(Debug, Clone)]
pub struct Case {
    /// A unique description of the case.
    pub name: String,
    /// The layer blobs, possibly compressed, lowest layer first.
    pub layers: Vec<Vec<u8>>,
    /// Whether the archive is non-standard in a way that is accepted only in a layer with a known digest.
    pub needs_digest: bool,
    /// Whether the stream ends right after a file's data, as from a Go client that does not close its writer.
    pub is_unpadded: bool,
    /// The expected result when extracted as a layer, with whiteouts applied.
    layer: Expected,
    /// The expected result when extracted as plain files.
    plain: Expected,
    /// The expected result when extracted by a build.
    build: Expected,
}

/// The expected result of extracting a case.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Expected {
    /// Extraction fails with a one-line error that contains all of these substrings.
    Rejected(Vec<String>),
    /// Extraction succeeds and produces exactly this tree.
    Tree(FileTree),
    /// Extraction may succeed or fail, but must not affect anything outside the target.
    Contained,
}

impl Case {
    /// Creates a case whose expected results come from the model.
    fn from_layers(name: impl Into<String>, layers: &[Vec<Entry>]) -> Self {
        Self {
            name: name.into(),
            layers: layers.iter().map(|entries| archive(entries)).collect(),
            needs_digest: layers
                .iter()
                .flatten()
                .any(|entry| matches!(entry.kind, Kind::File(_)) && entry.name.ends_with(b"/")),
            is_unpadded: false,
            layer: expected(layers, WhiteoutMode::Layer),
            plain: expected(layers, WhiteoutMode::Plain),
            build: expected(layers, WhiteoutMode::Build),
        }
    }

    /// Like [`Self::from_layers`], for a single layer.
    fn single_layer(name: impl Into<String>, entries: Vec<Entry>) -> Self {
        Self::from_layers(name, &[entries])
    }

    /// Creates a case that must fail with an error containing all of `messages`.
    fn rejected(name: impl Into<String>, stream: Vec<u8>, messages: &[&str]) -> Self {
        let messages: Vec<String> = messages
            .iter()
            .map(|message| (*message).to_owned())
            .collect();
        Self {
            name: name.into(),
            layers: vec![stream],
            needs_digest: false,
            is_unpadded: false,
            layer: Expected::Rejected(messages.clone()),
            plain: Expected::Rejected(messages.clone()),
            build: Expected::Rejected(messages),
        }
    }

    /// Creates a case whose raw `stream` must extract to the same tree as `entries`.
    fn equivalent_to(name: impl Into<String>, stream: Vec<u8>, entries: &[Entry]) -> Self {
        let layers = [entries.to_vec()];
        Self {
            name: name.into(),
            layers: vec![stream],
            needs_digest: false,
            is_unpadded: false,
            layer: expected(&layers, WhiteoutMode::Layer),
            plain: expected(&layers, WhiteoutMode::Plain),
            build: expected(&layers, WhiteoutMode::Build),
        }
    }

    /// Creates a case that Go's `archive/tar` reads as `entries`, and that other readers interpret
    /// differently or reject.
    fn nonstandard(name: impl Into<String>, stream: Vec<u8>, entries: &[Entry]) -> Self {
        Self {
            needs_digest: true,
            ..Self::equivalent_to(name, stream, entries)
        }
    }

    /// Like [`Self::rejected`], but finishes the archive first.
    fn rejected_tar(name: impl Into<String>, tar: TarBuilder, messages: &[&str]) -> Self {
        Self::rejected(name, tar.finish(), messages)
    }

    pub fn expected(&self, mode: WhiteoutMode) -> &Expected {
        match mode {
            WhiteoutMode::Layer => &self.layer,
            WhiteoutMode::Plain => &self.plain,
            WhiteoutMode::Build => &self.build,
        }
    }
}

fn expected(layers: &[Vec<Entry>], mode: WhiteoutMode) -> Expected {
    let mut entries = layers.iter().flatten();
    if mode != WhiteoutMode::Layer && entries.any(|entry| entry.kind == Kind::Char(0, 0)) {
        // Whether a 0:0 character device can be created depends on the file system: overlayfs rejects it.
        return Expected::Contained;
    }
    match model::apply_layers(layers, mode) {
        Ok(view) => Expected::Tree(view),
        Err(rejection) => {
            let mut messages = vec![rejection.message.to_owned()];
            let name = &rejection.name;
            let is_printable = |byte: &u8| byte.is_ascii_graphic() && *byte != b'\\';
            let holds_nul = |entry: &Entry| match &entry.kind {
                Kind::Symlink(target) | Kind::HardLink(target) => target.contains(&0),
                _ => false,
            };
            // A PAX record that contains a NUL is rejected before the entry's name is known.
            let is_name_known = !layers
                .iter()
                .flatten()
                .any(|entry| entry.name == *name && holds_nul(entry));
            if is_name_known
                && !name.is_empty()
                && name.len() <= 200
                && name.iter().all(is_printable)
            {
                messages.push(format!("`{}`", name.escape_ascii()));
            }
            messages.retain(|message| !message.is_empty());
            Expected::Rejected(messages)
        }
    }
}

/// Returns all cases except the large bombs. Escaping links point to `outside`.
pub fn corpus(outside: &Path) -> Vec<Case> {
    [
        links::cases(outside),
        names::cases(outside),
        attributes::cases(outside),
        whiteouts::cases(outside),
        order::cases(),
        numbers::cases(),
        pax::cases(),
        sparse::cases(),
        streams::cases(),
        irregular::cases(),
        bombs::small(),
    ]
    .concat()
}

/// Returns a case with random entries, determined by `seed`.
pub fn random(seed: u64, layers: usize) -> Case {
    random::case(seed, layers)
}

/// Returns the archives that try to exhaust memory or disk. Each takes seconds to process.
pub fn bombs() -> Vec<Case> {
    bombs::large()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn case_names_are_unique() {
        let cases = corpus(Path::new("/outside"));
        assert!(cases.len() > 500, "{}", cases.len());
        let mut names: Vec<_> = cases.iter().map(|case| &case.name).collect();
        names.sort();
        let duplicates: Vec<_> = names.windows(2).filter(|pair| pair[0] == pair[1]).collect();
        assert!(duplicates.is_empty(), "{duplicates:?}");
        for outcome in [
            |expect: &Expected| matches!(expect, Expected::Rejected(_)),
            |expect: &Expected| matches!(expect, Expected::Tree(_)),
        ] {
            let count = cases.iter().filter(|case| outcome(&case.layer)).count();
            assert!(count > 100, "{count}");
        }
    }
}
