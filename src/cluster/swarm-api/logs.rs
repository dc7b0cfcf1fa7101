//! Service and task logs: merges the logs of task containers into one stream.
//!
//! Existing lines are ordered by time. With `follow`, new lines are streamed as they arrive, including those
//! of tasks created later. A task whose log cannot be read yields one error line, and the others continue.
//! Nodes do not distinguish stdout from stderr, so everything is reported as stdout.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream;
use orc_base::{Kind, Result, Time};
use orc_host::stream::{Bytes, LogLine, LogOptions, Output, Stream};
use orc_host::swarm::{LogTarget, TaskLogLine};
use orc_kube::kinds::POD;
use orc_kube::streams::{self, ContainerTarget, NodeStreams};
use orc_kube::{Object, Objects, Scope, Target, Watch, WatchEvent, WatchOptions};
use serde_json::Value;

use crate::find::find;
use crate::task::{container_status, task_id};
use crate::tasks::Pods;

/// Longer lines are split, as Docker does.
const MAX_LINE_BYTES: usize = 16 << 10;
/// The delay before retrying a failed pod watch or log request.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Reads task logs.
#[derive(Clone)]
pub(crate) struct LogReader {
    pub(crate) objects: Arc<dyn Objects>,
    pub(crate) streams: Arc<dyn NodeStreams>,
}

/// A pod's container and the service it belongs to.
#[derive(Debug, Clone)]
struct LogSource {
    pod: Object,
    owner: ServiceContainer,
    node: String,
}

/// A service and the name of its container in the pods. `None` means the first container.
#[derive(Debug, Clone)]
struct ServiceContainer {
    service: String,
    container: Option<String>,
}

impl LogReader {
    /// The logs of a service or a task. Fails with `NotFound` if it does not exist.
    pub(crate) async fn logs(
        &self,
        subject: LogTarget<'_>,
        options: &LogOptions,
    ) -> Result<Stream<TaskLogLine>> {
        let pods = Pods::read(&*self.objects).await?;
        let (service, task) = match subject {
            LogTarget::Service(name) => (
                find("service", name, &pods.groups)?.service.id.clone(),
                None,
            ),
            LogTarget::Task(name) => {
                let tasks = pods.tasks();
                let task = find("task", name, &tasks)?;
                (task.service.clone(), Some(task.id.clone()))
            }
        };
        let Some(group) = pods.groups.iter().find(|item| item.service.id == service) else {
            return Ok(stream::empty().boxed());
        };
        let subject = ServiceContainer {
            container: group.container.clone(),
            service,
        };
        let sources = pods.all().filter(|(pod, group)| {
            let sources = || task_id(pod, subject.container.as_deref());
            let is_selected = task.as_ref().is_none_or(|task| *task == sources());
            group.service.id == subject.service && is_selected
        });
        let sources: Vec<LogSource> = sources
            .map(|(pod, _)| source(pod, &subject, &pods.nodes))
            .collect();
        let started: Vec<&LogSource> = sources
            .iter()
            .filter(|item| has_started(&item.pod, &subject))
            .collect();
        let options = options.clone();
        let logs = started
            .iter()
            .map(|item| self.log((*item).clone(), &options));
        let logs: Vec<_> = logs.collect();
        if !options.follow {
            return Ok(merge_by_time(logs));
        }
        let seen = started
            .iter()
            .map(|item| item.pod.uid().to_owned())
            .collect();
        let new_logs = match task {
            None => self.future_logs(&group.workload, subject, pods.nodes.clone(), seen),
            Some(_) => stream::empty().boxed(),
        };
        Ok(stream::iter(logs)
            .chain(new_logs)
            .flatten_unordered(None)
            .boxed())
    }

