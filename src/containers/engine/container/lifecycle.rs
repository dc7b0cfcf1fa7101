//! The container state machine.
//!
//! [`transition`] is pure and decides every phase change, whether it is caused by an API call, the exit of
//! the process, a timer, or the daemon's startup.
//!
//! ```text
//! Created ──Start──▶ Starting ──Started──▶ Running ──Ended──▶ Exited ──Start──▶ Starting
//!    ▲                  │                  │  ▲  │               ▲
//!    └────StartFailed───┘             Pause▼  │  └──Ended──▶ Restarting ──Retry──▶ Starting
//!                                       (paused)                └──Stop──▶ Exited
//! Created, Exited ──Remove──▶ Removing
//! ```

use std::time::Duration;

use orc_base::{Error, Kind, Result, Time};
use orc_host::container::{Exit, RestartPolicy, RestartTiming, State};
use serde::{Deserialize, Serialize};

use crate::container::restart::{self, Retry};

/// A container's phase, and the history that the restart policy needs.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Lifecycle {
    pub phase: Phase,
    /// The number of automatic restarts since the last manual start.
    pub restarts: u32,
    /// The exit that caused the last of them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restarted_after: Option<Exit>,
    /// The restarts that count towards the policy's limit.
    #[serde(default)]
    pub attempts: u32,
    /// The restart delay before the current or last run.
    #[serde(rename = "waited")]
    pub last_delay: Duration,
    /// A client asked the container to stop.
    #[serde(rename = "by_hand")]
    pub manually_stopped: bool,
}

impl Lifecycle {
    pub(crate) fn new() -> Self {
        Self {
            phase: Phase::Created { exit: None },
            restarts: 0,
            restarted_after: None,
            attempts: 0,
            last_delay: Duration::ZERO,
            manually_stopped: false,
        }
    }
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Phase {
    /// The process has never run.
    Created {
        /// Why the last start failed.
        exit: Option<Exit>,
    },
    /// Persisted before the first side effect of a start, so that crash recovery can roll the start back.
    Starting {
        at: Time,
        /// The previous exit or start failure.
        #[serde(rename = "before")]
        last_exit: Option<Exit>,
        /// The restart policy initiated this start.
        retry: bool,
    },
    Running {
        pid: i32,
        started_at: Time,
        /// The cgroup is frozen.
        paused: bool,
    },
    /// Waiting for the restart policy's delay to pass.
    Restarting {
        exit: Exit,
    },
    Exited {
        exit: Exit,
    },
    /// Removal has begun. Crash recovery completes it.
    Removing {
        /// Also remove the anonymous volumes.
        volumes: bool,
    },
}

impl Phase {
    pub(crate) fn state(&self) -> State {
        match self {
            Self::Created { exit } => State::Created { exit: exit.clone() },
            Self::Starting {
                last_exit: Some(exit),
                retry: true,
                ..
            } => State::Restarting { exit: exit.clone() },
            Self::Starting { last_exit, .. } => stopped_phase(last_exit.clone()).state(),
            Self::Running {
                pid,
                started_at,
                paused: false,
            } => State::Running {
                pid: *pid,
                started_at: *started_at,
            },
            Self::Running {
                pid, started_at, ..
            } => State::Paused {
                pid: *pid,
                started_at: *started_at,
            },
            Self::Restarting { exit } => State::Restarting { exit: exit.clone() },
            Self::Exited { exit } => State::Exited { exit: exit.clone() },
            Self::Removing { .. } => State::Removing,
        }
    }

    pub(crate) fn is_running(&self) -> bool {
        matches!(self, Self::Running { .. })
    }

    /// The process is executed, and may be seen from outside, before the phase becomes `Running`.
    pub(crate) fn may_have_process(&self) -> bool {
        matches!(self, Self::Starting { .. } | Self::Running { .. })
    }

    /// Whether the container is not running and will not restart by itself.
    pub(crate) fn is_stopped(&self) -> bool {
        matches!(
            self,
            Self::Created { .. } | Self::Exited { .. } | Self::Removing { .. }
        )
    }

