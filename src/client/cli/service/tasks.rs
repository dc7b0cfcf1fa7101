//! `service ps`, and the task listing that it shares with `node ps` and `stack ps`.

use clap::Args;
use orc_base::Result;
use orc_commands::cluster::{SELF, local_node};
use orc_commands::exit::{OK, Outcome};
use orc_docker_api::Filters;
use orc_docker_api::swarm_filter::TaskFilter;
use orc_host::swarm::{Membership, Task};
use orc_terminal::out;
use orc_terminal::views::service::{self, Names};

use crate::batch::report;
use crate::format_flags::{FormatFlags, Listing};
use crate::session::Session;

/// Filter and output flags.
#[derive(Debug, Default, Clone, Args)]
pub(crate) struct TaskFlags {
    /// Filter tasks: id=…, name=…, node=…, desired-state=running|shutdown|accepted
    #[arg(short, long, value_name = "FILTER", value_parser = crate::filter_flag::parse)]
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
        let (mut ids, mut errors) = (Vec::new(), Vec::new());
        for name in &self.services {
            match services.inspect_service(name).await {
                Ok(service) => ids.push(service.id),
                Err(error) => errors.push(Err(error)),
            }
        }
        if !ids.is_empty() {
            self.flags
                .show(&*membership, session, |task| ids.contains(&task.service))
                .await?;
        }
        report(errors)
    }
}

/// The selected tasks, and what their rows refer to.
pub(crate) struct TaskList {
    pub(crate) tasks: Vec<Task>,
    names: Names,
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
        self.print(&self.list(membership, is_selected).await?, session)
    }

    pub(crate) async fn list(
        &self,
        membership: &dyn Membership,
        is_selected: impl Fn(&Task) -> bool,
    ) -> Result<TaskList> {
        let mut filters = Filters::from_flags(&self.filter);
        for node in filters.take("node") {
            let node = if node == SELF {
                local_node(membership).await?
            } else {
                node
            };
            filters.add("node", [node]);
        }
        let filter = TaskFilter::parse(filters)?;
        let api = membership.services().await?;
        let (services, nodes) = (api.list_services().await?, membership.nodes().await?);
        let mut tasks = api.list_tasks().await?;
        tasks.retain(is_selected);
        filter.retain(&mut tasks, &services, &nodes)?;
        let names = if self.no_resolve {
            Names::unresolved()
        } else {
            Names::new(&services, &nodes)
        };
        Ok(TaskList { tasks, names })
    }

    pub(crate) fn print(&self, list: &TaskList, session: &Session) -> Outcome {
        let format = self.format.parse_for(Listing::Tasks)?;
        if self.quiet {
            list.tasks.iter().for_each(|task| out::line(&task.id));
            return Ok(OK);
        }
        let rows = service::tasks(&list.tasks, &list.names, session.now(), self.no_trunc);
        format.print(service::TASK_COLUMNS, &rows)?;
        Ok(OK)
    }
}
