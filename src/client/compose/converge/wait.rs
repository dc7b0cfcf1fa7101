//! Waits for containers to reach a condition.
//!
//! Host events wake the waiters. They also poll, so a lost event causes a delay of at most two seconds
//! instead of a hang.

use std::time::Duration;

use futures_util::StreamExt;
use orc_base::units::format_duration;
use orc_base::{Error, Kind, Result};
use orc_host::Host;
use orc_host::container::{Container, HealthStatus, State};
use orc_host::event::{EventFilter, Subject};
use tokio::sync::broadcast;
use tokio::time::Instant;

use crate::converge::crashes::CrashTimer;
use crate::converge::diagnosis::{Diagnosis, probe_summary};
use crate::converge::head_start::HeadStart;
use crate::plan::compare::{has_completed, meets_condition, stays_exited_on_success};
use crate::plan::{WaitCondition, early};

/// Longest time between two inspections when no event arrives.
const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// The same, while an early probe has passed and other containers are awaited. A new listener has no event.
const LISTENER_POLL_INTERVAL: Duration = Duration::from_millis(25);
/// Capacity of the event channel. A receiver that lags behind inspects the container instead.
const EVENT_BUFFER: usize = 256;
/// Failed probes after which a container is unhealthy if its healthcheck does not set `retries`.
const DEFAULT_HEALTH_RETRIES: u32 = 3;

/// Broadcasts the ID and name of each container that has an event.
pub(crate) struct ContainerEvents(broadcast::Sender<(String, String)>);

impl ContainerEvents {
    pub(crate) fn new() -> Self {
        Self(broadcast::channel(EVENT_BUFFER).0)
    }

    /// Forwards host events until the stream ends. Without events, waiters rely on polling.
    pub(crate) async fn watch(&self, host: &dyn Host) {
        let filter = EventFilter {
            subjects: vec![Subject::Container],
            ..EventFilter::default()
        };
        let mut events = match host.events(filter).await {
            Ok(events) => events,
            Err(error) => {
                tracing::debug!(%error, "cannot subscribe to events; polling instead");
                return;
            }
        };
        while let Some(Ok(event)) = events.next().await {
            let name = event.attributes.get("name").cloned().unwrap_or_default();
            // Sending fails if there is no waiter yet.
            let _ = self.0.send((event.id, name));
        }
    }
}

/// The result of checking a container against a wait condition.
enum WaitStatus {
    Reached,
    /// The name of the current state, and details for progress output.
    Pending(&'static str, String),
    Failed(Error),
}

pub(crate) struct WaitRequest<'a> {
    pub(crate) service: &'a str,
    /// Container names.
    pub(crate) containers: &'a [String],
    pub(crate) condition: WaitCondition,
    pub(crate) timeout: Option<Duration>,
    /// See [`crate::plan::Plan::crash_time`].
    pub(crate) crash_time: Duration,
    /// `None` if only a regular probe counts.
    pub(crate) early: Option<&'a HeadStart<'a>>,
}

/// Waits until all containers reach the condition. Calls `on_progress` whenever the status text changes, for
/// example `db: not healthy yet (probe 3 of 10: connection refused)`.
pub(crate) async fn wait(
    host: &dyn Host,
    events: &ContainerEvents,
    request: &WaitRequest<'_>,
    on_progress: &(dyn Fn(String) + Sync),
) -> Result<()> {
    let deadline = request.timeout.map(|timeout| Instant::now() + timeout);
    let condition = request.condition;
    for name in request.containers {
        let mut receiver = events.0.subscribe();
        let mut last = String::new();
        let mut crashes = CrashTimer::new(condition, request.timeout, request.crash_time);
        loop {
            let container = host.inspect_container(name).await?;
            let label = match request.containers.len() {
                1 => request.service,
                _ => &container.name,
            };
            let (status, mut wake) = (wait_status(&container, condition), deadline);
            if let Some(head_start) = request.early
                && !matches!(status, WaitStatus::Reached)
                && early::passes(&container, condition, true)
            {
                if head_start.is_over(host, None).await {
                    break;
                }
                wake = Some(Instant::now() + LISTENER_POLL_INTERVAL);
            }
            let state = match status {
                WaitStatus::Reached => break,
                WaitStatus::Failed(error) => {
                    return Err(with_diagnosis(host, &container, error).await);
                }
                WaitStatus::Pending(state, detail) => {
                    if detail != last {
                        on_progress(format!(
                            "{label}: not {} yet ({detail})",
                            condition.as_str()
                        ));
                        last = detail;
                    }
                    state
                }
            };
            if let Some(reason) = crashes.check(&container) {
                return Err(with_diagnosis(host, &container, Error::conflict(reason)).await);
            }
            if deadline.is_some_and(|deadline| Instant::now() >= deadline) {
                let error = Error::timeout(format!(
                    "{name} is {state} and not {} after {}",
                    condition.as_str(),
                    orc_base::units::format_duration(request.timeout.unwrap_or_default())
                ));
                return Err(with_diagnosis(host, &container, error).await);
            }
            wait_for_event(&mut receiver, &container, wake).await;
        }
    }
    Ok(())
}

