//! A validated rule of `develop.watch`.

use std::fmt;
use std::path::{Path, PathBuf};

use orc_host::exec::ExecSpec;

use crate::key_files::KeyFiles;
use crate::model::develop::WatchAction;

/// A change under `path` triggers `action` on the containers of `service`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Rule {
    pub service: String,
    /// Absolute path of a file, or of a directory that is watched recursively.
    pub path: PathBuf,
    pub action: WatchAction,
    /// Destination in the container. A trailing slash marks it as a directory.
    pub target: Option<String>,
    /// The command to run in the containers after a sync.
    pub exec: Option<ExecSpec>,
    /// Whether all files are synced to new containers.
    pub initial_sync: bool,
    /// Patterns to exclude, relative to `path`.
    pub ignore: Vec<String>,
    /// If not empty, only paths that match these patterns are watched. Relative to `path`.
    pub include: Vec<String>,
    /// The build context whose ignore file also applies.
    pub context: Option<BuildContext>,
    /// The Compose files and the Dockerfile. They are synced when they change, but not by the initial sync.
    pub definition_files: Vec<PathBuf>,
    /// They are neither synced nor watched.
    pub key_files: KeyFiles,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BuildContext {
    /// Absolute path.
    pub directory: PathBuf,
    /// Relative to the context. An ignore file may be named after the Dockerfile.
    pub dockerfile: String,
}

impl Rule {
    /// The host path for `relative`, which is relative to [`Rule::path`] and empty for that path itself.
    pub fn source(&self, relative: &Path) -> PathBuf {
        match relative.as_os_str().is_empty() {
            true => self.path.clone(),
            false => self.path.join(relative),
        }
    }

    /// The container path for `relative` (see [`Rule::source`]). Returns `None` if the rule does not sync
    /// files.
    pub fn container_path(&self, relative: &Path) -> Option<String> {
        let target = self.target.as_deref()?;
        let directory = target.trim_end_matches('/');
        let name = match relative.as_os_str().is_empty() {
            false => relative.to_str()?,
            // A file that is synced into a directory keeps its name.
            true if target.ends_with('/') => self.path.file_name()?.to_str()?,
            true => return Some(target.to_owned()),
        };
        Some(format!("{directory}/{}", orc_base::os::to_slash(name)))
    }
}

/// Formats as `sync web: /src to /app`.
impl fmt::Display for Rule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (action, path) = (self.action.as_str(), self.path.display());
        write!(f, "{action} {}: {path}", self.service)?;
        match &self.target {
            Some(target) => write!(f, " to {target}"),
            None => Ok(()),
        }
    }
}
