//! The `orc node` commands.

use clap::{Args, Subcommand};
use orc_base::{Error, Result};
use orc_commands::cluster::{SELF, find_nodes, local_node, stranded_volume_warnings};
use orc_commands::exit::{OK, Outcome};
use orc_docker_api::{Filters, swarm_filter};
use orc_host::swarm::{Availability, Node, NodeSpec};
use orc_notation::flags::env;
use orc_terminal::format::Format;
use orc_terminal::{out, views};

use crate::batch::{for_each, report};
use crate::format_flags::{FormatFlags, Listing};
use crate::inspect::{self, InspectFlags};
use crate::service::tasks::TaskFlags;
use crate::session::Session;
use crate::swarm::{NodeAvailability, Role, provision};

/// Manage cluster nodes
#[derive(Debug, Subcommand)]
pub(crate) enum Nodes {
    /// List nodes
    #[command(visible_alias = "list")]
    Ls(List),
    /// Show details of nodes
    Inspect(Inspect),
    /// List the tasks on nodes
    Ps(Ps),
    /// Install orc on a host over SSH and join it
    Add(provision::Add),
    /// Promote nodes to managers
    Promote(SetRole),
    /// Demote nodes to workers
    Demote(SetRole),
    /// Update a node's labels, role or availability
    Update(Update),
    /// Remove nodes from the cluster
    #[command(visible_alias = "remove")]
    Rm(Remove),
}

impl Nodes {
    pub(crate) async fn run(self, session: &Session) -> Outcome {
        match self {
            Self::Ls(command) => command.run(session).await,
            Self::Inspect(command) => command.run(session).await,
            Self::Ps(command) => command.run(session).await,
            Self::Add(command) => command.run(session).await,
            Self::Promote(command) => set_role(session, &command.nodes, true).await,
            Self::Demote(command) => set_role(session, &command.nodes, false).await,
            Self::Update(command) => command.run(session).await,
            Self::Rm(command) => command.run(session).await,
        }
    }
}

/// List nodes
#[derive(Debug, Args)]
pub(crate) struct List {
    /// Filter by name=…, id=…, role=manager|worker or label=…
    #[arg(short, long, value_name = "FILTER", value_parser = crate::filter_flag::parse)]
    filter: Vec<String>,
    #[command(flatten)]
    format: FormatFlags,
    /// Print only IDs
    #[arg(short, long)]
    quiet: bool,
}

impl List {
    async fn run(self, session: &Session) -> Outcome {
        let mut filters = Filters::from_flags(&self.filter);
        if !session.endpoint.client.as_docker {
            // In Docker, `label` means the labels of the engine.
            let labels = filters.take("label");
            filters.add("node.label", labels);
        }
        let format = self.format.parse_for(Listing::Nodes)?;
        let membership = session.membership().await?;
        let mut nodes = membership.nodes().await?;
        swarm_filter::retain_nodes(&mut nodes, filters)?;
        if self.quiet {
            nodes.iter().for_each(|node| out::line(&node.id));
            return Ok(OK);
        }
        let local_id = local_node(&*membership).await?;
        let mut rows: Vec<_> = nodes
            .iter()
            .map(|node| views::node::row(node, node.id == local_id))
            .collect();
        if format == Format::Table {
            for (node, row) in nodes.iter().zip(&mut rows) {
                let mark = if node.id == local_id { '*' } else { ' ' };
                row.set("ID", format!("{} {mark}", node.id));
            }
        }
        format.print(views::node::COLUMNS, &rows)?;
        for node in nodes.iter().filter(|_| format == Format::Table) {
            for (_, message) in views::node::problems(node) {
                out::warning(&orc_terminal::escape::line(&format!(
                    "node {}: {message}",
                    node.name
                )));
            }
        }
        Ok(OK)
    }
}

/// Show details of nodes
#[derive(Debug, Args)]
pub(crate) struct Inspect {
    #[command(flatten)]
    flags: InspectFlags,
    /// Node names or IDs; self is the current node
    #[arg(required = true, value_name = "NODE")]
    names: Vec<String>,
}

impl Inspect {
    async fn run(self, session: &Session) -> Outcome {
        let membership = session.membership().await?;
        if !self.flags.is_pretty() {
            let mut names = self.names;
            for name in names.iter_mut().filter(|name| *name == SELF) {
                *name = local_node(&*membership).await?;
            }
            return self.flags.show(session, inspect::Kind::Node, &names).await;
        }
        let cluster = membership.cluster().await?;
        let found = find_nodes(&*membership, &self.names).await?;
        let page = |node: Result<Node>| Ok(views::node::pretty(&node?, &cluster));
        inspect::print_pretty(found.into_iter().map(page))
    }
}

/// List the tasks on nodes
#[derive(Debug, Args)]
pub(crate) struct Ps {
    #[command(flatten)]
    flags: TaskFlags,
    /// Node names or IDs; self is the current node
    #[arg(value_name = "NODE", default_value = SELF)]
    names: Vec<String>,
}

impl Ps {
    async fn run(self, session: &Session) -> Outcome {
        let membership = session.membership().await?;
        let found = find_nodes(&*membership, &self.names).await?;
        let (mut ids, mut errors) = (Vec::new(), Vec::new());
        for node in found {
            match node {
                Ok(node) => ids.push(node.id),
                Err(error) => errors.push(Err(error)),
            }
        }
        if !ids.is_empty() {
            self.flags
                .show(&*membership, session, |task| ids.contains(&task.node))
                .await?;
        }
        report(errors)
    }
}

/// Promote or demote nodes
#[derive(Debug, Args)]
pub(crate) struct SetRole {
    /// Node names or IDs
    #[arg(required = true, value_name = "NODE")]
    nodes: Vec<String>,
}

