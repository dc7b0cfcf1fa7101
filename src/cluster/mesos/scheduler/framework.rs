//! A framework, and the state of its subscription.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use orc_kube::Object;
use orc_marathon::input::Invalid;
use serde_json::{Value, json};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::time::Instant;

use crate::scheduler::resources::Scalars;
use crate::scheduler::wire::FrameworkInfo;
use crate::warnings::{MAX_WARNINGS, printable};

/// The value of the label `orc.dev/part-of` on a framework's ConfigMap.
pub(super) const FRAMEWORK: &str = "mesos-framework";
pub(super) const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(15);

/// A manager that shuts down closes its connections first, which must not tear frameworks down.
const MIN_FAILOVER_TIMEOUT: Duration = Duration::from_secs(10);
/// The least time that a framework has to find a new leader.
const MIN_RECOVERY_TIMEOUT: Duration = Duration::from_secs(600);
/// A scheduler that falls further behind is disconnected.
const MAX_QUEUED_BATCHES: usize = 4096;
const MAX_QUEUED_BYTES: usize = 64 << 20;
const MAX_SECONDS: f64 = 365.0 * 86400.0;
const MAX_NAME_LENGTH: usize = 40;

pub(super) struct Offer {
    pub(super) agent: String,
    pub(super) role: String,
    pub(super) scalars: Scalars,
    pub(super) ports: BTreeSet<u16>,
    pub(super) expires: Instant,
}

pub(super) struct Framework {
    /// Its ConfigMap, whose UID is the framework's ID.
    pub(super) object: Object,
    pub(super) info: FrameworkInfo,
    pub(super) subscription: Option<Subscription>,
    /// When it is torn down, if it has no subscription.
    pub(super) deadline: Instant,
}

impl Framework {
    pub(super) fn from_object(object: Object) -> Option<Self> {
        let info: FrameworkInfo = serde_json::from_str(object.text(&["data", "info"])).ok()?;
        let deadline = Instant::now() + seconds(info.failover_timeout).max(MIN_RECOVERY_TIMEOUT);
        Some(Self {
            object,
            info,
            subscription: None,
            deadline,
        })
    }

    pub(super) fn user(&self) -> &str {
        self.object.text(&["data", "user"])
    }

    /// Sends the queued events, and notices a closed connection.
    pub(super) fn flush(&mut self) {
        if self
            .subscription
            .take_if(|subscription| !subscription.flush())
            .is_some()
        {
            self.deadline =
                Instant::now() + seconds(self.info.failover_timeout).max(MIN_FAILOVER_TIMEOUT);
        }
    }
}

/// Events that count against [`MAX_QUEUED_BYTES`] until the connection has written them.
struct Batch {
    text: String,
    _permit: OwnedSemaphorePermit,
}

impl AsRef<[u8]> for Batch {
    fn as_ref(&self) -> &[u8] {
        self.text.as_bytes()
    }
}

pub(super) struct Subscription {
    pub(super) stream_id: String,
    pub(super) suppressed: BTreeSet<String>,
    /// By ID.
    pub(super) offers: BTreeMap<String, Offer>,
    /// Refused resources.
    pub(super) filters: Vec<Offer>,
    pub(super) last_task_size: Option<Scalars>,
    /// When each unacknowledged update was last sent, by UUID.
    pub(super) sent_updates: BTreeMap<String, Instant>,
    sender: mpsc::Sender<Bytes>,
    /// A permit for each byte that may still be queued.
    room: Arc<Semaphore>,
    /// Those of the current call.
    warnings: BTreeSet<String>,
    logged_warnings: BTreeSet<String>,
    batch: String,
    flushed: Instant,
}

