//! Reads one Compose file: parses it, interpolates variables and rewrites it to long syntax.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use orc_base::{Error, Kind, Result};

use crate::load::canonical::Canonicalizer;
use crate::load::context::{Decryption, LoadContext};
use crate::load::files::{self, Files, resolve_symlinks};
use crate::load::interpolate::Interpolation;
use crate::load::remote::{Address, RemoteFetcher};
use crate::load::remote_access;
use crate::load::remote_sources::RemoteSources;
use crate::spec::PathResolver;
use crate::spec::root::ROOT;
use crate::yaml;
use crate::yaml::node::{FieldPath, MergeMode, Node, Span, Value};
use crate::yaml::source::Source;

/// Maximum number of file reads for one project. Repeated reads of a file count separately.
const MAX_FILES: usize = 1_000;

/// Reads the files of one project and collects their warnings and errors.
pub(crate) struct Reader<'a> {
    pub(crate) files: &'a dyn Files,
    /// Fetches remote files. `None` if they are not supported.
    pub(crate) remotes: Option<&'a dyn RemoteFetcher>,
    pub(crate) remote_sources: RemoteSources,
    /// The content of standard input.
    pub(crate) stdin: Option<&'a str>,
    pub(crate) stdin_name: Option<&'a str>,
    /// The process's working directory, which file names are shown relative to.
    pub(crate) working_dir: &'a Path,
    /// The expansion of `~`.
    pub(crate) home: Option<&'a str>,
    pub(crate) interpolate: bool,
    pub(crate) keep_unset: bool,
    pub(crate) resolve_paths: bool,
    pub(crate) stack_syntax: bool,
    /// The content of included secrets and configs, by section, key and variable name.
    pub(crate) included_values: BTreeMap<(&'static str, String, String), String>,
    pub(crate) relative_binds: BTreeSet<PathBuf>,
    pub(crate) warnings: BTreeSet<String>,
    /// The size budget and the collected errors.
    pub(crate) context: LoadContext,
    pub(crate) decryption: Decryption<'a>,
    files_read: usize,
}

impl<'a> Reader<'a> {
    pub(crate) fn new(files: &'a dyn Files, working_dir: &'a Path) -> Self {
        Self {
            files,
            remotes: None,
            remote_sources: RemoteSources::default(),
            stdin: None,
            stdin_name: None,
            working_dir,
            home: None,
            interpolate: true,
            keep_unset: false,
            resolve_paths: true,
            stack_syntax: false,
            included_values: BTreeMap::new(),
            relative_binds: BTreeSet::new(),
            warnings: BTreeSet::new(),
            context: LoadContext::default(),
            decryption: Decryption::default(),
            files_read: 0,
        }
    }

    /// Returns the name of a file for messages.
    pub(crate) fn display(&self, path: &Path) -> String {
        if let Some(name) = self.remote_sources.display(path) {
            return name;
        }
        let shown = path.strip_prefix(self.working_dir).unwrap_or(path);
        shown.display().to_string()
    }

    /// Fails with the errors collected so far, if there are any.
    pub(crate) fn check_errors(&mut self) -> Result<()> {
        std::mem::take(&mut self.context.diagnostics).into_result()
    }

    /// Resolves `text`, a path or a remote address, to a local file, fetching it if necessary. Relative paths
    /// are resolved against `base`.
    pub(crate) fn locate(
        &mut self,
        base: &Path,
        text: &str,
        referenced_at: &Span,
    ) -> Result<PathBuf> {
        if let Some(address) = Address::parse(text)? {
            return self.fetch(&address);
        }
        self.resolve_path(base, text, referenced_at)
    }

    /// Fetches an address and returns the local path of its Compose file.
    pub(crate) fn fetch(&mut self, address: &Address) -> Result<PathBuf> {
        self.remote_sources.fetch(address, self.remotes, self.files)
    }

    /// Resolves a path against `base`. A remote file may reference only paths inside its own source.
    pub(crate) fn resolve_path(
        &self,
        base: &Path,
        text: &str,
        referenced_at: &Span,
    ) -> Result<PathBuf> {
        let path = files::join(base, text);
        if let Some(origin) = referenced_at.origin() {
            let resolved = resolve_symlinks(self.files, &path);
            if !origin.allows(&resolved) {
                return Err(Error::denied(remote_access::outside_source_message(
                    &resolved,
                    &origin.display_name,
                )));
            }
        }
        Ok(path)
    }

