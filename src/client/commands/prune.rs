//! Removes unused objects and lists them as Docker does. Each function returns the bytes reclaimed.

use orc_base::{Error, Kind, Result, Time};
use orc_host::Host;
use orc_host::image::Removal;
use orc_host::storage::CachePrune;
use orc_host::storage::unused::{PruneFilter, PruneKind, PruneReport, PruneRequest};
use orc_terminal::out;

/// Prunes one kind of object.
pub async fn objects(host: &dyn Host, prune: &PruneRequest) -> Result<u64> {
    let kind = match prune.kind {
        PruneKind::Containers => "Containers",
        PruneKind::Networks => "Networks",
        PruneKind::Volumes { .. } => "Volumes",
        PruneKind::Images { .. } => "Images",
    };
    Ok(report(kind, host.prune(prune).await?))
}

pub async fn build_cache(host: &dyn Host, prune: &CachePrune) -> Result<u64> {
    Ok(report(
        "build cache objects",
        host.prune_build_cache(prune).await?,
    ))
}

/// Prunes containers, networks, images and the build cache. `all` includes tagged images.
pub async fn system(
    host: &dyn Host,
    filter: &PruneFilter,
    all: bool,
    volumes: bool,
    now: Time,
) -> Result<u64> {
    let mut kinds = vec![PruneKind::Containers, PruneKind::Networks];
    kinds.extend(volumes.then_some(PruneKind::Volumes { named: false }));
    kinds.push(PruneKind::Images { named: all });
    let (mut bytes, mut errors) = (0, Vec::new());
    for kind in kinds {
        let filter = filter.clone();
        match objects(host, &PruneRequest { kind, filter }).await {
            // A manager that has halted on a full disk must still free the space that it safely can.
            Err(error) if error.kind() == Kind::Unavailable => errors.push(error),
            pruned => bytes += pruned?,
        }
    }
    // Build cache records have no labels, so a label filter matches none.
    if filter.labels.is_empty() && filter.excluded_labels.is_empty() {
        let age = filter.until.map(|until| now.since(until).as_secs());
        let filters = Vec::from_iter(age.map(|age| ("until".into(), format!("{age}s"))));
        let prune = CachePrune {
            all,
            keep_bytes: None,
            filters,
        };
        bytes += build_cache(host, &prune).await?;
    }
    Error::all(errors).map(|()| bytes)
}

fn report(kind: &str, pruned: PruneReport) -> u64 {
    let mut lines = pruned.removed;
    lines.extend(pruned.images.iter().map(|removal| match removal {
        Removal::Untagged(name) => format!("untagged: {name}"),
        Removal::Deleted(id) => format!("deleted: {id}"),
    }));
    if !lines.is_empty() {
        out::line(&format!("Deleted {kind}:\n{}\n", lines.join("\n")));
    }
    pruned.bytes
}