async fn set_role(session: &Session, names: &[String], is_manager: bool) -> Outcome {
    let membership = session.membership().await?;
    // Counted here, because the list shows a new role only later.
    let nodes = membership.nodes().await?;
    let mut managers = nodes.iter().filter(|node| node.spec.is_manager).count();
    for node in find_nodes(&*membership, names).await? {
        let node = node?;
        let name = &node.name;
        let message = match (is_manager, node.spec.is_manager) {
            (true, true) => format!("Node {name} is already a manager."),
            (false, false) => format!("Node {name} is already a worker."),
            (true, false) => format!("Node {name} promoted to a manager in the swarm."),
            (false, true) => format!("Manager {name} demoted in the swarm."),
        };
        if node.spec.is_manager != is_manager {
            let spec = NodeSpec {
                is_manager,
                ..node.spec.clone()
            };
            membership.update_node(&node.id, &spec).await?;
            managers += usize::from(is_manager);
        }
        out::line(&message);
    }
    if is_manager && managers == 2 {
        out::warning(views::info::TWO_MANAGERS);
    }
    Ok(OK)
}

/// Update a node's labels, role or availability
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
    orc node update --availability drain n2       move its tasks to other nodes\n  \
    orc node update --label-add zone=a n1 ")]
pub(crate) struct Update {
    /// Node availability
    #[arg(long, value_name = "AVAILABILITY")]
    availability: Option<NodeAvailability>,
    /// Add or replace a label
    #[arg(long, value_name = "KEY=VALUE")]
    label_add: Vec<String>,
    /// Remove a label
    #[arg(long, value_name = "KEY")]
    label_rm: Vec<String>,
    /// Node role
    #[arg(long, value_name = "ROLE")]
    role: Option<Role>,
    /// Node name or ID
    node: String,
}

impl Update {
    async fn run(self, session: &Session) -> Outcome {
        let membership = session.membership().await?;
        let names = std::slice::from_ref(&self.node);
        let node = find_nodes(&*membership, names).await?.remove(0)?;
        let missing = self
            .label_rm
            .iter()
            .find(|key| !node.spec.labels.contains_key(*key));
        if let Some(key) = missing.filter(|_| session.endpoint.client.as_docker) {
            return Err(Error::invalid(format!("key {key} doesn't exist in node's labels")).into());
        }
        let spec = self.updated_spec(node.spec)?;
        let stranded = if self.availability.is_some() && spec.availability == Availability::Drain {
            stranded_volume_warnings(&*membership, &node.name, false).await
        } else {
            Vec::new()
        };
        membership.update_node(&node.id, &spec).await?;
        out::warnings(&stranded);
        out::line(&self.node);
        Ok(OK)
    }

    fn updated_spec(&self, mut spec: NodeSpec) -> Result<NodeSpec> {
        for key in &self.label_rm {
            spec.labels.remove(key);
        }
        spec.labels
            .extend(env::parse_pairs("label", &self.label_add)?);
        if let Some(availability) = self.availability {
            spec.availability = availability.into();
        }
        if let Some(role) = self.role {
            spec.is_manager = role == Role::Manager;
        }
        Ok(spec)
    }
}

/// Remove nodes from the cluster
#[derive(Debug, Args)]
pub(crate) struct Remove {
    /// Remove a node even if it is still reachable
    #[arg(short, long)]
    force: bool,
    /// Node names or IDs
    #[arg(required = true, value_name = "NODE")]
    names: Vec<String>,
}

impl Remove {
    async fn run(self, session: &Session) -> Outcome {
        let (membership, force) = (&session.membership().await?, self.force);
        for_each(&self.names, |name| async move {
            let node = find_nodes(&**membership, std::slice::from_ref(&name))
                .await?
                .remove(0)?;
            let stranded = stranded_volume_warnings(&**membership, &node.name, true).await;
            membership.remove_node(&name, force).await?;
            out::warnings(&stranded);
            Ok(name)
        })
        .await
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use orc_base::clock::SystemClock;
    use orc_host::fake::cluster::FakeCluster;
    use orc_host::swarm::{Availability, InitSpec, Membership};

    use super::*;

    #[tokio::test]
    async fn finds_renders_and_updates_nodes() {
        let host = FakeCluster::new(Arc::new(SystemClock));
        host.init(&InitSpec::default()).await.unwrap();
        host.add_node("n2", false);
        let names = [SELF, "n2", "n3"].map(str::to_owned);
        let found = find_nodes(&host, &names).await.unwrap();
        assert!(found[0].as_ref().is_ok_and(|node| node.name == "machine"));
        assert!(found[2].is_err());
        let node = found[1].as_ref().unwrap();
        let format = Format::parse(Some("{{.Hostname}} {{.Self}} {{.Status}}"), false).unwrap();
        assert_eq!(
            format
                .render(views::node::COLUMNS, &[views::node::row(node, true)])
                .unwrap(),
            "n2 true Ready\n"
        );

        let update = Update {
            availability: Some(NodeAvailability::Drain),
            label_add: vec!["zone=a".into()],
            label_rm: vec!["old".into()],
            role: Some(Role::Manager),
            node: "n2".into(),
        };
        let current = NodeSpec {
            labels: [("old".to_owned(), "1".to_owned())].into(),
            ..NodeSpec::default()
        };
        let spec = update.updated_spec(current).unwrap();
        assert_eq!(spec.labels, [("zone".to_owned(), "a".to_owned())].into());
        assert_eq!(
            (spec.availability, spec.is_manager),
            (Availability::Drain, true)
        );
        let page = views::node::pretty(node, &host.cluster().await.unwrap());
        assert!(page.contains(" CPUs:") && page.contains("root 1"), "{page}");
    }
}
