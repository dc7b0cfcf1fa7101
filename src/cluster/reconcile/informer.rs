//! Informers: one list and watch per kind.
//!
//! When a watch's resource version has expired, the kind is listed again, and objects that are missing from
//! the list are reported as deleted. Stale updates (older than the cached version, or for an object deleted
//! since) can be detected and ignored.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::{FutureExt as _, StreamExt as _};
use orc_base::{Context as _, Error, Kind as Failure, Result};
use orc_kube::kinds;
use orc_kube::{
    FieldSelector, ListOptions, Object, ObjectKind, Objects, Scope, Watch, WatchEvent, WatchOptions,
};
use serde_json::Value;

use crate::cache::Cache;
use crate::object::ResourceExt;
use crate::reference::{Kind, Ref};

const PAGE_SIZE: usize = 500;
/// The maximum number of events taken from one watch before the next is polled.
const MAX_EVENTS_PER_POLL: usize = 256;

/// A change to apply to the cache.
#[derive(Debug)]
pub enum CacheUpdate {
    /// The object was added or modified.
    Upsert(Kind, Value),
    Deleted {
        target: Ref,
        /// Empty if the UID is unknown.
        uid: String,
    },
}

/// The informers of all watched kinds.
pub struct Informers {
    informers: Vec<Informer>,
    /// Objects that this process deleted, with their last version, until their watch reports the deletion.
    tombstones: BTreeMap<Ref, u64>,
}

/// What to watch.
#[derive(Debug, Clone)]
pub struct WatchSpec {
    pub object_kind: &'static ObjectKind,
    /// An optional field selector.
    pub fields: FieldSelector,
}

impl WatchSpec {
    pub fn all(object_kind: &'static ObjectKind) -> Self {
        let fields = FieldSelector::default();
        Self {
            object_kind,
            fields,
        }
    }
}

struct Informer {
    spec: WatchSpec,
    watch: Option<Watch>,
    version: String,
    /// The existing objects, for detecting deletions after a relist.
    known: BTreeSet<Ref>,
}

/// The kinds that the driver watches, and whether each is namespaced. Events are excluded: no decision
/// depends on them, and there are many.
pub fn kinds() -> impl Iterator<Item = (Kind, bool)> {
    object_kinds().map(|object_kind| (kind_of(object_kind), object_kind.namespaced))
}

/// Watches for all those kinds.
pub fn watch_all() -> Vec<WatchSpec> {
    object_kinds().map(WatchSpec::all).collect()
}

fn object_kinds() -> impl Iterator<Item = &'static ObjectKind> {
    kinds::stored().filter(|object_kind| object_kind.kind != "Event")
}

/// Looks up the API metadata of a kind.
pub(crate) fn object_kind_of(kind: Kind) -> Result<&'static ObjectKind> {
    kind.custom
        .or_else(|| kinds::by_kind(&kind.api_version(), kind.name))
        .ok_or_else(|| Error::internal(format!("unknown resource kind {}", kind.name)))
}

pub fn kind_of(object_kind: &'static ObjectKind) -> Kind {
    Kind {
        group: object_kind.group,
        version: object_kind.version,
        name: object_kind.kind,
        custom: object_kind.custom.then_some(object_kind),
    }
}

/// An object as JSON, without `managedFields`, which no controller reads.
pub fn into_cached_value(object: Object) -> Value {
    let mut value = object.into_value();
    if let Some(meta) = value["metadata"].as_object_mut() {
        meta.remove("managedFields");
    }
    value
}

/// The object's `resourceVersion`, or 0 if it has none.
pub fn version_of(object: &Value) -> u64 {
    let version = object["metadata"]["resourceVersion"].as_str();
    version
        .and_then(|version| version.parse().ok())
        .unwrap_or(0)
}

