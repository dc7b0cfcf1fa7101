//! Records Kubernetes Events, as shown by `kubectl describe`.
//!
//! Events are written in batches when nothing more urgent is due, and dropped when the queue is full, because
//! no decision depends on them. Repeats of an Event increment its count.

use std::collections::{BTreeMap, VecDeque};

use futures_util::future::join_all;
use orc_base::Time;
use orc_kube::kinds::CORE_EVENT;
use orc_kube::{Object, Objects, Patch, Reason, Scope, Target, Write, WriteOptions};
use orc_swarm::id::hash;
use serde_json::{Value, json};

use crate::object::{to_kube, to_micros};
use crate::operation::EventSpec;

/// The capacity of the queue, and the maximum batch size.
const MAX_QUEUED: usize = 1000;
const MAX_BATCH: usize = 64;
/// The maximum number of distinct Events whose counts are tracked.
const MAX_TRACKED: usize = 10_000;

/// Events that have not been written yet.
#[derive(Debug, Default)]
pub struct EventQueue {
    queue: VecDeque<QueuedEvent>,
    /// How often each Event has been written, by namespace and name.
    counts: BTreeMap<(String, String), u64>,
}

/// What a kubelet adds to an Event. Empty strings are left out.
#[derive(Debug, Default)]
pub struct Origin {
    pub node: String,
    /// The part of the object that the Event is about, such as `spec.containers{web}`.
    pub field_path: String,
}

#[derive(Debug)]
struct QueuedEvent {
    source: &'static str,
    origin: Origin,
    event: EventSpec,
    at: Time,
    /// The time of the last repeat that was merged into this entry, or else `at`.
    last_at: Time,
    occurrences: u64,
}

impl EventQueue {
    /// Enqueues an Event, and drops the oldest one if the queue is full.
    pub fn push(&mut self, source: &'static str, event: EventSpec, now: Time) {
        self.push_from(source, Origin::default(), event, now);
    }

    /// As [`EventQueue::push`], for an Event of a node.
    pub fn push_from(&mut self, source: &'static str, origin: Origin, event: EventSpec, now: Time) {
        if self.queue.len() == MAX_QUEUED {
            self.queue.pop_front();
        }
        self.queue.push_back(QueuedEvent {
            source,
            origin,
            event,
            at: now,
            last_at: now,
            occurrences: 1,
        });
    }

    /// Writes one batch. Returns false if the queue was empty.
    pub async fn flush(&mut self, objects: &dyn Objects) -> bool {
        if self.queue.is_empty() {
            return false;
        }
        let batch = self.take_batch();
        let options = WriteOptions::by("events");
        if objects.transact(batch.clone(), &options).await.is_err() {
            // Concurrently, because a large cluster's managers commit the Events of nodes in ticks.
            let writes = batch
                .iter()
                .map(|write| objects.transact(vec![write.clone()], &options));
            for (write, result) in batch.iter().zip(join_all(writes).await) {
                let Err(rejection) = result else { continue };
                tracing::debug!(status = %rejection.status.message(), "failed to record event");
                // The Event has expired, so its next occurrence creates it again.
                if let Write::Patch { target, .. } = write
                    && rejection.status.reason() == Reason::NotFound
                {
                    self.counts.retain(|(_, name), _| *name != target.name);
                }
            }
        }
        true
    }

    /// Dequeues one batch. A transaction may write each object only once, so repeats share one write.
    fn take_batch(&mut self) -> Vec<Write> {
        if self.counts.len() > MAX_TRACKED {
            self.counts.clear();
        }
        let count = self.queue.len().min(MAX_BATCH);
        let mut distinct: Vec<((String, String), QueuedEvent)> = Vec::new();
        for queued in self.queue.drain(..count) {
            let key = (queued.event.involved.namespace.clone(), event_name(&queued));
            match distinct.iter_mut().find(|(other, _)| *other == key) {
                Some((_, first)) => {
                    first.occurrences += 1;
                    first.last_at = queued.at;
                }
                None => distinct.push((key, queued)),
            }
        }
        let mut batch = Vec::new();
        for (key, queued) in distinct {
            let total = self.counts.entry(key.clone()).or_default();
            let is_new = *total == 0;
            *total += queued.occurrences;
            batch.extend(if is_new {
                create(&queued, &key.1)
            } else {
                update_count(&queued, &key.1, *total)
            });
        }
        batch
    }
}

