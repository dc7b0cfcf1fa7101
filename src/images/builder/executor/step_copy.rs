//! Executes `COPY`, `ADD` and `WORKDIR` steps.
//!
//! The cache key covers the copied files (names, types, modes, owners and contents), not their origin. If all
//! sources are images, a second key covers just the images and paths, so that a hit needs no file access.

use std::path::Path;
use std::sync::Arc;

use rustix::fs::OFlags;

use orc_archive::pipe::blocking;
use orc_base::{Context, Kind, Result};
use orc_host::image::build::StepState;
use orc_image::unpack::build_input;
use orc_linux::root::Root;
use orc_notation::digest::Digest;

use crate::cache::key::KeyHasher;
use crate::cache::listing::Listing;
use crate::cache::miss::Lookup;
use crate::cache::step_cache::{StepContext, StepResult, UpperDir};
use crate::copy::copy_input::{CopyInput, Selection};
use crate::copy::owner::{Ids, Owner};
use crate::copy::{Copier, CopySource};
use crate::copy::{deferred, target};
use crate::executor::shared::BuildState;
use crate::rootfs::layer_chain::LayerChain;
use crate::rootfs::overlay::{UpperLayer, mount_overlay};
use crate::source::view::{View, open_no_symlinks};
use orc_dockerfile::chmod::Chmod;
use orc_dockerfile::graph::{Copy, CopyFrom};
use orc_dockerfile::syntax::ignore::Ignore;

/// A file system that a step can read from.
#[derive(Debug, Clone)]
pub(crate) enum Tree {
    /// An image or a build stage.
    Layers(LayerChain),
    /// A build context.
    Context(Arc<View>),
}

impl Tree {
    pub(crate) fn view(&self, shared: &BuildState) -> Result<Arc<View>> {
        match self {
            Self::Layers(chain) => shared.view(chain),
            Self::Context(view) => Ok(view.clone()),
        }
    }
}

/// `tree_of` returns the output of an earlier step.
pub(crate) async fn copy(
    shared: &Arc<BuildState>,
    step: usize,
    context: StepContext,
    copy: &Copy,
    tree_of: &(dyn Fn(usize) -> Result<Tree> + Sync),
) -> Result<StepResult> {
    let on_start = || shared.report_state(step, StepState::Running);
    execute_copy(shared, context, copy, tree_of, &on_start).await
}

/// Creates a layer from a whole context.
pub(crate) async fn copy_whole_context(
    shared: &Arc<BuildState>,
    context: StepContext,
    view: &Arc<View>,
) -> Result<StepResult> {
    let copy = Copy {
        parent: None,
        from: vec![CopyFrom::Tree {
            step: 0,
            paths: vec!["/".into()],
        }],
        target: "/".into(),
        owner: None,
        mode: None,
        link: false,
        parents: false,
        exclude: Vec::new(),
        unpack: false,
    };
    let tree = |_| Ok(Tree::Context(view.clone()));
    execute_copy(shared, context, &copy, &tree, &|| ()).await
}

/// Calls `on_start` unless the origin key hits the cache.
async fn execute_copy(
    shared: &Arc<BuildState>,
    context: StepContext,
    copy: &Copy,
    tree: &(dyn Fn(usize) -> Result<Tree> + Sync),
    on_start: &(dyn Fn() + Sync),
) -> Result<StepResult> {
    let job = CopyJob::prepare(shared, &context, copy).await?;
    let origin_key = job.origin_key(shared, &context, tree)?;
    let mut keys: Vec<Digest> = origin_key.into_iter().collect();
    let mut lookup = Lookup {
        is_independent: job.copy.link,
        ..Lookup::new(&keys)
    };
    if let Some(cached) = context.find_cached(shared, &keys).await? {
        context.observe(shared, lookup, true).await?;
        return Ok(cached);
    }
    on_start();
    let selections = job.select_files(shared, tree).await?;
    let (key, files, selections) = job.content_key(shared, &context, selections).await?;
    keys.push(key);
    (lookup.keys, lookup.files) = (keys.clone(), files);
    let _key_lock = context.lock(shared, &keys).await;
    if let Some(cached) = context.look_up(shared, lookup).await? {
        return Ok(cached);
    }
    let (task_shared, parent) = (shared.clone(), context.parent.clone());
    let _permit = shared.step_permits.acquire().await;
    let outcome = blocking(move || job.execute(&task_shared, &parent, &selections)).await?;
    if let Some(path) = &outcome.changed_file {
        shared.warn(format!(
            "{} changed while being copied: the step will run again in the next build",
            path.display()
        ));
        keys.clear();
    }
    context.commit(shared, outcome.upper, keys).await
}

