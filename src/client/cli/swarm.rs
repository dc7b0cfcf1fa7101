//! The `orc swarm` commands: this host's cluster membership, and the cluster's settings.

pub(crate) mod nodes;
pub(crate) mod provision;
pub(crate) mod recovery;
pub(crate) mod secrets_configs;
mod unlock;
pub(crate) mod why;

use std::net::Ipv4Addr;
use std::time::Duration;

use clap::{Args, Subcommand, ValueEnum};
use orc_base::{Error, Result, units};
use orc_commands::exit::{OK, Outcome};
use orc_commands::{cluster_port, input};
use orc_host::swarm::{
    AddressSpec, Availability, Cluster, ClusterSettings, InitSpec, JoinSpec, JoinTokenSpec,
    LocalState, ManagerAddress, Membership, PORT, Rotate, parse_address,
};
use orc_notation::flags::env;
use orc_terminal::out;
use orc_terminal::views::info::{TWO_MANAGERS, lost_address_warning};

use crate::session::Session;

const ROTATION_POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Manage the swarm cluster
#[derive(Debug, Subcommand)]
pub(crate) enum Swarm {
    /// Initialize a cluster on this host
    Init(Init),
    /// Join a cluster as a worker or manager
    Join(Join),
    /// Manage join tokens
    JoinToken(JoinToken),
    /// Leave the cluster
    Leave(Leave),
    /// Show or rotate the cluster's root CA certificate
    Ca(Ca),
    /// Update the cluster's settings or this node's address
    Update(Update),
    /// Unlock this manager after a restart
    Unlock(unlock::Unlock),
    /// Show or rotate the key that unlocks managers
    UnlockKey(unlock::UnlockKey),
    /// Back up the cluster state
    Backup(recovery::Backup),
    /// Recover a cluster that has lost quorum
    Recover(recovery::Recover),
    /// Upgrade the nodes one at a time over SSH
    Upgrade(provision::Upgrade),
}

impl Swarm {
    pub(crate) async fn run(self, session: &Session) -> Outcome {
        match self {
            Self::Init(command) => command.run(session).await,
            Self::Join(command) => command.run(session).await,
            Self::JoinToken(command) => command.run(session).await,
            Self::Leave(command) => command.run(session).await,
            Self::Ca(command) => command.run(session).await,
            Self::Update(command) => command.run(session).await,
            Self::Unlock(command) => command.run(session).await,
            Self::UnlockKey(command) => command.run(session).await,
            Self::Backup(command) => command.run(session).await,
            Self::Upgrade(command) => command.run(session).await,
            Self::Recover(command) => command.run(session).await,
        }
    }
}

/// Whether a node takes tasks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, ValueEnum)]
pub(crate) enum NodeAvailability {
    /// Accept new tasks
    #[default]
    Active,
    /// Keep existing tasks, but accept no new ones
    Pause,
    /// Move existing tasks to other nodes and accept no new ones
    Drain,
}

impl From<NodeAvailability> for Availability {
    fn from(availability: NodeAvailability) -> Self {
        match availability {
            NodeAvailability::Active => Self::Active,
            NodeAvailability::Pause => Self::Pause,
            NodeAvailability::Drain => Self::Drain,
        }
    }
}

/// The node's identity and addresses.
#[derive(Debug, Clone, Args)]
struct NodeFlags {
    /// Address advertised to other nodes: ADDRESS or INTERFACE, with an optional :PORT [default: the
    /// address of the default IP route's interface]
    #[arg(long, value_name = "ADDRESS")]
    advertise_addr: Option<String>,
    /// Listen address [default: all addresses, port 2377]
    #[arg(long, value_name = "ADDRESS")]
    listen_addr: Option<String>,
    /// Node availability
    #[arg(long, value_enum, default_value_t)]
    availability: NodeAvailability,
    /// Node name [default: the hostname]
    #[arg(long, value_name = "NAME")]
    name: Option<String>,
}

/// Parses `--advertise-addr` as either an address or an interface name.
pub(crate) fn parse_advertise_addr(
    flag: Option<&str>,
) -> (Option<std::net::SocketAddr>, Option<String>) {
    match flag.and_then(parse_address) {
        Some(address) => (Some(address), None),
        None => (None, flag.map(str::to_owned)),
    }
}

fn parse_listen_addr(flag: Option<&str>) -> Result<Option<std::net::SocketAddr>> {
    let Some(text) = flag else {
        return Ok(None);
    };
    match parse_address(text) {
        Some(address) if address.port() == 0 => Ok(Some((address.ip(), PORT).into())),
        Some(address) => Ok(Some(address)),
        None => Err(Error::invalid(format!(
            "`--listen-addr {text}`: use an address such as 0.0.0.0:{PORT}"
        ))),
    }
}

