//! A framework, and the state of its subscription.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use orc_kube::Object;
use serde_json::{Value, json};
use tokio::sync::mpsc;
use tokio::time::Instant;

use crate::scheduler::resources::Scalars;
use crate::scheduler::wire::FrameworkInfo;

/// The value of the label `orc.dev/part-of` on a framework's ConfigMap.
pub(super) const FRAMEWORK: &str = "mesos-framework";
pub(super) const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(15);

/// A manager that shuts down closes its connections first, which must not tear frameworks down.
const MIN_FAILOVER_TIMEOUT: Duration = Duration::from_secs(10);
/// The least time that a framework has to find a new leader.
const MIN_RECOVERY_TIMEOUT: Duration = Duration::from_secs(600);
/// A scheduler that falls further behind is disconnected.
const MAX_QUEUED_BATCHES: usize = 4096;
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
        self.sender
            .try_send(std::mem::take(&mut self.batch).into())
            .is_ok()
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
