//! `service logs`: prints the logs of a service's tasks from all nodes, each line prefixed with its task.

use clap::Args;
use futures_util::StreamExt;
use orc_base::Kind;
use orc_commands::exit::{OK, Outcome};
use orc_host::swarm::{LogTarget, ServiceMode, Task, TaskLogLine};
use orc_terminal::out;
use orc_terminal::prefix::timestamp;
use orc_terminal::views::describe::short_id;
use orc_terminal::views::service::Names;

use crate::container::log_flags::LogFlags;
use crate::session::Session;

/// Show the logs of a service or task
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
    orc service logs -f web              follow the logs of all tasks of a service\n  \
    orc service logs --raw --tail 20 ID  show the logs of one task, without the name prefix")]
pub(crate) struct Logs {
    #[command(flatten)]
    logs: LogFlags,
    /// Show task and node IDs instead of names
    #[arg(long)]
    no_resolve: bool,
    /// Do not show task IDs
    #[arg(long)]
    no_task_ids: bool,
    /// Do not truncate task IDs
    #[arg(long)]
    no_trunc: bool,
    /// Print log lines without a prefix
    #[arg(long)]
    raw: bool,
    // Accepted for Docker compatibility, where it shows the extra attributes that log options select. It has
    // no effect here.
    #[arg(long, hide = true)]
    details: bool,
    /// Service name or task ID
    #[arg(value_name = "SERVICE|TASK")]
    name: String,
}

impl Logs {
    /// Each line goes to the stream that it was written to.
    pub(crate) async fn run(self, session: &Session) -> Outcome {
        let options = self.logs.options(session.now())?;
        let membership = session.membership().await?;
        let services = membership.services().await?;
        let (source, mode) = match services.inspect_service(&self.name).await {
            Err(error) if error.kind() == Kind::NotFound => (LogTarget::Task(&self.name), None),
            Err(error) => return Err(error.into()),
            Ok(service) => (LogTarget::Service(&self.name), Some(service.spec.mode)),
        };
        let mut lines = services.logs(source, &options).await?;
        let context = PrefixContext {
            names: match self.no_resolve || self.raw {
                true => Names::unresolved(),
                false => Names::new(&services.list_services().await?, &membership.nodes().await?),
            },
            tasks: services.list_tasks().await?,
            slot_width: match mode {
                Some(ServiceMode::Replicated(count)) => count.to_string().len(),
                _ => 0,
            },
        };
        let mut batch = out::Batch::default();
        while let Some(line) = batch.wait(lines.next()).await {
            let line = line?;
            let mut bytes = self.prefix(&context, &line).into_bytes();
            bytes.extend(&line.line.bytes);
            batch.write(line.line.output, &bytes);
        }
        Ok(OK)
    }

    /// Formats the prefix of a line as Docker does: `web.1.0123456789ab@n1    | `.
    fn prefix(&self, context: &PrefixContext, line: &TaskLogLine) -> String {
        let stamp = match self.logs.timestamps {
            true => format!("{} ", timestamp(line.line.time)),
            false => String::new(),
        };
        if self.raw {
            return stamp;
        }
        let task = context.tasks.iter().find(|task| task.id == line.task);
        let slot = task.map_or(0, |task| task.slot).to_string();
        let id = match (self.no_task_ids, self.no_trunc) {
            (true, _) => String::new(),
            (false, true) => format!(".{}", line.task),
            (false, false) => format!(".{}", short_id(&line.task)),
        };
        let (service, node) = (
            context.names.service(&line.service),
            context.names.node(&line.node),
        );
        let padding = context.slot_width.saturating_sub(slot.len());
        format!("{stamp}{service}.{slot}{id}@{node}{:padding$}    | ", "")
    }
}

/// The data needed to format line prefixes.
struct PrefixContext {
    names: Names,
    tasks: Vec<Task>,
    /// The number of digits of the highest slot, for alignment.
    slot_width: usize,
}
