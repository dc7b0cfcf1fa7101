//! Delivers the alert events of a host and of its cluster, in order and with retries.
//!
//! The cluster's journal is a ConfigMap that doubles as a lease: one of the managers with a webhook holds it,
//! regardless of which is the raft leader. An event is stored before it is sent, so it is only repeated after
//! a crash right after its delivery.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use orc_base::duty::Duty;
use orc_base::format::Format;
use orc_base::fs::Durability;
use orc_base::{Clock, Kind, Result};
use orc_docker_api::health::Problem;
use orc_host::swarm::LocalNode;
use orc_kube::kinds::CONFIG_MAP;
use orc_kube::{Object, Scope, Target, WriteOptions};
use tokio::sync::watch;

use crate::journal::{Journal, Observations};
use crate::problem;
use crate::sources::{Sources, within_timeout};
use crate::webhook::{Undelivered, Webhook};

const FORMAT: Format = Format {
    name: "alert journal",
    version: 1,
};
const MAX_FILE_BYTES: u64 = 16 << 20;
const NAMESPACE: &str = "kube-system";
const NAME: &str = "orc-alerts";
/// Bounds on the polling interval. Slack accepts one message per second.
const MIN_INTERVAL: Duration = Duration::from_secs(1);
const MAX_INTERVAL: Duration = Duration::from_secs(5);
const MAX_BACKOFF: Duration = Duration::from_secs(60);
const RENEW_AFTER: Duration = Duration::from_secs(10);
/// Well above the timeout of the webhook request that follows a renewal.
const TAKE_OVER_AFTER: Duration = Duration::from_secs(30);

/// Notifies a webhook when a problem enters or leaves "Needs attention".
pub struct Notifier {
    sources: Sources,
    webhook: Webhook,
    clock: Arc<dyn Clock>,
    failure: watch::Sender<Option<Problem>>,
    backoff: Duration,
    next_attempt: Instant,
    path: PathBuf,
    /// The host's journal. The file is only a copy, so that a full disk can still be reported.
    journal: Journal,
    saved: Journal,
    host_observations: Observations,
    cluster_observations: Observations,
    /// The ConfigMap's resource version and when it was first seen here. Local time is used because the
    /// managers' clocks may differ.
    lease: (String, Instant),
    /// The cluster's last delivered event, in case its removal from the outbox could not be stored.
    last_delivered_id: String,
}

impl Notifier {
    /// Resumes from the host's journal at `path`.
    pub fn open(
        sources: Sources,
        webhook: Webhook,
        path: PathBuf,
        clock: Arc<dyn Clock>,
    ) -> Result<Self> {
        FORMAT.check_file(&path, MAX_FILE_BYTES)?;
        let journal = FORMAT.read::<Journal>(&path, MAX_FILE_BYTES).unwrap_or_else(|error| {
            tracing::warn!(%error, "the alert journal is damaged: current problems are reported again");
            let _ = orc_base::fs::remove_file(&path);
            None
        });
        let journal = journal.unwrap_or_default();
        Ok(Self {
            sources,
            webhook,
            clock,
            failure: watch::Sender::new(None),
            backoff: MIN_INTERVAL,
            next_attempt: Instant::now(),
            path,
            saved: journal.clone(),
            journal,
            host_observations: Observations::default(),
            cluster_observations: Observations::default(),
            lease: (String::new(), Instant::now()),
            last_delivered_id: String::new(),
        })
    }

    /// Holds a problem while deliveries are failing.
    pub fn failure(&self) -> watch::Receiver<Option<Problem>> {
        self.failure.subscribe()
    }

    /// Runs until it is dropped.
    pub async fn run(mut self) {
        let mut duty = Duty::new("alerts", MIN_INTERVAL).urgent();
        loop {
            duty.attempt(self.tick()).await;
            tokio::time::sleep((self.webhook.delay / 10).clamp(MIN_INTERVAL, MAX_INTERVAL)).await;
        }
    }

    async fn tick(&mut self) -> Result<()> {
        let local = self.sources.local_status().await?;
        let (cluster_problems, host_problems): (Vec<_>, Vec<_>) = local
            .problems
            .into_iter()
            .partition(|problem| problem.cluster);
        self.journal.update(
            &mut self.host_observations,
            host_problems,
            self.webhook.delay,
            Instant::now(),
            self.clock.now(),
        );
        self.save_file();
        if let Some(event) = self.journal.outbox.front().filter(|_| self.is_due()) {
            let result = self
                .webhook
                .send(event, &local.name, self.clock.now())
                .await;
            if self.record_attempt(result.err()) {
                self.journal.outbox.pop_front();
                self.save_file();
            }
        }
        let mut has_pending = !self.journal.outbox.is_empty();
        if let Some(manager) = &local.manager {
            has_pending |= self.report_cluster(manager, cluster_problems).await?;
        }
        if !has_pending {
            self.failure.send_replace(None);
        }
        Ok(())
    }