/// The settings that `init` and `update` share.
#[derive(Debug, Clone, Args)]
struct SettingsFlags {
    /// Encrypt the managers' keys at rest; a manager then needs `swarm unlock` after each restart
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    autolock: Option<bool>,
    /// Encrypt traffic between tasks on different nodes with WireGuard; cannot be turned off later
    /// [default for a new cluster: true]
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    encrypt_data_path: Option<bool>,
    /// Virtual IP that moves between the managers: an unused address on their network, or `none`
    #[arg(long, value_name = "ADDRESS", value_parser = parse_vip)]
    vip: Option<Vip>,
    /// Address of a load balancer in front of the managers, or `none`; the managers' certificates name all
    /// that are given, and kubeconfigs and join commands use the first
    #[arg(long, value_name = "HOST[:PORT]", value_delimiter = ',', value_parser = parse_api_address)]
    api_addr: Vec<ApiAddress>,
    /// Validity period of node certificates [default: 720h]
    #[arg(long, value_name = "DURATION", value_parser = units::parse_duration)]
    cert_expiry: Option<Duration>,
    /// Recorded for Docker compatibility; task history is managed automatically
    #[arg(long, value_name = "NUMBER", allow_negative_numbers = true)]
    task_history_limit: Option<i64>,
    /// Recorded for Docker compatibility; raft snapshots are managed automatically
    #[arg(long, value_name = "NUMBER")]
    max_snapshots: Option<u32>,
    /// Recorded for Docker compatibility; raft snapshots are managed automatically
    #[arg(long, value_name = "NUMBER")]
    snapshot_interval: Option<u32>,
}

#[derive(Debug, Clone, Copy)]
struct Vip(Option<Ipv4Addr>);

fn parse_vip(text: &str) -> Result<Vip> {
    match text.parse() {
        Ok(address) => Ok(Vip(Some(address))),
        Err(_) if text == "none" => Ok(Vip(None)),
        Err(_) => Err(Error::invalid(
            "use an IPv4 address such as 10.0.0.100, or `none`",
        )),
    }
}

#[derive(Debug, Clone)]
struct ApiAddress(Option<ManagerAddress>);

fn parse_api_address(text: &str) -> Result<ApiAddress> {
    let address = (text != "none").then(|| text.parse());
    address.transpose().map(ApiAddress)
}

impl SettingsFlags {
    fn settings(&self) -> ClusterSettings {
        let numbers = [
            (
                "Orchestration.TaskHistoryRetentionLimit",
                self.task_history_limit,
            ),
            ("Raft.KeepOldSnapshots", self.max_snapshots.map(i64::from)),
            (
                "Raft.SnapshotInterval",
                self.snapshot_interval.map(i64::from),
            ),
        ];
        let entry =
            |(path, number): (&str, Option<i64>)| Some((path.to_owned(), number?.to_string()));
        let api_addresses = self.api_addr.iter().filter_map(|address| address.0.clone());
        ClusterSettings {
            api_addresses: (!self.api_addr.is_empty()).then(|| api_addresses.collect()),
            certificate_lifetime: self.cert_expiry,
            encrypted: self.encrypt_data_path,
            autolock: self.autolock,
            vip: self.vip.map(|vip| vip.0),
            recorded: numbers.into_iter().filter_map(entry).collect(),
        }
    }
}

/// Initialize a cluster on this host
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
    orc swarm init                             create a single-node cluster\n  \
    orc swarm init --advertise-addr 10.0.0.5   choose the address on a host that has several")]
pub(crate) struct Init {
    #[command(flatten)]
    node: NodeFlags,
    /// Address pool for task IP addresses
    #[arg(long, value_name = "CIDR")]
    default_addr_pool: Vec<String>,
    /// Prefix length of each node's subnet in the pool
    #[arg(long, value_name = "BITS")]
    default_addr_pool_mask_length: Option<u8>,
    /// Node heartbeat interval; a shorter one, such as 1s, detects node failures sooner
    #[arg(long, value_name = "DURATION", value_parser = units::parse_duration)]
    dispatcher_heartbeat: Option<Duration>,
    /// UDP port for traffic between tasks on different nodes [default: 4789]
    #[arg(long, value_name = "PORT")]
    data_path_port: Option<u16>,
    /// Give pods, and services that ask for it, IPv6 addresses as well; cannot be changed later
    #[arg(long)]
    dual_stack: bool,
    #[command(flatten)]
    settings: SettingsFlags,
}

