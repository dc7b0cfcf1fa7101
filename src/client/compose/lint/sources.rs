//! Records the source text of the files the loader reads, and looks up locations in it.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::path::{Path, PathBuf};

use orc_base::Result;
use parking_lot::Mutex;

use crate::load::files::{Files, PathKind};
use crate::yaml::node::{Map, Node, Span, Value};

/// A [`Files`] wrapper that keeps the text of every file read.
pub(crate) struct RecordingFiles<'a> {
    files: &'a dyn Files,
    texts: Mutex<BTreeMap<PathBuf, String>>,
}

impl<'a> RecordingFiles<'a> {
    pub(crate) fn new(files: &'a dyn Files) -> Self {
        Self {
            files,
            texts: Mutex::default(),
        }
    }

    pub(crate) fn into_texts(self) -> BTreeMap<PathBuf, String> {
        self.texts.into_inner()
    }
}

impl Files for RecordingFiles<'_> {
    fn read(&self, path: &Path) -> Result<String> {
        let text = self.files.read(path)?;
        let mut texts = self.texts.lock();
        texts.insert(path.to_path_buf(), text.clone());
        Ok(text)
    }

    fn read_regular(&self, path: &Path) -> Option<Vec<u8>> {
        self.files.read_regular(path)
    }

    fn stat(&self, path: &Path) -> PathKind {
        self.files.stat(path)
    }

    fn canonical(&self, path: &Path) -> PathBuf {
        self.files.canonical(path)
    }
}

/// Source texts, keyed by the file names used in spans.
pub(crate) struct Sources {
    texts: BTreeMap<String, String>,
    /// Byte offset of each line, per file.
    line_starts: BTreeMap<String, Vec<usize>>,
    working_dir: PathBuf,
}

impl Sources {
    pub(crate) fn new(
        texts: BTreeMap<PathBuf, String>,
        stdin: Option<&str>,
        working_dir: &Path,
    ) -> Self {
        let mut named: BTreeMap<String, String> = texts
            .into_iter()
            .map(|(path, text)| (display(&path, working_dir), text))
            .collect();
        if let Some(text) = stdin {
            named.insert("(stdin)".to_owned(), text.to_owned());
        }
        let lines = named
            .iter()
            .map(|(name, text)| (name.clone(), line_starts(text)))
            .collect();
        Self {
            texts: named,
            line_starts: lines,
            working_dir: working_dir.to_path_buf(),
        }
    }

    /// Returns a file's display name, relative to the working directory if it is inside it.
    pub(crate) fn display(&self, path: &Path) -> String {
        display(path, &self.working_dir)
    }

    /// Returns the text of a file by display name, if the loader read it.
    pub(crate) fn text(&self, name: &str) -> Option<&str> {
        self.texts.get(name).map(String::as_str)
    }

    /// Returns a line of a file. `line` is 1-based.
    fn line(&self, name: &str, line: u32) -> Option<&str> {
        let index = (line as usize).checked_sub(1)?;
        let start = *self.line_starts.get(name)?.get(index)?;
        self.text(name)?.get(start..)?.lines().next()
    }

    /// Returns the name and text of each Compose file: those in `named` and those that spans in `tree` refer
    /// to.
    pub(crate) fn compose_files(&self, tree: &Node, named: &[PathBuf]) -> Vec<(&str, &str)> {
        let mut names: BTreeSet<String> = named
            .iter()
            .map(|path| match path.as_os_str() == "-" {
                true => "(stdin)".to_owned(),
                false => self.display(path),
            })
            .collect();
        collect_file_names(tree, &mut names);
        names
            .iter()
            .filter_map(|name| self.texts.get_key_value(name))
            .map(|(name, text)| (name.as_str(), text.as_str()))
            .collect()
    }

    /// Whether the value of `key` is written literally in the file rather than interpolated.
    pub(crate) fn is_literal(&self, span: &Span, key: &str, value: &str) -> bool {
        let line = span.file_name().and_then(|file| self.line(file, span.line));
        let Some(line) = line else {
            return false;
        };
        let rest: String = line
            .chars()
            .skip((span.column as usize).saturating_sub(1))
            .collect();
        if rest.replace("$$", "").contains('$') {
            return false;
        }
        if rest.starts_with(['|', '>']) {
            return true;
        }
        let rest = rest.trim_start_matches(['"', '\'']);
        let rest = match rest.strip_prefix(key) {
            Some(item) if item.starts_with('=') => &item[1..],
            _ => rest,
        };
        let start: String = value
            .chars()
            .take_while(|c| !c.is_control())
            .take(3)
            .collect();
        !start.is_empty() && rest.starts_with(&start)
    }
}

/// Maps each variable in an env file to the 1-based line of its last assignment. Continuation lines of quoted
/// multi-line values are also treated as assignments, which is harmless.
pub(crate) fn variable_lines(text: &str) -> HashMap<&str, u32> {
    let mut lines = HashMap::new();
    for (index, line) in text.lines().enumerate() {
        let line = line.trim_start();
        let line = line.strip_prefix("export ").unwrap_or(line);
        let name = line.split(['=', ':']).next().unwrap_or_default().trim();
        lines.insert(name, u32::try_from(index + 1).unwrap_or(u32::MAX));
    }
    lines
}

fn line_starts(text: &str) -> Vec<usize> {
    let after = text.match_indices('\n').map(|(at, _)| at + 1);
    std::iter::once(0).chain(after).collect()
}

fn display(path: &Path, working_dir: &Path) -> String {
    let relative = path.strip_prefix(working_dir).unwrap_or(path);
    relative.display().to_string()
}

fn collect_file_names(node: &Node, names: &mut BTreeSet<String>) {
    let mut add = |span: &Span| {
        if let Some(file) = span.file_name()
            && !names.contains(file)
        {
            names.insert(file.to_owned());
        }
    };
    add(&node.span);
    match &node.value {
        Value::List(items) => items
            .iter()
            .for_each(|item| collect_file_names(item, names)),
        Value::Map(map) => map.iter().for_each(|(_, entry)| {
            if let Some(file) = entry.key.file_name()
                && !names.contains(file)
            {
                names.insert(file.to_owned());
            }
            collect_file_names(&entry.node, names);
        }),
        _ => {}
    }
}

/// Iterates over the name and node of each service.
pub(crate) fn services(tree: &Node) -> impl Iterator<Item = (&String, &Node)> {
    let services = tree.get("services").and_then(Node::map);
    services
        .into_iter()
        .flat_map(Map::iter)
        .map(|(name, entry)| (name, &entry.node))
}
