//! Watches: selector filtering, initial events and bookmarks.
//!
//! An object that starts matching the selectors is reported as `ADDED`, and one that stops matching as
//! `DELETED`. This is decided from each store event's previous and new value, so no per-object state is kept.

use std::collections::VecDeque;
use std::time::Duration;

use futures_util::StreamExt as _;
use orc_store::{Entry, Event, Revision, Update};
use serde_json::json;
use tokio::time::Instant;

use crate::local::context::Cluster;
use crate::local::read::{self, Reader};
use crate::local::strategy::Strategy;
use orc_kube::Object;
use orc_kube::kind::ObjectKind;
use orc_kube::{ListOptions, Scope, VersionMatch, Watch, WatchEvent, WatchOptions};
use orc_kube::{Result, Status};

/// The annotation on the bookmark that ends the initial events.
const INITIAL_END: &str = "k8s.io/initial-events-end";

/// Starts a watch.
pub(crate) async fn watch(reader: &Reader, scope: &Scope, options: &WatchOptions) -> Result<Watch> {
    check_options(scope, options)?;
    let version = read::parse_version(&options.version)?;
    let mut ready = VecDeque::new();
    let start = match (version, options.send_initial_events) {
        (Some(version), None | Some(false)) if version > 0 => Revision(version),
        (_, initial) => {
            let listed = initial_list(reader, scope, options, version).await?;
            let start = Revision(listed.version.parse().unwrap_or_default());
            if initial != Some(false) {
                ready.extend(listed.items.into_iter().map(WatchEvent::Added));
            }
            if initial == Some(true) && options.bookmarks {
                ready.push_back(WatchEvent::Bookmark(bookmark(scope.kind, start, true)));
            }
            start
        }
    };
    let prefix = read::prefix(scope, &options.fields);
    let source = reader
        .0
        .store
        .watch_hinted(&prefix, read::index_hint(scope, &options.fields), start)
        .await
        .map_err(too_old)?;
    let bookmark_interval = reader.0.settings.bookmark_interval;
    let watcher = Watcher {
        source,
        ready,
        kind: scope.kind,
        cluster: reader.0.clone(),
        strategy: reader.0.strategy(scope.kind).await.ok(),
        options: options.clone(),
        pending_bookmark: None,
        next_bookmark_at: Instant::now() + bookmark_interval,
        bookmark_interval,
        ended: false,
    };
    Ok(Watch::new(futures_util::stream::unfold(
        watcher,
        Watcher::next,
    )))
}

fn check_options(scope: &Scope, options: &WatchOptions) -> Result<()> {
    options.fields.check(scope.kind).map_err(Status::from)?;
    let forbidden = |message: &str| Err(Status::bad_request(message));
    match (options.send_initial_events, options.version_match) {
        (None, VersionMatch::Unset) | (Some(_), VersionMatch::NotOlderThan) => Ok(()),
        (None, _) => forbidden(
            "resourceVersionMatch: Forbidden: resourceVersionMatch is forbidden for watch unless sendInitialEvents is provided",
        ),
        (Some(_), _) => forbidden(
            "resourceVersionMatch: Forbidden: sendInitialEvents requires setting resourceVersionMatch to NotOlderThan",
        ),
    }
}

async fn initial_list(
    reader: &Reader,
    scope: &Scope,
    options: &WatchOptions,
    version: Option<u64>,
) -> Result<orc_kube::List> {
    let list = ListOptions {
        labels: options.labels.clone(),
        fields: options.fields.clone(),
        version: version
            .map(|version| version.to_string())
            .unwrap_or_default(),
        unconverted: options.unconverted,
        ..ListOptions::default()
    };
    reader.list(scope, &list).await
}

fn too_old(error: orc_base::Error) -> Status {
    match error.kind() {
        orc_base::Kind::Expired => Status::expired(format!("too old resource version: {error}")),
        _ => error.into(),
    }
}

/// A bookmark object, which carries only a `resourceVersion`.
fn bookmark(kind: &ObjectKind, revision: Revision, initial_end: bool) -> Object {
    let mut object = Object::default();
    object.set(&["apiVersion"], kind.api_version());
    object.set(&["kind"], kind.kind);
    object.set(&["metadata", "resourceVersion"], revision.to_string());
    object.set(&["metadata", "creationTimestamp"], json!(null));
    if initial_end {
        object.set(&["metadata", "annotations", INITIAL_END], "true");
    }
    object
}

