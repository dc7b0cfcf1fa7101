//! Handlers for Swarm tasks, and for service and task logs.

use std::collections::BTreeMap;

use bytes::Bytes;
use futures_util::StreamExt;
use orc_base::{Error, Result};
use orc_host::stream::Stream;
use orc_host::swarm::{self, LogTarget, Node, Service, Task, TaskLogLine};

use crate::convert::filter::{self, Filters, Label};
use crate::convert::{reference, task};
use crate::server::call::Call;
use crate::server::reply::{self, Reply};
use crate::server::{output, services};
use crate::stream::{self, MULTIPLEXED, RAW};
use crate::wire::service as wire;

/// `GET /tasks`
pub(crate) async fn list(call: Call) -> Result<Reply> {
    let list_filter = ListFilter::parse(call.query.filters()?)?;
    let cluster = call.membership.services().await?;
    let mut tasks = cluster.list_tasks().await?;
    if list_filter.needs_services_or_nodes() {
        let services = cluster.list_services().await?;
        let nodes = match list_filter.nodes.is_empty() {
            true => Vec::new(),
            false => call.membership.nodes().await?,
        };
        tasks.retain(|task| list_filter.matches_service_and_node(task, &services, &nodes));
    }
    tasks.retain(|task| {
        list_filter.matches(task) && (call.is_extended() || task.spec.parent_service().is_none())
    });
    reply::ok(&to_wire(&call, &tasks).await?)
}

async fn to_wire(call: &Call, tasks: &[Task]) -> Result<Vec<wire::Task>> {
    let mut rows: Vec<wire::Task> = tasks.iter().map(task::to_wire).collect::<Result<_>>()?;
    if rows
        .iter()
        .any(|row| reference::task_has_references(&row.spec))
    {
        let references = services::references(call, &call.membership.services().await?).await?;
        rows.iter_mut()
            .for_each(|row| references.complete_task(row));
    }
    if call.is_extended() {
        for (row, task) in rows.iter_mut().zip(tasks) {
            row.orc_task = Some(Box::new(task.clone()));
        }
    }
    Ok(rows)
}

struct ListFilter {
    ids: Vec<String>,
    names: Vec<String>,
    states: Vec<String>,
    current: Option<bool>,
    services: Vec<String>,
    nodes: Vec<String>,
    /// Matched against the labels of the task's service.
    labels: Vec<Label>,
}

impl ListFilter {
    fn parse(mut filters: Filters) -> Result<Self> {
        let list_filter = Self {
            ids: filters.take("id"),
            names: filters.take("name"),
            states: filters.take("desired-state"),
            current: filters.take_flag("_up-to-date")?,
            services: filters.take("service"),
            nodes: filters.take("node"),
            labels: filters.take_labels("label"),
        };
        let runtimes = filters.take("runtime");
        filters.finish()?;
        filter::check_values("runtime", &runtimes, &["container"])?;
        let states = ["running", "shutdown", "accepted"];
        filter::check_values("desired-state", &list_filter.states, &states)?;
        Ok(list_filter)
    }

    fn matches(&self, task: &Task) -> bool {
        filter::matches_any(&self.ids, |id| task.id.starts_with(id))
            && filter::matches_any(&self.states, |value| value == task.desired_state_filter())
            && self
                .current
                .is_none_or(|current| current == task.is_current)
    }

    /// Whether the filter needs more than the task itself to be evaluated.
    fn needs_services_or_nodes(&self) -> bool {
        let lists = [&self.names, &self.services, &self.nodes];
        !self.labels.is_empty() || lists.iter().any(|list| !list.is_empty())
    }

