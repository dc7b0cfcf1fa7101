//! Prepares the mounts of a `RUN` step as host paths that the build owns.
//!
//! An image source is an overlay mount in the build's work directory, and a context source is a copy filtered
//! by the ignore file. A step therefore never sees a user's directory, and its writes are discarded with the
//! build. Secrets are files on a dedicated tmpfs. Sources are resolved inside their roots before anything is
//! mounted, and only the daemon can modify them afterwards.

use std::collections::BTreeMap;
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustix::mount::{
    FsMountFlags, FsOpenFlags, MountAttrFlags, fsconfig_create, fsconfig_set_string, fsmount,
    fsopen,
};

use orc_archive::linux::attributes::set_owner_and_mode;
use orc_archive::pipe::blocking;
use orc_base::{Context, Error, Result, fs};
use orc_image::store::cache_mount::CacheMount;
use orc_notation::digest::Digest;

use crate::cache::key::KeyHasher;
use crate::cache::listing::Listing;
use crate::cache::step_cache::StepContext;
use crate::copy::select::Selector;
use crate::copy::{CopySource, copy_whole};
use crate::executor::cache_mounts::{self, Start};
use crate::executor::shared::BuildState;
use crate::executor::step_copy::Tree;
use crate::rootfs::layer_chain::LayerChain;
use crate::rootfs::overlay::{UpperLayer, mount_overlay};
use crate::runner::StepMount;
use crate::source::session;
use crate::source::view::View;
use orc_dockerfile::graph::{InlineFile, Mount};

/// Limits the total size of the secrets.
const SECRETS_TMPFS_BYTES: &str = "16777216";
/// Only root may access overlay mounts and the tmpfs.
const PRIVATE_MODE: &str = "0700";

/// The prepared mounts of a step.
#[derive(Debug, Default)]
pub(crate) struct Mounts {
    /// Parents first.
    pub(crate) mounts: Vec<StepMount>,
    /// Additional environment variables.
    pub(crate) env: Vec<String>,
    /// Held while the step runs.
    pub(crate) caches: Vec<CacheMount>,
}

type TreeLookup<'a> = &'a (dyn Fn(usize) -> Result<Tree> + Sync);

/// Adds the mounts of a step to its cache key. The contents of secrets, SSH agents and cache mounts are left
/// out: the result must not depend on them. Returns the files of contexts that the key covers.
pub(crate) async fn add_to_key(
    shared: &Arc<BuildState>,
    hasher: &mut KeyHasher,
    mounts: &[Mount],
    context: &StepContext,
    trees: TreeLookup<'_>,
) -> Result<Listing> {
    let mut listing = Listing::default();
    let origin = |from: &Option<usize>| from.map_or_default(|from| context.origin(from));
    hasher.number(mounts.len() as u64);
    for mount in mounts {
        match mount {
            Mount::Bind {
                from,
                source,
                target,
                writable,
            } => {
                hasher.list(&["bind", target]);
                hasher.number(u64::from(*writable));
                let files = hash_source(shared, hasher, *from, source, trees).await?;
                listing.append(&origin(from), &files);
            }
            Mount::Cache {
                id,
                from,
                source,
                target,
                readonly,
                sharing,
                mode,
                owner,
            } => {
                hasher.list(&["cache", id, target, &format!("{sharing:?}")]);
                hasher.number(u64::from(*readonly));
                hasher.number(u64::from(*mode));
                hasher.number(u64::from(owner.0) << 32 | u64::from(owner.1));
                let files = hash_source(shared, hasher, *from, source, trees).await?;
                listing.append(&origin(from), &files);
            }
            Mount::Tmpfs {
                target,
                size_bytes,
                readonly,
            } => {
                hasher.list(&[
                    if *readonly {
                        "read-only tmpfs"
                    } else {
                        "tmpfs"
                    },
                    target,
                ]);
                hasher.number(size_bytes.unwrap_or(0));
            }
            Mount::Secret {
                id,
                target,
                env,
                required,
                mode,
                owner,
            } => {
                hasher.list(&["secret", id]);
                hasher.option(target.as_deref());
                hasher.option(env.as_deref());
                hasher.number(u64::from(*required) << 32 | u64::from(*mode));
                hasher.number(u64::from(owner.0) << 32 | u64::from(owner.1));
            }
            Mount::Ssh {
                id,
                target,
                required,
                mode,
                owner,
            } => {
                hasher.list(&["ssh", id, target]);
                hasher.number(u64::from(*required) << 32 | u64::from(*mode));
                hasher.number(u64::from(owner.0) << 32 | u64::from(owner.1));
            }
        }
    }
    Ok(listing)
}

