//! Streams a container's log, following it across restarts.

use std::time::Duration;

use futures_util::stream::{self, StreamExt as _};
use orc_base::{Error, Result, Time};
use orc_host::Host;
use orc_host::event::{Event, EventFilter, Subject};
use orc_host::stream::{Bytes, LogLine, LogOptions as Wanted, Stream};
use orc_kube::streams::{ContainerTarget, LogOptions, LogStream};
use std::sync::Arc;

use crate::attempt::{Attempt, AttemptState, LIFECYCLE_EVENTS};
use crate::desired::DesiredPod;
use crate::naming;
use crate::restart::{self, RestartDecision};
use crate::streams::find;

pub(crate) async fn open(
    host: Arc<dyn Host>,
    target: &ContainerTarget,
    options: &LogOptions,
    now: Time,
) -> Result<LogStream> {
    // Subscribe before listing the containers, so that no start is missed.
    let events = match options.follow && !options.previous {
        true => Some(events(&*host, target).await?),
        false => None,
    };
    let attempt = select_attempt(&*host, target, options.previous).await?;
    let relative_since = options.since_s.map(|seconds| seconds_before(now, seconds));
    let engine_options = Wanted {
        follow: events.is_some(),
        tail: options
            .tail
            .map(|lines| usize::try_from(lines).unwrap_or(usize::MAX)),
        since: relative_since.max(options.since),
        ..Wanted::default()
    };
    let mut logs = Vec::new();
    if options.earlier_runs {
        let engine_options = Wanted {
            follow: false,
            ..engine_options.clone()
        };
        let attempts = find::attempts(&*host, target).await?;
        for earlier in attempts
            .iter()
            .take_while(|candidate| candidate.id != attempt.id)
        {
            // The agent may have removed the container since it was listed.
            logs.extend(host.logs(&earlier.id, &engine_options).await.ok());
        }
    }
    let first = host.logs(&attempt.id, &engine_options).await?;
    let lines = match events {
        None => first,
        Some(events) => {
            let follower = Follower {
                host,
                target: target.clone(),
                events,
                current: attempt,
                last_line_at: now,
                lines: first,
            };
            Box::pin(stream::unfold(follower, Follower::next))
        }
    };
    logs.push(lines);
    Ok(format_lines(stream::iter(logs).flatten().boxed(), options))
}

fn seconds_before(now: Time, seconds: u64) -> Time {
    let nanos = Duration::from_secs(seconds).as_nanos();
    let nanos = i64::try_from(nanos).unwrap_or(i64::MAX);
    Time::from_nanos(now.nanos().saturating_sub(nanos))
}

/// The attempt whose log was requested.
async fn select_attempt(
    host: &dyn Host,
    target: &ContainerTarget,
    previous: bool,
) -> Result<Attempt> {
    let mut attempts = find::attempts(host, target).await?;
    let (container, pod) = (&target.container, target.pod.name());
    let last = attempts.pop();
    if previous {
        let previous_attempt = attempts.pop();
        return previous_attempt.ok_or_else(|| {
            Error::invalid(format!(
                "previous terminated container {container:?} in pod {pod:?} not found"
            ))
        });
    }
    last.ok_or_else(|| {
        let reason =
            waiting_reason(target).map_or_else(String::new, |reason| format!(": {reason}"));
        Error::invalid(format!(
            "container {container:?} in pod {pod:?} is waiting to start{reason}"
        ))
    })
}

/// The container's waiting reason from the pod status.
fn waiting_reason(target: &ContainerTarget) -> Option<&str> {
    let lists = ["containerStatuses", "initContainerStatuses"];
    let mut all = lists
        .iter()
        .flat_map(|list| target.pod.list(&["status", list]));
    let status = all.find(|status| status["name"] == *target.container)?;
    status["state"]["waiting"]["reason"].as_str()
}

/// Subscribes to the lifecycle events of the pod's containers.
async fn events(host: &dyn Host, target: &ContainerTarget) -> Result<Stream<Event>> {
    let filter = EventFilter {
        subjects: vec![Subject::Container],
        actions: LIFECYCLE_EVENTS.map(String::from).into(),
        labels: vec![(naming::UID.into(), Some(target.pod.uid().into()))],
        ..EventFilter::default()
    };
    host.events(filter).await
}

/// A log stream that continues with the container's next run.
struct Follower {
    host: Arc<dyn Host>,
    target: ContainerTarget,
    events: Stream<Event>,
    current: Attempt,
    /// The timestamp of the last line that was sent.
    last_line_at: Time,
    lines: Stream<LogLine>,
}

impl Follower {
    async fn next(mut self) -> Option<(Result<LogLine>, Self)> {
        loop {
            if let Some(line) = self.lines.next().await {
                if let Ok(line) = &line {
                    self.last_line_at = self.last_line_at.max(line.time);
                }
                return Some((line, self));
            }
            match self.await_next_run().await {
                Ok(true) => {}
                Ok(false) => return None,
                Err(error) => return Some((Err(error), self)),
            }
        }
    }

    /// Waits for the next run, of the same attempt or a new one. Returns false if there will be none.
    async fn await_next_run(&mut self) -> Result<bool> {
        loop {
            let attempts = find::attempts(&*self.host, &self.target).await?;
            let Some(last) = attempts.last() else {
                return Ok(false);
            };
            let is_same = last.id == self.current.id;
            if last.state != AttemptState::Created
                && (!is_same || last.started_at() != self.current.started_at())
            {
                let engine_options = Wanted {
                    follow: true,
                    since: is_same.then(|| self.last_line_at.plus(Duration::from_nanos(1))),
                    ..Wanted::default()
                };
                self.lines = self.host.logs(&last.id, &engine_options).await?;
                self.current = last.clone();
                return Ok(true);
            }
            if last.exit().is_some() && !self.will_restart(last)? {
                return Ok(false);
            }
            if self.events.next().await.transpose()?.is_none() {
                return Ok(false);
            }
        }
    }

    fn will_restart(&self, last: &Attempt) -> Result<bool> {
        let desired = DesiredPod::from_object(self.target.pod.clone().into_value())?;
        let mut containers = desired.containers.iter();
        let container = containers.find(|container| container.name() == self.target.container);
        Ok(container.is_some_and(|container| {
            let next = restart::decide(container, desired.restart_policy(), Some(last), false);
            matches!(next, RestartDecision::Start { .. })
        }))
    }
}

/// Converts the lines to bytes, applying the `timestamps` and `limitBytes` options.
fn format_lines(lines: Stream<LogLine>, options: &LogOptions) -> LogStream {
    let timestamps = options.timestamps;
    let remaining = options.limit_bytes.unwrap_or(u64::MAX);
    let bytes = lines.map(move |line| {
        line.map(|line| match timestamps {
            true => {
                let mut text = format!("{} ", line.time).into_bytes();
                text.extend_from_slice(&line.bytes);
                Bytes::from(text)
            }
            false => line.bytes,
        })
    });
    let limited = stream::unfold((bytes, remaining), |(mut bytes, remaining)| async move {
        if remaining == 0 {
            return None;
        }
        let mut next = bytes.next().await?;
        let mut rest = remaining;
        if let Ok(text) = &mut next {
            let limit = usize::try_from(remaining).unwrap_or(usize::MAX);
            text.truncate(limit);
            rest = remaining - text.len() as u64;
        }
        Some((next, (bytes, rest)))
    });
    Box::pin(limited)
}