    /// The most recent exit or start failure.
    pub(crate) fn exit(&self) -> Option<&Exit> {
        match self {
            Self::Created { exit } => exit.as_ref(),
            Self::Starting { last_exit, .. } => last_exit.as_ref(),
            Self::Restarting { exit } | Self::Exited { exit } => Some(exit),
            Self::Running { .. } | Self::Removing { .. } => None,
        }
    }
}

/// The settings that determine what happens when a container exits.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ExitPolicy {
    pub restart: RestartPolicy,
    pub timing: RestartTiming,
    pub auto_remove: bool,
}

/// An input of the state machine: a client's request or an observed change.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Event {
    /// A client requests a start.
    Start,
    /// The restart delay has passed.
    Retry,
    /// The process was executed.
    Started {
        pid: i32,
    },
    /// The process could not be executed, and all side effects have been rolled back.
    StartFailed {
        /// 125 to 127.
        code: i32,
        error: String,
    },
    /// The process exited.
    Ended {
        /// 0 to 255.
        code: i32,
        /// The kernel's OOM killer killed it.
        oom_killed: bool,
        /// Describes an abnormal exit.
        error: Option<String>,
        /// The time of the exit, which may be well before the daemon learns of it.
        at: Time,
    },
    /// A client requests a stop, or has sent a signal that stops the container.
    Stop,
    Pause,
    Unpause,
    Remove {
        /// Also remove the anonymous volumes.
        volumes: bool,
    },
    /// The host has rebooted, so no earlier process is running.
    Boot,
}

/// A side effect of a transition. Actions are executed in order.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Action {
    /// Emit a container event with this action and these attributes.
    Emit(&'static str, Vec<(&'static str, String)>),
    /// Release the run's host resources: network, namespaces and cgroup.
    TearDown,
    /// Apply [`Event::Retry`] after this delay.
    RetryAfter(Duration),
    /// Remove the container with its anonymous volumes.
    Remove,
}

/// Returns the next state and the actions to execute, or an error if `event` is invalid in the current phase.
pub(crate) fn transition(
    lifecycle: &Lifecycle,
    policy: ExitPolicy,
    event: Event,
    now: Time,
) -> Result<(Lifecycle, Vec<Action>)> {
    let mut next = lifecycle.clone();
    let actions = match (&lifecycle.phase, event) {
        (Phase::Removing { .. }, Event::Remove { .. }) => Vec::new(),
        (Phase::Removing { .. }, _) => {
            return Err(Error::conflict("removal is already in progress"));
        }

        (Phase::Running { paused: true, .. }, Event::Start) => {
            return Err(Error::conflict(
                "cannot start a paused container: unpause it instead",
            ));
        }
        (Phase::Running { .. }, Event::Start) => return Err(unchanged("already running")),
        (Phase::Starting { .. }, Event::Start | Event::Retry) => {
            return Err(Error::conflict("start is already in progress"));
        }
        (phase, Event::Start) => {
            let last_exit = phase.exit().cloned();
            next = Lifecycle {
                phase: Phase::Starting {
                    at: now,
                    last_exit,
                    retry: false,
                },
                ..Lifecycle::new()
            };
            Vec::new()
        }
        (Phase::Restarting { exit }, Event::Retry) => {
            next.phase = Phase::Starting {
                at: now,
                last_exit: Some(exit.clone()),
                retry: true,
            };
            Vec::new()
        }
        // The container was stopped, started or removed while the timer ran.
        (_, Event::Retry) => return Err(unchanged("no restart is pending")),

        (Phase::Starting { at, .. }, Event::Started { pid }) => {
            next.phase = Phase::Running {
                pid,
                // Not `now`: the process may have logged already, and clients ask for logs since this time.
                started_at: *at,
                paused: false,
            };
            vec![Action::Emit("start", Vec::new())]
        }
        (
            Phase::Starting {
                last_exit, retry, ..
            },
            Event::StartFailed { code, error },
        ) => {
            let exit = Exit {
                code,
                error: Some(error),
                oom_killed: false,
                started_at: last_exit.as_ref().and_then(|exit| exit.started_at),
                finished_at: now,
            };
            on_start_failed(&mut next, policy, exit, *retry)
        }
        (
            Phase::Running { started_at, .. },
            Event::Ended {
                code,
                oom_killed,
                error,
                at,
            },
        ) => {
            let exit = Exit {
                code,
                error,
                oom_killed,
                started_at: Some(*started_at),
                // A process may exit before its start has been recorded.
                finished_at: at.max(*started_at),
            };
            on_exit(&mut next, policy, exit, *started_at)
        }

        (Phase::Running { .. } | Phase::Starting { .. }, Event::Stop) => {
            next.manually_stopped = true;
            Vec::new()
        }
        (Phase::Restarting { exit }, Event::Stop) => {
            next.phase = Phase::Exited { exit: exit.clone() };
            next.manually_stopped = true;
            Vec::new()
        }
        (_, Event::Stop) => return Err(unchanged("not running")),

        (Phase::Running { paused: true, .. }, Event::Pause) => {
            return Err(Error::conflict("already paused"));
        }
        (
            Phase::Running {
                pid, started_at, ..
            },
            Event::Pause,
        ) => {
            next.phase = Phase::Running {
                pid: *pid,
                started_at: *started_at,
                paused: true,
            };
            vec![Action::Emit("pause", Vec::new())]
        }
        (
            Phase::Running {
                pid,
                started_at,
                paused: true,
            },
            Event::Unpause,
        ) => {
            next.phase = Phase::Running {
                pid: *pid,
                started_at: *started_at,
                paused: false,
            };
            vec![Action::Emit("unpause", Vec::new())]
        }
        (_, Event::Unpause) => return Err(Error::conflict("not paused")),
        (_, Event::Pause) => return Err(Error::conflict("not running")),

        (Phase::Running { paused: true, .. }, Event::Remove { .. }) => {
            return Err(Error::conflict(
                "container is paused and must be unpaused first",
            ));
        }
        (Phase::Running { .. }, Event::Remove { .. }) => {
            return Err(Error::conflict(
                "container is running: stop the container before removing or force remove",
            ));
        }
        (Phase::Restarting { .. }, Event::Remove { .. }) => {
            return Err(Error::conflict(
                "container is restarting: stop the container before removing or force remove",
            ));
        }
        (Phase::Starting { .. }, Event::Remove { .. }) => {
            return Err(Error::conflict("container is starting"));
        }
        (_, Event::Remove { volumes }) => {
            next.phase = Phase::Removing { volumes };
            Vec::new()
        }

        (phase, Event::Boot) => {
            let phase = phase.clone();
            on_boot(&mut next, policy, &phase, now)
        }
        (phase, event) => {
            return Err(Error::internal(format!(
                "unexpected event {event:?} for a container in state {}",
                phase.state().as_str()
            )));
        }
    };
    Ok((next, actions))
}