pub(crate) async fn create_workdir(
    shared: &Arc<BuildState>,
    step: usize,
    context: StepContext,
    path: &str,
    user: &str,
) -> Result<StepResult> {
    let mut hasher = base_hasher(shared, "directory", Some(&context.parent));
    hasher.text(path);
    hasher.text(user);
    let keys = vec![hasher.finish()];
    let _key_lock = context.lock(shared, &keys).await;
    if let Some(cached) = context.look_up(shared, Lookup::new(&keys)).await? {
        return Ok(cached);
    }
    shared.report_state(step, StepState::Running);
    let (task_shared, parent) = (shared.clone(), context.parent.clone());
    let (path, user) = (path.to_owned(), user.to_owned());
    let upper = blocking(move || {
        let upper = UpperDir::create(&task_shared, Some(&parent))?;
        let root = mount_writable(&task_shared, &parent, &upper.upper, &upper.work)?;
        let owner = match user.is_empty() {
            true => None,
            false => Some(owner_in(
                &task_shared,
                &Owner::parse(&user)?,
                &parent,
                &root,
            )?),
        };
        let resolved = target::resolve(&root, Path::new(&path))?;
        target::create_directories(&root, &resolved, owner, target::IMPLICIT_DIR_MODE)?;
        Ok(upper)
    })
    .await
    .context(|| "create the directory")?;
    context.commit(shared, upper, keys).await
}

/// Creates the working directory of a `RUN` step for its user, if `parent` lacks it. Blocking.
pub(crate) fn restore_workdir(
    shared: &BuildState,
    parent: &LayerChain,
    upper: &UpperDir,
    path: &Path,
    user: &str,
) -> Result<()> {
    // The runtime creates it for root.
    if user.is_empty() || path.file_name().is_none() || parent.layers.is_empty() {
        return Ok(());
    }
    let found = shared.view(parent)?.resolve(path);
    if !found.is_err_and(|error| error.kind() == Kind::NotFound) {
        return Ok(());
    }
    // A volatile mount cannot reuse a work directory.
    let work = shared.work_dir.create_subdir("workdir")?;
    let root = mount_writable(shared, parent, &upper.upper, &work)?;
    let owner = Owner::parse(user)?.resolve_for_process(&root)?;
    let resolved = target::resolve(&root, path)?;
    target::create_directories(&root, &resolved, Some(owner), target::IMPLICIT_DIR_MODE)
}

/// Mounts `parent` with `upper` as the writable layer.
fn mount_writable(
    shared: &BuildState,
    parent: &LayerChain,
    upper: &Path,
    work: &Path,
) -> Result<Root> {
    let writable = UpperLayer {
        upper,
        work,
        volatile: true,
    };
    let lowers = parent.lowers(shared.layers())?;
    Ok(Root::from_fd(mount_overlay(
        &lowers,
        Some(writable),
        &shared.empty_dir,
    )?))
}

/// Starts a cache key with the fields common to all steps that produce layers.
pub(crate) fn base_hasher(
    shared: &BuildState,
    kind: &str,
    parent: Option<&LayerChain>,
) -> KeyHasher {
    let mut hasher = KeyHasher::new(kind);
    hasher.option(
        shared
            .platform
            .get()
            .map(|platform| platform.to_string())
            .as_deref(),
    );
    hasher.option(
        shared
            .pack_settings
            .clamp
            .map(|time| time.to_string())
            .as_deref(),
    );
    hasher.option(
        parent
            .map(|parent| parent.identity())
            .as_ref()
            .map(Digest::as_str),
    );
    hasher
}

