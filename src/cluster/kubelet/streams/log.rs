//! Streams a container's log. For Swarm's API, it follows the log across restarts.

use std::time::Duration;

use futures_util::stream::{self, StreamExt as _};
use orc_base::{Error, Result, Time};
use orc_host::Host;
use orc_host::event::{Event, EventFilter, Subject};
use orc_host::stream::{Bytes, LogLine, LogOptions as Wanted, Stream};
use orc_kube::streams::{ContainerTarget, LogOptions, LogStream};
use serde_json::Value;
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
    let follow = options.follow && !options.previous;
    // The managers of earlier releases do not set `earlier_runs`.
    let spans_runs = options.earlier_runs || target.pod.label(orc_swarm::keys::SERVICE).is_some();
    // Subscribe before listing the containers, so that no start is missed.
    let events = match follow && spans_runs {
        true => Some(events(&*host, target).await?),
        false => None,
    };
    let attempt = select_attempt(&*host, target, options.previous, spans_runs).await?;
    let relative_since = options.since_s.map(|seconds| seconds_before(now, seconds));
    let engine_options = Wanted {
        follow,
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
    spans_runs: bool,
) -> Result<Attempt> {
    let mut attempts = find::attempts(host, target).await?;
    attempts.retain(|attempt| spans_runs || attempt.state != AttemptState::Created);
    let (container, pod, status) = (
        &target.container,
        target.pod.name(),
        container_status(target),
    );
    let last = attempts.pop();
    if previous {
        // While a container waits for its restart, the run that has just ended is the previous one.
        let ended = status["lastState"]["terminated"]["containerID"]
            .as_str()
            .unwrap_or_default();
        let is_ended = |attempt: &Attempt| attempt.exit().is_some() && ended.ends_with(&attempt.id);
        let found = attempts
            .iter()
            .chain(&last)
            .find(|attempt| is_ended(attempt));
        return found.or(attempts.last()).cloned().ok_or_else(|| {
            Error::invalid(format!(
                "previous terminated container {container:?} in pod {pod:?} not found"
            ))
        });
    }
    last.ok_or_else(|| {
        let has_ended = matches!(
            target.pod.text(&["status", "phase"]),
            "Failed" | "Succeeded"
        );
        let state = match status["state"]["waiting"]["reason"].as_str() {
            Some("ErrImagePull") => "waiting to start: image can't be pulled".to_owned(),
            Some("ImagePullBackOff") => {
                "waiting to start: trying and failing to pull image".to_owned()
            }
            Some(reason) => format!("waiting to start: {reason}"),
            None if status["state"]["terminated"].is_object() => "terminated".to_owned(),
            None if has_ended => "not available".to_owned(),
            None => "waiting to start: ContainerCreating".to_owned(),
        };
        Error::invalid(format!("container {container:?} in pod {pod:?} is {state}"))
    })
}

/// The container's entry in the pod status, or null.
fn container_status(target: &ContainerTarget) -> &Value {
    let lists = [
        "containerStatuses",
        "initContainerStatuses",
        "ephemeralContainerStatuses",
    ];
    let mut all = lists
        .iter()
        .flat_map(|list| target.pod.list(&["status", list]));
    all.find(|status| status["name"] == *target.container)
        .unwrap_or(&Value::Null)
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
    // The engine splits long lines. Only the first part gets a timestamp.
    let mut is_line_start = true;
    let bytes = lines.map(move |line| {
        let line = line?;
        if !(std::mem::replace(&mut is_line_start, line.bytes.ends_with(b"\n")) && timestamps) {
            return Ok(line.bytes);
        }
        Ok(Bytes::from(
            [timestamp(line.time).as_bytes(), &line.bytes].concat(),
        ))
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

/// Always has nine decimal places, so that lines can be sorted and cut as text.
fn timestamp(time: Time) -> String {
    let seconds = Time::from_secs(time.secs()).to_string();
    format!(
        "{}.{:09}Z ",
        seconds.trim_end_matches('Z'),
        time.nanos().rem_euclid(1_000_000_000)
    )
}

#[cfg(test)]
mod tests {
    use futures_util::{FutureExt as _, TryStreamExt as _};
    use orc_host::stream::Output;

    use super::*;

    #[test]
    fn each_line_has_one_timestamp_of_fixed_width() {
        let parts = [
            (0, "a\n"),
            (1_500_000_000, "long"),
            (2_000_000_000, " line\n"),
        ];
        let lines = parts.map(|(nanos, text)| {
            Ok(LogLine {
                output: Output::Stdout,
                time: Time::from_nanos(nanos),
                bytes: text.into(),
            })
        });
        let options = LogOptions {
            timestamps: true,
            ..LogOptions::default()
        };
        let chunks = format_lines(stream::iter(lines).boxed(), &options).try_collect::<Vec<_>>();
        assert_eq!(
            String::from_utf8(chunks.now_or_never().unwrap().unwrap().concat()).unwrap(),
            "1970-01-01T00:00:00.000000000Z a\n1970-01-01T00:00:01.500000000Z long line\n"
        );
    }
}
