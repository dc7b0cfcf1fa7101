//! What tasks write: the logs of their containers as one stream.
//!
//! What is there is told in order of time; with `follow`, what comes then is told as it comes, also from
//! tasks that are made meanwhile. A task that cannot be read says so in a line of its own, and the others
//! go on. Nodes do not tell outputs apart: everything counts as standard output.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream;
use orc_base::{Kind, Result, Time};
use orc_host::stream::{Bytes, LogLine, LogOptions, Output, Stream};
use orc_host::swarm::{LogsOf, TaskLine};
use orc_kube::kinds::POD;
use orc_kube::streams::{self, ContainerTarget, NodeStreams};
use orc_kube::{Object, Objects, Scope, Target, Watch, WatchEvent, WatchOptions};
use serde_json::Value;

use crate::swarm::find::find;
use crate::swarm::task::{container, id_of};
use crate::swarm::tasks::Pods;

/// A line that is longer comes in pieces, as Docker cuts them.
const LONGEST: usize = 16 << 10;
/// The pause before tasks or a log are asked for again after that failed.
const PAUSE: Duration = Duration::from_secs(1);

/// Reads logs of tasks.
#[derive(Clone)]
pub(crate) struct Reader {
    pub(crate) objects: Arc<dyn Objects>,
    pub(crate) streams: Arc<dyn NodeStreams>,
}

/// A container of a pod, and whose it is.
#[derive(Debug, Clone)]
struct Source {
    pod: Object,
    of: Writer,
    node: String,
}

/// By whom: a service, and its container in the pods; the first when it is not named.
#[derive(Debug, Clone)]
struct Writer {
    service: String,
    container: Option<String>,
}

impl Reader {
    /// The log of a service or a task. `NotFound` when there is none.
    pub(crate) async fn logs(
        &self,
        of: LogsOf<'_>,
        options: &LogOptions,
    ) -> Result<Stream<TaskLine>> {
        let pods = Pods::read(&*self.objects).await?;
        let (service, task) = match of {
            LogsOf::Service(name) => (
                find("service", name, &pods.groups)?.service.id.clone(),
                None,
            ),
            LogsOf::Task(name) => {
                let tasks = pods.tasks();
                let task = find("task", name, &tasks)?;
                (task.service.clone(), Some(task.id.clone()))
            }
        };
        let Some(group) = pods.groups.iter().find(|one| one.service.id == service) else {
            return Ok(stream::empty().boxed());
        };
        let of = Writer {
            container: group.container.clone(),
            service,
        };
        let own = pods.all().filter(|(pod, group)| {
            let own = || id_of(pod, of.container.as_deref());
            let meant = task.as_ref().is_none_or(|task| *task == own());
            group.service.id == of.service && meant
        });
        let own: Vec<Source> = own.map(|(pod, _)| source(pod, &of, &pods.nodes)).collect();
        let begun: Vec<&Source> = own.iter().filter(|one| has_begun(&one.pod, &of)).collect();
        let options = options.clone();
        let logs = begun.iter().map(|one| self.log((*one).clone(), &options));
        let logs: Vec<_> = logs.collect();
        if !options.follow {
            return Ok(in_order(logs));
        }
        let seen = begun.iter().map(|one| one.pod.uid().to_owned()).collect();
        let coming = match task {
            None => self.coming(&group.workload, of, pods.nodes.clone(), seen),
            Some(_) => stream::empty().boxed(),
        };
        Ok(stream::iter(logs)
            .chain(coming)
            .flatten_unordered(None)
            .boxed())
    }

