//! `create`: from nothing to a cluster, and back to nothing when that fails.

use std::path::PathBuf;
use std::time::Instant;

use clap::Args;
use orc_base::{Name, Result};
use orc_client::exit::{OK, Outcome, or_interrupted};
use orc_lab::record::{Registries, Shelf};
use orc_lab::site::Site;
use orc_lab::topology::Topology;
use orc_lab::{join, kind, target};
use orc_ui::out;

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
    /// Tells people how far it is, and what can be done next.
    pub(crate) async fn run(self, session: &Session, shelf: &Shelf) -> Outcome {
        let wish = match &self.config {
            Some(path) => kind::load(path)?,
            None => Topology::of(self.managers, self.workers),
        };
        let name = match self.name.or(wish.name.clone()) {
            Some(name) => name,
            None => target::DEFAULT.parse()?,
        };
        let place = Settings(session.place.clone());
        let cgroup = format!("{}/labs/{name}", place.cgroup_parent()?);
        let registries = Registries {
            insecure: place.insecure_registry.clone(),
            file: place.registries()?,
        };
        let record = wish.record(name, session.now(), cgroup, registries)?;
        let mut begun = None;
        let made = or_interrupted(async {
            let site = begun.insert(Site::begin(shelf, record)?);
            make(site, &wish, !self.no_cluster).await?;
            Ok(OK)
        });
        let made = made.await;
        match begun {
            Some(site) if made.is_err() && !self.retain => {
                out::note("Creation failed; removing the lab");
                site.remove().await?;
            }
            _ => {}
        }
        made
    }
}

async fn make(site: &mut Site, wish: &Topology, joined: bool) -> Result<()> {
    let nodes = site.record.nodes.clone();
    let name = site.record.name.clone();
    let began = Instant::now();
    let seconds = || format!("{:.1} s", began.elapsed().as_secs_f64());
    out::note(&format!("Lab `{name}`: starting {} nodes", nodes.len()));
    site.start(&nodes).await?;
    if !joined {
        out::note(&format!("Nodes started ({})", seconds()));
        return Ok(());
    }
    out::note(&format!(
        "Nodes started ({}); forming the cluster",
        seconds()
    ));
    join::join(site, wish.pods.as_deref()).await?;
    out::note(&format!("All nodes are ready ({})", seconds()));
    out::note(&next(&name));
    Ok(())
}

/// What to type now.
fn next(lab: &Name) -> String {
    let lab = target::prefix(lab.as_str());
    format!(
        "\nTry:\n  \
         orc lab exec {lab}n1 -- orc node ls\n  \
         orc lab exec {lab}n1 -- kubectl get nodes\n  \
         orc lab kill {lab}n1          simulate a node failure\n  \
         orc lab                  show more commands"
    )
}
