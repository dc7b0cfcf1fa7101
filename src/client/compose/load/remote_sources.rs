//! Tracks the remote sources (OCI artifacts and Git repositories) fetched for one project, and the variables
//! that their files reference.
//!
//! Each source is isolated from the rest of the filesystem. A file in it is read only if it is still inside
//! after resolving symlinks, and it may reference only files of the same source.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use orc_base::{Error, Result};

use crate::load::files::{Files, resolve_symlinks};
use crate::load::remote::{Address, Fetched, Origin, RemoteFetcher};
use crate::output::variables;
use crate::yaml::node::{Map, Node};

/// Maximum number of remote addresses in one project.
const MAX_REMOTE_SOURCES: usize = 32;

/// All remote sources of one project.
#[derive(Debug, Default)]
pub(crate) struct RemoteSources {
    entries: Vec<RemoteSource>,
    /// The explicit `--project-directory`. Remote files may also reference paths under it.
    pub(crate) project_directory: Option<PathBuf>,
    /// Names of the variables that remote files reference.
    referenced_variables: BTreeSet<String>,
}

#[derive(Debug)]
struct RemoteSource {
    address: Address,
    fetched: Fetched,
    origin: Arc<Origin>,
}

impl RemoteSources {
    pub(crate) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Fetches an address, at most once, and returns the local path of its Compose file.
    pub(crate) fn fetch(
        &mut self,
        address: &Address,
        remotes: Option<&dyn RemoteFetcher>,
        files: &dyn Files,
    ) -> Result<PathBuf> {
        if let Some(source) = self
            .entries
            .iter()
            .find(|source| source.address == *address)
        {
            return Ok(source.fetched.file.clone());
        }
        if self.entries.len() == MAX_REMOTE_SOURCES {
            return Err(Error::exhausted(format!(
                "too many remote files (limit {MAX_REMOTE_SOURCES})"
            )));
        }
        let Some(remotes) = remotes else {
            return Err(Error::unsupported(format!(
                "{}: remote files are not supported here",
                address.redacted()
            )));
        };
        let fetched = remotes.fetch(address)?;
        let root = fetched.root.clone();
        let origin = Origin {
            display_name: address.redacted(),
            roots: [root]
                .into_iter()
                .chain(self.project_directory.clone())
                .collect(),
        };
        let file = fetched.file.clone();
        self.entries.push(RemoteSource {
            address: address.clone(),
            fetched,
            origin: Arc::new(origin),
        });
        self.check_contained(&file, files)?;
        Ok(file)
    }

    fn find_by_path(&self, path: &Path) -> Option<&RemoteSource> {
        let mut entries = self.entries.iter();
        entries.find(|source| path.starts_with(&source.fetched.root))
    }

    /// Returns the remote origin of a file, or `None` for a local file.
    pub(crate) fn origin(&self, path: &Path) -> Option<Arc<Origin>> {
        self.find_by_path(path)
            .map(|source| Arc::clone(&source.origin))
    }

    /// Rejects a fetched file that resolves to a path outside its source.
    pub(crate) fn check_contained(&self, path: &Path, files: &dyn Files) -> Result<()> {
        match self.find_by_path(path) {
            Some(source) if !resolve_symlinks(files, path).starts_with(&source.fetched.root) => {
                Err(Error::denied(format!(
                    "{} resolves to a path outside the remote project",
                    source.display_path(path)
                )))
            }
            _ => Ok(()),
        }
    }

    /// Returns the display name of a fetched file, or `None` for a local file.
    pub(crate) fn display(&self, path: &Path) -> Option<String> {
        self.find_by_path(path)
            .map(|source| source.display_path(path))
    }

    /// Records the variables that a remote document references, with `$` or as names without a value. Must be
    /// called before interpolation.
    pub(crate) fn record_interpolated_variables(&mut self, document: &Node) {
        if document.span.origin().is_none() {
            return;
        }
        self.referenced_variables
            .extend(variables::referenced_in(document).into_keys());
    }

    /// Records the `environment` and `build.args` entries without a value in a remote document, which must be
    /// in long syntax.
    pub(crate) fn record_passthrough_variables(&mut self, document: &Node) {
        if document.span.origin().is_none() {
            return;
        }
        let services = document.get("services").and_then(Node::map);
        for (_, entry) in services.into_iter().flat_map(Map::iter) {
            for path in [&["environment"][..], &["build", "args"]] {
                let pairs = entry.node.at(path).and_then(Node::map);
                let bare = pairs.into_iter().flat_map(Map::iter);
                let bare = bare.filter(|(_, entry)| entry.node.is_null());
                self.referenced_variables
                    .extend(bare.map(|(name, _)| name.clone()));
            }
        }
    }

    /// Returns the referenced variables that are set locally.
    pub(crate) fn exposed_variables(&self, variables: &BTreeMap<String, String>) -> Vec<String> {
        // The loader sets this one itself, so it exposes nothing.
        let project_name_variable = "COMPOSE_PROJECT_NAME";
        let referenced = self
            .referenced_variables
            .iter()
            .filter(|name| *name != project_name_variable);
        referenced
            .filter(|name| variables.contains_key(*name))
            .cloned()
            .collect()
    }

    /// Describes each source and its version, in fetch order.
    pub(crate) fn descriptions(&self) -> Vec<String> {
        let sources = self.entries.iter();
        sources
            .map(|source| format!("{} ({})", source.address.redacted(), source.fetched.version))
            .collect()
    }
}

impl RemoteSource {
    fn display_path(&self, path: &Path) -> String {
        let relative = path.strip_prefix(&self.fetched.root).unwrap_or(path);
        self.address.display_file(relative)
    }
}
