//! Acquires the directory of a `RUN --mount=type=cache`, and gives a new one its first contents.

use std::path::Path;
use std::sync::Arc;

use orc_archive::linux::attributes::set_owner_and_mode;
use orc_archive::pipe::blocking;
use orc_base::{Error, Result};
use orc_image::store::cache_mount::CacheMount;
use orc_notation::digest::Digest;
use orc_notation::mount::Sharing;

use crate::cache::step_cache::StepContext;
use crate::copy::copy_whole;
use crate::copy::owner::Ids;
use crate::copy::select::Selector;
use crate::executor::shared::BuildState;
use crate::executor::step_copy::Tree;

/// What a new cache starts as.
#[derive(Debug, Clone)]
pub(crate) enum Start {
    /// With this owner and mode.
    Empty(Ids, u32),
    /// A directory of a tree, with its owner and mode.
    Copy(Tree, String),
}

/// Waits while the cache is locked. As in BuildKit, a build without the step cache also starts its cache mounts afresh.
pub(crate) async fn acquire(
    shared: &Arc<BuildState>,
    context: &StepContext,
    name: &str,
    sharing: Sharing,
    start: Start,
) -> Result<CacheMount> {
    // No other step gets the directory before it is initialized.
    let key = Digest::of(format!("cache mount {name}").as_bytes());
    let _key_lock = shared.key_locks.lock(&key).await;
    let is_first_use = shared.used_caches.lock().insert(key);
    if is_first_use && !context.use_cache {
        let (shared, name) = (shared.clone(), name.to_owned());
        blocking(move || shared.store().discard_cache_mount(&name)).await?;
    }
    let store = shared.store();
    let cache = store.cache_mount(&shared.ingest, name, sharing, &context.text);
    let cache = cache.await?;
    if !cache.is_fresh() {
        return Ok(cache);
    }
    let shared = shared.clone();
    blocking(move || initialize(&shared, &cache.path(), &start).map(|()| cache)).await
}

fn initialize(shared: &BuildState, path: &Path, start: &Start) -> Result<()> {
    match start {
        Start::Empty(owner, mode) => set_owner_and_mode(std::fs::File::open(path)?, *owner, *mode),
        Start::Copy(tree, source) => {
            let view = tree.view(shared)?;
            let selected = Selector::new(&view, &shared.cancel).select_literal(source)?;
            if !selected.entry.is_directory() {
                return Err(Error::invalid(format!("{source} is not a directory")));
            }
            copy_whole(&view, &selected, path, Path::new("/"), &shared.cancel)
        }
    }
}
