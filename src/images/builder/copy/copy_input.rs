//! Fetches, selects and hashes the source files of a `COPY` or `ADD`.

use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::sync::Arc;

use orc_archive::linux::attributes;
use orc_archive::pipe::blocking;
use orc_base::{Context, Error, Result, Time};
use orc_image::unpack::build_input;
use orc_linux::root::Root;
use orc_registry::fetch;

use crate::cache::key::KeyHasher;
use crate::cache::listing::Listing;
use crate::copy::CopySource;
use crate::copy::select::Selector;
use crate::executor::shared::BuildState;
use crate::source::entry::Kind;
use crate::source::git;
use crate::source::view::View;
use orc_dockerfile::graph::{Copy, CopyFrom, InlineFile};
use orc_dockerfile::syntax::ignore::Ignore;

/// One input of an instruction: a file system and the path patterns to copy from it.
#[derive(Debug, Clone)]
pub(crate) struct CopyInput {
    view: Arc<View>,
    paths: Vec<String>,
    parents: bool,
    unpack: bool,
}

/// The files that a [`CopyInput`] matched.
#[derive(Debug)]
pub(crate) struct Selection {
    pub(crate) view: Arc<View>,
    pub(crate) sources: Vec<CopySource>,
    /// Whether archives among them are unpacked.
    pub(crate) unpack: bool,
}

impl CopyInput {
    pub(crate) fn from_tree(view: Arc<View>, paths: Vec<String>, copy: &Copy) -> Self {
        Self {
            view,
            paths,
            parents: copy.parents,
            unpack: copy.unpack,
        }
    }

    /// Fetches a URL, a Git repository or heredocs into the build's work directory.
    pub(crate) async fn fetch(shared: &Arc<BuildState>, from: &CopyFrom) -> Result<Self> {
        match from {
            CopyFrom::Tree { .. } => Err(Error::internal("a local source cannot be fetched")),
            CopyFrom::Empty => Self::whole(&shared.empty_dir),
            CopyFrom::Inline(files) => write_heredocs(shared.clone(), files.clone()).await,
            CopyFrom::Url {
                url,
                unpack,
                checksum,
            } => {
                let directory = shared.work_dir.create_subdir("download")?;
                let http = &shared.http;
                let (name, modified) =
                    fetch::fetch(http, url, checksum.as_deref(), &directory).await?;
                let path = directory.join(&name);
                blocking(move || set_time(&path, modified)).await?;
                Ok(Self {
                    view: context_view(&directory)?,
                    // The name may look like a pattern.
                    paths: vec!["/*".into()],
                    parents: false,
                    unpack: *unpack,
                })
            }
            CopyFrom::Git {
                url,
                checksum,
                keep_git_dir,
            } => {
                let tree = git::check_out(shared, url, checksum.as_deref(), *keep_git_dir)
                    .await
                    .context(|| format!("fetch {}", fetch::redact_url(url)))?;
                Self::whole(&tree)
            }
        }
    }

    fn whole(directory: &Path) -> Result<Self> {
        Ok(Self {
            view: context_view(directory)?,
            paths: vec!["/".into()],
            parents: false,
            unpack: false,
        })
    }

    /// Expands the patterns. Blocking.
    pub(crate) fn select(self, shared: &BuildState, exclude: Option<&Ignore>) -> Result<Selection> {
        let selector = Selector {
            view: &self.view,
            parents: self.parents,
            exclude,
            cancel: &shared.cancel,
        };
        let mut sources = Vec::new();
        for path in &self.paths {
            sources.extend(selector.select(path)?);
        }
        Ok(Selection {
            sources,
            view: self.view,
            unpack: self.unpack,
        })
    }
}

impl Selection {
    /// Feeds the files into a cache key, and lists them. Blocking.
    pub(crate) fn hash(&self, shared: &BuildState, hasher: &mut KeyHasher) -> Result<Listing> {
        let mut listing = Listing::default();
        hasher.number(self.sources.len() as u64);
        hasher.number(u64::from(self.unpack));
        for source in &self.sources {
            let mut root_entry = source.entry.clone();
            if root_entry.is_directory() {
                // A source directory's own name and metadata are not copied.
                (
                    root_entry.meta.mode,
                    root_entry.meta.uid,
                    root_entry.meta.gid,
                ) = (0, 0, 0);
            } else {
                hasher.bytes(source.name.as_encoded_bytes());
            }
            for entries in [std::slice::from_ref(&root_entry), &source.descendants] {
                hasher.number(entries.len() as u64);
                let fingerprints = &shared.fingerprints;
                fingerprints.hash_entries(
                    hasher,
                    &mut listing,
                    &self.view,
                    &source.path,
                    entries,
                    &shared.cancel,
                )?;
            }
        }
        Ok(listing)
    }

    pub(crate) fn is_archive(&self, source: &CopySource) -> Result<bool> {
        if !self.unpack || source.entry.kind != Kind::File {
            return Ok(false);
        }
        let file = self.view.open_file(&source.path)?;
        build_input::is_archive(&file).context(|| format!("inspect /{}", source.path.display()))
    }
}

/// A view of a whole temporary directory, with all files owned by root.
fn context_view(directory: &Path) -> Result<Arc<View>> {
    let root = Root::open(directory)?;
    Ok(Arc::new(View::for_context(root, None)))
}

pub(crate) fn set_time(path: &Path, time: Time) -> Result<()> {
    let file = std::fs::File::open(path)?;
    Ok(rustix::fs::futimens(file, &attributes::times(time))?)
}

async fn write_heredocs(shared: Arc<BuildState>, files: Vec<InlineFile>) -> Result<CopyInput> {
    let clamp = shared.pack_settings.clamp;
    blocking(move || {
        let directory = shared.work_dir.create_subdir("inline")?;
        let mut paths = Vec::new();
        for file in &files {
            let name = Path::new(&file.path).file_name();
            let name = name.ok_or_else(|| Error::invalid("heredoc has no name"))?;
            let path = directory.join(name);
            std::fs::write(&path, &file.bytes)?;
            std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o644))?;
            if let Some(clamp) = clamp {
                set_time(&path, clamp)?;
            }
            paths.push(format!("/{}", name.to_string_lossy()));
        }
        Ok(CopyInput {
            view: context_view(&directory)?,
            paths,
            parents: false,
            unpack: false,
        })
    })
    .await
}