impl Subscription {
    pub(super) fn new(suppressed: BTreeSet<String>) -> (Self, mpsc::Receiver<Bytes>) {
        let (sender, receiver) = mpsc::channel(MAX_QUEUED_BATCHES);
        let subscription = Self {
            stream_id: orc_kube::meta::uid(),
            suppressed,
            offers: BTreeMap::new(),
            filters: Vec::new(),
            last_task_size: None,
            sent_updates: BTreeMap::new(),
            sender,
            room: Arc::new(Semaphore::new(MAX_QUEUED_BYTES)),
            warnings: BTreeSet::new(),
            logged_warnings: BTreeSet::new(),
            batch: String::new(),
            flushed: Instant::now(),
        };
        (subscription, receiver)
    }

    /// Queues an event in RecordIO format.
    pub(super) fn send(&mut self, kind: &str, message: Value) {
        let mut event = json!({ "type": kind });
        event[kind.to_ascii_lowercase()] = message;
        orc_marathon::input::remove_nulls(&mut event);
        // Only ASCII, because mesoshttp takes the length for a number of characters.
        let mut record = String::new();
        for unit in event.to_string().encode_utf16() {
            match u8::try_from(unit) {
                Ok(byte) if byte.is_ascii() => record.push(byte.into()),
                _ => record += &format!("\\u{unit:04x}"),
            }
        }
        self.batch += &format!("{}\n{record}", record.len());
    }

    /// Ends the subscription with an `ERROR` event.
    pub(super) fn fail(mut self, message: &str) {
        self.send("ERROR", json!({ "message": message }));
        self.flush();
    }

    /// Returns whether the scheduler is still connected.
    fn flush(&mut self) -> bool {
        if self.batch.is_empty() && self.flushed.elapsed() < HEARTBEAT_INTERVAL {
            return !self.sender.is_closed();
        }
        // It ends every batch, because clients that read lines see an event only when the next one starts.
        self.send("HEARTBEAT", Value::Null);
        self.flushed = Instant::now();
        let text = std::mem::take(&mut self.batch);
        let size = u32::try_from(text.len()).unwrap_or(u32::MAX);
        let Ok(permit) = self.room.clone().try_acquire_many_owned(size) else {
            return false;
        };
        let batch = Batch {
            text,
            _permit: permit,
        };
        self.sender.try_send(Bytes::from_owner(batch)).is_ok()
    }

    pub(super) fn warn(&mut self, warnings: &[Invalid]) {
        self.warnings.extend(
            warnings
                .iter()
                .map(|warning| printable(&warning.to_string())),
        );
    }

    /// The warnings for the response. Few schedulers show its headers, so each is also logged once.
    pub(super) fn take_warnings(&mut self, framework: &str) -> Vec<String> {
        for warning in &self.warnings {
            if self.logged_warnings.len() < MAX_WARNINGS
                && self.logged_warnings.insert(warning.clone())
            {
                tracing::warn!("Mesos framework {framework}: {warning}");
            }
        }
        Vec::from_iter(std::mem::take(&mut self.warnings))
    }

    pub(super) fn refuse(&mut self, offer: Offer, duration: Duration) {
        let expires = Instant::now() + duration;
        self.filters.push(Offer {
            expires,
            ports: BTreeSet::new(),
            ..offer
        });
    }
}

/// At most a year, which is Mesos' limit for filters.
pub(super) fn seconds(value: f64) -> Duration {
    Duration::from_secs_f64(value.clamp(0.0, MAX_SECONDS))
}

/// The `generateName` for a framework or a task.
pub(super) fn name_prefix(name: &str) -> String {
    let name: String = name.chars().take(MAX_NAME_LENGTH).collect();
    orc_base::name::dns_label(&format!("mesos-{name}")) + "-"
}

#[test]
fn unread_events_are_bounded_in_bytes() {
    let (mut subscription, mut receiver) = Subscription::new(BTreeSet::new());
    subscription.room = Arc::new(Semaphore::new(1000));
    let mut send = || {
        subscription.send("UPDATE", json!("x".repeat(600)));
        subscription.flush()
    };
    assert!(send());
    drop(receiver.try_recv().unwrap());
    assert!(send());
    assert!(!send());
}