    pub(crate) fn read_text(&self, path: &Path) -> Result<String> {
        self.remote_sources.check_contained(path, self.files)?;
        self.files.read(path)
    }

    /// Returns the non-empty YAML documents of a file, unprocessed.
    pub(crate) fn parse(&mut self, path: &Path) -> Result<Vec<Node>> {
        self.parse_file(path, false)
    }

    /// Like [`Self::parse`]. An override file `may_be_empty`.
    pub(crate) fn parse_file(&mut self, path: &Path, may_be_empty: bool) -> Result<Vec<Node>> {
        self.files_read += 1;
        if self.files_read > MAX_FILES {
            return Err(Error::exhausted(format!(
                "too many Compose files (limit {MAX_FILES})"
            )));
        }
        let (text, name) = match (path.as_os_str() == "-", self.stdin) {
            (true, Some(text)) => (
                text.to_owned(),
                self.stdin_name.unwrap_or("(stdin)").to_owned(),
            ),
            (true, None) => return Err(Error::invalid("no Compose file on standard input")),
            _ => (self.read_text(path)?, self.display(path)),
        };
        let source =
            Arc::new(Source::new(name, text).with_origin(self.remote_sources.origin(path)));
        let documents = yaml::parse(&source, &mut self.context)?;
        if !may_be_empty && documents.iter().all(Node::is_null) {
            return Err(Error::invalid(format!(
                "{}: empty compose file",
                source.name()
            )));
        }
        Ok(documents
            .into_iter()
            .filter(|document| !document.is_null())
            .collect())
    }

    /// Parses only the line with the top-level `name`, of a file that may have a syntax error elsewhere.
    pub(crate) fn parse_name_line(&mut self, path: &Path) -> Option<Vec<Node>> {
        let text = orc_base::text::decode("", &self.files.read_regular(path)?).ok()?;
        let line = text.lines().rfind(|line| line.starts_with("name:"))?;
        let source = Arc::new(Source::new(self.display(path), line.to_owned()));
        yaml::parse(&source, &mut self.context).ok()
    }

    /// Interpolates a document and rewrites it to long syntax. Relative paths are resolved against `base`.
    pub(crate) fn canonicalize(
        &mut self,
        mut document: Node,
        base: &Path,
        variables: &BTreeMap<String, String>,
    ) -> Result<Node> {
        if !matches!(document.value, Value::Map(_)) {
            return Err(FieldPath::ROOT.error(&document.span, "top-level object must be a mapping"));
        }
        if !self.context.was_deployed {
            super::extension_keys::check(&document, &mut self.context.diagnostics)?;
        }
        self.remote_sources.record_interpolated_variables(&document);
        if self.interpolate {
            let mut interpolation = Interpolation::new(variables);
            interpolation.apply(&mut document, &FieldPath::ROOT, &mut self.context)?;
            self.warnings.extend(interpolation.warnings);
        }
        let mut canonicalizer = Canonicalizer {
            paths: PathResolver {
                base: self.resolve_paths.then_some(base),
                home: self.home,
                relative_binds: Default::default(),
            },
            lenient: !self.interpolate,
            stack_syntax: self.stack_syntax,
            context: &mut self.context,
            warnings: &mut self.warnings,
        };
        let mut document = canonicalizer.apply(document, &ROOT, &FieldPath::ROOT)?;
        self.relative_binds
            .extend(canonicalizer.paths.relative_binds.take());
        self.remote_sources.record_passthrough_variables(&document);
        if let Some(map) = document.map_mut()
            && let Some(version) = map.remove("version")
            && !self.stack_syntax
        {
            let file_name = version.key.file_name().unwrap_or_default();
            self.warnings.insert(format!(
                "{file_name}: the attribute `version` is obsolete, it will be ignored, please remove it to avoid potential confusion"
            ));
        }
        Ok(document)
    }
}

/// Reclassifies `NotFound` as `Invalid`, so that a missing referenced file is not mistaken for a missing
/// project.
pub(crate) fn not_found_as_invalid(error: Error) -> Error {
    match error.kind() {
        Kind::NotFound => error.with_kind(Kind::Invalid),
        _ => error,
    }
}

/// Whether later stages should skip a node.
pub(crate) fn is_reset_or_invalid(node: &Node) -> bool {
    matches!(node.merge_mode, MergeMode::Reset | MergeMode::Invalid)
}
