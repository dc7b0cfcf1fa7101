//! `node …`: the machines of the cluster.

use clap::{Args, Subcommand, ValueEnum};
use orc_base::{Error, Result, units};
use orc_host::swarm::{Cluster, LocalState, Membership, Node, NodeSpec, find};

use crate::cli::each::each;
use crate::cli::failure::{OK, Outcome};
use crate::cli::format_flags::FormatFlags;
use crate::cli::inspect::{InspectFlags, One};
use crate::cli::parse::{env, filter};
use crate::cli::service::show::capital;
use crate::cli::service::tasks::TaskFlags;
use crate::cli::session::Session;
use crate::cli::swarm::Takes;
use orc_ui::format::{Column, Format, Row};
use orc_ui::out;
use orc_ui::outline::Outline;

/// Docker's name for the node that a command runs on.
const SELF: &str = "self";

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
    /// Promote nodes to managers
    Promote(Promote),
    /// Demote nodes to workers
    Demote(Demote),
    /// Update a node's labels, role or availability
    Update(Update),
    /// Remove nodes from the cluster
    #[command(visible_alias = "remove")]
    Rm(Remove),
}

impl Nodes {
    /// Leads to the verb.
    pub(crate) async fn run(self, session: &Session) -> Outcome {
        match self {
            Self::Ls(verb) => verb.run(session).await,
            Self::Inspect(verb) => verb.run(session).await,
            Self::Ps(verb) => verb.run(session).await,
            Self::Promote(verb) => set_role(session, &verb.nodes, true).await,
            Self::Demote(verb) => set_role(session, &verb.nodes, false).await,
            Self::Update(verb) => verb.run(session).await,
            Self::Rm(verb) => verb.run(session).await,
        }
    }
}

/// This machine's node.
async fn own(membership: &dyn Membership) -> Result<String> {
    match membership.state().await? {
        LocalState::Active(node) | LocalState::Error { node, .. } => Ok(node.id),
        LocalState::Inactive => Err(Error::unavailable(
            "this node is not part of a cluster: run `orc swarm init` or `orc swarm join`",
        )),
    }
}

/// The nodes that `names` are, `self` among them; what is not found is an error in its place.
async fn named(membership: &dyn Membership, names: &[String]) -> Result<Vec<Result<Node>>> {
    let nodes = membership.nodes().await?;
    let own = match names.iter().any(|name| name == SELF) {
        true => own(membership).await?,
        false => String::new(),
    };
    let node = |name: &String| {
        let wanted = if name == SELF { &own } else { name };
        let found = find(&nodes, wanted, |node| (&node.id, &node.name));
        found
            .cloned()
            .ok_or_else(|| Error::not_found(format!("node `{name}` not found")))
    };
    Ok(names.iter().map(node).collect())
}

/// List nodes
#[derive(Debug, Args)]
pub(crate) struct List {
    /// Filter by name=…, id=…, role=manager|worker or label=…
    #[arg(short, long, value_name = "FILTER")]
    filter: Vec<String>,
    #[command(flatten)]
    format: FormatFlags,
    /// Print only IDs
    #[arg(short, long)]
    quiet: bool,
}

const COLUMNS: &[Column] = &[
    ("ID", "ID"),
    ("HOSTNAME", "Hostname"),
    ("STATUS", "Status"),
    ("AVAILABILITY", "Availability"),
    ("MANAGER STATUS", "ManagerStatus"),
    ("ENGINE VERSION", "EngineVersion"),
];

fn role(node: &Node) -> &'static str {
    match node.spec.is_manager {
        true => "manager",
        false => "worker",
    }
}

impl List {
    async fn run(self, session: &Session) -> Outcome {
        let wanted = filter::named(&self.filter, &["name", "id", "role", "node.label"])?;
        let format = self.format.read()?;
        let membership = session.membership().await?;
        let mut nodes = membership.nodes().await?;
        let has_label = |node: &Node, wanted: &str| {
            let (key, value) = wanted.split_once('=').unwrap_or((wanted, ""));
            let found = node.spec.labels.get(key);
            found.is_some_and(|found| !wanted.contains('=') || found == value)
        };
        nodes.retain(|node| {
            wanted.labels_match(&node.spec.labels)
                && wanted.field_matches("name", |name| node.name.starts_with(name))
                && wanted.field_matches("id", |id| node.id.starts_with(id))
                && wanted.field_matches("role", |wanted| role(node) == wanted)
                && wanted.field_matches("node.label", |label| has_label(node, label))
        });
        if self.quiet {
            nodes.iter().for_each(|node| out::line(&node.id));
            return Ok(OK);
        }
        let own = own(&*membership).await?;
        let mut rows: Vec<_> = nodes.iter().map(|node| row(node, node.id == own)).collect();
        if format == Format::Table {
            for (node, row) in nodes.iter().zip(&mut rows) {
                let mark = if node.id == own { '*' } else { ' ' };
                row.set("ID", format!("{} {mark}", node.id));
            }
        }
        format.print(COLUMNS, &rows)?;
        Ok(OK)
    }
}

fn row(node: &Node, is_own: bool) -> Row {
    let manager = match &node.manager {
        None => "",
        Some(manager) if manager.is_leader => "Leader",
        Some(manager) if manager.is_reachable => "Reachable",
        Some(_) => "Unreachable",
    };
    Row {
        labels: node.spec.labels.clone(),
        ..Row::default()
    }
    .with("Availability", capital(node.spec.availability.as_str()))
    .with("EngineVersion", node.engine_version.clone())
    .with("Hostname", node.name.clone())
    .with("ID", node.id.clone())
    .with("ManagerStatus", manager)
    .with("Self", is_own)
    .with("Status", capital(node.state.as_str()))
    // Nodes renew their certificates themselves.
    .with("TLSStatus", "Ready")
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
        let cluster = membership.cluster().await?;
        let found = named(&*membership, &self.names).await?;
        let one = |node: Result<Node>| -> Result<One> {
            let node = node?;
            Ok(One {
                json: orc_docker::inspect::node(&node, &cluster)?,
                pretty: pretty(&node, &cluster),
            })
        };
        self.flags.show(found.into_iter().map(one).collect())
    }
}

