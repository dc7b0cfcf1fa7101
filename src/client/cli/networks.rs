//! The `orc network` commands.

use std::net::IpAddr;

use clap::{Args, Subcommand};
use orc_base::{Error, Kind, Result};
use orc_commands::exit::{OK, Outcome};
use orc_host::network::cluster::OVERLAY;
use orc_host::network::{
    AddressPool, ENDPOINT_INTERFACE, EndpointSpec, Network, NetworkSpec, options_of,
};
use orc_notation::flags::{env, filter, network};
use orc_notation::name_filter::NameFilter;
use orc_terminal::out;
use orc_terminal::views::describe;

use crate::batch::for_each;
use crate::container::targets::Targets;
use crate::format_flags::{FormatFlags, Listing};
use crate::inspect;
use crate::session::Session;
use crate::system::prune;

const EDIT_NETWORKS: &str = "change its `networks` in the Compose file";

/// Manage networks
#[derive(Debug, Subcommand)]
pub(crate) enum Networks {
    /// List networks
    #[command(visible_alias = "list")]
    Ls(List),
    /// Create a network
    Create(Box<Create>),
    /// Remove networks
    #[command(visible_alias = "remove")]
    Rm(Remove),
    /// Show details of networks
    Inspect(inspect::InspectNetworks),
    /// Connect a container to a network
    Connect(Connect),
    /// Disconnect a container from a network
    Disconnect(Disconnect),
    /// Find out what stops a connection from a container
    Trace(crate::network_trace::Trace),
    /// Remove all unused networks
    Prune(prune::NetworkPrune),
}

impl Networks {
    pub(crate) async fn run(self, session: &Session) -> Outcome {
        match self {
            Self::Ls(command) => command.run(session).await,
            Self::Create(command) => command.run(session).await,
            Self::Rm(command) => command.run(session).await,
            Self::Inspect(command) => command.run(session).await,
            Self::Connect(command) => command.run(session).await,
            Self::Disconnect(command) => command.run(session).await,
            Self::Trace(command) => command.run(session).await,
            Self::Prune(command) => command.run(session).await,
        }
    }
}

#[derive(Debug, Args)]
pub(crate) struct List {
    /// Filter by name=…, id=…, driver=…, label=…, scope=…, type=builtin|custom or dangling=true
    #[arg(short, long, value_name = "FILTER", value_parser = crate::filter_flag::parse)]
    filter: Vec<String>,
    #[command(flatten)]
    format: FormatFlags,
    /// Do not truncate IDs
    #[arg(long)]
    no_trunc: bool,
    /// Print only IDs
    #[arg(short, long)]
    quiet: bool,
}

impl List {
    async fn run(self, session: &Session) -> Outcome {
        let filters = filter::list_filter(
            &self.filter,
            &["name", "id", "driver", "dangling", "scope", "type"],
        )?;
        let names = filters.names()?;
        let ids = filters.fields.iter().filter(|(key, _)| key == "id");
        let ids = NameFilter::new(&Vec::from_iter(ids.map(|(_, id)| id)))?;
        if let Some((_, other)) = filters
            .fields
            .iter()
            .find(|(key, value)| key == "type" && value != "builtin" && value != "custom")
        {
            return Err(Error::invalid(format!(
                "invalid filter 'type={other}': use builtin or custom"
            ))
            .into());
        }
        let format = self.format.parse_for(Listing::Networks)?;
        let mut networks = session.host().await?.list_networks().await?;
        networks.extend(cluster_networks(session).await?);
        networks.sort_by(|a, b| a.spec.name.cmp(&b.spec.name));
        let shown = networks.iter().filter(|network| {
            filters.labels_match(&network.spec.labels)
                && names.matches(&network.spec.name)
                && ids.matches(&network.id)
                && filters.field_matches("driver", |driver| network.spec.driver == driver)
                && filters.field_matches("scope", |scope| describe::scope(network) == scope)
                && filters.field_matches("type", |kind| {
                    kind == if is_predefined(network) {
                        "builtin"
                    } else {
                        "custom"
                    }
                })
                && filters.dangling.is_none_or(|dangling| {
                    dangling == (network.endpoints.is_empty() && !is_predefined(network))
                })
        });
        if self.quiet {
            for network in shown {
                out::line(if self.no_trunc {
                    &network.id
                } else {
                    describe::short_id(&network.id)
                });
            }
            return Ok(OK);
        }
        let rows: Vec<_> = shown
            .map(|network| describe::network(network, self.no_trunc))
            .collect();
        format.print(describe::NETWORK_COLUMNS, &rows)?;
        Ok(OK)
    }
}

