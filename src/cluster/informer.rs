//! Following the objects: one list and one watch for each kind.
//!
//! A watch whose place is no longer kept is begun anew from a list; what is not on the list any more is
//! told as gone. What comes late (older than what was seen, or of an object that was deleted since) is
//! no news.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::{FutureExt as _, StreamExt as _};
use orc_base::{Context as _, Error, Kind as Failure, Result};
use orc_kube::kinds;
use orc_kube::{
    FieldSelector, ListOptions, Object, ObjectKind, Objects, Scope, Watch, WatchEvent, WatchOptions,
};
use serde_json::Value;

use crate::cache::Cache;
use crate::object::Facts;
use crate::reference::{Kind, Ref};

/// Objects on one page of a list.
const PAGE: usize = 500;
/// Events taken from one watch before another has its turn.
const TURN: usize = 256;

/// What happened to an object.
#[derive(Debug)]
pub(crate) enum CacheUpdate {
    /// It is like this.
    Is(Kind, Value),
    /// It is gone.
    Gone {
        /// Which.
        target: Ref,
        /// The uid it had; empty when that is not known.
        uid: String,
    },
}

/// All watches.
pub(crate) struct Informers {
    informers: Vec<Informer>,
    /// Objects that were deleted here, with the version they had: their watch has not said so yet.
    buried: BTreeMap<Ref, u64>,
}

/// Which objects are followed.
#[derive(Debug, Clone)]
pub(crate) struct Followed {
    /// Their kind.
    pub(crate) row: &'static ObjectKind,
    /// Only those with these fields.
    pub(crate) fields: FieldSelector,
}

impl Followed {
    /// All objects of a kind.
    pub(crate) fn all(row: &'static ObjectKind) -> Self {
        let fields = FieldSelector::default();
        Self { row, fields }
    }
}

struct Informer {
    followed: Followed,
    watch: Option<Watch>,
    version: String,
    /// What is there, for telling what has gone after a list.
    known: BTreeSet<Ref>,
}

/// The kinds by which a cluster is driven, and whether their objects live in namespaces. Events are not
/// among them: nobody decides by them, and there are many.
pub(crate) fn kinds() -> impl Iterator<Item = (Kind, bool)> {
    rows().map(|row| (kind_of(row), row.namespaced))
}

/// All objects of these kinds.
pub(crate) fn everything() -> Vec<Followed> {
    rows().map(Followed::all).collect()
}

fn rows() -> impl Iterator<Item = &'static ObjectKind> {
    kinds::stored().filter(|row| row.kind != "Event")
}

/// The row of a kind.
pub(crate) fn row_of(kind: Kind) -> Result<&'static ObjectKind> {
    kind.custom
        .or_else(|| kinds::by_kind(&kind.api_version(), kind.name))
        .ok_or_else(|| Error::internal(format!("unknown resource kind {}", kind.name)))
}

/// The kind of a row.
pub(crate) fn kind_of(row: &'static ObjectKind) -> Kind {
    Kind {
        group: row.group,
        version: row.version,
        name: row.kind,
        custom: row.custom.then_some(row),
    }
}

/// An object without what no rule reads.
pub(crate) fn plain(object: Object) -> Value {
    let mut value = object.into_value();
    if let Some(meta) = value["metadata"].as_object_mut() {
        meta.remove("managedFields");
    }
    value
}

/// The version of an object, as a number.
pub(crate) fn version_of(object: &Value) -> u64 {
    let version = object["metadata"]["resourceVersion"].as_str();
    version
        .and_then(|version| version.parse().ok())
        .unwrap_or(0)
}