impl Init {
    async fn run(self, session: &Session) -> Outcome {
        let (advertise, interface) = parse_advertise_addr(self.node.advertise_addr.as_deref());
        let spec = InitSpec {
            name: self.node.name.clone(),
            listen: parse_listen_addr(self.node.listen_addr.as_deref())?,
            advertise,
            interface,
            availability: self.node.availability.into(),
            task_addresses: first_pool(&self.default_addr_pool),
            task_prefix: self.default_addr_pool_mask_length,
            heartbeat: self.dispatcher_heartbeat,
            data_port: self.data_path_port,
            dual_stack: self.dual_stack,
            settings: self.settings.settings(),
        };
        let membership = session.membership().await?;
        let id = membership.init(&spec).await?;
        out::line(&format!(
            "Swarm initialized: current node ({id}) is now a manager.\n"
        ));
        let token = membership.cluster().await?.worker_token;
        out::line(&join_instructions(&*membership, Role::Worker, &token).await?);
        out::line(
            "To add a manager to this swarm, run 'orc swarm join-token manager' and follow the instructions.",
        );
        cluster_port::note_for_joins(&*membership, "worker").await;
        if spec.settings.autolock == Some(true) {
            out::line("");
            unlock::print_instructions(&*membership).await?;
        }
        Ok(OK)
    }
}

/// As what a machine joins.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Role {
    /// Runs tasks
    Worker,
    /// Runs tasks, stores the cluster state and manages the cluster
    Manager,
}

impl Role {
    fn token(self, cluster: &Cluster) -> &str {
        match self {
            Self::Worker => &cluster.worker_token,
            Self::Manager => &cluster.manager_token,
        }
    }
}

/// Formats the `orc swarm join` command for another host, with instructions.
async fn join_instructions(membership: &dyn Membership, role: Role, token: &str) -> Result<String> {
    let state = membership.state().await?;
    lost_address_warning(&state).inspect(|text| out::warning(text));
    let LocalState::Active(node) = state else {
        return Err(Error::unavailable(
            "this node is no longer part of a cluster",
        ));
    };
    let address = node
        .address
        .ok_or_else(|| Error::internal("the cluster reports no address for this node"))?;
    let role_name = match role {
        Role::Worker => "a worker",
        Role::Manager => "a manager",
    };
    if address.ip().is_loopback() {
        return Ok(format!(
            "This swarm listens only on {address}. To add {role_name}, first give it an address that other hosts can reach (not possible when rootless):\n\n    orc swarm update --advertise-addr ADDRESS\n\nThen run the following command on the new host, with that address in place of {}:\n\n    orc swarm join --token {token} {address}\n",
            address.ip()
        ));
    }
    let balancer = node.api_addresses.first();
    let address = balancer.map_or_else(|| address.to_string(), ToString::to_string);
    Ok(format!(
        "To add {role_name} to this swarm, run the following command on a host that can reach {address}:\n\n    orc swarm join --token {token} {address}\n"
    ))
}

/// Join a cluster as a worker or manager
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
    orc swarm join --token ORCJOIN-… 10.0.0.5:2377    as printed by `orc swarm join-token worker`\n  \
    orc swarm join --token-file - 10.0.0.5 <token     keep the token out of the process list")]
pub(crate) struct Join {
    #[command(flatten)]
    node: NodeFlags,
    /// Join token, which determines the node's role
    #[arg(
        long,
        required_unless_present = "token_file",
        conflicts_with = "token_file"
    )]
    token: Option<String>,
    /// Read the token from a file, or - for standard input
    #[arg(long, value_name = "FILE")]
    token_file: Option<String>,
    /// Manager addresses; at least one must be reachable
    #[arg(required = true, value_name = "HOST[:PORT]")]
    managers: Vec<String>,
}

impl Join {
    async fn run(self, session: &Session) -> Outcome {
        let token = match (&self.token, &self.token_file) {
            (Some(token), _) => token.clone(),
            (None, Some(file)) => read_token(file)?,
            (None, None) => return Err(Error::invalid("a join token is required").into()),
        };
        let (advertise, interface) = parse_advertise_addr(self.node.advertise_addr.as_deref());
        let spec = JoinSpec {
            token,
            remote: self.managers,
            name: self.node.name.clone(),
            listen: parse_listen_addr(self.node.listen_addr.as_deref())?,
            advertise,
            interface,
            availability: self.node.availability.into(),
        };
        let membership = session.membership().await?;
        if let Err(error) = membership.join(&spec).await {
            warn_about_lost_address(&*membership).await;
            return Err(error.into());
        }
        let (is_manager, other_managers) = match membership.state().await? {
            LocalState::Active(node) | LocalState::Error { node, .. } => {
                let others = node.managers.iter().filter(|(id, _)| *id != node.id);
                (node.is_manager, others.count())
            }
            LocalState::Inactive => (false, 0),
        };
        let role_name = if is_manager { "manager" } else { "worker" };
        out::line(&format!("This node joined a swarm as a {role_name}."));
        if is_manager && other_managers == 1 {
            out::warning(TWO_MANAGERS);
        }
        Ok(OK)
    }
}