/// The networks of this host's cluster; empty if the host is not in a cluster.
pub(crate) async fn cluster_networks(session: &Session) -> Result<Vec<Network>> {
    let services = session.membership().await?.services().await?;
    services.list_networks().await
}

fn is_predefined(network: &Network) -> bool {
    matches!(network.spec.name.as_str(), "bridge" | "host" | "none")
}

#[derive(Debug, Args)]
pub(crate) struct Create {
    /// Network driver: bridge, macvlan or ipvlan
    #[arg(short, long, default_value = "bridge")]
    driver: String,
    /// Subnet, such as 172.20.0.0/16, or fd00:20::/64 for IPv6
    #[arg(long, value_name = "CIDR")]
    subnet: Vec<String>,
    /// Allocate container addresses from this range of the subnet
    #[arg(long, value_name = "CIDR")]
    ip_range: Vec<String>,
    /// Gateway address: the host's on a bridge, the router's on macvlan and ipvlan
    #[arg(long, value_name = "ADDRESS")]
    gateway: Vec<IpAddr>,
    /// Reserve an address for another device
    #[arg(long, value_name = "NAME=ADDRESS")]
    aux_address: Vec<String>,
    /// IPAM driver
    #[arg(long, default_value = "default", value_parser = ["default"], value_name = "DRIVER")]
    ipam_driver: String,
    /// Set an IPAM driver option (stored, without effect)
    #[arg(long, value_name = "KEY=VALUE")]
    ipam_opt: Vec<String>,
    /// Block traffic to and from other networks
    #[arg(long)]
    internal: bool,
    /// Allow containers to be attached manually (always the case)
    #[arg(long)]
    attachable: bool,
    /// Enable IPv6
    #[arg(long)]
    ipv6: bool,
    /// Set a label
    #[arg(long, value_name = "KEY=VALUE")]
    label: Vec<String>,
    /// Set a driver option
    #[arg(short, long, value_name = "KEY=VALUE")]
    opt: Vec<String>,
    // Accepted for Docker compatibility. IPv4 cannot be disabled, and the driver decides the scope.
    #[arg(long, hide = true, num_args = 0..=1, require_equals = true, default_missing_value = "true", value_name = "BOOL")]
    ipv4: Option<bool>,
    #[arg(long, hide = true)]
    scope: Option<String>,
    /// Network name
    name: String,
}

impl Create {
    fn spec(&self) -> Result<NetworkSpec> {
        if self.ipv4 == Some(false) {
            return Err(Error::unsupported(
                "`--ipv4=false` is not supported: IPv4 is always enabled",
            ));
        }
        let is_overlay = self.driver == OVERLAY;
        if let Some(scope) = self
            .scope
            .as_deref()
            .filter(|scope| (*scope == "local") == is_overlay)
        {
            return Err(Error::unsupported(format!(
                "`--scope {scope}` is not supported: overlay networks have the scope `swarm`, and all others `local`"
            )));
        }
        let reserved = env::parse_pairs("reserved address", &self.aux_address)?;
        let reserved = reserved
            .into_iter()
            .map(|(name, address)| match address.parse() {
                Ok(address) => Ok((name, address)),
                Err(_) => Err(Error::invalid(format!(
                    "`--aux-address {name}={address}`: invalid IP address `{address}`"
                ))),
            });
        let mut pools: Vec<AddressPool> = self
            .subnet
            .iter()
            .map(|subnet| AddressPool {
                subnet: Some(subnet.clone()),
                ..AddressPool::default()
            })
            .collect();
        for range in &self.ip_range {
            let pool = pool_for_family(&mut pools, range.contains(':'))?;
            ensure_once("--ip-range", pool.ip_range.replace(range.clone()).is_none())?;
        }
        for gateway in &self.gateway {
            let pool = pool_for_family(&mut pools, gateway.is_ipv6())?;
            ensure_once("--gateway", pool.gateway.replace(*gateway).is_none())?;
        }
        for reserved in reserved {
            let (name, address): (String, IpAddr) = reserved?;
            let pool = pool_for_family(&mut pools, address.is_ipv6())?;
            pool.reserved.insert(name, address);
        }
        Ok(NetworkSpec {
            name: self.name.clone(),
            driver: self.driver.clone(),
            options: env::parse_pairs("option", &self.opt)?,
            labels: env::parse_pairs("label", &self.label)?,
            internal: self.internal,
            attachable: self.attachable,
            ipv6: self.ipv6,
            ipam_options: Some(env::parse_pairs("IPAM option", &self.ipam_opt)?),
            ipam: pools,
        })
    }

