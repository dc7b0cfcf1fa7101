//! Stress test: the store stays consistent under concurrent pulls, tags, removals, saves, loads and cache
//! updates.

use std::sync::atomic::{AtomicU32, Ordering};

use orc_host::storage::CheckOptions;

use super::fixture::Fixture;
use super::scripted::Server;
use super::*;
use crate::archive::load::load;
use crate::archive::save::PreparedSave;
use crate::store::cache_records::{CachePrune, CacheRecord};
use crate::store::check::check;
use orc_hostile::builder::tar_builder;

/// A seeded generator. A seed fixes each worker's operations, but not how they interleave.
struct Rng(u64);

impl Rng {
    fn below(&mut self, bound: u64) -> u64 {
        self.0 = self
            .0
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1);
        (self.0 >> 33) % bound
    }
}

/// Images that share layers: image n has layers n and n + 1.
fn fixtures() -> Vec<Fixture> {
    let archive = |layer: usize| {
        let text = vec![b'a' + layer as u8; 40_000];
        let tape = tar_builder().file("shared", &text);
        tape.file(&format!("dir/file-{layer}"), &text).finish()
    };
    (0..4)
        .map(|n| Fixture::from_archives(&[archive(n), archive(n + 1)], |_| {}))
        .collect()
}

/// Whether the error is the expected result of losing a race with another worker.
fn is_lost_race(error: &Error) -> bool {
    use orc_base::Kind;
    matches!(error.kind(), Kind::NotFound | Kind::Conflict)
}

async fn run_worker(
    host: Arc<TestHost>,
    servers: Arc<Vec<Server>>,
    seed: u64,
    successes: Arc<AtomicU32>,
) {
    let mut rng = Rng(seed);
    for _ in 0..60 {
        let server = &servers[rng.below(servers.len() as u64) as usize];
        let image = image_name(server, ":latest");
        let store = host.store.clone();
        let result = match rng.below(8) {
            0..=2 => host.pull(server).await.map(drop),
            3 => {
                let tag = Reference::parse(&format!("moving:{}", rng.below(3))).unwrap();
                store.tag(&image, &tag)
            }
            4 => store.remove(&image, true, &|_| None).map(drop),
            5 => {
                let tag = format!("moving:{}", rng.below(3));
                store.remove(&tag, false, &|_| None).map(drop)
            }
            6 => save_and_load(&store, &image).await,
            _ => update_build_cache(&store, &image, rng.below(2) == 0),
        };
        match result {
            Ok(()) => _ = successes.fetch_add(1, Ordering::Relaxed),
            Err(error) if is_lost_race(&error) => {}
            Err(error) => panic!("seed {seed}: {error}"),
        }
    }
}

/// Saves an image and loads it again while other workers may remove it.
async fn save_and_load(store: &Store, image: &str) -> Result<()> {
    let (store, image) = (store.clone(), image.to_owned());
    let work = move || {
        let mut archive = Vec::new();
        PreparedSave::prepare(store.begin_ingest(), &[image])?.write_to(&mut archive)?;
        let ingest = store.begin_ingest();
        let (reports, _unread) = tokio::sync::mpsc::unbounded_channel();
        let loaded = load(&ingest, &archive[..], &reports);
        ingest.discard_leftovers();
        loaded.map(drop)
    };
    tokio::task::spawn_blocking(work).await.unwrap()
}

/// Adds one of the image's layers to the build cache or, with `prune`, empties the cache.
fn update_build_cache(store: &Store, image: &str, prune: bool) -> Result<()> {
    if prune {
        let all = CachePrune {
            all: true,
            ..CachePrune::default()
        };
        return store.cache_prune(&all).map(drop);
    }
    let ingest = store.begin_ingest();
    let found = store.find(image)?;
    let key = Digest::of(found.id.as_str().as_bytes());
    let mut record = CacheRecord::new(key, "RUN something", orc_base::Time::EPOCH);
    record.layer = found.layers.first().cloned();
    let put = store.cache_put(&ingest, record);
    ingest.mark_finished();
    put
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn store_is_consistent_after_concurrent_operations() {
    for seed in [1, 20_261_121] {
        let mut servers = Vec::new();
        for fixture in fixtures() {
            servers.push(faulty_registry(&fixture, |_, _, reply| reply).await);
        }
        let (host, servers) = (Arc::new(TestHost::new()), Arc::new(servers));
        let successes = Arc::new(AtomicU32::new(0));
        let workers: Vec<_> = (0..6)
            .map(|n| {
                let work = run_worker(
                    host.clone(),
                    servers.clone(),
                    seed * 100 + n,
                    successes.clone(),
                );
                tokio::spawn(work)
            })
            .collect();
        for worker in workers {
            worker.await.unwrap();
        }
        let count = successes.load(Ordering::Relaxed);
        assert!(
            count > 100,
            "seed {seed}: only {count} operations succeeded"
        );
        let report = check(&host.http, &host.store, CheckOptions::default(), Vec::new());
        let report = report.await.unwrap();
        assert_eq!(report.findings, [], "seed {seed}");
        for image in host.store.list().unwrap() {
            assert!(
                image
                    .layers
                    .iter()
                    .all(|id| host.store.layers().contains(id))
            );
            save_and_load(&host.store, image.id.as_str()).await.unwrap();
        }
        // Removing every image and cache record leaves no files behind.
        for image in host.store.list().unwrap() {
            host.store
                .remove(image.id.as_str(), true, &|_| None)
                .unwrap();
        }
        update_build_cache(&host.store, "", true).unwrap();
        let leftovers = host.files();
        let leftovers: Vec<_> = leftovers
            .iter()
            .filter(|file| !file.ends_with("/cache.json"))
            .collect();
        assert!(leftovers.is_empty(), "seed {seed}: {leftovers:?}");
    }
}
