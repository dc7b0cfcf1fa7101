//! Tests of the build cache through the store's API: retention, eviction and garbage collection.

use super::tests::{Fixture, unused};
use super::*;
use crate::store::cache_records::{CacheKind, CachePrune, CacheRecord, CachedBlob};
use orc_notation::mount::Sharing;

fn key(text: &str) -> Digest {
    Digest::of(text.as_bytes())
}

/// Stores a layer and caches it as the result of `step`. Returns the diff ID and blob digest.
fn cache_step(fixture: &Fixture, ingest: &Ingest, step: &str, text: &str) -> (Digest, Digest) {
    let parts = fixture.put(step, &[text]);
    let blob = parts.blobs[0].clone();
    let size = fixture.store.content().size(&blob).unwrap();
    let mut record = CacheRecord::new(key(step), step, SystemClock.now());
    record.layer = Some(parts.diff_ids[0].clone());
    record.blob = Some(CachedBlob {
        digest: blob.clone(),
        size,
        media_type: "layer".into(),
    });
    fixture.store.cache_put(ingest, record).unwrap();
    (parts.diff_ids[0].clone(), blob)
}

fn is_cached(fixture: &Fixture, step: &str) -> bool {
    let ingest = fixture.store.begin_ingest();
    fixture.store.cache_get(&ingest, &key(step)).is_some()
}

#[test]
fn records_survive_restart_and_image_removal() {
    let fixture = Fixture::new();
    let ingest = fixture.store.begin_ingest();
    let (layer, blob) = cache_step(&fixture, &ingest, "RUN a", "text");
    ingest.discard_leftovers();
    drop(ingest);
    assert!(is_cached(&fixture, "RUN a") && !is_cached(&fixture, "RUN b"));
    let fixture = fixture.restart();
    let ingest = fixture.store.begin_ingest();
    let record = fixture.store.cache_get(&ingest, &key("RUN a")).unwrap();
    assert_eq!((record.layer, record.uses), (Some(layer), 2));
    drop(ingest);
    fixture.add_image("app", &["text"]);
    fixture.store.remove("app", false, &unused).unwrap();
    assert!(fixture.store.content().contains(&blob));
    assert!(is_cached(&fixture, "RUN a"));
}

#[test]
fn record_with_missing_files_is_a_miss() {
    let fixture = Fixture::new();
    let ingest = fixture.store.begin_ingest();
    let (layer, blob) = cache_step(&fixture, &ingest, "RUN a", "text");
    fixture.store.layers().move_to_trash(layer.hex()).unwrap();
    assert!(!is_cached(&fixture, "RUN a"));
    cache_step(&fixture, &ingest, "RUN a", "text");
    fixture.store.content().remove(&blob).unwrap();
    assert!(!is_cached(&fixture, "RUN a") && fixture.store.cache_list().unwrap().is_empty());
    let mut record = CacheRecord::new(key("x"), "x", SystemClock.now());
    record.layer = Some(key("no layer"));
    assert!(fixture.store.cache_put(&ingest, record).is_err());
}

#[test]
fn prune_keeps_layers_used_by_images() {
    let fixture = Fixture::new();
    fixture.add_image("app", &["shared"]);
    let ingest = fixture.store.begin_ingest();
    cache_step(&fixture, &ingest, "RUN shared", "shared");
    cache_step(&fixture, &ingest, "RUN own", "own");
    let entries = fixture.store.cache_list().unwrap();
    assert!(entries.iter().all(|entry| entry.in_use));
    let all = CachePrune {
        all: true,
        ..CachePrune::default()
    };
    assert!(fixture.store.cache_prune(&all).unwrap().keys.is_empty());
    ingest.discard_leftovers();
    drop(ingest);
    let size = |step: &str| {
        let entries = fixture.store.cache_list().unwrap();
        let found = entries.iter().find(|entry| entry.record.key == key(step));
        found.unwrap().record.size_bytes
    };
    let bytes = size("RUN own");
    assert!(bytes > 3, "{bytes}");
    let pruned = fixture.store.cache_prune(&CachePrune::default()).unwrap();
    assert_eq!((pruned.keys, pruned.bytes), (vec![key("RUN own")], bytes));
    let pruned = fixture.store.cache_prune(&all).unwrap();
    assert_eq!((pruned.keys, pruned.bytes), (vec![key("RUN shared")], 0));
    assert_eq!(fixture.counts(), (3, 1, 0));
    let again = fixture.restart();
    assert!(again.store.cache_list().unwrap().is_empty());
}