/// Lists these kinds once into a new cache.
pub async fn read(objects: &dyn Objects, object_kinds: &[&'static ObjectKind]) -> Result<Cache> {
    let mut cache = Cache::new(kinds());
    for object_kind in object_kinds {
        let mut informer = Informer::new(WatchSpec::all(object_kind));
        let mut insert = |kind, object| cache.set(kind, &object).map(drop);
        informer.list(objects, &mut insert).await?;
    }
    Ok(cache)
}

impl Informers {
    /// Lists each kind, passes every object to `on_object`, and starts watching from that version.
    pub async fn open(
        objects: &dyn Objects,
        specs: Vec<WatchSpec>,
        mut on_object: impl FnMut(Kind, Value) + Send,
    ) -> Result<Self> {
        let mut informers = Self {
            informers: Vec::new(),
            tombstones: BTreeMap::new(),
        };
        for specs in specs {
            informers.add(objects, specs, &mut on_object).await?;
        }
        Ok(informers)
    }

    /// Lists and starts watching one more kind.
    pub async fn add(
        &mut self,
        objects: &dyn Objects,
        spec: WatchSpec,
        mut on_object: impl FnMut(Kind, Value) + Send,
    ) -> Result<()> {
        let mut informer = Informer::new(spec);
        let mut on_object = |kind, object| {
            on_object(kind, object);
            Ok(())
        };
        informer.list(objects, &mut on_object).await?;
        informer.watch = Some(informer.start_watch(objects).await?);
        self.informers.push(informer);
        Ok(())
    }

    /// Stops watching a kind, and reports its objects as deleted.
    pub fn remove(&mut self, object_kind: &ObjectKind) -> Vec<CacheUpdate> {
        let removed = self
            .informers
            .extract_if(.., |informer| informer.spec.object_kind == object_kind);
        removed
            .flat_map(|informer| informer.known)
            .map(|target| CacheUpdate::Deleted {
                target,
                uid: String::new(),
            })
            .collect()
    }

    pub fn object_kinds(&self) -> impl Iterator<Item = &'static ObjectKind> {
        self.informers
            .iter()
            .map(|informer| informer.spec.object_kind)
    }

    /// The revision up to which a kind's changes have been returned.
    pub fn revision(&self, object_kind: &ObjectKind) -> Option<u64> {
        let mut informers = self.informers.iter();
        let informer = informers.find(|informer| informer.spec.object_kind == object_kind)?;
        informer.version.parse().ok()
    }

    /// The updates that are available without blocking.
    pub async fn poll_ready(&mut self, objects: &dyn Objects) -> Result<Vec<CacheUpdate>> {
        let mut all = Vec::new();
        for informer in &mut self.informers {
            for _ in 0..MAX_EVENTS_PER_POLL {
                let Some(watch) = &mut informer.watch else {
                    break;
                };
                // Bypasses tokio's cooperative budget, which would otherwise hide events that are ready.
                match tokio::task::unconstrained(watch.next()).now_or_never() {
                    None => break,
                    Some(event) => all.extend(informer.read(objects, event).await?),
                }
            }
        }
        Ok(all)
    }

    /// Waits for the next event of any watch. Cancel-safe.
    pub async fn wait(&mut self) -> (usize, Option<orc_kube::Result<WatchEvent>>) {
        let futures = self
            .informers
            .iter_mut()
            .enumerate()
            .filter_map(|(index, informer)| {
                let watch = informer.watch.as_mut()?;
                Some(async move { (index, watch.next().await) }.boxed())
            });
        let (first, _, _) = futures_util::future::select_all(futures).await;
        first
    }

    /// Converts an event from [`Informers::wait`] into cache updates.
    pub async fn read(
        &mut self,
        objects: &dyn Objects,
        (index, event): (usize, Option<orc_kube::Result<WatchEvent>>),
    ) -> Result<Vec<CacheUpdate>> {
        self.informers[index].read(objects, event).await
    }

    /// Whether an object is newer than its cached version and than any tombstone.
    pub fn is_newer(&self, cache: &Cache, kind: Kind, object: &Value) -> bool {
        let text = |field: &str| {
            object["metadata"][field]
                .as_str()
                .unwrap_or_default()
                .to_owned()
        };
        let target = Ref {
            kind,
            namespace: text("namespace"),
            name: text("name"),
        };
        let version = version_of(object);
        let is_deleted = self
            .tombstones
            .get(&target)
            .is_some_and(|tombstones| version <= *tombstones);
        let cached = cache.metadata(&target);
        let cached =
            cached.and_then(|cached| cached.meta().resource_version.as_deref()?.parse().ok());
        !is_deleted && cached.is_none_or(|cached: u64| version > cached)
    }

    /// Records a local deletion, so that earlier events that the watch still delivers are ignored.
    pub fn add_tombstone(&mut self, target: &Ref, version: u64) {
        self.tombstones.insert(target.clone(), version);
    }

    /// Called once the watch has reported the deletion.
    pub fn remove_tombstone(&mut self, target: &Ref) {
        self.tombstones.remove(target);
    }
}

