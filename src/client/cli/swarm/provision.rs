//! `context install`, `node add` and `swarm upgrade`.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use orc_base::{Error, Result, units};
use orc_commands::cluster::local_node;
use orc_commands::exit::{OK, Outcome, or_interrupted};
use orc_commands::provision::{self, Binaries, NewNode};
use orc_host::swarm::find;
use orc_terminal::out;

use crate::endpoint::DaemonEndpoint;
use crate::session::Session;
use crate::swarm::Role;

#[derive(Debug, Args)]
struct BinaryFlags {
    /// The orc binary to install [default: this one]
    #[arg(long, value_name = "FILE")]
    binary: Option<PathBuf>,
    /// Install from a release, for each host's architecture
    #[arg(long, value_name = "DIR|URL", conflicts_with = "binary")]
    release: Option<String>,
}

impl BinaryFlags {
    fn open(&self, endpoint: &DaemonEndpoint) -> Result<Binaries> {
        let own_binary = endpoint.local.binary()?;
        Binaries::open(self.release.clone(), self.binary.clone(), own_binary)
    }
}

#[derive(Debug, Args)]
struct InstallFlags {
    #[command(flatten)]
    source: BinaryFlags,
    /// Maximum time for a node to become ready
    #[arg(long, value_name = "DURATION", default_value = "2m", value_parser = units::parse_duration)]
    timeout: Duration,
}

/// Install or upgrade orc on a context's server, over SSH
#[derive(Debug, Args)]
pub(crate) struct Install {
    #[command(flatten)]
    source: BinaryFlags,
    /// A context with the SSH login of root, or of a user with passwordless sudo
    #[arg(value_name = "CONTEXT")]
    name: String,
}

impl Install {
    pub(crate) async fn run(self, selected: &DaemonEndpoint) -> Outcome {
        let endpoint = selected.context_endpoint(&self.name)?;
        let mut binaries = self.source.open(selected)?;
        or_interrupted(async {
            provision::install(&self.name, &endpoint, &mut binaries).await?;
            Ok(OK)
        })
        .await
    }
}

/// Install orc on a host over SSH and join it
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
    orc node add admin@10.0.0.6                  add a worker\n  \
    orc node add root@10.0.0.7 --role manager    add a manager")]
pub(crate) struct Add {
    /// Node role
    #[arg(long, value_enum, default_value = "worker")]
    role: Role,
    /// Node name [default: the hostname]
    #[arg(long, value_name = "NAME")]
    name: Option<String>,
    /// Address advertised to other nodes, as for `orc swarm join`
    #[arg(long, value_name = "ADDRESS")]
    advertise_addr: Option<String>,
    #[command(flatten)]
    install: InstallFlags,
    /// SSH login of root, or of a user with passwordless sudo
    #[arg(value_name = "[USER@]HOST[:PORT]")]
    login: String,
}

impl Add {
    pub(crate) async fn run(self, session: &Session) -> Outcome {
        let mut binaries = self.install.source.open(&session.endpoint)?;
        let new_node = NewNode {
            login: self.login,
            is_manager: self.role == Role::Manager,
            name: self.name,
            advertise: self.advertise_addr,
            timeout: self.install.timeout,
        };
        or_interrupted(async {
            out::line(
                &provision::add(&*session.membership().await?, &new_node, &mut binaries).await?,
            );
            Ok(OK)
        })
        .await
    }
}

/// Upgrade the nodes one at a time over SSH
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
    ./orc swarm upgrade --user admin          install this binary on every node\n  \
    orc swarm upgrade --binary ./orc n3 n4    upgrade two nodes")]
pub(crate) struct Upgrade {
    /// SSH user [default: that of `node add`, or of ssh's configuration]
    #[arg(short, long, value_name = "USER")]
    user: Option<String>,
    /// Check the nodes and print the order, without changing anything
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    install: InstallFlags,
    /// Nodes to upgrade [default: all]
    #[arg(value_name = "NODE")]
    nodes: Vec<String>,
}

impl Upgrade {
    pub(crate) async fn run(self, session: &Session) -> Outcome {
        let mut binaries = self.install.source.open(&session.endpoint)?;
        let membership = session.membership().await?;
        let mut nodes = membership.nodes().await?;
        let mut selected = Vec::new();
        for name in &self.nodes {
            let node = find(&nodes, name, |node| (&node.id, &node.name));
            selected.push(
                node.ok_or_else(|| Error::not_found(format!("node {name} not found")))?
                    .id
                    .clone(),
            );
        }
        nodes.retain(|node| selected.is_empty() || selected.contains(&node.id));
        let is_remote = session.client().await?.is_remote();
        let request = provision::Upgrade {
            nodes,
            local: (!is_remote).then_some(local_node(&*membership).await?),
            user: self.user,
            timeout: self.install.timeout,
            dry_run: self.dry_run,
        };
        or_interrupted(async {
            Ok(provision::upgrade(&*membership, request, &mut binaries)
                .await
                .map(|()| OK)?)
        })
        .await
    }
}