/// The objects of these kinds as they are now.
pub(crate) async fn read(objects: &dyn Objects, rows: &[&'static ObjectKind]) -> Result<Cache> {
    let mut cache = Cache::new(kinds());
    for row in rows {
        let mut feed = Informer::new(Followed::all(row));
        let mut learn = |kind, object| cache.set(kind, &object).map(drop);
        feed.list(objects, &mut learn).await?;
    }
    Ok(cache)
}

impl Informers {
    /// Lists what is to be followed, tells it one by one, and begins to watch from there.
    pub(crate) async fn open(
        objects: &dyn Objects,
        followed: Vec<Followed>,
        mut found: impl FnMut(Kind, Value) + Send,
    ) -> Result<Self> {
        let mut informers = Self {
            informers: Vec::new(),
            buried: BTreeMap::new(),
        };
        for followed in followed {
            informers.add(objects, followed, &mut found).await?;
        }
        Ok(informers)
    }

    /// Begins to follow one more kind.
    pub(crate) async fn add(
        &mut self,
        objects: &dyn Objects,
        followed: Followed,
        mut found: impl FnMut(Kind, Value) + Send,
    ) -> Result<()> {
        let mut feed = Informer::new(followed);
        let mut found = |kind, object| {
            found(kind, object);
            Ok(())
        };
        feed.list(objects, &mut found).await?;
        feed.watch = Some(feed.follow(objects).await?);
        self.informers.push(feed);
        Ok(())
    }

    /// Stops following a kind, and reports its objects as gone.
    pub(crate) fn remove(&mut self, row: &ObjectKind) -> Vec<CacheUpdate> {
        let removed = self
            .informers
            .extract_if(.., |feed| feed.followed.row == row);
        removed
            .flat_map(|feed| feed.known)
            .map(|target| CacheUpdate::Gone {
                target,
                uid: String::new(),
            })
            .collect()
    }

    /// The kinds that are followed.
    pub(crate) fn rows(&self) -> impl Iterator<Item = &'static ObjectKind> {
        self.informers.iter().map(|feed| feed.followed.row)
    }

    /// What can be told without waiting.
    pub(crate) async fn ready(&mut self, objects: &dyn Objects) -> Result<Vec<CacheUpdate>> {
        let mut all = Vec::new();
        for feed in &mut self.informers {
            for _ in 0..TURN {
                let Some(watch) = &mut feed.watch else { break };
                // Without tokio's budget: what is there is there, however much was taken before.
                match tokio::task::unconstrained(watch.next()).now_or_never() {
                    None => break,
                    Some(event) => all.extend(feed.read(objects, event).await?),
                }
            }
        }
        Ok(all)
    }

    /// Waits until there is something to tell. May be dropped while it waits; nothing is lost.
    pub(crate) async fn wait(&mut self) -> (usize, Option<orc_kube::Result<WatchEvent>>) {
        let waits = self
            .informers
            .iter_mut()
            .enumerate()
            .filter_map(|(index, feed)| {
                let watch = feed.watch.as_mut()?;
                Some(async move { (index, watch.next().await) }.boxed())
            });
        let (first, _, _) = futures_util::future::select_all(waits).await;
        first
    }

    /// What the event that [`Informers::wait`] returned says.
    pub(crate) async fn read(
        &mut self,
        objects: &dyn Objects,
        (index, event): (usize, Option<orc_kube::Result<WatchEvent>>),
    ) -> Result<Vec<CacheUpdate>> {
        self.informers[index].read(objects, event).await
    }

    /// Whether an object is newer than what is seen of it.
    pub(crate) fn is_news(&self, cache: &Cache, kind: Kind, object: &Value) -> bool {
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
        let late = self
            .buried
            .get(&target)
            .is_some_and(|buried| version <= *buried);
        let seen = cache.seen(&target);
        let seen = seen.and_then(|seen| seen.meta().resource_version.as_deref()?.parse().ok());
        !late && seen.is_none_or(|seen: u64| version > seen)
    }

    /// An object was deleted here; what its watch still says of it comes late.
    pub(crate) fn bury(&mut self, target: &Ref, version: u64) {
        self.buried.insert(target.clone(), version);
    }

    /// Its watch has said that it is gone.
    pub(crate) fn forget(&mut self, target: &Ref) {
        self.buried.remove(target);
    }
}