/// A `COPY` or `ADD` with its flags parsed.
struct CopyJob {
    copy: Copy,
    owner: Option<Owner>,
    ids: Option<Ids>,
    chmod: Option<Chmod>,
    exclude: Option<Ignore>,
}

struct CopyOutcome {
    upper: UpperDir,
    /// A source file that was modified during the copy.
    changed_file: Option<std::path::PathBuf>,
}

impl CopyJob {
    async fn prepare(shared: &Arc<BuildState>, context: &StepContext, copy: &Copy) -> Result<Self> {
        let owner = copy.owner.as_deref().map(Owner::parse).transpose()?;
        let chmod = copy.mode.as_deref().map(Chmod::parse).transpose()?;
        let exclude = match copy.exclude.is_empty() {
            true => None,
            false => Some(Ignore::from_patterns(&copy.exclude)?),
        };
        // With `--link` the layer is independent, but owner names are still resolved in the parent. As in BuildKit,
        // `--chmod` makes it an ordinary copy.
        let (mut ids, mut link) = (None, copy.link && chmod.is_none());
        if link {
            let (shared, parent) = (shared.clone(), context.parent.clone());
            let (owner, to) = (owner.clone(), copy.target.clone());
            (ids, link) = blocking(move || {
                let view = shared.view(&parent)?;
                let ids = owner
                    .map(|owner| owner_in(&shared, &owner, &parent, view.root()))
                    .transpose()?;
                Ok((ids, target::can_be_linked(view.root(), &to, ids)?))
            })
            .await?;
        }
        Ok(Self {
            copy: Copy {
                link,
                ..copy.clone()
            },
            owner,
            ids,
            chmod,
            exclude,
        })
    }

    /// Starts a cache key with the fields common to both keys of the instruction.
    fn hasher(&self, shared: &BuildState, context: &StepContext, kind: &str) -> KeyHasher {
        let copy = &self.copy;
        let parent = (!copy.link).then_some(&context.parent);
        let mut hasher = base_hasher(shared, kind, parent);
        hasher.text(&copy.target);
        match self.ids {
            Some((user, group)) => hasher.text(&format!("{user}:{group}")),
            None => hasher.option(copy.owner.as_deref()),
        }
        hasher.option(copy.mode.as_deref());
        hasher.number(u64::from(copy.parents));
        // Up to 0.4.0 these gave the destination other attributes. Other keys stay, so exported caches remain useful.
        if copy.mode.is_some() || copy.unpack {
            hasher.text("2");
        }
        hasher
    }

    /// The key of the source images and paths. `None` unless all sources are images, which are immutable.
    fn origin_key(
        &self,
        shared: &BuildState,
        context: &StepContext,
        tree: &(dyn Fn(usize) -> Result<Tree> + Sync),
    ) -> Result<Option<Digest>> {
        let mut hasher = self.hasher(shared, context, "copy by name");
        for from in &self.copy.from {
            let CopyFrom::Tree { step, paths } = from else {
                return Ok(None);
            };
            let Tree::Layers(chain) = tree(*step)? else {
                return Ok(None);
            };
            hasher.text(chain.identity().as_str());
            hasher.list(paths);
        }
        hasher.list(&self.copy.exclude);
        hasher.number(u64::from(self.copy.unpack));
        Ok(Some(hasher.finish()))
    }

    async fn select_files(
        &self,
        shared: &Arc<BuildState>,
        tree: &(dyn Fn(usize) -> Result<Tree> + Sync),
    ) -> Result<Vec<Selection>> {
        let mut inputs = Vec::new();
        for from in &self.copy.from {
            inputs.push(match from {
                CopyFrom::Tree { step, paths } => {
                    let (task_shared, tree) = (shared.clone(), tree(*step)?);
                    let view = blocking(move || tree.view(&task_shared)).await?;
                    CopyInput::from_tree(view, paths.clone(), &self.copy)
                }
                other => CopyInput::fetch(shared, other).await?,
            });
        }
        let (task_shared, exclude) = (shared.clone(), self.exclude.clone());
        blocking(move || {
            let select = |input: CopyInput| input.select(&task_shared, exclude.as_ref());
            inputs.into_iter().map(select).collect()
        })
        .await
    }