async fn hash_source(
    shared: &Arc<BuildState>,
    hasher: &mut KeyHasher,
    from: Option<usize>,
    source: &str,
    trees: TreeLookup<'_>,
) -> Result<Listing> {
    let Some(from) = from else {
        hasher.text("empty");
        return Ok(Listing::default());
    };
    hasher.text(source);
    match trees(from)? {
        Tree::Layers(chain) => {
            hasher.text(chain.identity().as_str());
            Ok(Listing::default())
        }
        Tree::Context(view) => {
            let (task_shared, source) = (shared.clone(), source.to_owned());
            let (_, digest, files) =
                blocking(move || select_and_hash(&task_shared, &view, &source)).await?;
            hasher.text(digest.as_str());
            Ok(files)
        }
    }
}

/// Selects `source` in a context, and returns it with the digest and the listing of its contents. Blocking.
fn select_and_hash(
    shared: &BuildState,
    view: &View,
    source: &str,
) -> Result<(CopySource, Digest, Listing)> {
    let selected = Selector::new(view, &shared.cancel).select_literal(source)?;
    let mut hasher = KeyHasher::new("part of a context");
    let mut files = Listing::default();
    for entries in [std::slice::from_ref(&selected.entry), &selected.descendants] {
        let fingerprints = &shared.fingerprints;
        fingerprints.hash_entries(
            &mut hasher,
            &mut files,
            view,
            &selected.path,
            entries,
            &shared.cancel,
        )?;
    }
    Ok((selected, hasher.finish(), files))
}

pub(crate) async fn prepare(
    shared: &Arc<BuildState>,
    mounts: &[Mount],
    files: &[InlineFile],
    context: &StepContext,
    trees: TreeLookup<'_>,
) -> Result<Mounts> {
    let mut ready = Mounts::default();
    for mount in mounts {
        let prepared = ready.add(shared, mount, trees).await;
        prepared.context(|| format!("prepare {}", describe(mount)))?;
    }
    ready.add_caches(shared, mounts, context, trees).await?;
    ready.add_scripts(shared, files)?;
    ready.mounts.sort_by_key(|mount| depth(target(mount)));
    Ok(ready)
}

fn describe(mount: &Mount) -> String {
    match mount {
        Mount::Bind { target, .. } => format!("bind mount at {target}"),
        Mount::Cache { target, .. } => format!("cache mount at {target}"),
        Mount::Tmpfs { target, .. } => format!("tmpfs mount at {target}"),
        Mount::Secret { id, .. } => format!("secret `{id}`"),
        Mount::Ssh { id, .. } => format!("SSH agent `{id}`"),
    }
}

fn target(mount: &StepMount) -> &str {
    match mount {
        StepMount::Bind { target, .. }
        | StepMount::Tmpfs { target, .. }
        | StepMount::Agent { target, .. } => target,
    }
}

fn depth(target: &str) -> usize {
    Path::new(target).components().count()
}

impl Mounts {
    async fn add(
        &mut self,
        shared: &Arc<BuildState>,
        mount: &Mount,
        trees: TreeLookup<'_>,
    ) -> Result<()> {
        match mount {
            Mount::Bind {
                from,
                source,
                target,
                writable,
            } => {
                let source = bind_source(shared, *from, source, *writable, trees).await?;
                self.bind(source, target, !writable);
            }
            // `prepare` acquires them together.
            Mount::Cache { .. } => {}
            Mount::Tmpfs {
                target,
                size_bytes,
                readonly,
            } => self.mounts.push(StepMount::Tmpfs {
                target: target.clone(),
                size_bytes: *size_bytes,
                readonly: *readonly,
            }),
            Mount::Secret { .. } => self.add_secret(shared, mount).await?,
            Mount::Ssh { .. } => self.add_ssh_agent(shared, mount).await?,
        }
        Ok(())
    }

