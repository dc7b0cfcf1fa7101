//! Executes the steps of a plan that act on a cluster.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use orc_base::{Error, Kind, Result};
use orc_host::Host;
use orc_host::container::State;
use orc_host::container::stop::StopOptions;
use orc_host::ingress::settings::ROUTE;
use orc_host::stream::STOP_TIMEOUT;
use orc_host::swarm::{Membership, ServiceSpec, Services, TaskState};
use tokio::sync::{Mutex, OnceCell};
use tokio::time::Instant;

use crate::converge::crashes::CrashTimer;
use crate::converge::diagnosis::Diagnosis;
use crate::converge::head_start::HeadStart;
use crate::converge::swarm::RolloutStatus;
use crate::converge::{Phase, rollout};
use crate::plan::WaitCondition;
use crate::plan::cluster_action::{ClusterAction, ServiceWait};
use crate::record::judge::TRIAL_TIME;
use crate::state::deployed::{Deployed, is_unreachable};
use crate::state::task_containers;
use crate::state::watcher::Watcher;

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// How often the node of an unready replica is queried for the reason.
const DIAGNOSIS_INTERVAL: Duration = Duration::from_secs(1);
/// How long new replicas must stay ready, because a node reports an exit with some delay.
const MIN_READY_TIME: Duration = Duration::from_secs(1);
/// How long a wait tolerates an unavailable API, as during a leader election.
const MAX_OUTAGE: Duration = Duration::from_secs(30);
/// How long a task on a node that is down may take to be replaced. One that is tied to its node never is.
const FAILOVER_TIME: Duration = Duration::from_secs(10);
/// How long stopping may take beyond the service's stop timeout.
const STOP_MARGIN: Duration = Duration::from_secs(120);
/// Controllers also write to a service, so an update can hit a version conflict.
const UPDATE_ATTEMPTS: usize = 5;

/// The cluster on which a project's plan is executed.
pub struct Cluster {
    services: Arc<dyn Services>,
    membership: Arc<dyn Membership>,
    project: String,
    /// The last snapshot and when it was requested. Concurrent waits share it.
    snapshot: Mutex<Option<(Instant, Arc<Deployed>)>>,
    watcher: OnceCell<Mutex<Watcher>>,
    last_write: Mutex<Option<Instant>>,
}

type ProgressFn<'a> = &'a (dyn Fn(Phase) + Sync);

impl Cluster {
    pub async fn open(membership: Arc<dyn Membership>, project: &str) -> Result<Self> {
        Ok(Self {
            services: membership.services().await?,
            membership,
            project: project.to_owned(),
            snapshot: Mutex::default(),
            watcher: OnceCell::new(),
            last_write: Mutex::default(),
        })
    }

    pub(super) async fn execute(
        &self,
        host: &dyn Host,
        action: &ClusterAction,
        head_start: &HeadStart<'_>,
        report: ProgressFn<'_>,
    ) -> Result<()> {
        let services = &*self.services;
        let warnings = match action {
            ClusterAction::CreateNetwork(spec) => {
                return services.create_network(spec).await.map(drop);
            }
            ClusterAction::CreateSource(kind, spec) => {
                return services.create_source(*kind, spec).await.map(drop);
            }
            ClusterAction::Create(spec) => {
                services
                    .create_service(&self.with_network_ids(spec).await?)
                    .await?
                    .warnings
            }
            ClusterAction::Update(spec) | ClusterAction::Start(spec) => {
                self.update(&spec.name, Some(&self.with_network_ids(spec).await?))
                    .await?
            }
            ClusterAction::RollBack(name) => self.update(name, None).await?,
            ClusterAction::Stop {
                spec,
                timeout,
                strict,
            } => match self.stop(host, spec, *timeout).await {
                // A service that cannot be stopped gracefully can still be removed.
                Err(error) if !strict => vec![format!("service {}: {error}", spec.name)],
                stopped => return stopped,
            },
            ClusterAction::Remove(name) => {
                return super::ignore_not_found(services.remove_service(name).await);
            }
            ClusterAction::Keep(_) => return Ok(()),
            ClusterAction::RemoveSource(kind, name) => {
                return super::ignore_not_found(services.remove_source(*kind, name).await);
            }
            ClusterAction::RemoveNetwork(name) => {
                return super::ignore_not_found(services.remove_network(name).await);
            }
            ClusterAction::RemoveVolume(name) => {
                match self
                    .membership
                    .volumes()
                    .await?
                    .remove_cluster_volume(name, false)
                    .await
                {
                    Err(error) if error.kind() == Kind::NotFound => return Ok(()),
                    removed => removed?,
                }
            }
            ClusterAction::Wait(wait) => return self.wait(host, wait, head_start, report).await,
        };
        *self.last_write.lock().await = Some(Instant::now());
        warnings.into_iter().map(Phase::Warning).for_each(report);
        Ok(())
    }