    /// The log of a pod's container.
    fn log(&self, source: Source, options: &LogOptions) -> Stream<TaskLine> {
        let own = source.of.container.as_deref();
        let status = container(&source.pod, own);
        let target = ContainerTarget {
            container: status["name"].as_str().unwrap_or_default().to_owned(),
            pod: source.pod.clone(),
        };
        let task = id_of(&source.pod, own);
        let wanted = streams::LogOptions {
            follow: options.follow,
            tail: options.tail.map(|count| count as u64),
            since: options.since,
            timestamps: true,
            earlier_runs: true,
            ..streams::LogOptions::default()
        };
        let until = options.until;
        let log = Resumed {
            reader: self.clone(),
            target,
            wanted,
            lines: None,
            is_broken: false,
        };
        let mark = move |line: LogLine| TaskLine {
            task: task.clone(),
            node: source.node.clone(),
            service: source.of.service.clone(),
            line,
        };
        stream::unfold(log, Resumed::next)
            .take_while(move |line| {
                let wanted = until.is_none_or(|until| line.time <= until);
                std::future::ready(wanted)
            })
            .map(move |line| Ok(mark(line)))
            .boxed()
    }

    /// The logs of containers that start from now on.
    fn coming(
        &self,
        workload: &Object,
        of: Writer,
        nodes: BTreeMap<String, String>,
        seen: BTreeSet<String>,
    ) -> futures_util::stream::BoxStream<'static, Stream<TaskLine>> {
        let labels = workload.texts(&["spec", "selector", "matchLabels"]);
        let news = News {
            reader: self.clone(),
            scope: Scope::inside(&POD, workload.namespace()),
            options: WatchOptions {
                labels: orc_kube::LabelSelector::from_labels(&labels),
                ..WatchOptions::default()
            },
            watch: None,
            of,
            nodes,
            seen,
        };
        stream::unfold(news, News::next).boxed()
    }
}

/// The log of a container. One that is followed and breaks says so once, and goes on when its node answers again.
struct Resumed {
    reader: Reader,
    target: ContainerTarget,
    /// What is still to be told.
    wanted: streams::LogOptions,
    lines: Option<Stream<LogLine>>,
    is_broken: bool,
}

impl Resumed {
    async fn next(mut self) -> Option<(LogLine, Self)> {
        loop {
            if self.is_broken && !self.may_resume().await {
                return None;
            }
            match self.line().await {
                Ok(line) => {
                    let line = line?;
                    // The later pieces of a long line have no time.
                    let after = line.time.plus(Duration::from_nanos(1));
                    self.wanted.since = self.wanted.since.max(Some(after));
                    (self.wanted.tail, self.is_broken) = (None, false);
                    return Some((line, self));
                }
                // It has not written anything yet.
                Err(error) if error.kind() == Kind::NotFound => return None,
                Err(_) if self.is_broken => {}
                Err(error) => {
                    self.is_broken = true;
                    return Some((complaint(&error), self));
                }
            }
        }
    }

    /// After an error the log is opened anew.
    async fn line(&mut self) -> Result<Option<LogLine>> {
        let mut open = match self.lines.take() {
            Some(open) => open,
            None => lines(self.reader.streams.logs(&self.target, &self.wanted).await?),
        };
        let line = open.next().await.transpose()?;
        self.lines = Some(open);
        Ok(line)
    }

    /// Waits a little; whether the pod may still be there.
    async fn may_resume(&mut self) -> bool {
        if !self.wanted.follow {
            return false;
        }
        tokio::time::sleep(PAUSE).await;
        let pod = &self.target.pod;
        let target = Target::new(&POD, pod.namespace(), pod.name());
        let found = self.reader.objects.get(&target, "0").await;
        found.is_ok_and(|found| found.uid() == pod.uid())
    }
}

/// Waits for containers to start.
struct News {
    reader: Reader,
    scope: Scope,
    options: WatchOptions,
    watch: Option<Watch>,
    of: Writer,
    nodes: BTreeMap<String, String>,
    /// The uids of the pods that are followed: their nodes go on over restarts.
    seen: BTreeSet<String>,
}