struct Watcher {
    source: orc_store::Watch,
    ready: VecDeque<WatchEvent>,
    kind: &'static ObjectKind,
    cluster: Cluster,
    strategy: Option<Strategy>,
    options: WatchOptions,
    /// The revision that the watch has reached, if no bookmark has reported it yet.
    pending_bookmark: Option<Revision>,
    next_bookmark_at: Instant,
    bookmark_interval: Duration,
    ended: bool,
}

impl Watcher {
    async fn next(mut self) -> Option<(Result<WatchEvent>, Self)> {
        loop {
            if let Some(event) = self.ready.pop_front() {
                return Some((Ok(event), self));
            }
            if self.ended {
                return None;
            }
            let pending = self
                .options
                .bookmarks
                .then_some(())
                .and(self.pending_bookmark);
            let update = match pending {
                None => self.source.next().await,
                Some(revision) => {
                    match tokio::time::timeout_at(self.next_bookmark_at, self.source.next()).await {
                        Ok(update) => update,
                        Err(_) => {
                            self.queue_bookmark(revision);
                            continue;
                        }
                    }
                }
            };
            match update {
                Some(Ok(Update::Bookmark(revision))) => {
                    self.pending_bookmark = Some(revision);
                    if self.options.bookmarks && self.next_bookmark_at <= Instant::now() {
                        self.queue_bookmark(revision);
                    }
                }
                Some(Ok(Update::Event(event))) => match self.translate(&event).await {
                    Ok(event) => self.ready.extend(event),
                    Err(status) => return self.fail(status),
                },
                Some(Err(error)) => return self.fail(too_old(error)),
                None => return None,
            }
        }
    }

    fn fail(mut self, status: Status) -> Option<(Result<WatchEvent>, Self)> {
        self.ended = true;
        Some((Err(status), self))
    }

    fn queue_bookmark(&mut self, revision: Revision) {
        let object = bookmark(self.kind, revision, false);
        self.ready.push_back(WatchEvent::Bookmark(object));
        self.pending_bookmark = None;
        self.next_bookmark_at = Instant::now() + self.bookmark_interval;
    }

    /// Translates a store event to this watch's event, if any.
    async fn translate(&mut self, event: &Event) -> Result<Option<WatchEvent>> {
        let before = match event.previous() {
            Some(entry) => self.selected(entry).await?,
            None => None,
        };
        let after = match event {
            Event::Put { entry, .. } => self.selected(entry).await?,
            Event::Removed { .. } => None,
        };
        let deleted = |mut object: Object| {
            let version = event.revision().to_string();
            object.set(&["metadata", "resourceVersion"], version);
            WatchEvent::Deleted(object)
        };
        Ok(match (before, after) {
            (None, None) => None,
            (None, Some(after)) => Some(WatchEvent::Added(after)),
            (Some(_), Some(after)) => Some(WatchEvent::Modified(after)),
            (Some(before), None) => Some(deleted(before)),
        })
    }

    /// The object of an entry, if the watch's selectors match it.
    async fn selected(&mut self, entry: &Entry) -> Result<Option<Object>> {
        // Every node watches the pods that are bound to it. Those of other nodes need no decoding.
        if !self.kind.custom && !self.options.fields.could_match(&entry.value) {
            return Ok(None);
        }
        let mut objects = [self.cluster.decode_cache.decode(self.kind, entry)?];
        if self.kind.custom && !self.options.unconverted {
            // The last deletions of a custom kind may arrive after its CRD is deleted.
            if let Ok(strategy) = self.cluster.strategy(self.kind).await {
                self.strategy = Some(strategy);
            }
            if let Some(strategy) = &self.strategy {
                self.cluster
                    .convert_from_storage(strategy, &mut objects)
                    .await?;
            }
        }
        let [object] = objects;
        Ok(read::matches_selectors(
            self.kind,
            &object,
            &self.options.labels,
            &self.options.fields,
        )
        .then_some(object))
    }
}
