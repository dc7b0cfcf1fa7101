//! The tasks of a cluster's services, and what they wrote.

use std::collections::BTreeMap;

use bytes::Bytes;
use futures_util::StreamExt;
use orc_base::{Error, Result};
use orc_host::stream::Stream;
use orc_host::swarm::{self, LogsOf, Node, Service, Task, TaskLine};

use crate::convert::filter::{self, Filters, Label};
use crate::convert::{reference, task};
use crate::server::call::Call;
use crate::server::reply::{self, Reply};
use crate::server::{output, services};
use crate::stream::{self, FRAMES, RAW};
use crate::wire::service as wire;

/// `GET /tasks`
pub(crate) async fn list(call: Call) -> Result<Reply> {
    let wanted = Wanted::of(call.query.filters()?)?;
    let all = call.membership.services().await?;
    let mut tasks = all.list_tasks().await?;
    if wanted.is_about_others() {
        let services = all.list_services().await?;
        let nodes = match wanted.nodes.is_empty() {
            true => Vec::new(),
            false => call.membership.nodes().await?,
        };
        tasks.retain(|task| wanted.place_matches(task, &services, &nodes));
    }
    tasks.retain(|task| wanted.matches(task) && (call.extended() || task.spec.part_of().is_none()));
    reply::ok(&shown(&call, &tasks).await?)
}

async fn shown(call: &Call, tasks: &[Task]) -> Result<Vec<wire::Task>> {
    let mut rows: Vec<wire::Task> = tasks.iter().map(task::to_wire).collect::<Result<_>>()?;
    if rows.iter().any(|row| reference::task_refers(&row.spec)) {
        let references = services::references(call, &call.membership.services().await?).await?;
        rows.iter_mut()
            .for_each(|row| references.complete_task(row));
    }
    if call.extended() {
        for (row, task) in rows.iter_mut().zip(tasks) {
            row.orc_task = Some(Box::new(task.clone()));
        }
    }
    Ok(rows)
}

struct Wanted {
    ids: Vec<String>,
    names: Vec<String>,
    states: Vec<String>,
    current: Option<bool>,
    services: Vec<String>,
    nodes: Vec<String>,
    /// Of their services.
    labels: Vec<Label>,
}

impl Wanted {
    fn of(mut filters: Filters) -> Result<Self> {
        let wanted = Self {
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
        filter::known("runtime", &runtimes, &["container"])?;
        let states = ["running", "shutdown", "accepted"];
        filter::known("desired-state", &wanted.states, &states)?;
        Ok(wanted)
    }

    fn matches(&self, task: &Task) -> bool {
        filter::any(&self.ids, |id| task.id.starts_with(id))
            && filter::any(&self.states, |wanted| wanted == task.wish())
            && self
                .current
                .is_none_or(|current| current == task.is_current)
    }

    /// Whether other things than the tasks must be looked at.
    fn is_about_others(&self) -> bool {
        let lists = [&self.names, &self.services, &self.nodes];
        !self.labels.is_empty() || lists.iter().any(|list| !list.is_empty())
    }

    fn place_matches(&self, task: &Task, services: &[Service], nodes: &[Node]) -> bool {
        let service = services.iter().find(|service| service.id == task.service);
        let name = service.map_or("", |service| service.spec.name.as_str());
        let none = BTreeMap::new();
        let labels = service.map_or(&none, |service| &service.spec.labels);
        let of_service = |wanted: &str| {
            let found = swarm::find(services, wanted, |one| (&one.id, &one.spec.name));
            found.is_some_and(|found| found.id == task.service)
        };
        let on_node = |wanted: &str| {
            let found = swarm::find(nodes, wanted, |node| (&node.id, &node.name));
            found.is_some_and(|found| found.id == task.node)
        };
        filter::any(&self.services, of_service)
            && filter::any(&self.nodes, on_node)
            && filter::any(&self.names, |wanted| {
                // Docker's name of a task, and the cluster's.
                format!("{name}.{}", task.slot).starts_with(wanted) || task.name.starts_with(wanted)
            })
            && filter::has_labels(labels, &self.labels)
    }
}

async fn find(call: &Call) -> Result<Task> {
    let tasks = call.membership.services().await?.list_tasks().await?;
    let found = swarm::find(&tasks, &call.name, |task| (&task.id, &task.name));
    found
        .cloned()
        .ok_or_else(|| Error::not_found(format!("task {} not found", call.shown_name())))
}

/// `GET /tasks/{}`
pub(crate) async fn inspect(call: Call) -> Result<Reply> {
    let found = find(&call).await?;
    let mut rows = shown(&call, &[found]).await?;
    reply::ok(&rows.remove(0))
}

/// `GET /services/{}/logs`
pub(crate) async fn service_logs(call: Call) -> Result<Reply> {
    let services = call.membership.services().await?;
    let found = services.inspect_service(&call.name).await?;
    let is_terminal = found.spec.task.container.tty;
    logs(&call, LogsOf::Service(&found.id), is_terminal).await
}

/// `GET /tasks/{}/logs`
pub(crate) async fn task_logs(call: Call) -> Result<Reply> {
    let found = find(&call).await?;
    let is_terminal = found.spec.container.tty;
    logs(&call, LogsOf::Task(&found.id), is_terminal).await
}

async fn logs(call: &Call, of: LogsOf<'_>, is_terminal: bool) -> Result<Reply> {
    let options = output::log_options(call)?;
    let lines = call.membership.services().await?.logs(of, &options).await?;
    let framed = call.extended() || !is_terminal;
    let marks = Marks {
        stamped: call.query.flag("timestamps"),
        detailed: call.query.flag("details"),
    };
    let media_type = if framed { FRAMES } else { RAW };
    Ok(reply::stream(media_type, encoded(lines, framed, marks)))
}

/// What stands before each line.
#[derive(Clone, Copy)]
struct Marks {
    stamped: bool,
    detailed: bool,
}

impl Marks {
    /// The time, and whose line it is, as Docker's command line takes them apart.
    fn of(self, line: &TaskLine) -> String {
        let mut marks = match self.stamped {
            true => stream::stamp(&line.line),
            false => String::new(),
        };
        if self.detailed {
            marks.push_str(&format!(
                "com.docker.swarm.node.id={},com.docker.swarm.service.id={},com.docker.swarm.task.id={} ",
                line.node, line.service, line.task
            ));
        }
        marks
    }
}

fn encoded(lines: Stream<TaskLine>, framed: bool, marks: Marks) -> Stream<Bytes> {
    Box::pin(lines.map(move |line| {
        match (line, framed) {
            (Ok(line), true) => Ok(stream::marked(&line.line, &marks.of(&line))),
            (Ok(line), false) => Ok([marks.of(&line).as_bytes(), &line.line.bytes]
                .concat()
                .into()),
            (Err(error), true) => Ok(stream::failure(&error)),
            (Err(error), false) => Err(error),
        }
    }))
}