fn on_exit(next: &mut Lifecycle, policy: ExitPolicy, exit: Exit, started_at: Time) -> Vec<Action> {
    let mut actions = Vec::new();
    if exit.oom_killed {
        actions.push(Action::Emit("oom", Vec::new()));
    }
    let code = ("exitCode", exit.code.to_string());
    actions.push(Action::Emit(
        "die",
        vec![
            code,
            (
                "execDuration",
                exit.finished_at.since(started_at).as_secs().to_string(),
            ),
        ],
    ));
    actions.push(Action::TearDown);
    let last_run = restart::LastRun {
        code: exit.code,
        manually_stopped: next.manually_stopped,
        attempts: next.attempts,
        duration: exit.finished_at.since(started_at),
        last_delay: next.last_delay,
    };
    match restart::next_retry(policy.restart, policy.timing, last_run) {
        Some(retry) => actions.push(schedule_retry(next, exit, retry)),
        None => {
            next.phase = Phase::Exited { exit };
            if policy.auto_remove {
                actions.push(Action::Remove);
            }
        }
    }
    actions
}

fn on_start_failed(
    next: &mut Lifecycle,
    policy: ExitPolicy,
    exit: Exit,
    retry: bool,
) -> Vec<Action> {
    let last_run = restart::LastRun {
        code: exit.code,
        manually_stopped: next.manually_stopped || !retry,
        attempts: next.attempts,
        duration: Duration::ZERO,
        last_delay: next.last_delay,
    };
    if let Some(retry) = restart::next_retry(policy.restart, policy.timing, last_run) {
        return vec![schedule_retry(next, exit, retry)];
    }
    next.phase = stopped_phase(Some(exit));
    match policy.auto_remove {
        true => vec![Action::Remove],
        false => Vec::new(),
    }
}

