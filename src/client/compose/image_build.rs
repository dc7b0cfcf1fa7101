//! An image build in a plan: the request for the host, plus local files that are read just before it is sent.

use std::collections::BTreeMap;
use std::fmt;
use std::path::{Path, PathBuf};

use orc_base::{Context, Kind, Result};
use orc_host::image::build::{
    BuildSpec, ContextSource, DebugShell, DockerfileSource, MAX_SECRET_BYTES, Secret,
};

use crate::key_files::KeyFiles;
use crate::load::files::{self, Files, LocalFiles};

/// A planned image build. Secret files and an external Dockerfile are not read until it runs.
#[derive(Clone, Default, PartialEq)]
pub struct ImageBuild {
    /// The request, without the contents of the files below.
    pub spec: BuildSpec,
    /// File-based secrets, as ID and path.
    pub secret_files: Vec<(String, PathBuf)>,
    /// A Dockerfile outside the build context.
    pub dockerfile: Option<PathBuf>,
    /// What its contexts must not have.
    pub key_files: KeyFiles,
}

impl fmt::Debug for ImageBuild {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ImageBuild({})", self.spec.tags.join(", "))
    }
}

/// Command-line build options that override the Compose files.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct Overrides {
    /// Build arguments; they take precedence over those in the files.
    pub args: BTreeMap<String, String>,
    /// Do not use the build cache.
    pub no_cache: bool,
    /// Always pull base images.
    pub pull: bool,
    /// Memory limit of a `RUN` step.
    pub memory_bytes: Option<u64>,
    /// Additional SSH agents, as ID and socket path. `None` selects the default socket.
    pub ssh: Vec<(String, Option<PathBuf>)>,
    /// Run the build checks without building.
    pub check: bool,
    /// Open a shell in a step that fails.
    pub debug: Option<DebugShell>,
    /// Build a multi-platform image if `platforms` has several entries.
    pub all_platforms: bool,
}

impl ImageBuild {
    /// Returns the complete request: reads the local files and records the identity of each context
    /// directory.
    pub(crate) fn resolve(&self) -> Result<BuildSpec> {
        let mut spec = self.spec.clone();
        spec.key_files = self.key_files.find(&spec);
        for context in std::iter::once(&mut spec.context).chain(spec.contexts.values_mut()) {
            if let ContextSource::Directory { path, identity } = context {
                *identity = files::device_and_inode(path)?;
            }
        }
        for (id, path) in &self.secret_files {
            spec.secrets.push(Secret {
                id: id.clone(),
                value: files::read_bytes(path, MAX_SECRET_BYTES)
                    .context(|| format!("secret {id}"))?,
            });
        }
        if let Some(path) = &self.dockerfile {
            let mut ignore = path.as_os_str().to_owned();
            ignore.push(".dockerignore");
            let ignore = match LocalFiles.read(Path::new(&ignore)) {
                Err(error) if error.kind() == Kind::NotFound => None,
                other => Some(other?),
            };
            spec.dockerfile = DockerfileSource::Text {
                name: path.display().to_string(),
                text: LocalFiles.read(path)?,
                ignore,
            };
        }
        Ok(spec)
    }
}
