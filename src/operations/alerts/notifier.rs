//! Delivers the alert events of a host and of its cluster to one receiver, in order and with retries.
//!
//! The cluster's journal is a ConfigMap that doubles as a lease: one of the managers with that receiver holds it,
//! regardless of which is the raft leader. An event is stored before it is sent, so it is only repeated after
//! a crash right after its delivery.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use orc_base::duty::Duty;
use orc_base::format::Format;
use orc_base::fs::Durability;
use orc_base::{Clock, Kind, Result, Time};
use orc_compose::record::Location;
use orc_docker_api::health::Problem;
use orc_host::swarm::LocalNode;
use orc_kube::kinds::CONFIG_MAP;
use orc_kube::{Object, Scope, Target, WriteOptions};
use tokio::sync::watch;

use crate::journal::{Journal, Observations};
use crate::projects::Projects;
use crate::releases::Releases;
use crate::sources::{Sources, within_timeout};
use crate::webhook::{Topic, Undelivered, Webhook};
use crate::{images, problem};

const FORMAT: Format = Format {
    name: "alert journal",
    version: 1,
};
const MAX_FILE_BYTES: u64 = 16 << 20;
const NAMESPACE: &str = "kube-system";
const FIELD_MANAGER: &str = "orc-alerts";
/// Bounds on the polling interval. Slack accepts one message per second.
const MIN_INTERVAL: Duration = Duration::from_secs(1);
const MAX_INTERVAL: Duration = Duration::from_secs(5);
const MAX_BACKOFF: Duration = Duration::from_secs(60);
const RENEW_AFTER: Duration = Duration::from_secs(10);
/// Well above the timeout of the webhook request that follows a renewal.
const TAKE_OVER_AFTER: Duration = Duration::from_secs(30);
/// A cluster that does not answer must not hold up the alerts about it.
const RECORDS_TIMEOUT: Duration = Duration::from_secs(5);