/// Identical Events get the same name.
fn event_name(QueuedEvent { event, origin, .. }: &QueuedEvent) -> String {
    let text = format!(
        "{}{}/{}/{}/{}",
        event.uid, origin.field_path, event.reason, event.message, event.warning
    );
    format!("{}.{:016x}", event.involved.name, hash(&text))
}

/// Events of cluster-scoped objects go to the `default` namespace.
fn namespace(event: &EventSpec) -> &str {
    match event.involved.namespace.as_str() {
        "" => "default",
        namespace => namespace,
    }
}

fn create(queued: &QueuedEvent, name: &str) -> Option<Write> {
    let QueuedEvent {
        source,
        origin,
        event,
        at,
        last_at,
        occurrences,
    } = queued;
    let namespace = namespace(event);
    let time = to_kube(*at);
    let mut object = json!({
        "apiVersion": "v1",
        "kind": "Event",
        "metadata": { "name": name, "namespace": namespace },
        "involvedObject": involved_object(event),
        "reason": event.reason,
        "message": event.message,
        "type": if event.warning { "Warning" } else { "Normal" },
        "source": { "component": source },
        "reportingComponent": source,
        "reportingInstance": origin.node,
        "count": occurrences,
        "eventTime": to_micros(*at),
        "firstTimestamp": time,
        "lastTimestamp": to_kube(*last_at),
    });
    if !origin.node.is_empty() {
        object["source"]["host"] = json!(origin.node);
    }
    if !origin.field_path.is_empty() {
        object["involvedObject"]["fieldPath"] = json!(origin.field_path);
    }
    let object = Object::from_value(object).ok()?;
    Some(Write::Create {
        scope: Scope::namespaced(&CORE_EVENT, namespace),
        object,
    })
}

fn update_count(queued: &QueuedEvent, name: &str, occurrences: u64) -> Option<Write> {
    let target = Target::new(&CORE_EVENT, namespace(&queued.event), name);
    let patch = json!({ "count": occurrences, "lastTimestamp": to_kube(queued.last_at) });
    Some(Write::Patch {
        target,
        patch: Patch::Merge(patch),
    })
}

fn involved_object(event: &EventSpec) -> Value {
    let mut value = json!({
        "apiVersion": event.involved.kind.api_version(),
        "kind": event.involved.kind.name,
        "name": event.involved.name,
        "uid": event.uid,
    });
    if !event.involved.namespace.is_empty() {
        value["namespace"] = json!(event.involved.namespace);
    }
    value
}

#[cfg(test)]
mod tests {
    use k8s_openapi::api::core::v1::Pod;

    use super::*;
    use crate::reference::Ref;

    /// Queues the same Event at each of `seconds` and returns the resulting batch.
    fn batch_of(queue: &mut EventQueue, seconds: &[u8]) -> Vec<Write> {
        for second in seconds {
            let event = EventSpec {
                involved: Ref::new::<Pod>("default", "web"),
                uid: "uid".into(),
                warning: true,
                reason: "Unhealthy".into(),
                message: "Readiness probe failed".into(),
            };
            let time = format!("2026-01-01T00:00:{second:02}Z");
            queue.push("kubelet", event, time.parse().unwrap());
        }
        queue.take_batch()
    }

    #[test]
    fn repeats_within_a_batch_are_counted() {
        let mut queue = EventQueue::default();
        let batch = batch_of(&mut queue, &[1, 2, 3]);
        let [Write::Create { object, .. }] = &batch[..] else {
            panic!("expected one create: {batch:?}");
        };
        assert_eq!(object.get(&["count"]), &json!(3));
        assert_eq!(object.text(&["firstTimestamp"]), "2026-01-01T00:00:01Z");
        assert_eq!(object.text(&["lastTimestamp"]), "2026-01-01T00:00:03Z");

        let batch = batch_of(&mut queue, &[4, 5]);
        let [Write::Patch { patch, .. }] = &batch[..] else {
            panic!("expected one patch: {batch:?}");
        };
        let expected = json!({ "count": 5, "lastTimestamp": "2026-01-01T00:00:05Z" });
        assert_eq!(*patch, Patch::Merge(expected));
    }
}