impl News {
    async fn next(mut self) -> Option<(Stream<TaskLine>, Self)> {
        loop {
            let pod = match &mut self.watch {
                None => {
                    // What there is comes first, and most of it was seen.
                    match self.reader.objects.watch(&self.scope, &self.options).await {
                        Ok(watch) => self.watch = Some(watch),
                        Err(_) => tokio::time::sleep(PAUSE).await,
                    }
                    continue;
                }
                Some(watch) => match watch.next().await {
                    Some(Ok(WatchEvent::Added(pod) | WatchEvent::Modified(pod))) => pod,
                    Some(Ok(_)) => continue,
                    Some(Err(_)) | None => {
                        self.watch = None;
                        tokio::time::sleep(PAUSE).await;
                        continue;
                    }
                },
            };
            if has_begun(&pod, &self.of) && self.seen.insert(pod.uid().to_owned()) {
                let whole = LogOptions {
                    follow: true,
                    ..LogOptions::default()
                };
                let source = source(&pod, &self.of, &self.nodes);
                return Some((self.reader.log(source, &whole), self));
            }
        }
    }
}

fn source(pod: &Object, of: &Writer, nodes: &BTreeMap<String, String>) -> Source {
    let node = nodes.get(pod.text(&["spec", "nodeName"]));
    Source {
        pod: pod.clone(),
        of: of.clone(),
        node: node.cloned().unwrap_or_default(),
    }
}

/// Whether a pod's container has a log.
fn has_begun(pod: &Object, of: &Writer) -> bool {
    let status = container(pod, of.container.as_deref());
    let ran = |state: &Value| !state["running"].is_null() || !state["terminated"].is_null();
    ran(&status["state"]) || ran(&status["lastState"])
}

/// What a task that cannot be read says instead.
fn complaint(error: &orc_base::Error) -> LogLine {
    LogLine {
        output: Output::Stderr,
        time: Time::EPOCH,
        bytes: Bytes::from(format!("orc: incomplete log stream: {error}\n")),
    }
}

/// Cuts a log into its lines.
fn lines(log: streams::Log) -> Stream<LogLine> {
    let state = (Some(log), Vec::new());
    stream::unfold(state, |(mut log, mut rest)| async move {
        loop {
            let end = rest.iter().position(|byte| *byte == b'\n').map(|at| at + 1);
            let end = end.or((rest.len() > LONGEST).then_some(LONGEST));
            if let Some(end) = end {
                let after = rest.split_off(end);
                return Some((Ok(line(rest)), (log, after)));
            }
            let Some(open) = &mut log else {
                return (!rest.is_empty()).then(|| (Ok(line(rest)), (None, Vec::new())));
            };
            match open.next().await {
                Some(Ok(bytes)) => rest.extend_from_slice(&bytes),
                Some(Err(error)) => return Some((Err(error), (None, Vec::new()))),
                None => log = None,
            }
        }
    })
    .boxed()
}

/// A line that begins with its time.
fn line(text: Vec<u8>) -> LogLine {
    let bytes = Bytes::from(text);
    let space = bytes.iter().take(40).position(|byte| *byte == b' ');
    let time = space.and_then(|at| std::str::from_utf8(&bytes[..at]).ok()?.parse().ok());
    let start = if time.is_some() {
        space.map_or(0, |at| at + 1)
    } else {
        0
    };
    LogLine {
        output: Output::Stdout,
        time: time.unwrap_or(Time::EPOCH),
        bytes: bytes.slice(start..),
    }
}

/// Several logs that end as one, by time.
fn in_order(logs: Vec<Stream<TaskLine>>) -> Stream<TaskLine> {
    let logs: Vec<_> = logs
        .into_iter()
        .map(|log| Box::pin(log.peekable()))
        .collect();
    stream::unfold(logs, |mut logs| async move {
        let mut first: Option<(usize, Time)> = None;
        for (at, log) in logs.iter_mut().enumerate() {
            let time = match log.as_mut().peek().await {
                Some(Ok(line)) => line.line.time,
                Some(Err(_)) => Time::EPOCH,
                None => continue,
            };
            if first.is_none_or(|(_, earliest)| time < earliest) {
                first = Some((at, time));
            }
        }
        let (at, _) = first?;
        let line = logs[at].next().await?;
        Some((line, logs))
    })
    .boxed()
}