    /// Acquires each cache once, and in the same order as every other step, so that locked ones cannot deadlock.
    async fn add_caches(
        &mut self,
        shared: &Arc<BuildState>,
        mounts: &[Mount],
        context: &StepContext,
        trees: TreeLookup<'_>,
    ) -> Result<()> {
        let mut by_name: BTreeMap<String, Vec<_>> = BTreeMap::new();
        for mount in mounts {
            if let Mount::Cache {
                id,
                from,
                source,
                target,
                readonly,
                sharing,
                mode,
                owner,
            } = mount
            {
                let (mut name, mut start) = (id.clone(), Start::Empty(*owner, *mode));
                if let Some(step) = from {
                    let mut hasher = KeyHasher::new("seed of a cache");
                    hash_source(shared, &mut hasher, *from, source, trees).await?;
                    name = format!("{id} {}", hasher.finish());
                    start = Start::Copy(trees(*step)?, source.clone());
                }
                let uses = by_name.entry(name).or_default();
                uses.push((target, *readonly, *sharing, start));
            }
        }
        for (name, uses) in by_name {
            let (target, _, sharing, start) = uses[0].clone();
            let cache = cache_mounts::acquire(shared, context, &name, sharing, start).await;
            let cache = cache.context(|| format!("prepare cache mount at {target}"))?;
            for (target, readonly, ..) in uses {
                self.bind(cache.path(), target, readonly);
            }
            self.caches.push(cache);
        }
        Ok(())
    }

    fn bind(&mut self, source: PathBuf, target: &str, readonly: bool) {
        self.mounts.push(StepMount::Bind {
            source,
            target: target.to_owned(),
            readonly,
        });
    }

    async fn add_secret(&mut self, shared: &BuildState, mount: &Mount) -> Result<()> {
        let Mount::Secret {
            id,
            target,
            env,
            required,
            mode,
            owner,
        } = mount
        else {
            return Ok(());
        };
        let Some(secret) = shared.request.secret(id).await? else {
            self.env.extend(env.iter().map(|name| format!("{name}=")));
            return match required {
                true => Err(Error::not_found(format!(
                    "required but not provided: add --secret id={id},src=…"
                ))),
                false => Ok(()),
            };
        };
        if let Some(name) = env {
            let value = std::str::from_utf8(&secret).ok();
            let value = value.filter(|value| !value.contains('\0')).ok_or_else(|| {
                Error::invalid("an environment variable must be UTF-8 text without NUL bytes; mount the secret as a file")
            })?;
            self.env.push(format!("{name}={value}"));
        }
        if let Some(target) = target {
            let path =
                secrets_dir(shared)?.join(orc_base::id::hex(&orc_base::id::random_bytes::<8>()));
            write(&path, &secret, *mode, *owner)?;
            self.bind(path, target, true);
        }
        Ok(())
    }

    async fn add_ssh_agent(&mut self, shared: &BuildState, mount: &Mount) -> Result<()> {
        let Mount::Ssh {
            id,
            target,
            required,
            mode,
            owner,
        } = mount
        else {
            return Ok(());
        };
        let Some(socket) = session::ssh_agent(shared, id).await? else {
            return match required {
                true => Err(Error::not_found(format!(
                    "required but not provided: add --ssh {id}"
                ))),
                false => Ok(()),
            };
        };
        self.mounts.push(StepMount::Agent {
            socket,
            target: target.clone(),
            mode: *mode,
            owner: *owner,
        });
        Ok(())
    }

    /// Mounts heredoc scripts.
    fn add_scripts(&mut self, shared: &BuildState, files: &[InlineFile]) -> Result<()> {
        if files.is_empty() {
            return Ok(());
        }
        let directory = shared.work_dir.create_subdir("scripts")?;
        for (index, file) in files.iter().enumerate() {
            let path = directory.join(index.to_string());
            write(&path, &file.bytes, 0o755, (0, 0))?;
            self.bind(path, &file.path, true);
        }
        Ok(())
    }
}

fn write(path: &Path, bytes: &[u8], mode: u32, owner: (u32, u32)) -> Result<()> {
    let mut options = std::fs::OpenOptions::new();
    let file = options.write(true).create_new(true).mode(0o600).open(path);
    let mut file = file.context(|| format!("create {}", path.display()))?;
    file.write_all(bytes)?;
    set_owner_and_mode(&file, owner, mode)
}

