//! Searches the logs of one host's containers.

use std::collections::HashMap;
use std::future::ready;
use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::{self, SelectAll};
use futures_util::{StreamExt as _, TryStreamExt as _};
use orc_base::{Kind, Result, Time};
use orc_host::Host;
use orc_host::container::ContainerFilter;
use orc_host::container::origin::Origin;
use orc_host::event::{Event, EventFilter, Subject};
use orc_host::stream::{LogLine, LogOptions, Stream};
use orc_host::telemetry::LogEvent;

use crate::logs::filter::{Filter, text_line};
use crate::logs::merge::{Sink, generate, merge, warn_on_error};

const ONE_NANOSECOND: Duration = Duration::from_nanos(1);
/// The last matches are looked for among this many last lines, and then in the whole log.
const WINDOWS: [usize; 3] = [256, 4096, 65_536];

#[derive(Clone)]
struct Search {
    host: Arc<dyn Host>,
    node: String,
    filter: Arc<Filter>,
}

/// Streams the matching lines of this host, labelled with `node`.
pub async fn search(
    host: Arc<dyn Host>,
    node: &str,
    filter: &Filter,
    now: impl Fn() -> Time,
) -> Result<Stream<LogEvent>> {
    let search = Search {
        host: host.clone(),
        node: node.to_owned(),
        filter: Arc::new(filter.clone()),
    };
    let query = &filter.query;
    // Subscribed before the list is taken, so that no start is missed.
    let events = host.events(EventFilter {
        subjects: vec![Subject::Container],
        actions: vec!["start".into(), "destroy".into()],
        until: query.until,
        ..EventFilter::default()
    });
    let events = events.await?;
    let containers = host.list_containers(&ContainerFilter::everything()).await?;
    let origins = containers
        .iter()
        .map(|item| Origin::new(&item.id, &item.name, &item.labels));
    let origins: Vec<_> = origins
        .filter(|item| query.selector.matches(item))
        .collect();
    let mut follower = Follower {
        search: search.clone(),
        boundary: Time::EPOCH,
        followed: HashMap::new(),
        streams: SelectAll::new(),
    };
    for origin in origins.iter().filter(|_| query.follow) {
        follower.follow(origin.clone(), None).await;
    }
    // Lines up to this time are the backlog. The followed logs were opened earlier, so there is no gap.
    follower.boundary = now();
    let mut parts = Vec::new();
    for origin in origins {
        let backlog = search.backlog(&origin, follower.boundary).await;
        parts.push(warn_on_error(origin.display_name(), backlog));
    }
    let backlog = merge(parts, query.tail);
    if !query.follow {
        return Ok(backlog);
    }
    Ok(Box::pin(
        backlog.chain(generate(|sink| follower.run(events, sink))),
    ))
}

impl Search {
    async fn backlog(&self, origin: &Origin, boundary: Time) -> Result<Stream<LogEvent>> {
        let query = &self.filter.query;
        let until = query.until.map_or(boundary, |until| until.min(boundary));
        let end = stream::iter([Ok(LogEvent::CaughtUp { containers: 1 })]);
        let (search, source) = (self.clone(), origin.display_name());
        let mut tail = query.tail;
        if let Some(wanted) = query.tail.filter(|_| !query.pattern.is_empty()) {
            tail = None;
            for window in WINDOWS.into_iter().filter(|window| *window >= wanted) {
                let lines: Vec<_> = self
                    .read(origin, Some(window), until)
                    .await?
                    .try_collect()
                    .await?;
                let matches = lines
                    .iter()
                    .rev()
                    .filter_map(|line| self.event(&source, line));
                let matches = Vec::from_iter(matches.take(wanted).map(Ok));
                if matches.len() == wanted || lines.len() < window {
                    return Ok(Box::pin(stream::iter(matches.into_iter().rev()).chain(end)));
                }
            }
        }
        let lines = self.read(origin, tail, until).await?;
        let matches = lines.try_filter_map(move |line| ready(Ok(search.event(&source, &line))));
        Ok(Box::pin(matches.chain(end)))
    }