fn schedule_retry(next: &mut Lifecycle, exit: Exit, retry: Retry) -> Action {
    next.restarted_after = Some(exit.clone());
    next.phase = Phase::Restarting { exit };
    next.restarts += 1;
    next.attempts = retry.attempts;
    next.last_delay = retry.delay;
    Action::RetryAfter(retry.delay)
}

/// A container that has ever run is `Exited`, even if its last start failed.
fn stopped_phase(exit: Option<Exit>) -> Phase {
    match exit {
        Some(exit) if exit.started_at.is_some() => Phase::Exited { exit },
        exit => Phase::Created { exit },
    }
}

fn on_boot(next: &mut Lifecycle, policy: ExitPolicy, phase: &Phase, now: Time) -> Vec<Action> {
    let interrupted = |started_at| Exit {
        code: 137,
        error: Some("the host went down while the container was running".into()),
        oom_killed: false,
        started_at,
        finished_at: now,
    };
    let (exit, was_running) = match phase {
        Phase::Created { .. } | Phase::Removing { .. } => return Vec::new(),
        Phase::Starting { at, .. } => (interrupted(Some(*at)), true),
        Phase::Running { started_at, .. } => (interrupted(Some(*started_at)), true),
        Phase::Restarting { exit } => (exit.clone(), true),
        Phase::Exited { exit } => (exit.clone(), false),
    };
    let tear_down = Action::TearDown;
    if restart::starts_at_boot(policy.restart, was_running, next.manually_stopped) {
        // As in Docker, a boot resets the restart count.
        *next = Lifecycle {
            phase: Phase::Restarting { exit },
            ..Lifecycle::new()
        };
        return vec![tear_down, Action::RetryAfter(Duration::ZERO)];
    }
    next.phase = Phase::Exited { exit };
    match policy.auto_remove {
        true => vec![tear_down, Action::Remove],
        false => vec![tear_down],
    }
}

