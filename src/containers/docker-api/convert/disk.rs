//! Converts disk usage and prune requests to and from Docker's formats.

use orc_base::{Error, Result};
use orc_host::storage::unused::{PruneFilter, PruneKind, PruneRequest};
use orc_host::storage::{CachePrune, CacheUsage, UsageQuery};

use crate::convert::filter::{Filters, format_label};
use crate::convert::time;
use crate::wire::disk as wire;

pub(crate) fn cache_to_wire(usage: &CacheUsage) -> wire::BuildCache {
    wire::BuildCache {
        id: usage.id.clone(),
        parents: usage.parents.clone(),
        r#type: usage.kind.clone(),
        description: usage.description.clone(),
        in_use: usage.in_use,
        shared: usage.shared,
        size: usage.bytes,
        created_at: usage.created.to_string(),
        last_used_at: Some(usage.last_used.to_string()),
        usage_count: usage.uses,
    }
}

/// Parses Docker's `type` parameters. Without any, all types are selected.
pub(crate) fn parse_usage_query<'a>(types: impl Iterator<Item = &'a str>) -> Result<UsageQuery> {
    let mut selection = UsageQuery::default();
    for kind in types {
        match kind {
            "image" => selection.images = true,
            "container" => selection.containers = true,
            "volume" => selection.volumes = true,
            "build-cache" => selection.build_cache = true,
            "other" => selection.other = true,
            _ => {
                return Err(Error::invalid(format!(
                    "unknown object type: `{kind}`: use image, container, volume or build-cache"
                )));
            }
        }
    }
    match selection == UsageQuery::default() {
        true => Ok(UsageQuery::everything()),
        false => Ok(selection),
    }
}

/// The inverse of [`parse_usage_query`].
pub(crate) fn usage_types(selection: &UsageQuery) -> Vec<&'static str> {
    let types = [
        ("image", selection.images),
        ("container", selection.containers),
        ("volume", selection.volumes),
        ("build-cache", selection.build_cache),
        ("other", selection.other),
    ];
    types
        .into_iter()
        .filter_map(|(name, wanted)| wanted.then_some(name))
        .collect()
}

/// Takes the filters that all prune endpoints share.
pub(crate) fn prune_filter(filters: &mut Filters, now: orc_base::Time) -> Result<PruneFilter> {
    Ok(PruneFilter {
        until: filters.take_until(now)?,
        labels: filters.take_labels("label"),
        excluded_labels: filters.take_labels("label!"),
    })
}

/// The API path and filters of a prune request.
pub(crate) fn prune_request(prune: &PruneRequest) -> (&'static str, Filters) {
    let mut filters = Filters::default();
    filters.add("until", prune.filter.until.map(time::unix_timestamp));
    filters.add("label", prune.filter.labels.iter().map(format_label));
    filters.add(
        "label!",
        prune.filter.excluded_labels.iter().map(format_label),
    );
    let path = match prune.kind {
        PruneKind::Containers => "/containers/prune",
        PruneKind::Networks => "/networks/prune",
        PruneKind::Volumes { named } => {
            filters.add("all", named.then(|| "true".to_owned()));
            "/volumes/prune"
        }
        PruneKind::Images { named } => {
            filters.add("dangling", [(!named).to_string()]);
            "/images/prune"
        }
    };
    (path, filters)
}

/// The filter keys of the build cache.
const CACHE_KEYS: [&str; 12] = [
    "id",
    "parent",
    "parents",
    "description",
    "type",
    "until",
    "unused-for",
    "inuse",
    "shared",
    "private",
    "mutable",
    "immutable",
];

/// The filters of `POST /build/prune`.
pub(crate) fn cache_filters(mut filters: Filters) -> Result<Vec<(String, String)>> {
    let mut pairs = Vec::new();
    for key in CACHE_KEYS {
        let values = filters.take(key).into_iter();
        pairs.extend(values.map(|value| (key.to_owned(), value)));
    }
    filters.finish()?;
    Ok(pairs)
}

/// The inverse of [`cache_filters`].
pub(crate) fn cache_prune_filters(prune: &CachePrune) -> Filters {
    let mut filters = Filters::default();
    for (key, value) in &prune.filters {
        filters.add(key, [value.clone()]);
    }
    filters
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn types_round_trip() {
        let selection = parse_usage_query(["image", "build-cache"].into_iter()).unwrap();
        assert_eq!(usage_types(&selection), ["image", "build-cache"]);
        assert_eq!(
            parse_usage_query(std::iter::empty()).unwrap(),
            UsageQuery::everything()
        );
        assert!(parse_usage_query(["nodes"].into_iter()).is_err());
    }

    #[test]
    fn prune_filters_round_trip() {
        let prune = PruneRequest {
            kind: PruneKind::Images { named: true },
            filter: PruneFilter {
                until: Some(orc_base::Time::from_secs(1_700_000_000)),
                labels: vec![("a".into(), None)],
                excluded_labels: vec![("b".into(), Some("c".into()))],
            },
        };
        let (path, mut filters) = prune_request(&prune);
        assert_eq!(path, "/images/prune");
        assert_eq!(filters.take_flag("dangling").unwrap(), Some(false));
        let filter = prune_filter(&mut filters, orc_base::Time::EPOCH).unwrap();
        assert_eq!(filter, prune.filter);
        filters.finish().unwrap();
        let cache = CachePrune {
            filters: vec![("type".into(), "regular".into())],
            ..CachePrune::default()
        };
        let pairs = cache_filters(cache_prune_filters(&cache)).unwrap();
        assert_eq!(pairs, cache.filters);
        let mut unknown = Filters::default();
        unknown.add("color", ["red".to_owned()]);
        assert!(cache_filters(unknown).is_err());
    }
}
