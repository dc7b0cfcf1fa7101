//! Handlers for Swarm tasks, and for service and task logs.

use bytes::Bytes;
use futures_util::StreamExt;
use orc_base::{Error, Result};
use orc_host::stream::Stream;
use orc_host::swarm::{self, LogTarget, Task, TaskLogLine};

use crate::convert::swarm_filter::TaskFilter;
use crate::convert::{reference, task};
use crate::server::call::Call;
use crate::server::reply::{self, Reply};
use crate::server::{output, services};
use crate::stream::{self, MULTIPLEXED, RAW};
use crate::wire::service as wire;

/// `GET /tasks`
pub(crate) async fn list(call: Call) -> Result<Reply> {
    let filter = TaskFilter::parse(call.query.filters()?)?;
    let cluster = call.membership.services().await?;
    let mut tasks = cluster.list_tasks().await?;
    let (mut services, mut nodes) = (Vec::new(), Vec::new());
    if filter.needs_services() {
        services = cluster.list_services().await?;
    }
    if filter.needs_nodes() {
        nodes = call.membership.nodes().await?;
    }
    filter.retain(&mut tasks, &services, &nodes)?;
    tasks.retain(|task| call.is_extended() || task.spec.parent_service().is_none());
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
