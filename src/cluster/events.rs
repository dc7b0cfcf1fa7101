//! Events: what the controllers did, for `kubectl describe`.
//!
//! Told when nothing more urgent is due, many at once, and forgotten when there are too many: nobody
//! decides by them. The same thing about the same object is one event with a count.

use std::collections::{BTreeMap, VecDeque};

use orc_base::Time;
use orc_kube::kinds::CORE_EVENT;
use orc_kube::{Object, Objects, Patch, Scope, Target, Write, WriteOptions};
use orc_swarm::id::hash;
use serde_json::{Value, json};

use crate::object::{to_kube, to_micros};
use crate::operation::EventSpec;

/// Events that wait, and events told at once, at most.
const WAITING: usize = 1000;
const AT_ONCE: usize = 64;
/// Events whose counts are remembered.
const REMEMBERED: usize = 10_000;

/// Events that wait to be told.
#[derive(Debug, Default)]
pub(crate) struct EventQueue {
    waiting: VecDeque<Waiting>,
    /// How often each was told.
    told: BTreeMap<(String, String), u64>,
}

/// An event that nobody knows of yet.
#[derive(Debug)]
struct Waiting {
    source: &'static str,
    note: EventSpec,
    at: Time,
}

impl EventQueue {
    /// An event of a controller, which happened now.
    pub(crate) fn push(&mut self, source: &'static str, note: EventSpec, now: Time) {
        if self.waiting.len() == WAITING {
            self.waiting.pop_front();
        }
        self.waiting.push_back(Waiting {
            source,
            note,
            at: now,
        });
    }

    /// Tells some; whether there were any.
    pub(crate) async fn flush(&mut self, objects: &dyn Objects) -> bool {
        if self.waiting.is_empty() {
            return false;
        }
        if self.told.len() > REMEMBERED {
            self.told.clear();
        }
        let count = self.waiting.len().min(AT_ONCE);
        let mut lot: Vec<Write> = Vec::new();
        let mut names = std::collections::BTreeSet::new();
        for waiting in self.waiting.drain(..count) {
            let note = &waiting.note;
            let key = (note.about.namespace.clone(), name(note));
            let told = self.told.entry(key.clone()).or_default();
            *told += 1;
            let write = match *told {
                1 => create(&waiting, &key.1),
                told => again(&waiting, &key.1, told),
            };
            if names.insert(key) {
                lot.extend(write);
            }
        }
        let options = WriteOptions::by("events");
        if objects.transact(lot.clone(), &options).await.is_err() {
            for write in lot {
                if let Err(refused) = objects.transact(vec![write], &options).await {
                    tracing::debug!(status = %refused.status.message(), "failed to record event");
                }
            }
        }
        true
    }
}

/// One name for what is the same.
fn name(note: &EventSpec) -> String {
    let text = format!(
        "{}/{}/{}/{}",
        note.uid, note.reason, note.message, note.warning
    );
    format!("{}.{:016x}", note.about.name, hash(&text))
}

/// Events of objects without a namespace are in `default`.
fn namespace(note: &EventSpec) -> &str {
    match note.about.namespace.as_str() {
        "" => "default",
        namespace => namespace,
    }
}

fn create(Waiting { source, note, at }: &Waiting, name: &str) -> Option<Write> {
    let namespace = namespace(note);
    let time = to_kube(*at);
    let object = json!({
        "apiVersion": "v1",
        "kind": "Event",
        "metadata": { "name": name, "namespace": namespace },
        "involvedObject": involved(note),
        "reason": note.reason,
        "message": note.message,
        "type": if note.warning { "Warning" } else { "Normal" },
        "source": { "component": source },
        "reportingComponent": source,
        "reportingInstance": "",
        "count": 1,
        "eventTime": to_micros(*at),
        "firstTimestamp": time,
        "lastTimestamp": time,
    });
    let object = Object::from_value(object).ok()?;
    Some(Write::Create {
        scope: Scope::inside(&CORE_EVENT, namespace),
        object,
    })
}

fn again(waiting: &Waiting, name: &str, told: u64) -> Option<Write> {
    let target = Target::new(&CORE_EVENT, namespace(&waiting.note), name);
    let patch = json!({ "count": told, "lastTimestamp": to_kube(waiting.at) });
    Some(Write::Patch {
        target,
        patch: Patch::Merge(patch),
    })
}

fn involved(note: &EventSpec) -> Value {
    let mut value = json!({
        "apiVersion": note.about.kind.api_version(),
        "kind": note.about.kind.name,
        "name": note.about.name,
        "uid": note.uid,
    });
    if !note.about.namespace.is_empty() {
        value["namespace"] = json!(note.about.namespace);
    }
    value
}