fn unchanged(text: &str) -> Error {
    Error::new(Kind::Unchanged, text)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn exit_policy(restart: RestartPolicy, auto_remove: bool) -> ExitPolicy {
        ExitPolicy {
            restart,
            timing: DEFAULT_TIMING,
            auto_remove,
        }
    }

    const DEFAULT_TIMING: RestartTiming = RestartTiming {
        delay: None,
        window: None,
        max_attempts: None,
    };
    const NO_RESTART: ExitPolicy = ExitPolicy {
        restart: RestartPolicy::No,
        timing: DEFAULT_TIMING,
        auto_remove: false,
    };

    fn exited(code: i32) -> Event {
        Event::Ended {
            code,
            oom_killed: false,
            error: None,
            at: Time::from_secs(2),
        }
    }

    fn start_failed_event(code: i32) -> Event {
        Event::StartFailed {
            code,
            error: "no".into(),
        }
    }

    /// Applies `events` and returns one line for each: the new state and the actions, or the error.
    fn trace(policy: ExitPolicy, events: impl IntoIterator<Item = Event>) -> Vec<String> {
        let mut lifecycle = Lifecycle::new();
        let mut lines = Vec::new();
        for event in events {
            match transition(&lifecycle, policy, event, Time::from_secs(1)) {
                Ok((next, actions)) => {
                    let mut text = next.phase.state().as_str().to_owned();
                    for action in actions {
                        text += &match action {
                            Action::Emit(name, attributes) => match attributes.first() {
                                Some((_, value)) => format!(" +{name}={value}"),
                                None => format!(" +{name}"),
                            },
                            Action::TearDown => " +teardown".into(),
                            Action::RetryAfter(delay) => format!(" +retry {}ms", delay.as_millis()),
                            Action::Remove => " +remove".into(),
                        };
                    }
                    lines.push(text);
                    lifecycle = next;
                }
                Err(error) => lines.push(format!("{error:?}")),
            }
        }
        lines
    }

    #[test]
    fn transitions_without_restart_policy() {
        use Event::{Pause, Start, Started, Stop, Unpause};
        let started = || Started { pid: 7 };
        let remove = || Event::Remove { volumes: false };
        assert_eq!(
            trace(
                NO_RESTART,
                [
                    Start,
                    started(),
                    Start,
                    Pause,
                    Pause,
                    Start,
                    Unpause,
                    Unpause,
                    remove(),
                    Stop,
                    exited(143),
                    Stop,
                    Start,
                    started(),
                    exited(0),
                    Pause,
                    remove(),
                    Start,
                ]
            ),
            [
                "created",
                "running +start",
                "Unchanged(already running)",
                "paused +pause",
                "Conflict(already paused)",
                "Conflict(cannot start a paused container: unpause it instead)",
                "running +unpause",
                "Conflict(not paused)",
                "Conflict(container is running: stop the container before removing or force remove)",
                "running",
                "exited +die=143 +teardown",
                "Unchanged(not running)",
                "exited",
                "running +start",
                "exited +die=0 +teardown",
                "Conflict(not running)",
                "removing",
                "Conflict(removal is already in progress)",
            ]
        );
    }

    #[test]
    fn policy_restarts_until_manual_stop() {
        use Event::{Retry, Start, Started, Stop};
        let started = || Started { pid: 7 };
        assert_eq!(
            trace(
                exit_policy(RestartPolicy::Always, false),
                [
                    Start,
                    started(),
                    exited(1),
                    Retry,
                    started(),
                    exited(0),
                    Retry,
                    start_failed_event(126),
                    Stop,
                    Retry,
                    Start,
                    started(),
                    Stop,
                    exited(0),
                ]
            ),
            [
                "created",
                "running +start",
                "restarting +die=1 +teardown +retry 100ms",
                "restarting",
                "running +start",
                "restarting +die=0 +teardown +retry 200ms",
                "restarting",
                "restarting +retry 400ms",
                "exited",
                "Unchanged(no restart is pending)",
                "exited",
                "running +start",
                "running",
                "exited +die=0 +teardown",
            ]
        );
    }

    #[test]
    fn failed_manual_start_is_not_retried() {
        use Event::{Start, Started};
        assert_eq!(
            trace(
                exit_policy(RestartPolicy::Always, false),
                [Start, start_failed_event(127), Start, Started { pid: 7 }]
            ),
            ["created", "created", "created", "running +start"]
        );
        let lines = trace(
            NO_RESTART,
            [
                Start,
                Started { pid: 7 },
                exited(0),
                Start,
                start_failed_event(127),
            ],
        );
        assert_eq!(lines[3..], ["exited", "exited"]);
        assert_eq!(
            trace(
                exit_policy(RestartPolicy::No, true),
                [Start, start_failed_event(127)]
            )[1],
            "created +remove"
        );
        assert_eq!(
            trace(
                exit_policy(RestartPolicy::No, true),
                [Start, Started { pid: 7 }, exited(3)]
            )[2],
            "exited +die=3 +teardown +remove"
        );
    }

    #[test]
    fn oom_kill_emits_oom_event() {
        let event = Event::Ended {
            code: 137,
            oom_killed: true,
            error: None,
            at: Time::EPOCH,
        };
        let lines = trace(NO_RESTART, [Event::Start, Event::Started { pid: 7 }, event]);
        assert_eq!(lines[2], "exited +oom +die=137 +teardown");
    }

    #[test]
    fn boot_tears_down_and_applies_restart_policy() {
        use Event::{Boot, Start, Started, Stop};
        let ran = || vec![Start, Started { pid: 7 }];
        for (policy, last_exit, after) in [
            (RestartPolicy::No, ran(), "exited +teardown"),
            (
                RestartPolicy::Always,
                ran(),
                "restarting +teardown +retry 0ms",
            ),
            (
                RestartPolicy::UnlessStopped,
                vec![Start, Started { pid: 7 }, Stop, exited(0)],
                "exited +teardown",
            ),
            (
                RestartPolicy::Always,
                vec![Start, Started { pid: 7 }, Stop, exited(0)],
                "restarting +teardown +retry 0ms",
            ),
            (RestartPolicy::Always, vec![], "created"),
            (
                RestartPolicy::UnlessStopped,
                vec![Start],
                "restarting +teardown +retry 0ms",
            ),
        ] {
            let events: Vec<Event> = last_exit.into_iter().chain([Boot]).collect();
            let lines = trace(exit_policy(policy, false), events);
            assert_eq!(lines.last().unwrap(), after, "{policy:?}");
        }
    }
}