    async fn run(self, session: &Session) -> Outcome {
        let spec = self.spec()?;
        let is_overlay = spec.driver == OVERLAY;
        for option in spec.options.keys().filter(|key| match key.as_str() {
            "encrypted" => !is_overlay,
            orc_host::network::OUTBOUND_OPTION if is_overlay => true,
            key => !options_of(&spec.driver).contains(&key),
        }) {
            out::warning(&format!(
                "network option `{option}` is not supported and was ignored"
            ));
        }
        if is_overlay && !spec.ipam.is_empty() {
            out::warning(
                "`--subnet` was ignored: task addresses are allocated from each node's subnet",
            );
        }
        if cluster_networks(session)
            .await
            .unwrap_or_default()
            .iter()
            .any(|other| other.spec.name == spec.name)
        {
            return Err(
                Error::conflict(format!("network with name {} already exists", spec.name)).into(),
            );
        }
        out::line(&session.host().await?.create_network(&spec).await?);
        Ok(OK)
    }
}

/// Finds the pool of an address family. A network has at most one per family.
fn pool_for_family(pools: &mut [AddressPool], ipv6: bool) -> Result<&mut AddressPool> {
    let has_family = |pool: &&mut AddressPool| {
        let subnet = pool.subnet.as_deref().unwrap_or_default();
        subnet.contains(':') == ipv6
    };
    pools.iter_mut().find(has_family).ok_or_else(|| {
        Error::invalid(
            "`--gateway`, `--ip-range` and `--aux-address` require a `--subnet` of the same address family",
        )
    })
}

fn ensure_once(flag: &str, first: bool) -> Result<()> {
    match first {
        true => Ok(()),
        false => Err(Error::invalid(format!(
            "`{flag}` is specified more than once for the same subnet"
        ))),
    }
}

#[derive(Debug, Args)]
pub(crate) struct Remove {
    /// Ignore networks that do not exist
    #[arg(short, long)]
    force: bool,
    /// Network names or IDs
    #[arg(required = true, value_name = "NETWORK")]
    names: Vec<String>,
}

impl Remove {
    async fn run(self, session: &Session) -> Outcome {
        let (host, force) = (&session.host().await?, self.force);
        for_each(&self.names, |name| async move {
            match host.remove_network(&name).await {
                Err(error) if force && error.kind() == Kind::NotFound => Ok(String::new()),
                other => other.map(|()| name),
            }
        })
        .await
    }
}

#[derive(Debug, Args)]
pub(crate) struct Connect {
    /// Add a network-scoped DNS alias
    #[arg(long, value_name = "NAME")]
    alias: Vec<String>,
    /// Static IPv4 address
    #[arg(long, value_name = "IPV4")]
    ip: Option<String>,
    /// Static IPv6 address
    #[arg(long, value_name = "IPV6")]
    ip6: Option<String>,
    /// Add a link-local address
    #[arg(long, value_name = "ADDRESS")]
    link_local_ip: Vec<String>,
    /// Link to another container, with an alias that only this container resolves
    #[arg(long, value_name = "CONTAINER[:NAME]")]
    link: Vec<String>,
    /// Set a driver option of the endpoint
    #[arg(long, value_name = "KEY=VALUE")]
    driver_opt: Vec<String>,
    /// Gateway priority; the network with the highest provides the default IP route
    #[arg(
        long,
        value_name = "NUMBER",
        default_value_t = 0,
        allow_negative_numbers = true
    )]
    gw_priority: i64,
    /// Network name or ID
    network: String,
    /// Container, or service of the current Compose project
    container: String,
}