#[test]
fn limit_is_enforced_after_last_build() {
    let fixture = Fixture::new();
    fixture.store.set_cache_limit(1);
    let ingest = fixture.store.begin_ingest();
    cache_step(&fixture, &ingest, "RUN a", "a");
    let other = fixture.store.begin_ingest();
    drop(ingest);
    assert_eq!(fixture.store.cache_list().unwrap().len(), 1);
    drop(other);
    assert!(fixture.store.cache_list().unwrap().is_empty());
    // The unreferenced config and manifest are collected too.
    assert_eq!(fixture.counts(), (0, 0, 0));
    fixture.store.set_cache_limit(0);
    let ingest = fixture.store.begin_ingest();
    cache_step(&fixture, &ingest, "RUN a", "a");
    drop(ingest);
    assert!(is_cached(&fixture, "RUN a"));
}

#[tokio::test]
async fn cache_mounts_have_records() {
    let fixture = Fixture::new();
    let ingest = fixture.store.begin_ingest();
    let take = |id: &'static str| {
        fixture
            .store
            .cache_mount(&ingest, id, Sharing::Shared, "RUN x")
    };
    let mount = take("/root/.cache").await.unwrap();
    std::fs::write(mount.path().join("f"), vec![b'x'; 100_000]).unwrap();
    let path = mount.path();
    drop(mount);
    drop(take("/root/.cache").await.unwrap());
    drop(ingest);
    let entries = fixture.store.cache_list().unwrap();
    assert_eq!(entries.len(), 1);
    assert_eq!(entries[0].record.kind, CacheKind::Mount);
    assert!(entries[0].record.size_bytes >= 100_000);
    let fixture = fixture.restart();
    assert!(path.join("f").exists());
    let pruned = fixture.store.cache_prune(&CachePrune::default()).unwrap();
    assert!(pruned.bytes >= 100_000 && !path.exists());
}

#[tokio::test]
async fn mirrors_of_release_0_3_are_removed_at_start() {
    let fixture = Fixture::new();
    let (store, ingest) = (&fixture.store, fixture.store.begin_ingest());
    let old = store.0.cache_mounts.acquire("old", Sharing::Private).await;
    let old = store.record_directory(&ingest, old.unwrap(), CacheKind::Source, "old");
    let new = store.context_mirror(&ingest, &["new"]).await;
    let mount = store
        .cache_mount(&ingest, "id", Sharing::Shared, "RUN x")
        .await;
    let paths = [old, new, mount].map(|directory| directory.unwrap().path());
    drop(ingest);
    let fixture = fixture.restart();
    assert_eq!(paths.map(|path| path.exists()), [false, true, true]);
    assert_eq!(fixture.store.cache_list().unwrap().len(), 2);
}

#[test]
fn corrupt_cache_file_loads_as_empty() {
    let fixture = Fixture::new();
    fixture.add_image("app", &["x"]);
    let ingest = fixture.store.begin_ingest();
    cache_step(&fixture, &ingest, "RUN a", "a");
    drop(ingest);
    std::fs::write(fixture.dir.path().join("cache.json"), b"{\"version\":1").unwrap();
    let fixture = fixture.restart();
    assert!(fixture.store.cache_list().unwrap().is_empty());
    assert_eq!(fixture.store.list().unwrap().len(), 1);
}