/// Notifies a webhook when a problem enters or leaves "Needs attention", and when a release ends.
pub(crate) struct Notifier {
    sources: Sources,
    webhook: Webhook,
    clock: Arc<dyn Clock>,
    projects: Arc<Projects>,
    started: Time,
    config_map: String,
    failure: Option<Problem>,
    images: Vec<Problem>,
    problems: watch::Sender<Vec<Problem>>,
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
    /// Resumes from the host's journal in `data_root`.
    pub(crate) fn open(
        sources: Sources,
        projects: Arc<Projects>,
        webhook: Webhook,
        data_root: &Path,
    ) -> Result<Self> {
        let path = data_root.join(format!("{}.json", webhook.journal_name()));
        let clock = sources.clock.clone();
        FORMAT.check_file(&path, MAX_FILE_BYTES)?;
        let journal = FORMAT.read::<Journal>(&path, MAX_FILE_BYTES).unwrap_or_else(|error| {
            tracing::warn!(%error, "the alert journal is damaged: current problems are reported again");
            let _ = orc_base::fs::remove_file(&path);
            None
        });
        let journal = journal.unwrap_or_default();
        Ok(Self {
            projects,
            started: clock.now(),
            config_map: format!("orc-{}", webhook.journal_name()),
            sources,
            webhook,
            clock,
            failure: None,
            images: Vec::new(),
            problems: watch::Sender::default(),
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

    /// The problems that only a notifier knows: failing deliveries and outdated images.
    pub(crate) fn problems(&self) -> watch::Receiver<Vec<Problem>> {
        self.problems.subscribe()
    }

    /// Runs until it is dropped.
    pub(crate) async fn run(mut self) {
        let mut duty = Duty::new("alerts", MIN_INTERVAL).urgent();
        loop {
            duty.attempt(self.tick()).await;
            self.problems
                .send_replace(self.failure.iter().chain(&self.images).cloned().collect());
            tokio::time::sleep((self.webhook.delay / 10).clamp(MIN_INTERVAL, MAX_INTERVAL)).await;
        }
    }

    async fn tick(&mut self) -> Result<()> {
        let local = self.sources.local_status().await;
        let (cluster_problems, host_problems): (Vec<_>, Vec<_>) = local
            .problems
            .into_iter()
            .partition(|problem| problem.cluster);
        self.images.clear();
        self.journal = self
            .updated(self.journal.clone(), Location::Host, host_problems)
            .await;
        self.save_file();
        if let Some(event) = self.journal.next().filter(|_| self.is_due()).cloned() {
            let result = self
                .webhook
                .send(&event, &local.name, self.clock.now())
                .await;
            if self.record_attempt(result.err()) {
                self.journal.remove(&event.id);
                self.save_file();
            }
        }
        let mut has_pending = self.journal.next().is_some();
        if let Some(manager) = &local.manager {
            has_pending |= self.report_cluster(manager, cluster_problems).await?;
        }
        if !has_pending {
            self.failure = None;
        }
        Ok(())
    }

    /// Adds the events that the receiver asks for, and forgets all others.
    async fn updated(
        &mut self,
        mut journal: Journal,
        location: Location,
        mut problems: Vec<Problem>,
    ) -> Journal {
        let now = self.clock.now();
        let mut images = Vec::from_iter(
            journal
                .reported
                .values()
                .filter(|problem| problem.kind == images::KIND)
                .cloned(),
        );
        let poll = self.projects.poll(&self.sources, location, &images);
        let found = tokio::time::timeout(RECORDS_TIMEOUT, poll).await;
        match found.unwrap_or_else(|_| Err(orc_base::Error::timeout("timed out"))) {
            Ok(found) => {
                images = found.images;
                // A release may have ended before the first poll of a new daemon or cluster.
                let start = Time::from_secs(
                    now.secs()
                        .saturating_sub_unsigned(TAKE_OVER_AFTER.as_secs()),
                )
                .max(self.started);
                let releases = journal
                    .releases
                    .get_or_insert_with(|| Releases::since(&found.releases, start));
                releases.update(found.releases, now);
            }
            Err(error) => tracing::debug!(%error, "read the project records"),
        }
        self.images.extend_from_slice(&images);
        if !self.webhook.wants(Topic::Releases) {
            journal.releases = None;
        }
        if !self.webhook.wants(Topic::Problems) {
            return Journal {
                releases: journal.releases,
                ..Journal::default()
            };
        }
        let observations = match location {
            Location::Host => &mut self.host_observations,
            Location::Cluster => &mut self.cluster_observations,
        };
        problems.extend(images);
        journal.update(
            observations,
            problems,
            self.webhook.delay,
            Instant::now(),
            now,
        );
        journal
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
        journal.remove(&self.last_delivered_id);
        if self.webhook.wants(Topic::Problems) {
            problems.extend(self.sources.cluster_problems().await);
        }
        journal = self.updated(journal, Location::Cluster, problems).await;
        let next = journal.next().filter(|_| self.is_due()).cloned();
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
                journal.remove(&self.last_delivered_id);
                self.store(config_map, &journal).await?;
            }
        }
        Ok(journal.next().is_some())
    }

    async fn load(&self) -> Result<Object> {
        let objects = (self.sources.objects)().await?;
        let target = Target::new(&CONFIG_MAP, NAMESPACE, &self.config_map);
        match within_timeout(objects.get(&target, "")).await {
            Err(error) if error.kind() == Kind::NotFound => Ok(Object::new(
                "v1",
                CONFIG_MAP.kind,
                NAMESPACE,
                &self.config_map,
            )),
            result => result,
        }
    }

    /// Fails if another manager has written the ConfigMap since it was read.
    async fn store(&self, mut config_map: Object, journal: &Journal) -> Result<Object> {
        config_map.set(&["metadata", "labels", orc_swarm::keys::PART_OF], "alerts");
        config_map.set(&["data", "journal"], serde_json::to_string(journal)?);
        config_map.set(&["data", "renewed"], self.clock.now().to_string());
        let (objects, options) = (
            (self.sources.objects)().await?,
            WriteOptions::by(FIELD_MANAGER),
        );
        let (scope, target) = (
            Scope::namespaced(&CONFIG_MAP, NAMESPACE),
            Target::new(&CONFIG_MAP, NAMESPACE, &self.config_map),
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
            self.failure = None;
            return true;
        };
        self.next_attempt = Instant::now() + self.backoff.max(retry_after);
        self.backoff = (self.backoff * 2).min(MAX_BACKOFF);
        let reason = format!("{error}: check `alerts` in daemon.json");
        let failure = problem::new(
            "webhook",
            "",
            &self.webhook.journal_name(),
            "Undelivered",
            &reason,
        );
        if self.failure.replace(failure).is_none() {
            tracing::warn!(
                receiver = self.webhook.name,
                "cannot deliver an alert, will retry: {reason}"
            );
        }
        false
    }
}
