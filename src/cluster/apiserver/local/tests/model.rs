//! Randomized test: clients that list and watch during random writes all converge on the same state.

use std::collections::BTreeMap;

use futures_util::StreamExt as _;
use orc_store::Limits;
use serde_json::json;

use super::{Fixture, fixture, options};
use orc_kube::Object;
use orc_kube::kinds::CONFIG_MAP;
use orc_kube::selector::LabelSelector;
use orc_kube::{
    DeleteOptions, ListOptions, Objects as _, Patch, Scope, Target, WatchEvent, WatchOptions,
};

const SEEDS: u64 = 30;
const WRITES: usize = 120;
const NAMES: u64 = 6;

/// A seeded `splitmix64` generator.
struct Random(u64);

impl Random {
    fn below(&mut self, end: u64) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = self.0;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        (z ^ (z >> 31)) % end
    }
}

fn config_map(name: &str, value: u64) -> Object {
    Object::from_value(json!({
        "apiVersion": "v1", "kind": "ConfigMap",
        "metadata": { "name": name, "labels": { "odd": (value % 2 == 1).to_string() } },
        "data": { "v": value.to_string() },
    }))
    .unwrap()
}

/// Performs one random write. It may only fail with 404 or 409, which clients must expect.
async fn random_write(
    fixture: &Fixture,
    random: &mut Random,
    last_written: &mut BTreeMap<String, Object>,
) {
    let name = format!("m{}", random.below(NAMES));
    let (objects, target) = (&fixture.objects, Target::new(&CONFIG_MAP, "a", &name));
    let value = random.below(1000);
    let outcome = match random.below(6) {
        0 | 1 => {
            let scope = Scope::namespaced(&CONFIG_MAP, "a");
            let written = objects
                .create(&scope, config_map(&name, value), &options())
                .await;
            written.map(|written| Some(written.object))
        }
        2 => {
            let patch = Patch::Merge(json!({
                "metadata": { "labels": { "odd": (value % 2 == 1).to_string() } },
                "data": { "v": value.to_string() },
            }));
            objects
                .patch(&target, &patch, &options())
                .await
                .map(|written| Some(written.object))
        }
        3 => objects
            .delete(&target, &DeleteOptions::default())
            .await
            .map(|_| None),
        // An update from an earlier read succeeds only if the object has not changed since.
        _ => match last_written.get(&name) {
            Some(old) => {
                let mut new = config_map(&name, value);
                new.set(&["metadata", "resourceVersion"], old.resource_version());
                let current = objects.get(&target, "").await.ok();
                let written = objects.update(&target, new, &options()).await;
                let was_current = current
                    .is_some_and(|latest| latest.resource_version() == old.resource_version());
                assert_eq!(written.is_ok(), was_current, "{name}");
                written.map(|written| Some(written.object))
            }
            None => Ok(None),
        },
    };
    match outcome {
        Ok(Some(object)) => {
            last_written.insert(name, object);
        }
        Ok(None) => {}
        Err(status) => assert!(matches!(status.code(), 404 | 409), "{status}"),
    }
}

/// One client's cache, filled by a list and kept current by a watch.
struct ClientCache {
    objects: BTreeMap<String, Object>,
    version: u64,
    labels: LabelSelector,
}

impl ClientCache {
    async fn list(fixture: &Fixture, labels: &str) -> Self {
        let labels = LabelSelector::parse(labels).unwrap();
        let mut options = ListOptions {
            labels: labels.clone(),
            limit: 2,
            ..ListOptions::default()
        };
        let (mut objects, scope) = (BTreeMap::new(), Scope::namespaced(&CONFIG_MAP, "a"));
        loop {
            let page = fixture.objects.list(&scope, &options).await.unwrap();
            objects.extend(
                page.items
                    .into_iter()
                    .map(|object| (object.name().to_owned(), object)),
            );
            if page.continue_token.is_empty() {
                let version = page.version.parse().unwrap();
                return Self {
                    objects,
                    version,
                    labels,
                };
            }
            options.continue_token = page.continue_token;
        }
    }

    /// Applies watch events until the cache reaches `target_version`.
    async fn watch_until(&mut self, fixture: &Fixture, target_version: u64) {
        let options = WatchOptions {
            labels: self.labels.clone(),
            version: self.version.to_string(),
            bookmarks: true,
            ..WatchOptions::default()
        };
        let scope = Scope::namespaced(&CONFIG_MAP, "a");
        let mut watch = fixture.objects.watch(&scope, &options).await.unwrap();
        while self.version < target_version {
            let event = watch.next().await.expect("the watch ended early").unwrap();
            let object = event.object().clone();
            let (name, version) = (object.name().to_owned(), object.revision().unwrap().0);
            let existed = self.objects.contains_key(&name);
            match event {
                WatchEvent::Bookmark(_) => assert!(version >= self.version),
                _ => assert!(version > self.version, "{version} after {}", self.version),
            }
            self.version = version;
            match event {
                WatchEvent::Added(_) => assert!(!existed, "{name} added twice"),
                WatchEvent::Modified(_) => assert!(existed, "{name} modified, never added"),
                WatchEvent::Deleted(_) => assert!(existed, "{name} deleted, never added"),
                WatchEvent::Bookmark(_) => continue,
            }
            match event {
                WatchEvent::Deleted(_) => self.objects.remove(&name),
                _ => self.objects.insert(name, object),
            };
        }
    }
}

#[tokio::test]
async fn lists_and_watches_converge() {
    for seed in 0..SEEDS {
        println!("seed {seed}");
        let fixture = fixture(Limits::default()).await;
        let mut random = Random(seed);
        let mut last_written = BTreeMap::new();
        let mut mirrors = vec![
            ClientCache::list(&fixture, "").await,
            ClientCache::list(&fixture, "odd=true").await,
        ];
        for step in 0..WRITES {
            random_write(&fixture, &mut random, &mut last_written).await;
            if step % 30 == 7 {
                let labels = ["", "odd=true", "odd!=true"][step % 3];
                mirrors.push(ClientCache::list(&fixture, labels).await);
            }
            if random.below(10) == 0 {
                let target_version = ClientCache::list(&fixture, "").await.version;
                let index = random.below(mirrors.len() as u64) as usize;
                mirrors[index].watch_until(&fixture, target_version).await;
            }
        }
        let end = ClientCache::list(&fixture, "").await;
        for cache in &mut mirrors {
            cache.watch_until(&fixture, end.version).await;
            let latest = ClientCache::list(&fixture, &cache.labels.to_string()).await;
            assert_eq!(
                cache.objects, latest.objects,
                "seed {seed}, {}",
                cache.labels
            );
        }
    }
}