/// For commands that a user may try instead of `swarm update --advertise-addr`.
async fn warn_about_lost_address(membership: &dyn Membership) {
    if let Ok(state) = membership.state().await {
        lost_address_warning(&state).inspect(|text| out::warning(text));
    }
}

fn read_token(file: &str) -> Result<String> {
    let bytes = input::read(file, env::MAX_FILE_BYTES)?;
    match String::from_utf8_lossy(&bytes).trim() {
        "" => Err(Error::invalid(format!("no join token found in {file}"))),
        token => Ok(token.to_owned()),
    }
}

/// Manage join tokens
#[derive(Debug, Args)]
pub(crate) struct JoinToken {
    /// Print only the token
    #[arg(short, long)]
    quiet: bool,
    /// Generate a new token and invalidate the old one
    #[arg(long)]
    rotate: bool,
    /// Create an additional token that expires after this duration, such as 1h
    #[arg(long, value_name = "DURATION", value_parser = units::parse_duration, conflicts_with = "rotate")]
    ttl: Option<Duration>,
    /// Create an additional token that is valid for this many joins
    #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(u32).range(1..), conflicts_with = "rotate")]
    uses: Option<u32>,
    /// Create an additional token, and admit this host through the managers' firewalls while it is valid
    #[arg(long, value_name = "ADDRESS", conflicts_with = "rotate")]
    from: Vec<Ipv4Addr>,
    /// Role of the joining nodes
    role: Role,
}

impl JoinToken {
    async fn run(self, session: &Session) -> Outcome {
        let membership = session.membership().await?;
        if self.rotate {
            let (rotation, role_name) = match self.role {
                Role::Worker => (Rotate::WorkerToken, "worker"),
                Role::Manager => (Rotate::ManagerToken, "manager"),
            };
            membership.rotate(rotation).await?;
            if !self.quiet {
                out::line(&format!("Successfully rotated {role_name} join token.\n"));
            }
        }
        let token = match (self.ttl, self.uses) {
            (None, None) if self.from.is_empty() => {
                self.role.token(&membership.cluster().await?).to_owned()
            }
            (ttl, uses) => {
                let is_manager = matches!(self.role, Role::Manager);
                let invitation = JoinTokenSpec {
                    is_manager,
                    lifetime: ttl,
                    uses,
                    from: self.from.clone(),
                };
                membership.create_join_token(&invitation).await?
            }
        };
        match self.quiet {
            true => out::line(&token),
            false => out::line(&join_instructions(&*membership, self.role, &token).await?),
        }
        if !self.quiet && self.from.is_empty() {
            let role = match self.role {
                Role::Worker => "worker",
                Role::Manager => "manager",
            };
            cluster_port::note_for_joins(&*membership, role).await;
        }
        Ok(OK)
    }
}

/// Leave the cluster
#[derive(Debug, Args)]
pub(crate) struct Leave {
    /// Leave even as a manager; if it is the last manager, the cluster is destroyed
    #[arg(short, long)]
    force: bool,
}

impl Leave {
    async fn run(self, session: &Session) -> Outcome {
        if let Err(error) = session.membership().await?.leave(self.force).await {
            let projects = orc_deploy::select::cluster_projects(session)
                .await
                .join(", ");
            if !self.force && !projects.is_empty() {
                out::warning(&format!(
                    "these projects run on the cluster: {projects}; to keep one with its data on this host, first run `orc up --no-cluster` for it"
                ));
            }
            return Err(error.into());
        }
        out::line("Node left the swarm.");
        Ok(OK)
    }
}

/// Show or rotate the cluster's root CA certificate
#[derive(Debug, Args)]
pub(crate) struct Ca {
    /// Validity of node certificates
    #[arg(long, value_name = "DURATION", value_parser = orc_base::units::parse_duration, requires = "rotate")]
    cert_expiry: Option<Duration>,
    /// Rotate the root CA and issue new certificates to all nodes
    #[arg(long)]
    rotate: bool,
    /// Do not wait for the rotation to complete
    #[arg(short, long, requires = "rotate")]
    detach: bool,
    /// Do not print the new certificate
    #[arg(short, long, requires = "rotate")]
    quiet: bool,
}