    fn matches_service_and_node(&self, task: &Task, services: &[Service], nodes: &[Node]) -> bool {
        let service = services.iter().find(|service| service.id == task.service);
        let name = service.map_or("", |service| service.spec.name.as_str());
        let no_labels = BTreeMap::new();
        let labels = service.map_or(&no_labels, |service| &service.spec.labels);
        let of_service = |value: &str| {
            let found = swarm::find(services, value, |service| (&service.id, &service.spec.name));
            found.is_some_and(|found| found.id == task.service)
        };
        let on_node = |value: &str| {
            let found = swarm::find(nodes, value, |node| (&node.id, &node.name));
            found.is_some_and(|found| found.id == task.node)
        };
        filter::matches_any(&self.services, of_service)
            && filter::matches_any(&self.nodes, on_node)
            && filter::matches_any(&self.names, |value| {
                // Match both Docker's `SERVICE.SLOT` name and the task's name in the cluster.
                format!("{name}.{}", task.slot).starts_with(value) || task.name.starts_with(value)
            })
            && filter::has_labels(labels, &self.labels)
    }
}

async fn find(call: &Call) -> Result<Task> {
    let tasks = call.membership.services().await?.list_tasks().await?;
    let found = swarm::find(&tasks, &call.name, |task| (&task.id, &task.name));
    found
        .cloned()
        .ok_or_else(|| Error::not_found(format!("task {} not found", call.printable_name())))
}

/// `GET /tasks/{}`
pub(crate) async fn inspect(call: Call) -> Result<Reply> {
    let found = find(&call).await?;
    let mut rows = to_wire(&call, &[found]).await?;
    reply::ok(&rows.remove(0))
}

/// `GET /services/{}/logs`
pub(crate) async fn service_logs(call: Call) -> Result<Reply> {
    let services = call.membership.services().await?;
    let found = services.inspect_service(&call.name).await?;
    let is_terminal = found.spec.task.container.tty;
    logs(&call, LogTarget::Service(&found.id), is_terminal).await
}

/// `GET /tasks/{}/logs`
pub(crate) async fn task_logs(call: Call) -> Result<Reply> {
    let found = find(&call).await?;
    let is_terminal = found.spec.container.tty;
    logs(&call, LogTarget::Task(&found.id), is_terminal).await
}

async fn logs(call: &Call, source: LogTarget<'_>, is_terminal: bool) -> Result<Reply> {
    let options = output::log_options(call)?;
    let lines = call
        .membership
        .services()
        .await?
        .logs(source, &options)
        .await?;
    let framed = call.is_extended() || !is_terminal;
    let prefix = LinePrefix {
        timestamps: call.query.flag("timestamps"),
        details: call.query.flag("details"),
    };
    let media_type = if framed { MULTIPLEXED } else { RAW };
    Ok(reply::stream(
        media_type,
        encode_lines(lines, framed, prefix),
    ))
}

/// What to put before each log line.
#[derive(Clone, Copy)]
struct LinePrefix {
    timestamps: bool,
    details: bool,
}

impl LinePrefix {
    /// The timestamp and the line's origin, in the format that the docker CLI parses.
    fn format(self, line: &TaskLogLine) -> String {
        let mut prefix = match self.timestamps {
            true => stream::timestamp_prefix(&line.line),
            false => String::new(),
        };
        if self.details {
            prefix.push_str(&format!(
                "com.docker.swarm.node.id={},com.docker.swarm.service.id={},com.docker.swarm.task.id={} ",
                line.node, line.service, line.task
            ));
        }
        prefix
    }
}

fn encode_lines(lines: Stream<TaskLogLine>, framed: bool, prefix: LinePrefix) -> Stream<Bytes> {
    Box::pin(lines.map(move |line| {
        match (line, framed) {
            (Ok(line), true) => Ok(stream::prefixed_line(&line.line, &prefix.format(&line))),
            (Ok(line), false) => Ok([prefix.format(&line).as_bytes(), &line.line.bytes]
                .concat()
                .into()),
            (Err(error), true) => Ok(stream::error_frame(&error)),
            (Err(error), false) => Err(error),
        }
    }))
}