    /// A plan does not know the IDs of the networks that it creates.
    async fn with_network_ids(&self, spec: &ServiceSpec) -> Result<ServiceSpec> {
        let mut spec = spec.clone();
        crate::state::deployed::use_network_ids(&mut spec, &self.services.list_networks().await?);
        Ok(spec)
    }

    /// Applies `spec`, or rolls back to the previous spec if it is `None`.
    async fn update(&self, name: &str, spec: Option<&ServiceSpec>) -> Result<Vec<String>> {
        let mut attempt = 1;
        loop {
            let version = self.services.inspect_service(name).await?.version;
            let result = match spec {
                Some(spec) => self.services.update_service(name, version, spec).await,
                None => self.services.roll_back_service(name, version).await,
            };
            match result {
                Err(error) if error.kind() == Kind::Conflict && attempt < UPDATE_ATTEMPTS => {
                    attempt += 1;
                }
                result => return result,
            }
        }
    }

    /// Returns a snapshot that was requested after this call started.
    async fn poll(&self) -> Result<Arc<Deployed>> {
        let called = Instant::now();
        let mut last = self.snapshot.lock().await;
        match &*last {
            Some((requested, snapshot)) if *requested > called => return Ok(Arc::clone(snapshot)),
            Some(_) => tokio::time::sleep(POLL_INTERVAL).await,
            None => {}
        }
        let start = async || Mutex::new(Watcher::start(self.services.clone(), &self.project).await);
        let mut watcher = self.watcher.get_or_init(start).await.lock().await;
        loop {
            let (requested, last_write) = (Instant::now(), *self.last_write.lock().await);
            match watcher.read(last_write).await {
                Ok(snapshot) => {
                    return Ok(Arc::clone(&last.insert((requested, snapshot)).1));
                }
                Err(error)
                    if error.kind() == Kind::Unavailable && called.elapsed() < MAX_OUTAGE =>
                {
                    tokio::time::sleep(POLL_INTERVAL).await;
                }
                Err(error) => return Err(error),
            }
        }
    }

    async fn stop(
        &self,
        host: &dyn Host,
        spec: &ServiceSpec,
        timeout: Option<Duration>,
    ) -> Result<()> {
        let before = self.poll().await?;
        let matching = before.services.iter().filter(|service_entry| {
            service_entry
                .parent_service()
                .unwrap_or(&service_entry.spec.name)
                == spec.name
        });
        let started = matching
            .flat_map(|service_entry| before.active_tasks(service_entry))
            .filter(|task| task.state >= TaskState::Starting);
        let containers: Vec<&str> = started.map(|task| task.container.as_str()).collect();
        self.update(&spec.name, Some(spec)).await?;
        *self.last_write.lock().await = Some(Instant::now());
        let grace = timeout
            .or(spec.task.container.stop_timeout)
            .unwrap_or(STOP_TIMEOUT);
        // The tasks of a job's earlier run are no longer listed, so only their nodes know when they exit.
        let mut stop_directly = timeout.is_some() || spec.mode.is_job();
        let start = Instant::now();
        loop {
            let snapshot = self.poll().await?;
            let active = Vec::from_iter(
                snapshot
                    .service(&spec.name)
                    .into_iter()
                    .flat_map(|service_entry| snapshot.active_tasks(service_entry)),
            );
            // If the container were stopped any earlier, its node would restart it.
            if stop_directly
                && active
                    .iter()
                    .all(|task| task.desired == TaskState::Shutdown)
            {
                stop_directly = false;
                let options = StopOptions::with_timeout(Some(grace));
                for stopped in join_all(
                    containers
                        .iter()
                        .map(|id| host.stop_container(id, &options)),
                )
                .await
                {
                    super::ignore_not_found(super::ignore_unchanged(stopped))?;
                }
            }
            let Some(task) = active.first() else {
                return Ok(());
            };
            if active.iter().all(|task| is_unreachable(task)) {
                return Err(Error::unavailable(format!(
                    "a task may still be running: {}",
                    task.error
                )));
            }
            if start.elapsed() > grace.saturating_add(STOP_MARGIN) {
                return Err(Error::timeout(format!(
                    "{} tasks did not stop",
                    active.len()
                )));
            }
        }
    }