fn first_pool(pools: &[String]) -> Option<String> {
    if let [first, _, ..] = pools {
        out::warning(&format!(
            "only the first `--default-addr-pool`, {first}, is used: all networks share one range"
        ));
    }
    pools.first().cloned()
}

impl Ca {
    async fn run(self, session: &Session) -> Outcome {
        let membership = session.membership().await?;
        if self.cert_expiry.is_some() {
            let settings = ClusterSettings {
                certificate_lifetime: self.cert_expiry,
                ..ClusterSettings::default()
            };
            membership.update_settings(&settings).await?;
        }
        if self.rotate {
            membership.rotate(Rotate::Root).await?;
        }
        let mut cluster = membership.cluster().await?;
        if cluster.is_rotating && self.rotate && !self.detach {
            out::note(
                "Waiting for all nodes to renew their certificates, including nodes that are down",
            );
            while cluster.is_rotating {
                tokio::time::sleep(ROTATION_POLL_INTERVAL).await;
                cluster = membership.cluster().await?;
            }
        }
        if !self.quiet && !self.detach {
            out::line(cluster.root_certificates.trim_end());
        }
        Ok(OK)
    }
}

/// Update the cluster's settings or this node's address
#[derive(Debug, Args)]
#[command(arg_required_else_help = true)]
pub(crate) struct Update {
    /// Node heartbeat interval; a shorter one, such as 1s, detects node failures sooner
    #[arg(long, value_name = "DURATION", value_parser = units::parse_duration)]
    dispatcher_heartbeat: Option<Duration>,
    /// Change the address advertised to other nodes: ADDRESS or INTERFACE, with an optional :PORT
    #[arg(long, value_name = "ADDRESS")]
    advertise_addr: Option<String>,
    /// Also change the address that this node listens on
    #[arg(long, value_name = "ADDRESS", requires = "advertise_addr")]
    listen_addr: Option<String>,
    /// The managers' new addresses, if those have changed too
    #[arg(
        long,
        value_name = "HOST[:PORT]",
        value_delimiter = ',',
        requires = "advertise_addr"
    )]
    manager: Vec<ManagerAddress>,
    #[command(flatten)]
    settings: SettingsFlags,
}

impl Update {
    async fn run(self, session: &Session) -> Outcome {
        let membership = session.membership().await?;
        if let Some(advertised) = self.advertise_addr {
            let advertise = parse_address(&advertised);
            let spec = AddressSpec {
                listen: parse_listen_addr(self.listen_addr.as_deref())?,
                advertise,
                interface: advertise.is_none().then_some(advertised),
                managers: self.manager,
            };
            let address = membership.set_address(&spec).await?;
            out::line(&format!("This node's address is now {address}."));
        }
        let settings = self.settings.settings();
        if !settings.is_empty() {
            membership.update_settings(&settings).await?;
        }
        if let Some(interval) = self.dispatcher_heartbeat {
            membership.set_heartbeat(interval).await?;
        }
        if self.dispatcher_heartbeat.is_some() || !settings.is_empty() {
            out::line("Swarm updated.");
        }
        if settings.autolock == Some(true) {
            unlock::print_instructions(&*membership).await?;
        }
        Ok(OK)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use orc_base::clock::SystemClock;
    use orc_host::fake::cluster::FakeCluster;

    use super::*;

    #[tokio::test]
    async fn join_instructions_have_address_and_token() {
        let host = FakeCluster::new(Arc::new(SystemClock));
        let spec = InitSpec {
            advertise: parse_address("192.0.2.7"),
            ..InitSpec::default()
        };
        host.init(&spec).await.unwrap();
        let token = host.cluster().await.unwrap().manager_token;
        let line = join_instructions(&host, Role::Manager, &token)
            .await
            .unwrap();
        let command = format!("    orc swarm join --token {token} 192.0.2.7:2377\n");
        assert!(line.contains(&command), "{line}");
        assert!(line.starts_with("To add a manager"), "{line}");
    }

    #[test]
    fn reads_token_from_file() {
        let path = std::env::temp_dir().join(format!("orc-token-{}", std::process::id()));
        std::fs::write(&path, " SWMTKN-1 \n").unwrap();
        assert_eq!(read_token(path.to_str().unwrap()).unwrap(), "SWMTKN-1");
        std::fs::write(&path, "\n").unwrap();
        assert!(read_token(path.to_str().unwrap()).is_err());
        std::fs::remove_file(&path).unwrap();
    }
}