fn pretty(node: &Node, cluster: &Cluster) -> String {
    let mut page = Outline::default();
    page.say("ID", &node.id);
    let labels = node.spec.labels.iter();
    page.list(
        "Labels",
        labels.map(|(key, value)| format!("{key}={value}")),
    );
    page.say("Hostname", &node.name)
        .say("Joined at", &node.created.to_string())
        .head("Status")
        .say(" State", &capital(node.state.as_str()))
        .say(" Message", &node.message)
        .say(" Availability", &capital(node.spec.availability.as_str()));
    if let Some(address) = node.address {
        page.say(" Address", &address.to_string());
    }
    if let Some(manager) = &node.manager {
        let yes = |is: bool| if is { "Yes" } else { "No" };
        page.head("Manager Status")
            .say(" Address", &manager.address.to_string())
            .say(" Reachable", yes(manager.is_reachable))
            .say(" Leader", yes(manager.is_leader));
    }
    page.head("Platform")
        .say(" Operating System", "linux")
        .say(" Architecture", &node.architecture)
        .head("Resources")
        .say(" CPUs", &(node.nano_cpus / 1_000_000_000).to_string())
        .say(" Memory", &units::format_bytes_binary(node.memory_bytes))
        .say("Engine Version", &node.engine_version)
        .list("Root certificate", cluster.roots.lines().map(str::to_owned));
    page.text()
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
        let found = named(&*membership, &self.names).await?;
        let nodes: Vec<Node> = found.into_iter().collect::<Result<_>>()?;
        let is_wanted =
            |task: &orc_host::swarm::Task| nodes.iter().any(|node| node.id == task.node);
        self.flags.show(&*membership, session, is_wanted).await
    }
}

/// Promote nodes to managers
#[derive(Debug, Args)]
pub(crate) struct Promote {
    /// Node names or IDs
    #[arg(required = true, value_name = "NODE")]
    nodes: Vec<String>,
}

/// Demote nodes to workers
#[derive(Debug, Args)]
pub(crate) struct Demote {
    /// Node names or IDs
    #[arg(required = true, value_name = "NODE")]
    nodes: Vec<String>,
}

async fn set_role(session: &Session, names: &[String], is_manager: bool) -> Outcome {
    let membership = session.membership().await?;
    for node in named(&*membership, names).await? {
        let node = node?;
        let name = &node.name;
        let told = match (is_manager, node.spec.is_manager) {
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
        }
        out::line(&told);
    }
    Ok(OK)
}

/// What a node is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Role {
    /// Runs tasks
    Worker,
    /// Runs tasks, stores the cluster state and manages the cluster
    Manager,
}

/// Update a node's labels, role or availability
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
    orc node update --availability drain n2       move its tasks to other nodes\n  \
    orc node update --label-add zone=a n1 ")]
pub(crate) struct Update {
    /// Node availability
    #[arg(long, value_name = "AVAILABILITY")]
    availability: Option<Takes>,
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
        let node = named(&*membership, names).await?.remove(0)?;
        let spec = self.change(node.spec)?;
        membership.update_node(&node.id, &spec).await?;
        out::line(&self.node);
        Ok(OK)
    }

    fn change(&self, mut spec: NodeSpec) -> Result<NodeSpec> {
        for key in &self.label_rm {
            spec.labels.remove(key);
        }
        spec.labels.extend(env::pairs("label", &self.label_add)?);
        if let Some(takes) = self.availability {
            spec.availability = takes.into();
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
        each(&self.names, |name| async move {
            membership.remove_node(&name, force).await.map(|()| name)
        })
        .await
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use orc_base::clock::SystemClock;
    use orc_host::fake::cluster::FakeCluster;
    use orc_host::swarm::{Availability, InitSpec};

    use super::*;

    #[tokio::test]
    async fn nodes_are_named_shown_and_changed() {
        let machine = FakeCluster::new(Arc::new(SystemClock));
        machine.init(&InitSpec::default()).await.unwrap();
        machine.add_node("n2", false);
        let names = [SELF, "n2", "n3"].map(str::to_owned);
        let found = named(&machine, &names).await.unwrap();
        assert!(found[0].as_ref().is_ok_and(|node| node.name == "machine"));
        assert!(found[2].is_err());
        let node = found[1].as_ref().unwrap();
        let format = Format::parse(Some("{{.Hostname}} {{.Self}} {{.Status}}"), false).unwrap();
        assert_eq!(
            format.render(COLUMNS, &[row(node, true)]).unwrap(),
            "n2 true Ready\n"
        );

        let update = Update {
            availability: Some(Takes::Drain),
            label_add: vec!["zone=a".into()],
            label_rm: vec!["old".into()],
            role: Some(Role::Manager),
            node: "n2".into(),
        };
        let held = NodeSpec {
            labels: [("old".to_owned(), "1".to_owned())].into(),
            ..NodeSpec::default()
        };
        let spec = update.change(held).unwrap();
        assert_eq!(spec.labels, [("zone".to_owned(), "a".to_owned())].into());
        assert_eq!(
            (spec.availability, spec.is_manager),
            (Availability::Drain, true)
        );
        let page = pretty(node, &machine.cluster().await.unwrap());
        assert!(page.contains(" CPUs:") && page.contains("root 1"), "{page}");
    }
}
