//! `service ps`, and the task listing that it shares with `node ps` and `stack ps`.

use clap::Args;
use orc_base::{Error, Result};
use orc_commands::exit::{OK, Outcome};
use orc_host::swarm::{Membership, Node, Service, Task};
use orc_notation::flags::filter;
use orc_terminal::out;
use orc_terminal::views::service::{self, Names};

use crate::format_flags::{FormatFlags, Listing};
use crate::session::Session;

/// Filter and output flags.
#[derive(Debug, Default, Clone, Args)]
pub(crate) struct TaskFlags {
    /// Filter tasks: id=…, name=…, node=…, desired-state=running|shutdown|accepted
    #[arg(short, long, value_name = "FILTER")]
    filter: Vec<String>,
    #[command(flatten)]
    format: FormatFlags,
    /// Show service and node IDs instead of names
    #[arg(long)]
    no_resolve: bool,
    /// Do not truncate IDs and errors
    #[arg(long)]
    no_trunc: bool,
    /// Only show IDs
    #[arg(short, long)]
    quiet: bool,
}

/// List the tasks of services
#[derive(Debug, Args)]
pub(crate) struct Ps {
    #[command(flatten)]
    flags: TaskFlags,
    /// Service names
    #[arg(required = true, value_name = "SERVICE")]
    services: Vec<String>,
}

impl Ps {
    /// Lists the tasks of all given services in one table.
    pub(crate) async fn run(self, session: &Session) -> Outcome {
        let membership = session.membership().await?;
        let services = membership.services().await?;
        let mut service_ids = Vec::new();
        for name in &self.services {
            service_ids.push(services.inspect_service(name).await?.id);
        }
        let is_selected = |task: &Task| service_ids.contains(&task.service);
        self.flags.show(&*membership, session, is_selected).await
    }
}

impl TaskFlags {
    /// For commands that define these flags themselves.
    pub(crate) fn new(format: FormatFlags, no_trunc: bool, quiet: bool) -> Self {
        Self {
            format,
            no_trunc,
            quiet,
            ..Self::default()
        }
    }

    /// Prints the tasks that `is_selected` and the filters accept.
    pub(crate) async fn show(
        &self,
        membership: &dyn Membership,
        session: &Session,
        is_selected: impl Fn(&Task) -> bool,
    ) -> Outcome {
        let format = self.format.parse_for(Listing::Tasks)?;
        let api = membership.services().await?;
        let (services, nodes) = (api.list_services().await?, membership.nodes().await?);
        let mut tasks = api.list_tasks().await?;
        tasks.retain(is_selected);
        let tasks = self.filtered(tasks, &services, &nodes)?;
        if self.quiet {
            tasks.iter().for_each(|task| out::line(&task.id));
            return Ok(OK);
        }
        let names = match self.no_resolve {
            true => Names::unresolved(),
            false => Names::new(&services, &nodes),
        };
        let rows = service::tasks(&tasks, &names, session.now(), self.no_trunc);
        format.print(service::TASK_COLUMNS, &rows)?;
        Ok(OK)
    }

    fn filtered(
        &self,
        mut tasks: Vec<Task>,
        services: &[Service],
        nodes: &[Node],
    ) -> Result<Vec<Task>> {
        let filters = filter::list_filter(&self.filter, &["id", "name", "node", "desired-state"])?;
        let states = ["running", "shutdown", "accepted"];
        let is_valid = |state: &str| states.contains(&state);
        if let Some((_, other)) = filters
            .fields
            .iter()
            .find(|(key, value)| key == "desired-state" && !is_valid(value))
        {
            return Err(Error::invalid(format!(
                "invalid filter `desired-state={other}`: use one of {}",
                states.join(", ")
            )));
        }
        let names = Names::new(services, nodes);
        tasks.retain(|task| {
            let service = services.iter().find(|service| service.id == task.service);
            service.is_none_or(|service| filters.labels_match(&service.spec.labels))
                && filters.field_matches("id", |id| task.id.starts_with(id))
                && filters.field_matches("name", |name| names.task(task).starts_with(name))
                && filters.field_matches("node", |node| {
                    names.node(&task.node) == node || task.node.starts_with(node)
                })
                && filters.field_matches("desired-state", |state| {
                    task.desired_state_filter() == state
                })
        });
        Ok(tasks)
    }
}