/// Returns the build's tmpfs for secrets, mounting it on first use.
fn secrets_dir(shared: &BuildState) -> Result<PathBuf> {
    let key = Digest::of(b"secrets");
    let mut paths = shared.mount_paths.lock();
    if let Some(path) = paths.get(&key) {
        return Ok(path.clone());
    }
    let tmpfs = fsopen("tmpfs", FsOpenFlags::FSOPEN_CLOEXEC).context(|| "open tmpfs")?;
    for (name, value) in [("size", SECRETS_TMPFS_BYTES), ("mode", PRIVATE_MODE)] {
        fsconfig_set_string(&tmpfs, name, value).context(|| format!("set tmpfs option {name}"))?;
    }
    fsconfig_create(&tmpfs).context(|| "create tmpfs")?;
    let attributes = MountAttrFlags::MOUNT_ATTR_NODEV
        | MountAttrFlags::MOUNT_ATTR_NOSUID
        | MountAttrFlags::MOUNT_ATTR_NOEXEC;
    let mount =
        fsmount(&tmpfs, FsMountFlags::FSMOUNT_CLOEXEC, attributes).context(|| "mount tmpfs")?;
    let path = shared.work_dir.mount(&mount, "secrets")?;
    paths.insert(key, path.clone());
    Ok(path)
}

/// Returns a host path with the contents of `source` that is safe to mount into a step.
async fn bind_source(
    shared: &Arc<BuildState>,
    from: Option<usize>,
    source: &str,
    writable: bool,
    trees: TreeLookup<'_>,
) -> Result<PathBuf> {
    let Some(from) = from else {
        return shared.work_dir.create_subdir("empty");
    };
    let (task_shared, tree, source) = (shared.clone(), trees(from)?, source.to_owned());
    blocking(move || match tree {
        Tree::Layers(chain) => bind_source_in_image(&task_shared, &chain, &source, writable),
        Tree::Context(view) => bind_source_in_context(&task_shared, &view, &source, writable),
    })
    .await
}

fn bind_source_in_image(
    shared: &BuildState,
    chain: &LayerChain,
    source: &str,
    writable: bool,
) -> Result<PathBuf> {
    let found = shared.view(chain)?.resolve(Path::new(source))?;
    let lowers = chain.lowers(shared.layers())?;
    if writable {
        return Ok(mount_scratch(shared, &lowers)?.join(found.path));
    }
    let key = chain.identity();
    let mut paths = shared.mount_paths.lock();
    if let Some(path) = paths.get(&key) {
        return Ok(path.join(found.path));
    }
    let mount = mount_overlay(&lowers, None, &shared.empty_dir)?;
    let path = shared.work_dir.mount(&mount, "image")?;
    paths.insert(key, path.clone());
    Ok(path.join(found.path))
}

/// Mounts `lowers` under a writable layer that is discarded with the build.
pub(crate) fn mount_scratch(shared: &BuildState, lowers: &[PathBuf]) -> Result<PathBuf> {
    let directory = shared.work_dir.create_subdir("written")?;
    let (upper, work) = (directory.join("upper"), directory.join("work"));
    fs::create_dir_all(&upper, 0o755)?;
    fs::create_dir_all(&work, 0o700)?;
    let writable = UpperLayer {
        upper: &upper,
        work: &work,
        volatile: true,
    };
    let mount = mount_overlay(lowers, Some(writable), &shared.empty_dir)?;
    shared.work_dir.mount(&mount, "image")
}

fn bind_source_in_context(
    shared: &BuildState,
    view: &View,
    source: &str,
    writable: bool,
) -> Result<PathBuf> {
    let (selected, digest, _) = select_and_hash(shared, view, source)?;
    if !writable && let Some(path) = shared.mount_paths.lock().get(&digest) {
        return Ok(path.clone());
    }
    let directory = shared.work_dir.create_subdir("context")?;
    let path = directory.join("it");
    copy_whole(
        view,
        &selected,
        &directory,
        Path::new("/it"),
        &shared.cancel,
    )?;
    if !writable {
        shared.mount_paths.lock().insert(digest, path.clone());
    }
    Ok(path)
}