    /// The log of one container.
    fn log(&self, source: LogSource, options: &LogOptions) -> Stream<TaskLogLine> {
        let container_name = source.owner.container.as_deref();
        let status = container_status(&source.pod, container_name);
        let target = ContainerTarget {
            container: status["name"].as_str().unwrap_or_default().to_owned(),
            pod: source.pod.clone(),
        };
        let task = task_id(&source.pod, container_name);
        let request = streams::LogOptions {
            follow: options.follow,
            tail: options.tail.map(|count| count as u64),
            since: options.since,
            timestamps: true,
            earlier_runs: true,
            ..streams::LogOptions::default()
        };
        let until = options.until;
        let log = ResumableLog {
            reader: self.clone(),
            target,
            options: request,
            lines: None,
            is_broken: false,
        };
        let to_task_line = move |line: LogLine| TaskLogLine {
            task: task.clone(),
            node: source.node.clone(),
            service: source.owner.service.clone(),
            line,
        };
        stream::unfold(log, ResumableLog::next)
            .take_while(move |line| {
                let request = until.is_none_or(|until| line.time <= until);
                std::future::ready(request)
            })
            .map(move |line| Ok(to_task_line(line)))
            .boxed()
    }

    /// The logs of containers that start from now on.
    fn future_logs(
        &self,
        workload: &Object,
        owner: ServiceContainer,
        nodes: BTreeMap<String, String>,
        seen: BTreeSet<String>,
    ) -> futures_util::stream::BoxStream<'static, Stream<TaskLogLine>> {
        let labels = workload.string_map(&["spec", "selector", "matchLabels"]);
        let watcher = PodWatcher {
            reader: self.clone(),
            scope: Scope::namespaced(&POD, workload.namespace()),
            options: WatchOptions {
                labels: orc_kube::LabelSelector::from_labels(&labels),
                ..WatchOptions::default()
            },
            watch: None,
            owner,
            nodes,
            seen,
        };
        stream::unfold(watcher, PodWatcher::next).boxed()
    }
}

/// A container's log. If a followed log breaks, it reports the error once and resumes when the node responds
/// again.
struct ResumableLog {
    reader: LogReader,
    target: ContainerTarget,
    /// Selects the lines that have not been delivered yet.
    options: streams::LogOptions,
    lines: Option<Stream<LogLine>>,
    is_broken: bool,
}

impl ResumableLog {
    async fn next(mut self) -> Option<(LogLine, Self)> {
        loop {
            if self.is_broken && !self.may_resume().await {
                return None;
            }
            match self.line().await {
                Ok(line) => {
                    let line = line?;
                    // The continuation chunks of a long line have no timestamp.
                    let after = line.time.plus(Duration::from_nanos(1));
                    self.options.since = self.options.since.max(Some(after));
                    (self.options.tail, self.is_broken) = (None, false);
                    return Some((line, self));
                }
                // The container has not written anything yet.
                Err(error) if error.kind() == Kind::NotFound => return None,
                Err(_) if self.is_broken => {}
                Err(error) => {
                    self.is_broken = true;
                    return Some((error_line(&error), self));
                }
            }
        }
    }

    /// Reads the next line, reopening the log after an error.
    async fn line(&mut self) -> Result<Option<LogLine>> {
        let mut open = match self.lines.take() {
            Some(open) => open,
            None => lines(
                self.reader
                    .streams
                    .logs(&self.target, &self.options)
                    .await?,
            ),
        };
        let line = open.next().await.transpose()?;
        self.lines = Some(open);
        Ok(line)
    }

    /// Waits for the retry delay, and returns whether the pod still exists.
    async fn may_resume(&mut self) -> bool {
        if !self.options.follow {
            return false;
        }
        tokio::time::sleep(RETRY_DELAY).await;
        let pod = &self.target.pod;
        let target = Target::new(&POD, pod.namespace(), pod.name());
        let found = self.reader.objects.get(&target, "0").await;
        found.is_ok_and(|found| found.uid() == pod.uid())
    }
}

/// Watches for containers that start.
struct PodWatcher {
    reader: LogReader,
    scope: Scope,
    options: WatchOptions,
    watch: Option<Watch>,
    owner: ServiceContainer,
    nodes: BTreeMap<String, String>,
    /// The UIDs of the pods that are already followed. Their nodes continue the log across container
    /// restarts.
    seen: BTreeSet<String>,
}