    async fn wait(
        &self,
        host: &dyn Host,
        wait: &ServiceWait,
        head_start: &HeadStart<'_>,
        report: ProgressFn<'_>,
    ) -> Result<()> {
        let start = Instant::now();
        let (mut reached, mut reported) = (None, String::new());
        // Kept across polls, because a rollback removes the container that explains the failure.
        let mut diagnosis: Option<Diagnosis> = None;
        let mut diagnosed: Option<Instant> = None;
        let mut starting = BTreeMap::new();
        let key = head_start.wait.service.as_deref().unwrap_or_default();
        let crash_time = head_start.plan.crash_time(key);
        let mut crashes = wait
            .until
            .map(|until| CrashTimer::new(until, wait.timeout, crash_time));
        loop {
            let snapshot = self.poll().await?;
            let service = snapshot
                .service(&wait.name)
                .ok_or_else(|| Error::not_found("the service was removed"))?;
            if wait.is_untouched
                && start.elapsed() >= FAILOVER_TIME
                && let Some(task) = rollout::stranded(&snapshot, service)
            {
                report(Phase::Warning(format!(
                    "service {} is not waited for: {}",
                    wait.name, task.error
                )));
                return Ok(());
            }
            let others_are_ready = wait.early.is_some()
                && snapshot
                    .replicas(service)
                    .iter()
                    .any(|task| task.is_health_early())
                && head_start.is_over(host, Some(&snapshot)).await;
            let (mut state, suspect) =
                rollout::evaluate(&snapshot, service, wait, others_are_ready);
            if let (RolloutStatus::Waiting(_), Some(task), Some(timer)) =
                (&state, suspect, &mut crashes)
                && !service.spec.mode.is_job()
                && let Some(reason) =
                    timer.check(&task_containers::from_task(&snapshot, service, task))
            {
                state = RolloutStatus::Failed(reason);
            }
            // Without a health check, such a task is ready once it listens.
            if let (RolloutStatus::Waiting(_), Some(task)) = (&state, suspect)
                && service.spec.labels.contains_key(ROUTE)
                && service
                    .spec
                    .update
                    .as_ref()
                    .is_some_and(|policy| policy.start_first)
                && task.state == TaskState::Starting
                && starting
                    .entry(task.id.clone())
                    .or_insert_with(Instant::now)
                    .elapsed()
                    >= wait.timeout.unwrap_or(TRIAL_TIME)
                && task_containers::inspect(
                    host,
                    task_containers::from_task(&snapshot, service, task),
                )
                .await
                .health
                .is_none()
            {
                state = RolloutStatus::Failed(
                    "the new task does not listen on the port of its route".into(),
                );
            }
            let timed_out = wait
                .timeout
                .is_some_and(|timeout| start.elapsed() >= timeout);
            let is_final = timed_out || matches!(state, RolloutStatus::Failed(_));
            let is_due =
                is_final || diagnosed.is_none_or(|last| last.elapsed() >= DIAGNOSIS_INTERVAL);
            let has_cause = diagnosis.as_ref().is_some_and(|known| known.failed);
            if let Some(task) =
                suspect.filter(|task| is_due || !has_cause && !task.error.is_empty())
            {
                let container = task_containers::from_task(&snapshot, service, task);
                let reported_exit = container.state.exit().cloned();
                let mut container = task_containers::inspect(host, container).await;
                // The node may have restarted it since the exit that ends this wait.
                if let Some(mut exit) =
                    reported_exit.filter(|_| is_final && container.state.is_running())
                {
                    exit.started_at = Some(container.created);
                    container.state = State::Restarting { exit };
                }
                let found = Diagnosis::collect(host, &container).await;
                diagnosis = (found.failed || !found.ok && !has_cause)
                    .then_some(found)
                    .or(diagnosis);
                diagnosed = Some(Instant::now());
            }
            let explained = |text: String| match &diagnosis {
                Some(diagnosis) => format!("{text}: {diagnosis}"),
                None => text,
            };
            match state {
                RolloutStatus::Reached => {
                    let since = reached.get_or_insert_with(Instant::now);
                    if !wait.updated
                        || wait.swarm_semantics
                        || wait.until != Some(WaitCondition::Ready)
                        || since.elapsed() >= MIN_READY_TIME
                    {
                        return Ok(());
                    }
                }
                RolloutStatus::Failed(reason) => return Err(Error::conflict(explained(reason))),
                RolloutStatus::Waiting(reason) if timed_out => {
                    return Err(Error::timeout(explained(format!(
                        "timed out with {reason}"
                    ))));
                }
                RolloutStatus::Waiting(reason) => {
                    reached = None;
                    let reason = if suspect.is_some() {
                        explained(reason)
                    } else {
                        reason
                    };
                    let line = reason.lines().next().unwrap_or_default();
                    if line != reported {
                        line.clone_into(&mut reported);
                        report(Phase::Waiting(reported.clone()));
                    }
                }
            }
        }
    }
}
