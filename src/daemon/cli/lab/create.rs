//! `orc lab create`: starts the nodes and forms a cluster. A failed lab is removed unless `--retain` is
//! given.

use std::path::PathBuf;
use std::time::Instant;

use clap::Args;
use orc_base::{Name, Result};
use orc_commands::exit::{OK, Outcome, or_interrupted};
use orc_lab::handle::Lab;
use orc_lab::record::{LabStore, Registries};
use orc_lab::topology::Topology;
use orc_lab::{join, kind, target};
use orc_terminal::out;

use orc_cli::session::Session;

use crate::daemon::cli::settings::Settings;

/// Create a lab: start its nodes and join them into a cluster
///
/// The nodes are named n1, n2 and so on, managers first. Each has its own daemon, containers, addresses
/// and disk, and can access the host's files.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
    orc lab create                                 three managers and two workers\n  \
    orc lab create small --managers 1 --workers 0\n  \
    orc lab create --config kind-cluster.yaml      use a `kind create cluster` config file")]
pub(crate) struct Create {
    /// Number of manager nodes, which store the cluster state and also run containers; use an odd number
    #[arg(long, value_name = "NUMBER", default_value_t = 3)]
    managers: usize,
    /// Number of worker nodes, which only run containers
    #[arg(long, value_name = "NUMBER", default_value_t = 2)]
    workers: usize,
    /// Cluster config file in kind's format, or - for standard input
    #[arg(long, value_name = "FILE", conflicts_with_all = ["managers", "workers"])]
    config: Option<PathBuf>,
    /// Start the nodes without forming a cluster; run `orc swarm init` and `join` yourself
    #[arg(long)]
    no_cluster: bool,
    /// Keep the nodes for debugging if creation fails
    #[arg(long)]
    retain: bool,
    /// Lab name [default: lab]
    #[arg(value_name = "NAME")]
    name: Option<Name>,
}

impl Create {
    /// Prints progress and suggested next commands.
    pub(crate) async fn run(self, session: &Session, store: &LabStore) -> Outcome {
        let topology = match &self.config {
            Some(path) => kind::load(path)?,
            None => Topology::new(self.managers, self.workers),
        };
        let name = match self.name.or(topology.name.clone()) {
            Some(name) => name,
            None => target::DEFAULT_LAB.parse()?,
        };
        let settings = Settings(session.endpoint.clone());
        let cgroup = format!("{}/labs/{name}", settings.cgroup_parent()?);
        let registries = Registries {
            insecure: settings.insecure_registry.clone(),
            file: settings.registries()?,
        };
        let record = topology.to_record(name, session.now(), cgroup, registries)?;
        let mut created_lab = None;
        let result = or_interrupted(async {
            let lab = created_lab.insert(Lab::create(store, record)?);
            start_cluster(lab, &topology, !self.no_cluster).await?;
            Ok(OK)
        });
        let result = result.await;
        match created_lab {
            Some(lab) if result.is_err() && !self.retain => {
                out::note("Creation failed; removing the lab");
                lab.remove().await?;
            }
            _ => {}
        }
        result
    }
}

async fn start_cluster(lab: &mut Lab, topology: &Topology, form_cluster: bool) -> Result<()> {
    let nodes = lab.record.nodes.clone();
    let name = lab.record.name.clone();
    let started = Instant::now();
    let seconds = || format!("{:.1} s", started.elapsed().as_secs_f64());
    out::note(&format!("Lab `{name}`: starting {} nodes", nodes.len()));
    lab.start(&nodes).await?;
    if !form_cluster {
        out::note(&format!("Nodes started ({})", seconds()));
        return Ok(());
    }
    out::note(&format!(
        "Nodes started ({}); forming the cluster",
        seconds()
    ));
    join::join(lab, topology.pod_subnet.as_deref()).await?;
    out::note(&format!("All nodes are ready ({})", seconds()));
    out::note(&next_steps(&name));
    Ok(())
}

fn next_steps(lab: &Name) -> String {
    let lab = target::prefix(lab.as_str());
    format!(
        "\nTry:\n  \
         orc lab exec {lab}n1 -- orc node ls\n  \
         orc lab exec {lab}n1 -- kubectl get nodes\n  \
         orc lab kill {lab}n1          simulate a node failure\n  \
         orc lab                  show more commands"
    )
}