impl PodWatcher {
    async fn next(mut self) -> Option<(Stream<TaskLogLine>, Self)> {
        loop {
            let pod = match &mut self.watch {
                None => {
                    // The watch starts with the existing pods, most of which are already followed.
                    match self.reader.objects.watch(&self.scope, &self.options).await {
                        Ok(watch) => self.watch = Some(watch),
                        Err(_) => tokio::time::sleep(RETRY_DELAY).await,
                    }
                    continue;
                }
                Some(watch) => match watch.next().await {
                    Some(Ok(WatchEvent::Added(pod) | WatchEvent::Modified(pod))) => pod,
                    Some(Ok(_)) => continue,
                    Some(Err(_)) | None => {
                        self.watch = None;
                        tokio::time::sleep(RETRY_DELAY).await;
                        continue;
                    }
                },
            };
            if has_started(&pod, &self.owner) && self.seen.insert(pod.uid().to_owned()) {
                let from_start = LogOptions {
                    follow: true,
                    ..LogOptions::default()
                };
                let source = source(&pod, &self.owner, &self.nodes);
                return Some((self.reader.log(source, &from_start), self));
            }
        }
    }
}

fn source(pod: &Object, owner: &ServiceContainer, nodes: &BTreeMap<String, String>) -> LogSource {
    let node = nodes.get(pod.text(&["spec", "nodeName"]));
    LogSource {
        pod: pod.clone(),
        owner: owner.clone(),
        node: node.cloned().unwrap_or_default(),
    }
}

/// Whether the pod's container has started and therefore has a log.
fn has_started(pod: &Object, owner: &ServiceContainer) -> bool {
    let status = container_status(pod, owner.container.as_deref());
    let has_run = |state: &Value| !state["running"].is_null() || !state["terminated"].is_null();
    has_run(&status["state"]) || has_run(&status["lastState"])
}

/// The line that is emitted when a task's log cannot be read.
fn error_line(error: &orc_base::Error) -> LogLine {
    LogLine {
        output: Output::Stderr,
        time: Time::EPOCH,
        bytes: Bytes::from(format!("orc: incomplete log stream: {error}\n")),
    }
}

/// Splits a log stream into lines.
fn lines(log: streams::LogStream) -> Stream<LogLine> {
    let state = (Some(log), Vec::new());
    stream::unfold(state, |(mut log, mut rest)| async move {
        loop {
            let end = rest
                .iter()
                .position(|byte| *byte == b'\n')
                .map(|index| index + 1);
            let end = end.or((rest.len() > MAX_LINE_BYTES).then_some(MAX_LINE_BYTES));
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

/// Parses a line with a leading timestamp.
fn line(text: Vec<u8>) -> LogLine {
    let bytes = Bytes::from(text);
    let space = bytes.iter().take(40).position(|byte| *byte == b' ');
    let time = space.and_then(|index| std::str::from_utf8(&bytes[..index]).ok()?.parse().ok());
    let start = if time.is_some() {
        space.map_or(0, |index| index + 1)
    } else {
        0
    };
    LogLine {
        output: Output::Stdout,
        time: time.unwrap_or(Time::EPOCH),
        bytes: bytes.slice(start..),
    }
}

/// Merges finite logs by timestamp.
fn merge_by_time(logs: Vec<Stream<TaskLogLine>>) -> Stream<TaskLogLine> {
    let logs: Vec<_> = logs
        .into_iter()
        .map(|log| Box::pin(log.peekable()))
        .collect();
    stream::unfold(logs, |mut logs| async move {
        let mut first: Option<(usize, Time)> = None;
        for (index, log) in logs.iter_mut().enumerate() {
            let time = match log.as_mut().peek().await {
                Some(Ok(line)) => line.line.time,
                Some(Err(_)) => Time::EPOCH,
                None => continue,
            };
            if first.is_none_or(|(_, earliest)| time < earliest) {
                first = Some((index, time));
            }
        }
        let (index, _) = first?;
        let line = logs[index].next().await?;
        Some((line, logs))
    })
    .boxed()
}
