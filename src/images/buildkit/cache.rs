//! `DiskUsage` and `Prune`: the build cache for `buildx du` and `buildx prune`.

use std::collections::HashSet;
use std::time::Duration;

use orc_base::clock::SystemClock;
use orc_base::error::excerpt;
use orc_base::{Clock, Error, Result};
use orc_host::Host;
use orc_host::storage::{CachePrune, CacheUsage, UsageQuery};

use crate::proto::control::{DiskUsageRequest, PruneRequest, UsageRecord};

const REGULAR: &str = "regular";

pub(crate) async fn usage(host: &dyn Host, request: &DiskUsageRequest) -> Result<Vec<UsageRecord>> {
    let filters = parse_filters(&request.filter)?;
    let age = Duration::from_nanos(request.age_limit.try_into().unwrap_or(0));
    let now = SystemClock.now();
    let mut records = Vec::new();
    for entry in entries(host).await? {
        let mut selected = now.since(entry.last_used) >= age;
        for (key, value) in &filters {
            selected &= matches(&entry, key, value)?;
        }
        records.extend(selected.then(|| usage_record(entry)));
    }
    Ok(records)
}

/// Returns the records that were removed.
pub(crate) async fn prune(host: &dyn Host, request: &PruneRequest) -> Result<Vec<UsageRecord>> {
    if request.min_free_space > 0 {
        return Err(Error::unsupported(
            "`--min-free-space` is not supported: use `--max-used-space`",
        ));
    }
    let mut filters = parse_filters(&request.filter)?;
    if request.keep_duration > 0 {
        let milliseconds = request.keep_duration / 1_000_000;
        filters.push(("until".into(), format!("{milliseconds}ms")));
    }
    let keep = u64::try_from(request.reserved_space.max(request.max_used_space));
    let prune = CachePrune {
        all: request.all,
        keep_bytes: keep.ok().filter(|bytes| *bytes > 0),
        filters,
    };
    let mut before = entries(host).await?;
    let removed: HashSet<_> = host
        .prune_build_cache(&prune)
        .await?
        .removed
        .into_iter()
        .collect();
    before.retain(|entry| removed.contains(&entry.id));
    Ok(before.into_iter().map(usage_record).collect())
}

async fn entries(host: &dyn Host) -> Result<Vec<CacheUsage>> {
    let query = UsageQuery {
        build_cache: true,
        ..UsageQuery::default()
    };
    Ok(host.disk_usage(&query).await?.build_cache)
}

/// Parses containerd's filter syntax as far as buildx uses it: `id~=abc,type==regular,shared`.
fn parse_filters(alternatives: &[String]) -> Result<Vec<(String, String)>> {
    if alternatives.len() > 1 {
        return Err(Error::unsupported("alternative filters are not supported"));
    }
    let conditions = alternatives
        .iter()
        .flat_map(|list| list.split_terminator(','));
    let parse = |condition: &str| {
        let pair = condition.split_once("==").or(condition.split_once("~="));
        let (key, value) = pair.unwrap_or((condition, ""));
        if key.contains('=') {
            let message = format!("unsupported operator in filter `{}`", excerpt(condition));
            return Err(Error::unsupported(message));
        }
        Ok((key.to_owned(), value.trim_matches('"').to_owned()))
    };
    conditions.map(parse).collect()
}

fn matches(entry: &CacheUsage, key: &str, value: &str) -> Result<bool> {
    let set = !matches!(value, "0" | "false");
    Ok(match key {
        "id" => entry.id.contains(value),
        "parent" | "parents" => entry.parents.iter().any(|parent| parent.contains(value)),
        "description" => entry.description.contains(value),
        "type" => entry.kind == value,
        "inuse" => entry.in_use == set,
        "shared" => entry.shared == set,
        "private" => entry.shared != set,
        "mutable" => (entry.kind != REGULAR) == set,
        "immutable" => (entry.kind != REGULAR) != set,
        _ => return Err(Error::invalid(format!("invalid filter `{}`", excerpt(key)))),
    })
}

fn usage_record(entry: CacheUsage) -> UsageRecord {
    UsageRecord {
        id: entry.id,
        mutable: entry.kind != REGULAR,
        in_use: entry.in_use,
        size: entry.bytes.try_into().unwrap_or(i64::MAX),
        created_at: Some(entry.created.into()),
        last_used_at: Some(entry.last_used.into()),
        usage_count: entry.uses.try_into().unwrap_or(i64::MAX),
        description: entry.description,
        record_type: entry.kind,
        shared: entry.shared,
        parents: entry.parents,
    }
}