impl Informer {
    fn new(followed: Followed) -> Self {
        Self {
            followed,
            watch: None,
            version: String::new(),
            known: BTreeSet::new(),
        }
    }

    /// Tells what is there, page by page. Errors as reading does, and those of `found`.
    async fn list(
        &mut self,
        objects: &dyn Objects,
        found: &mut (dyn FnMut(Kind, Value) -> Result<()> + Send),
    ) -> Result<()> {
        let row = self.followed.row;
        let scope = Scope::all(row);
        let mut options = ListOptions {
            fields: self.followed.fields.clone(),
            limit: PAGE,
            unconverted: true,
            ..ListOptions::default()
        };
        self.known.clear();
        loop {
            let page = objects.list(&scope, &options).await.map_err(Error::from);
            let page = page.context(|| format!("list {}", row.plural))?;
            self.version = page.version;
            let kind = kind_of(row);
            for object in page.items {
                let object = plain(object);
                self.known.insert(target_of(kind, &object));
                found(kind, object)?;
            }
            if page.continue_token.is_empty() {
                return Ok(());
            }
            options.continue_token = page.continue_token;
        }
    }

    /// Takes itself mutably, as a watch that is held cannot be looked at by several threads.
    async fn follow(&mut self, objects: &dyn Objects) -> Result<Watch> {
        let row = self.followed.row;
        let options = WatchOptions {
            fields: self.followed.fields.clone(),
            version: self.version.clone(),
            bookmarks: true,
            unconverted: true,
            ..WatchOptions::default()
        };
        let watch = objects.watch(&Scope::all(row), &options).await;
        watch
            .map_err(Error::from)
            .context(|| format!("watch {}", row.plural))
    }

    /// What an event of the watch says; after its end, what a new list says.
    async fn read(
        &mut self,
        objects: &dyn Objects,
        event: Option<orc_kube::Result<WatchEvent>>,
    ) -> Result<Vec<CacheUpdate>> {
        let kind = kind_of(self.followed.row);
        let event = match event {
            Some(Ok(event)) => event,
            Some(Err(status)) => return self.recover(objects, Error::from(status)).await,
            None => {
                self.watch = Some(self.follow(objects).await?);
                return Ok(Vec::new());
            }
        };
        // Converted before anything is read from it: that would decode the shared copy, which is then cloned.
        let object = plain(event.object().clone());
        let metadata = |field: &str| {
            object["metadata"][field]
                .as_str()
                .unwrap_or_default()
                .to_owned()
        };
        self.version = metadata("resourceVersion");
        Ok(match event {
            WatchEvent::Bookmark(_) => Vec::new(),
            WatchEvent::Added(_) | WatchEvent::Modified(_) => {
                self.known.insert(target_of(kind, &object));
                vec![CacheUpdate::Is(kind, object)]
            }
            WatchEvent::Deleted(_) => {
                let (uid, target) = (metadata("uid"), target_of(kind, &object));
                self.known.remove(&target);
                vec![CacheUpdate::Gone { target, uid }]
            }
        })
    }

    /// Begins anew from a list when the watch's place is no longer kept.
    async fn recover(&mut self, objects: &dyn Objects, error: Error) -> Result<Vec<CacheUpdate>> {
        if error.kind() != Failure::Expired {
            return Err(error.within(format!("watch {}", self.followed.row.plural)));
        }
        let before = std::mem::take(&mut self.known);
        let mut is = Vec::new();
        let mut found = |kind, object| {
            is.push(CacheUpdate::Is(kind, object));
            Ok(())
        };
        self.list(objects, &mut found).await?;
        self.watch = Some(self.follow(objects).await?);
        let gone: Vec<Ref> = before.difference(&self.known).cloned().collect();
        let gone = gone.into_iter().map(|target| CacheUpdate::Gone {
            target,
            uid: String::new(),
        });
        Ok(gone.chain(is).collect())
    }
}

fn target_of(kind: Kind, object: &Value) -> Ref {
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
