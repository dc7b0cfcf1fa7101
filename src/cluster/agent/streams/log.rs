//! The log of a container, over its restarts.

use std::time::Duration;

use futures_util::stream::{self, StreamExt as _};
use orc_base::{Error, Result, Time};
use orc_host::Host;
use orc_host::event::{Event, EventFilter, Subject};
use orc_host::stream::{Bytes, LogLine, LogOptions as Wanted, Stream};
use orc_kube::streams::{ContainerTarget, Log, LogOptions};
use std::sync::Arc;

use crate::agent::attempt::{Attempt, LIFE, Life};
use crate::agent::marks;
use crate::agent::restart::{self, Next};
use crate::agent::streams::find;
use crate::agent::unit::DesiredPod;

/// Opens the log of a container.
pub(crate) async fn open(
    host: Arc<dyn Host>,
    target: &ContainerTarget,
    options: &LogOptions,
    now: Time,
) -> Result<Log> {
    // Before anything is looked at, so that no start is missed.
    let events = match options.follow && !options.previous {
        true => Some(events(&*host, target).await?),
        false => None,
    };
    let attempt = choose(&*host, target, options.previous).await?;
    let younger = options.since_s.map(|seconds| before(now, seconds));
    let wanted = Wanted {
        follow: events.is_some(),
        tail: options
            .tail
            .map(|lines| usize::try_from(lines).unwrap_or(usize::MAX)),
        since: younger.max(options.since),
        ..Wanted::default()
    };
    let mut logs = Vec::new();
    if options.earlier_runs {
        let wanted = Wanted {
            follow: false,
            ..wanted.clone()
        };
        let attempts = find::attempts(&*host, target).await?;
        for earlier in attempts.iter().take_while(|one| one.id != attempt.id) {
            // The agent may have removed it since.
            logs.extend(host.logs(&earlier.id, &wanted).await.ok());
        }
    }
    let first = host.logs(&attempt.id, &wanted).await?;
    let lines = match events {
        None => first,
        Some(events) => {
            let follower = Follower {
                host,
                target: target.clone(),
                events,
                current: attempt,
                heard: now,
                lines: first,
            };
            Box::pin(stream::unfold(follower, Follower::next))
        }
    };
    logs.push(lines);
    Ok(text(stream::iter(logs).flatten().boxed(), options))
}

fn before(now: Time, seconds: u64) -> Time {
    let nanos = Duration::from_secs(seconds).as_nanos();
    let nanos = i64::try_from(nanos).unwrap_or(i64::MAX);
    Time::from_nanos(now.nanos().saturating_sub(nanos))
}

/// The attempt whose log is meant.
async fn choose(host: &dyn Host, target: &ContainerTarget, previous: bool) -> Result<Attempt> {
    let mut attempts = find::attempts(host, target).await?;
    let (container, pod) = (&target.container, target.pod.name());
    let last = attempts.pop();
    if previous {
        let before = attempts.pop();
        return before.ok_or_else(|| {
            Error::invalid(format!(
                "previous terminated container {container:?} in pod {pod:?} not found"
            ))
        });
    }
    last.ok_or_else(|| {
        let why = waiting(target).map_or_else(String::new, |why| format!(": {why}"));
        Error::invalid(format!(
            "container {container:?} in pod {pod:?} is waiting to start{why}"
        ))
    })
}

/// What a container waits for, as the pod's status has it.
fn waiting(target: &ContainerTarget) -> Option<&str> {
    let lists = ["containerStatuses", "initContainerStatuses"];
    let mut all = lists
        .iter()
        .flat_map(|list| target.pod.list(&["status", list]));
    let own = all.find(|status| status["name"] == *target.container)?;
    own["state"]["waiting"]["reason"].as_str()
}

/// What happens to the containers of the pod.
async fn events(host: &dyn Host, target: &ContainerTarget) -> Result<Stream<Event>> {
    let filter = EventFilter {
        subjects: vec![Subject::Container],
        actions: LIFE.map(String::from).into(),
        labels: vec![(marks::UID.into(), Some(target.pod.uid().into()))],
        ..EventFilter::default()
    };
    host.events(filter).await
}

/// A log that goes on with the next attempt.
struct Follower {
    host: Arc<dyn Host>,
    target: ContainerTarget,
    events: Stream<Event>,
    current: Attempt,
    /// Up to when the lines of that one are told.
    heard: Time,
    lines: Stream<LogLine>,
}

impl Follower {
    async fn next(mut self) -> Option<(Result<LogLine>, Self)> {
        loop {
            if let Some(line) = self.lines.next().await {
                if let Ok(line) = &line {
                    self.heard = self.heard.max(line.time);
                }
                return Some((line, self));
            }
            match self.go_on().await {
                Ok(true) => {}
                Ok(false) => return None,
                Err(error) => return Some((Err(error), self)),
            }
        }
    }

    /// Waits for the next run, of the same attempt or another; whether there is one.
    async fn go_on(&mut self) -> Result<bool> {
        loop {
            let attempts = find::attempts(&*self.host, &self.target).await?;
            let Some(last) = attempts.last() else {
                return Ok(false);
            };
            let is_same = last.id == self.current.id;
            if last.life != Life::Made && (!is_same || last.began() != self.current.began()) {
                let wanted = Wanted {
                    follow: true,
                    since: is_same.then(|| self.heard.plus(Duration::from_nanos(1))),
                    ..Wanted::default()
                };
                self.lines = self.host.logs(&last.id, &wanted).await?;
                self.current = last.clone();
                return Ok(true);
            }
            if last.exit().is_some() && !self.starts_again(last)? {
                return Ok(false);
            }
            if self.events.next().await.transpose()?.is_none() {
                return Ok(false);
            }
        }
    }

    fn starts_again(&self, last: &Attempt) -> Result<bool> {
        let wish = DesiredPod::read(self.target.pod.clone().into_value())?;
        let mut units = wish.units.iter();
        let unit = units.find(|unit| unit.name() == self.target.container);
        Ok(unit.is_some_and(|unit| {
            let next = restart::next(unit, wish.policy(), Some(last), false);
            matches!(next, Next::Start { .. })
        }))
    }
}

/// The lines as bytes, with their times and up to a limit when wanted.
fn text(lines: Stream<LogLine>, options: &LogOptions) -> Log {
    let timestamps = options.timestamps;
    let left = options.limit_bytes.unwrap_or(u64::MAX);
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
    let limited = stream::unfold((bytes, left), |(mut bytes, left)| async move {
        if left == 0 {
            return None;
        }
        let mut next = bytes.next().await?;
        let mut rest = left;
        if let Ok(text) = &mut next {
            let most = usize::try_from(left).unwrap_or(usize::MAX);
            text.truncate(most);
            rest = left - text.len() as u64;
        }
        Some((next, (bytes, rest)))
    });
    Box::pin(limited)
}