    async fn read(
        &self,
        origin: &Origin,
        tail: Option<usize>,
        until: Time,
    ) -> Result<Stream<LogLine>> {
        let query = &self.filter.query;
        let options = LogOptions {
            tail,
            since: query.since,
            until: Some(until),
            ..LogOptions::default()
        };
        match self.host.logs(&origin.id, &options).await {
            // Skip a container that was removed meanwhile, or whose log driver cannot be read unless it was
            // selected by name.
            Err(error)
                if error.kind() == Kind::NotFound
                    || error.kind() == Kind::Unsupported && query.selector.name.is_empty() =>
            {
                Ok(Box::pin(stream::empty()))
            }
            lines => lines,
        }
    }

    fn event(&self, source: &str, line: &LogLine) -> Option<LogEvent> {
        let line = text_line(line);
        self.filter.matches(&line).then(|| LogEvent::Line {
            node: self.node.clone(),
            source: source.to_owned(),
            line,
        })
    }
}

/// Follows containers through their restarts, and picks up new ones.
struct Follower {
    search: Search,
    boundary: Time,
    followed: HashMap<Arc<str>, FollowedLog>,
    /// Each log ends with a `None`.
    streams: SelectAll<stream::BoxStream<'static, (Arc<str>, Option<LogLine>)>>,
}

#[derive(Default)]
struct FollowedLog {
    origin: Origin,
    last_line: Time,
    is_open: bool,
    /// It started again while the log of its previous run was still being read.
    has_restarted: bool,
    is_removed: bool,
}

impl Follower {
    async fn run(mut self, mut events: Stream<Event>, sink: Sink<LogEvent>) -> Result<()> {
        loop {
            tokio::select! {
                event = events.try_next() => match event? {
                    Some(event) => self.on_event(&event).await,
                    None => return Ok(()),
                },
                Some((id, line)) = self.streams.next() => match (self.followed.get_mut(&id), line) {
                    (Some(followed), Some(line)) if line.time > self.boundary => {
                        followed.last_line = followed.last_line.max(line.time);
                        if let Some(event) = self.search.event(&followed.origin.display_name(), &line) {
                            sink.send(event).await;
                        }
                    }
                    (Some(followed), None) => {
                        followed.is_open = false;
                        self.reconcile(&id).await;
                    }
                    _ => {}
                },
            }
        }
    }

    async fn on_event(&mut self, event: &Event) {
        let name = event.attributes.get("name").map_or("", String::as_str);
        let origin = Origin::new(&event.id, name, &event.attributes);
        if self.search.filter.query.selector.matches(&origin) {
            let followed = self.followed.entry(event.id.as_str().into()).or_default();
            followed.origin = origin;
            followed.has_restarted |= event.action == "start";
            followed.is_removed |= event.action == "destroy";
            self.reconcile(&event.id).await;
        }
    }

    /// Reopens or forgets a log that is not being read.
    async fn reconcile(&mut self, id: &str) {
        match self.followed.get_mut(id) {
            Some(followed) if followed.is_open => {}
            Some(followed) if followed.is_removed => drop(self.followed.remove(id)),
            Some(followed) if followed.has_restarted => {
                let since = followed.last_line.max(self.boundary).plus(ONE_NANOSECOND);
                let origin = std::mem::take(&mut followed.origin);
                self.follow(origin, Some(since)).await;
            }
            _ => {}
        }
    }

    /// Follows a log from `since`, or from its end.
    async fn follow(&mut self, origin: Origin, since: Option<Time>) {
        let options = LogOptions {
            follow: true,
            tail: since.is_none().then_some(0),
            since,
            ..LogOptions::default()
        };
        let lines = self.search.host.logs(&origin.id, &options).await;
        let id: Arc<str> = origin.id.as_str().into();
        let followed = self.followed.entry(id.clone()).or_default();
        (followed.origin, followed.is_open, followed.has_restarted) = (origin, true, false);
        // Errors were already reported while reading the backlog.
        let lines = stream::iter(lines)
            .flatten()
            .filter_map(|line| ready(line.ok().map(Some)));
        let lines = lines.chain(stream::iter([None]));
        self.streams
            .push(lines.map(move |line| (id.clone(), line)).boxed());
    }
}