/// Waits until a container has been ready for `min_ready` without exiting or becoming unhealthy. A one-shot
/// container that exits successfully passes immediately. `on_progress` is called as in [`wait`].
pub(crate) async fn wait_stable(
    host: &dyn Host,
    events: &ContainerEvents,
    name: &str,
    min_ready: Duration,
    on_progress: &(dyn Fn(String) + Sync),
) -> Result<()> {
    let mut receiver = events.0.subscribe();
    let mut restarts = None;
    let mut ready_since: Option<Instant> = None;
    let mut last = String::new();
    loop {
        let container = host.inspect_container(name).await?;
        let restarts = *restarts.get_or_insert(container.restart_count);
        let text = match wait_status(&container, WaitCondition::Ready) {
            _ if container.restart_count > restarts => {
                let error = Error::conflict(format!("{name} exited and was restarted"));
                return Err(with_diagnosis(host, &container, error).await);
            }
            WaitStatus::Failed(error) => return Err(with_diagnosis(host, &container, error).await),
            WaitStatus::Reached if has_completed(&container) => return Ok(()),
            WaitStatus::Reached => {
                let since = *ready_since.get_or_insert_with(Instant::now);
                if since.elapsed() >= min_ready {
                    return Ok(());
                }
                format!("must stay ready for {}", format_duration(min_ready))
            }
            WaitStatus::Pending(_, detail) => match &container.state {
                State::Restarting { exit } => {
                    let error = Error::conflict(format!("{name} exited with code {}", exit.code));
                    return Err(with_diagnosis(host, &container, error).await);
                }
                _ => {
                    ready_since = None;
                    format!("not ready yet ({detail})")
                }
            },
        };
        if text != last {
            on_progress(text.clone());
            last = text;
        }
        wait_for_event(
            &mut receiver,
            &container,
            ready_since.map(|since| since + min_ready),
        )
        .await;
    }
}

/// Sleeps until the container has an event, the poll interval elapses or the deadline passes.
async fn wait_for_event(
    receiver: &mut broadcast::Receiver<(String, String)>,
    container: &Container,
    deadline: Option<Instant>,
) {
    let next_poll = Instant::now() + POLL_INTERVAL;
    let condition = deadline.map_or(next_poll, |deadline| deadline.min(next_poll));
    let change = async {
        loop {
            match receiver.recv().await {
                Ok((id, name)) if id == container.id || name == container.name => return,
                Ok(_) => {}
                Err(broadcast::error::RecvError::Lagged(_)) => return,
                Err(broadcast::error::RecvError::Closed) => std::future::pending().await,
            }
        }
    };
    // The caller inspects the container after an event and after a timeout alike.
    let _ = tokio::time::timeout_at(condition, change).await;
}

fn wait_status(container: &Container, condition: WaitCondition) -> WaitStatus {
    if meets_condition(container, condition) {
        return WaitStatus::Reached;
    }
    let name = &container.name;
    match (&container.state, condition) {
        (State::Exited { exit }, WaitCondition::Completed) => {
            WaitStatus::Failed(Error::conflict(format!(
                "{name} did not complete successfully: exit code {}",
                exit.code
            )))
        }
        (State::Exited { exit }, _) => WaitStatus::Failed(Error::conflict(match exit.code {
            0 if stays_exited_on_success(container.spec.restart) => {
                format!(
                    "{name} exited with code 0 and will never be {}",
                    condition.as_str()
                )
            }
            code => format!("{name} exited with code {code}"),
        })),
        (State::Removing, _) => {
            WaitStatus::Failed(Error::conflict(format!("{name} is being removed")))
        }
        (State::Restarting { exit }, _) => WaitStatus::Pending(
            "restarting",
            format!("restarting after exit code {}", exit.code),
        ),
        (State::Created { .. }, _) => WaitStatus::Pending("created", "created".into()),
        (State::Paused { .. }, _) => WaitStatus::Pending("paused", "paused".into()),
        (State::Running { .. }, WaitCondition::Completed) => {
            WaitStatus::Pending("running", "running".into())
        }
        (State::Running { .. }, _) => health_wait_status(container, condition),
    }
}

fn health_wait_status(container: &Container, condition: WaitCondition) -> WaitStatus {
    let status = container.health.as_ref().map(|health| health.status);
    match (status, condition) {
        (Some(HealthStatus::Unhealthy), _) => {
            WaitStatus::Failed(Error::conflict(format!("{} is unhealthy", container.name)))
        }
        (None, WaitCondition::Healthy) if container.healthcheck.is_none() => {
            WaitStatus::Failed(Error::invalid(format!(
                "{} has no healthcheck: add one to its service, or use the condition service_started",
                container.name
            )))
        }
        _ => WaitStatus::Pending("starting", probe_progress(container)),
    }
}

/// Describes healthcheck progress. Failures during the start period do not count toward `retries`, so they
/// are not numbered.
fn probe_progress(container: &Container) -> String {
    if container.details.is_health_early {
        return "it answers; waiting for a regular probe".into();
    }
    let Some((health, probe)) = container
        .health
        .as_ref()
        .and_then(|health| Some((health, health.log.last()?)))
    else {
        return "no probe yet".into();
    };
    let retries = container
        .healthcheck
        .as_ref()
        .and_then(|check| check.retries)
        .filter(|retries| *retries > 0)
        .unwrap_or(DEFAULT_HEALTH_RETRIES);
    let attempt = match health.failing_streak {
        0 => "probe during the start period".to_owned(),
        streak => format!("probe {streak} of {retries}"),
    };
    format!(
        "{attempt}: {}",
        probe_summary(&probe.output, probe.exit_code)
    )
}

/// Appends the last probe output and the container's log tail to the error.
pub(crate) async fn with_diagnosis(host: &dyn Host, container: &Container, error: Error) -> Error {
    if error.kind() == Kind::Invalid {
        return error;
    }
    let details = Diagnosis::collect(host, container).await.details();
    Error::new(error.kind(), format!("{error}{details}"))
}