impl Informer {
    fn new(spec: WatchSpec) -> Self {
        Self {
            spec,
            watch: None,
            version: String::new(),
            known: BTreeSet::new(),
        }
    }

    /// Lists all objects page by page. Fails if the API or `on_object` does.
    async fn list(
        &mut self,
        objects: &dyn Objects,
        on_object: &mut (dyn FnMut(Kind, Value) -> Result<()> + Send),
    ) -> Result<()> {
        let object_kind = self.spec.object_kind;
        let scope = Scope::all(object_kind);
        let mut options = ListOptions {
            fields: self.spec.fields.clone(),
            limit: PAGE_SIZE,
            unconverted: true,
            ..ListOptions::default()
        };
        self.known.clear();
        loop {
            let page = objects.list(&scope, &options).await.map_err(Error::from);
            let page = page.context(|| format!("list {}", object_kind.plural))?;
            self.version = page.version;
            let kind = kind_of(object_kind);
            for object in page.items {
                let object = into_cached_value(object);
                self.known.insert(object_ref(kind, &object));
                on_object(kind, object)?;
            }
            if page.continue_token.is_empty() {
                return Ok(());
            }
            options.continue_token = page.continue_token;
        }
    }

    /// Takes `&mut self` because the stored watch is not `Sync`.
    async fn start_watch(&mut self, objects: &dyn Objects) -> Result<Watch> {
        let object_kind = self.spec.object_kind;
        let options = WatchOptions {
            fields: self.spec.fields.clone(),
            version: self.version.clone(),
            bookmarks: true,
            unconverted: true,
            ..WatchOptions::default()
        };
        let watch = objects.watch(&Scope::all(object_kind), &options).await;
        watch
            .map_err(Error::from)
            .context(|| format!("watch {}", object_kind.plural))
    }

    /// Converts a watch event into cache updates. Reopens a closed watch, and relists after an expired one.
    async fn read(
        &mut self,
        objects: &dyn Objects,
        event: Option<orc_kube::Result<WatchEvent>>,
    ) -> Result<Vec<CacheUpdate>> {
        let kind = kind_of(self.spec.object_kind);
        let event = match event {
            Some(Ok(event)) => event,
            Some(Err(status)) => return self.recover(objects, Error::from(status)).await,
            None => {
                self.watch = Some(self.start_watch(objects).await?);
                return Ok(Vec::new());
            }
        };
        let (object, exists) = match event {
            WatchEvent::Bookmark(object) => {
                object.resource_version().clone_into(&mut self.version);
                return Ok(Vec::new());
            }
            WatchEvent::Added(object) | WatchEvent::Modified(object) => (object, true),
            WatchEvent::Deleted(object) => (object, false),
        };
        // Convert first: reading a field would decode the shared copy, which would then be cloned.
        let object = into_cached_value(object);
        let metadata = |field: &str| {
            object["metadata"][field]
                .as_str()
                .unwrap_or_default()
                .to_owned()
        };
        self.version = metadata("resourceVersion");
        let target = object_ref(kind, &object);
        if exists {
            self.known.insert(target);
            return Ok(vec![CacheUpdate::Upsert(kind, object)]);
        }
        self.known.remove(&target);
        Ok(vec![CacheUpdate::Deleted {
            target,
            uid: metadata("uid"),
        }])
    }

    /// Relists if the watch's resource version has expired. Other errors are returned.
    async fn recover(&mut self, objects: &dyn Objects, error: Error) -> Result<Vec<CacheUpdate>> {
        if error.kind() != Failure::Expired {
            return Err(error.within(format!("watch {}", self.spec.object_kind.plural)));
        }
        let before = std::mem::take(&mut self.known);
        let mut upserts = Vec::new();
        let mut on_object = |kind, object| {
            upserts.push(CacheUpdate::Upsert(kind, object));
            Ok(())
        };
        self.list(objects, &mut on_object).await?;
        self.watch = Some(self.start_watch(objects).await?);
        let gone: Vec<Ref> = before.difference(&self.known).cloned().collect();
        let gone = gone.into_iter().map(|target| CacheUpdate::Deleted {
            target,
            uid: String::new(),
        });
        Ok(gone.chain(upserts).collect())
    }
}

pub fn object_ref(kind: Kind, object: &Value) -> Ref {
    let text = |field: &str| {
        object["metadata"][field]
            .as_str()
            .unwrap_or_default()
            .to_owned()
    };
    Ref {
        kind,
        namespace: text("namespace"),
        name: text("name"),
    }
}