impl Connect {
    async fn run(self, session: &Session) -> Outcome {
        let mut driver_options = env::parse_pairs("driver option", &self.driver_opt)?;
        let endpoint = EndpointSpec {
            network: self.network,
            interface: driver_options.remove(ENDPOINT_INTERFACE),
            driver_options,
            aliases: self.alias,
            ipv4: self.ip.as_deref().map(network::ipv4).transpose()?,
            ipv6: self.ip6.as_deref().map(network::ipv6).transpose()?,
            link_local: self
                .link_local_ip
                .iter()
                .map(|text| network::link_local_ip(text))
                .collect::<Result<_>>()?,
            links: self.link.iter().map(|text| network::link(text)).collect(),
            gateway_priority: self.gw_priority,
            ..EndpointSpec::default()
        };
        let selection = Targets::new(vec![self.container]).resolve(session).await?;
        selection.reject_cluster("`network connect`", EDIT_NETWORKS)?;
        if endpoint.ipv4.is_some() || endpoint.ipv6.is_some() {
            selection.only("give one address to")?;
        }
        let host = session.host().await?;
        for id in selection.ids()? {
            host.connect_network(&id, &endpoint).await?;
        }
        Ok(OK)
    }
}

#[derive(Debug, Args)]
pub(crate) struct Disconnect {
    /// Disconnect even if the container no longer exists
    #[arg(short, long)]
    force: bool,
    /// Network name or ID
    network: String,
    /// Container, or service of the current Compose project
    container: String,
}

impl Disconnect {
    async fn run(self, session: &Session) -> Outcome {
        let host = session.host().await?;
        let selection = Targets::new(vec![self.container.clone()])
            .resolve(session)
            .await?;
        selection.reject_cluster("`network disconnect`", EDIT_NETWORKS)?;
        let ids = match selection.ids() {
            Err(error) if self.force && error.kind() == Kind::NotFound => vec![self.container],
            ids => ids?,
        };
        for id in ids {
            host.disconnect_network(&self.network, &id, self.force)
                .await?;
        }
        Ok(OK)
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct TestCli {
        #[command(flatten)]
        create: Create,
    }

    fn spec(line: &str) -> std::result::Result<NetworkSpec, String> {
        let args = std::iter::once("create").chain(line.split_whitespace());
        let line = TestCli::try_parse_from(args).map_err(|error| error.kind().to_string())?;
        line.create.spec().map_err(|error| error.to_string())
    }

    #[test]
    fn flags_become_a_network_spec() {
        assert_eq!(spec("a").unwrap().ipam, []);
        assert_eq!(spec("--ipv4 --scope local a").unwrap(), spec("a").unwrap());
        let ipv4_only = spec("--subnet 10.1.0.0/24 --gateway 10.1.0.9 --internal --label x=y --aux-address r=10.1.0.7 a").unwrap();
        assert_eq!(ipv4_only.ipam[0].subnet.as_deref(), Some("10.1.0.0/24"));
        assert_eq!(ipv4_only.ipam[0].reserved["r"].to_string(), "10.1.0.7");
        assert!(ipv4_only.internal);
        let dual_stack = spec("--ipv6 --subnet 10.1.0.0/24 --subnet fd00:1::/64 --gateway fd00:1::9 --ip-range 10.1.0.128/25 --aux-address r=fd00:1::7 a").unwrap();
        assert!(dual_stack.ipv6 && dual_stack.ipam.len() == 2);
        assert_eq!(
            dual_stack.ipam[0].ip_range.as_deref(),
            Some("10.1.0.128/25")
        );
        assert_eq!(
            dual_stack.ipam[1].gateway,
            Some("fd00:1::9".parse().unwrap())
        );
        assert!(
            dual_stack.ipam[1].reserved.contains_key("r") && dual_stack.ipam[0].gateway.is_none()
        );
        for bad in [
            "",
            "--subnet 10.0.0.0/8 --gateway fd00::1 a",
            "--subnet 10.0.0.0/8 --gateway 10.0.0.1 --gateway 10.0.0.2 a",
            "--gateway 10.0.0.1 a",
            "--gateway x a",
            "--aux-address r=x --subnet 10.0.0.0/8 a",
            "--label =x a",
            "--ipv4=false a",
            "--scope swarm a",
        ] {
            assert!(spec(bad).is_err(), "{bad}");
        }
    }
}