    async fn content_key(
        &self,
        shared: &Arc<BuildState>,
        context: &StepContext,
        selections: Vec<Selection>,
    ) -> Result<(Digest, Listing, Vec<Selection>)> {
        let mut hasher = self.hasher(shared, context, "copy");
        let task_shared = shared.clone();
        let origins = Vec::from_iter(self.copy.from.iter().map(|from| match from {
            CopyFrom::Tree { step, .. } => Some(context.origin(*step)),
            CopyFrom::Url { .. } => Some("the download".to_owned()),
            CopyFrom::Git { .. } => Some("the repository".to_owned()),
            CopyFrom::Empty | CopyFrom::Inline(_) => None,
        }));
        blocking(move || {
            let mut listing = Listing::default();
            for (selection, origin) in selections.iter().zip(origins) {
                let files = selection.hash(&task_shared, &mut hasher)?;
                if let Some(origin) = origin {
                    listing.append(&origin, &files);
                }
            }
            Ok((hasher.finish(), listing, selections))
        })
        .await
    }

    /// Blocking.
    fn execute(
        &self,
        shared: &BuildState,
        parent: &LayerChain,
        selections: &[Selection],
    ) -> Result<CopyOutcome> {
        let (chain, parent) = (parent, (!self.copy.link).then_some(parent));
        let mut upper = UpperDir::create(shared, parent)?;
        let root = match parent {
            Some(parent) => mount_writable(shared, parent, &upper.upper, &upper.work)?,
            None => Root::open(&upper.upper)?,
        };
        let owner = match (&self.ids, &self.owner) {
            (Some(ids), _) => Some(*ids),
            (None, Some(owner)) => Some(owner_in(shared, owner, chain, &root)?),
            (None, None) => None,
        };
        let mut copier = Copier::new(&root, owner, self.chmod.as_ref(), &shared.cancel);
        let to = Path::new(&self.copy.target);
        // A later source could write into a deferred directory, so only the last one may have any.
        let (last, mut deferred) = (
            selections
                .iter()
                .flat_map(|selection| &selection.sources)
                .last(),
            None,
        );
        for selection in selections {
            for source in &selection.sources {
                if selection.is_archive(source)? {
                    unpack(shared, &root, selection, source, to, owner)?;
                } else {
                    let defer = last.is_some_and(|last| std::ptr::eq(last, source))
                        && deferred::is_suitable(&source.descendants);
                    deferred = copier.copy(&selection.view, source, to, defer)?;
                }
            }
        }
        let mut changed = copier.changed_file();
        if let Some(deferred) = deferred {
            upper.store_with(shared, &mut |directory, archive| {
                changed = changed.take().or(deferred.archive(directory, archive)?);
                Ok(())
            })?;
        }
        Ok(CopyOutcome {
            upper,
            changed_file: changed,
        })
    }
}

fn unpack(
    shared: &BuildState,
    root: &Root,
    selection: &Selection,
    source: &CopySource,
    to: &Path,
    owner: Option<Ids>,
) -> Result<()> {
    let resolved = target::resolve(root, to)?;
    target::create_directories(root, &resolved, owner, target::IMPLICIT_DIR_MODE)?;
    let flags = OFlags::PATH | OFlags::DIRECTORY;
    let directory = open_no_symlinks(std::os::fd::AsFd::as_fd(root), &resolved, flags)?;
    let file = selection.view.open_file(&source.path)?;
    let (limits, name) = (shared.layers().limits, source.path.display());
    let unpacked = build_input::unpack(file, &directory, owner, limits, &|| shared.cancel.check());
    if !unpacked.context(|| format!("unpack /{name}"))? {
        shared.warn(format!(
            "/{name} has no end-of-archive marker: it may be truncated"
        ));
    }
    Ok(())
}

/// Resolves `owner` in `chain`, which is mounted at `root`.
fn owner_in(shared: &BuildState, owner: &Owner, chain: &LayerChain, root: &Root) -> Result<Ids> {
    let root = (!chain.layers.is_empty()).then_some(root);
    owner.resolve(root, &|text| shared.warn(text))
}
