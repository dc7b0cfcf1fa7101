//! The schema of the Compose Specification, as tables with one [`Field`] per key.
//!
//! A field defines the accepted values, the long syntax, the merge rule, and whether orc supports the key.
//! These tables drive validation (`canonical.rs`), merging (`merge.rs`) and support checks (`support.rs`), so
//! adding a key means adding a row.

pub(crate) mod build;
pub(crate) mod command;
pub(crate) mod deploy;
pub(crate) mod extensions;
pub(crate) mod notation;
pub(crate) mod root;
pub(crate) mod service;
pub(crate) mod short;

use orc_base::Result;

use crate::yaml::node::{FieldPath, Node};

/// The schema of one key in a mapping.
pub(crate) struct Field {
    pub(crate) key: &'static str,
    pub(crate) shape: Shape,
    pub(crate) merge: Merge,
    pub(crate) support: Support,
}

/// The accepted type of a value, and its canonical form.
pub(crate) enum Shape {
    /// Any value, kept unchanged.
    Any,
    /// A string.
    Text,
    /// A string, number or boolean; becomes a string.
    Scalar,
    /// A boolean, or a string that parses as one.
    Bool,
    /// An integer, or a string that parses as one.
    Int,
    /// A number, or a string that parses as one.
    Float,
    /// A size; becomes a byte count as a decimal string, as docker compose prints it.
    Bytes,
    /// [`Shape::Bytes`], or -1.
    BytesOrUnlimited,
    /// A duration; becomes a string in Go's format.
    Duration,
    /// One of a fixed set of strings.
    Enum(&'static [&'static str]),
    /// Octal permissions; becomes a string such as `0440`.
    Mode,
    /// A path, resolved against the project directory.
    Path,
    /// A path or a URL, such as that of a Git repository.
    PathOrUrl,
    /// Null, a string that is split into arguments, or a list of arguments.
    Command,
    /// A string or a list of strings; becomes a list.
    StringOrList,
    /// A mapping or a list of `name=value`; becomes a mapping of strings.
    Pairs(BareName),
    /// A list.
    List(&'static Shape),
    /// A list in which one short-syntax item may expand to several.
    Expand(Expand, &'static Shape),
    /// A mapping with arbitrary keys.
    Dict(&'static Shape),
    /// A mapping whose keys are validated as resource names.
    Named(&'static Shape),
    /// A mapping with the given fields, plus `x-…` extensions.
    Object(&'static [Field]),
    /// Null or the inner shape.
    NullOr(&'static Shape),
    /// The inner shape, after rewriting short syntax.
    Shorthand(Rewrite, &'static Shape),
    /// The inner shape, followed by a function that validates or completes the value.
    Checked(&'static Shape, Finish),
}

/// Rewrites short syntax to long syntax. Long syntax passes through.
pub(crate) type Rewrite = fn(Node, &FieldPath<'_>) -> Result<Node>;
/// Expands one list item into several.
pub(crate) type Expand = fn(Node, &FieldPath<'_>) -> Result<Vec<Node>>;
/// Validates or completes a value in long syntax.
pub(crate) type Finish = fn(&mut Node, &PathResolver<'_>, &FieldPath<'_>) -> Result<()>;

/// Resolves the paths in a Compose file to absolute ones.
pub(crate) struct PathResolver<'a> {
    /// Base directory for relative paths. `None` leaves paths unchanged.
    pub(crate) base: Option<&'a std::path::Path>,
    /// The expansion of `~`.
    pub(crate) home: Option<&'a str>,
    /// Collects the bind sources that were written as relative paths.
    pub(crate) relative_binds: std::cell::RefCell<Vec<std::path::PathBuf>>,
}

impl PathResolver<'_> {
    /// Like [`PathResolver::resolve`], but an absolute path keeps its spelling, which Compose hashes.
    pub(crate) fn resolve_relative(&self, path: &str) -> String {
        if path.starts_with('/') {
            path.to_owned()
        } else {
            self.resolve(path)
        }
    }

    /// Returns the absolute, lexically cleaned path.
    pub(crate) fn resolve(&self, path: &str) -> String {
        let Some(base) = self.base else {
            return path.to_owned();
        };
        let expanded = match (path.strip_prefix('~'), self.home) {
            (Some(rest), Some(home))
                if rest.is_empty() || rest.starts_with(std::path::is_separator) =>
            {
                format!("{home}{rest}")
            }
            _ => path.to_owned(),
        };
        if is_windows_absolute(&expanded) {
            return expanded;
        }
        crate::load::files::join(base, &expanded)
            .to_string_lossy()
            .into_owned()
    }
}

/// Matches `C:\…`, `C:/…` and `\\host\…`.
pub(crate) fn is_windows_absolute(path: &str) -> bool {
    match path.as_bytes() {
        [letter, b':', b'\\' | b'/', ..] => letter.is_ascii_alphabetic(),
        [b'\\', b'\\', ..] => true,
        _ => false,
    }
}

/// The value of a name that is listed without `=value`.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum BareName {
    /// Null, to be inherited from the environment.
    Null,
    /// The empty string.
    Empty,
}

/// How a value from a later file is merged with an earlier one.
pub(crate) enum Merge {
    /// Mappings merge by key, lists are concatenated, scalars are replaced, and null keeps the earlier value.
    Deep,
    /// The later value wins, even if it is null.
    Replace,
    /// A mapping in which later values replace earlier ones, even with null.
    Pairs,
    /// A list in which a later item replaces an earlier one with the same key.
    Unique(fn(&Node) -> String),
    /// Like [`Merge::Unique`], but the two items are merged.
    Keyed(fn(&Node) -> String),
    /// Like [`Merge::Deep`], but a different `driver` replaces the whole value.
    Driver,
}

/// Whether orc implements a key.
#[derive(Clone, Copy)]
pub(crate) enum Support {
    /// Implemented, or dependent on the value (see `support.rs`).
    Supported,
    /// Not implemented but harmless; produces one warning with the given reason.
    Ignored(&'static str),
    /// Not implemented and unsafe to ignore; produces an error with the given reason.
    Rejected(&'static str),
}

/// Creates a supported field with the default merge rule for its shape.
pub(crate) const fn key(key: &'static str, shape: Shape) -> Field {
    let merge = match shape {
        Shape::Pairs(_) => Merge::Pairs,
        Shape::Command => Merge::Replace,
        _ => Merge::Deep,
    };
    Field {
        key,
        shape,
        merge,
        support: Support::Supported,
    }
}

impl Field {
    pub(crate) const fn replace(mut self) -> Self {
        self.merge = Merge::Replace;
        self
    }

    pub(crate) const fn unique(mut self, key_of: fn(&Node) -> String) -> Self {
        self.merge = Merge::Unique(key_of);
        self
    }

    pub(crate) const fn keyed(mut self, key_of: fn(&Node) -> String) -> Self {
        self.merge = Merge::Keyed(key_of);
        self
    }

    pub(crate) const fn by_driver(mut self) -> Self {
        self.merge = Merge::Driver;
        self
    }

    pub(crate) const fn ignored(mut self, reason: &'static str) -> Self {
        self.support = Support::Ignored(reason);
        self
    }

    pub(crate) const fn rejected(mut self, reason: &'static str) -> Self {
        self.support = Support::Rejected(reason);
        self
    }
}

pub(crate) fn find(fields: &'static [Field], key: &str) -> Option<&'static Field> {
    fields.iter().find(|field| field.key == key)
}

/// Whether a key is an `x-` extension, which the schema preserves without interpreting it.
pub(crate) fn is_extension(key: &str) -> bool {
    key.starts_with("x-")
}

/// A key function for [`Merge::Unique`]: the item's own value.
pub(crate) fn by_value(node: &Node) -> String {
    node.scalar().unwrap_or_default()
}

/// A key function for [`Merge::Unique`]: the item's `target`, or the whole string if it is uninterpolated
/// short syntax.
pub(crate) fn by_target(node: &Node) -> String {
    match node.text() {
        Some(text) => text.to_owned(),
        None => scalar_or_empty(node, "target"),
    }
}

/// Returns the scalar under `key` as a string, or an empty string.
pub(crate) fn scalar_or_empty(node: &Node, key: &str) -> String {
    node.get(key).and_then(Node::scalar).unwrap_or_default()
}