    fn save_file(&mut self) {
        if self.saved != self.journal {
            match FORMAT.write(&self.path, &self.journal, Durability::Process) {
                Ok(()) => self.saved.clone_from(&self.journal),
                Err(error) => tracing::debug!(%error, "save the alert journal"),
            }
        }
    }

    /// Returns whether this manager has events left to send.
    async fn report_cluster(
        &mut self,
        manager: &LocalNode,
        mut problems: Vec<Problem>,
    ) -> Result<bool> {
        let mut config_map = self.load().await?;
        if self.lease.0 != config_map.resource_version() {
            self.lease = (config_map.resource_version().to_owned(), Instant::now());
        }
        let (sender, age) = (config_map.text(&["data", "sender"]), self.lease.1.elapsed());
        let is_sender = sender == manager.name;
        if !is_sender && !sender.is_empty() && age < TAKE_OVER_AFTER {
            self.cluster_observations = Observations::default();
            return Ok(false);
        }
        let stored: Journal =
            serde_json::from_str(config_map.text(&["data", "journal"])).unwrap_or_default();
        let mut journal = stored.clone();
        journal
            .outbox
            .retain(|event| event.id != self.last_delivered_id);
        problems.extend(self.sources.cluster_problems().await?);
        journal.update(
            &mut self.cluster_observations,
            problems,
            self.webhook.delay,
            Instant::now(),
            self.clock.now(),
        );
        let next = journal.outbox.front().filter(|_| self.is_due()).cloned();
        let must_renew =
            !is_sender || (manager.managers.len() > 1 && (next.is_some() || age >= RENEW_AFTER));
        if must_renew || journal != stored {
            config_map.set(&["data", "sender"], manager.name.as_str());
            config_map = self.store(config_map, &journal).await?;
        }
        if let Some(event) = next {
            let result = self
                .webhook
                .send(&event, &manager.name, self.clock.now())
                .await;
            if self.record_attempt(result.err()) {
                self.last_delivered_id = event.id;
                journal.outbox.pop_front();
                self.store(config_map, &journal).await?;
            }
        }
        Ok(!journal.outbox.is_empty())
    }

    async fn load(&self) -> Result<Object> {
        let objects = (self.sources.objects)().await?;
        let target = Target::new(&CONFIG_MAP, NAMESPACE, NAME);
        match within_timeout(objects.get(&target, "")).await {
            Err(error) if error.kind() == Kind::NotFound => {
                Ok(Object::new("v1", CONFIG_MAP.kind, NAMESPACE, NAME))
            }
            result => result,
        }
    }

    /// Fails if another manager has written the ConfigMap since it was read.
    async fn store(&self, mut config_map: Object, journal: &Journal) -> Result<Object> {
        config_map.set(&["metadata", "labels", orc_swarm::keys::PART_OF], "alerts");
        config_map.set(&["data", "journal"], serde_json::to_string(journal)?);
        config_map.set(&["data", "renewed"], self.clock.now().to_string());
        let (objects, options) = ((self.sources.objects)().await?, WriteOptions::by(NAME));
        let (scope, target) = (
            Scope::namespaced(&CONFIG_MAP, NAMESPACE),
            Target::new(&CONFIG_MAP, NAMESPACE, NAME),
        );
        let write = if config_map.resource_version().is_empty() {
            objects.create(&scope, config_map, &options)
        } else {
            objects.update(&target, config_map, &options)
        };
        Ok(within_timeout(write).await?.object)
    }

    fn is_due(&self) -> bool {
        self.next_attempt <= Instant::now()
    }

    /// Updates the backoff and the failure state. Returns whether the delivery succeeded.
    fn record_attempt(&mut self, failure: Option<Undelivered>) -> bool {
        let Some(Undelivered { error, retry_after }) = failure else {
            self.backoff = MIN_INTERVAL;
            self.failure.send_replace(None);
            return true;
        };
        self.next_attempt = Instant::now() + self.backoff.max(retry_after);
        self.backoff = (self.backoff * 2).min(MAX_BACKOFF);
        let reason = format!("{error}: check `alerts` in daemon.json");
        let failure = problem::new("webhook", "", "alerts", "Undelivered", &reason);
        if self.failure.send_replace(Some(failure)).is_none() {
            tracing::warn!("cannot deliver an alert, will retry: {reason}");
        }
        false
    }
}
