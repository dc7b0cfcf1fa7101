//! The engine's networks: their records, names and API representation.
//!
//! The network layer creates them, and this module stores them in synced records so that they survive a
//! restart. The network `bridge` is created at the first start. `host` and `none` exist only as names,
//! because they are network modes.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};
use std::path::Path;

use orc_base::subnet::{Address, Subnet};
use orc_base::{Context, Error, Id, Name, Result, Time};
use orc_host::network::cluster::POD_NETWORK;
use orc_host::network::{AddressPool, ENABLE_IPV6, MTU, Network, NetworkEndpoint, NetworkSpec};
use orc_net::Net;
use orc_net::model::{self, Ipv6Spec};
use orc_net::underlay::Underlay;
use parking_lot::Mutex;

use crate::container::names;
use crate::network::default_bridge;
use crate::state::records::{FORMAT, NetworkRecord};
use crate::state::store::Store;

/// The network of containers that specify none.
pub(crate) const DEFAULT_NETWORK: &str = "bridge";
/// Marks the cluster's pod network.
pub(crate) const CLUSTER_LABEL: &str = "orc.cluster";
/// The name and driver of each network that is really a network mode.
const PSEUDO_NETWORKS: [(&str, &str); 2] = [("host", "host"), ("none", "null")];

pub(crate) struct Networks {
    store: Store,
    records: Mutex<BTreeMap<Id, NetworkRecord>>,
    /// Serializes creation and removal, which keeps names and subnets unique.
    op_lock: tokio::sync::Mutex<()>,
}

impl Networks {
    /// Loads all networks.
    pub(crate) fn open(store: &Store) -> Result<Self> {
        let records = store
            .networks()?
            .into_iter()
            .map(|record| (record.network.id.clone(), record));
        Ok(Self {
            store: store.clone(),
            records: Mutex::new(records.collect()),
            op_lock: tokio::sync::Mutex::new(()),
        })
    }

    /// The networks for the network layer to restore.
    pub(crate) fn models(&self) -> Vec<model::Network> {
        self.records
            .lock()
            .values()
            .map(|record| record.network.clone())
            .collect()
    }

    /// Creates the default network, or applies changed settings to it. It is left unchanged if it is in use
    /// or the settings cannot be applied.
    pub(crate) async fn ensure_default(&self, net: &Net, now: Time) -> Result<()> {
        let Ok(record) = self.find(DEFAULT_NETWORK) else {
            let spec = default_bridge::spec(DEFAULT_NETWORK, net.config(), None);
            let created = self.create(net, &spec, now).await;
            return created.map(drop).context(
                || "set up the default bridge (`bip` in the daemon's configuration file)",
            );
        };
        if let Some(warning) = default_bridge::outdated_warning(net.config(), &record.network)
            && let Err(error) = self.recreate_default(net, record).await
        {
            tracing::warn!(%error, "{warning}");
        }
        Ok(())
    }

    /// Keeps the ID, by which stopped containers refer to the network.
    async fn recreate_default(&self, net: &Net, mut record: NetworkRecord) -> Result<()> {
        let spec = default_bridge::spec(DEFAULT_NETWORK, net.config(), Some(&record.network));
        let model_spec = to_model_spec(record.network.id, record.network.name, &spec)?;
        record.network = net.replace_network(model_spec).await?;
        record.spec = with_allocations(&spec, &record.network);
        self.records
            .lock()
            .insert(record.network.id.clone(), record.clone());
        self.store.save_network(&record)
    }

    /// A warning while the default network differs from the daemon's settings.
    pub(crate) fn warning(&self, net: &Net) -> Option<String> {
        default_bridge::outdated_warning(net.config(), &self.find(DEFAULT_NETWORK).ok()?.network)
    }

    pub(crate) async fn create(
        &self,
        net: &Net,
        spec: &NetworkSpec,
        now: Time,
    ) -> Result<NetworkRecord> {
        let _guard = self.op_lock.lock().await;
        let name: Name = spec.name.parse()?;
        let pseudo = PSEUDO_NETWORKS
            .iter()
            .any(|(pseudo, _)| *pseudo == name.as_str());
        let taken = self
            .records
            .lock()
            .values()
            .any(|record| record.network.name == name);
        if taken || pseudo {
            return Err(Error::conflict(format!(
                "network with name {name} already exists"
            )));
        }
        let model_spec = to_model_spec(Id::random(), name.clone(), spec)?;
        let network = net
            .create_network(model_spec)
            .await
            .context(|| format!("create network {name}"))?;
        let record = NetworkRecord {
            format: FORMAT,
            created: now,
            spec: with_allocations(spec, &network),
            network,
        };
        // After a crash here, the unrecorded network is found by its owner tag and removed at the next start.
        if let Err(error) = self.store.save_network(&record) {
            let _ = net.remove_network(&record.network.id).await;
            return Err(error.within(format!("create network {name}")));
        }
        self.records
            .lock()
            .insert(record.network.id.clone(), record.clone());
        Ok(record)
    }

    /// Changes the MTU of a network that may be in use.
    pub(crate) async fn set_mtu(
        &self,
        net: &Net,
        mut record: NetworkRecord,
        mtu: u32,
    ) -> Result<()> {
        let _guard = self.op_lock.lock().await;
        net.set_network_mtu(&record.network.id, mtu).await?;
        record.network.mtu = mtu;
        record.spec.options.insert(MTU.to_owned(), mtu.to_string());
        self.store.save_network(&record)?;
        self.records
            .lock()
            .insert(record.network.id.clone(), record);
        Ok(())
    }

    /// Removes a network at a client's request. Fails if it has running containers or is the cluster's pod
    /// network.
    pub(crate) async fn remove(&self, net: &Net, reference: &str) -> Result<NetworkRecord> {
        if self.find(reference).is_ok_and(|record| {
            let name = record.network.name.as_str();
            name == POD_NETWORK && record.spec.labels.contains_key(CLUSTER_LABEL)
        }) {
            return Err(Error::conflict(format!(
                "network {POD_NETWORK} is this node's pod network: it is removed when the node leaves the cluster"
            )));
        }
        self.remove_including_cluster(net, reference).await
    }

    /// Removes a network that has no running containers, even the cluster's pod network.
    pub(crate) async fn remove_including_cluster(
        &self,
        net: &Net,
        reference: &str,
    ) -> Result<NetworkRecord> {
        let _guard = self.op_lock.lock().await;
        if PSEUDO_NETWORKS.iter().any(|(name, _)| *name == reference)
            || reference == DEFAULT_NETWORK
        {
            return Err(Error::denied(format!(
                "{reference} is a pre-defined network and cannot be removed"
            )));
        }
        let record = self.find(reference)?;
        let id = &record.network.id;
        if record.network.name.as_str() == DEFAULT_NETWORK {
            return Err(Error::denied(
                "bridge is a pre-defined network and cannot be removed",
            ));
        }
        // Fails with the names of any attached containers.
        net.remove_network(id).await?;
        self.records.lock().remove(id);
        self.store
            .remove_network(id)
            .context(|| format!("remove network {}", record.network.name))?;
        Ok(record)
    }

    /// Finds a network by full ID, name or ID prefix.
    pub(crate) fn find(&self, reference: &str) -> Result<NetworkRecord> {
        let records = self.records.lock();
        let named = records
            .values()
            .map(|record| (&record.network.id, &record.network.name));
        let id = names::resolve_as("network", reference, named)?;
        Ok(records[id].clone())
    }

    /// Rewrites the record at `path` from memory. Returns `false` if no network has that file.
    pub(crate) fn rewrite(&self, path: &Path) -> Result<bool> {
        let records = self.records.lock();
        let mut all = records.values();
        match all.find(|record| self.store.network_file(&record.network.id) == path) {
            Some(record) => self.store.save_network(record).map(|()| true),
            None => Ok(false),
        }
    }

    pub(crate) fn get(&self, id: &Id) -> Option<NetworkRecord> {
        self.records.lock().get(id).cloned()
    }

    /// All networks, including the pseudo networks, sorted by name.
    pub(crate) fn list(
        &self,
        net: &Net,
        endpoints_of: impl Fn(&Id) -> Vec<NetworkEndpoint>,
    ) -> Vec<Network> {
        let real = self.records.lock().values().cloned().collect::<Vec<_>>();
        let mut networks: Vec<Network> = real
            .into_iter()
            .map(|record| to_api_network(net, record, &endpoints_of))
            .chain(
                PSEUDO_NETWORKS
                    .iter()
                    .map(|(name, driver)| pseudo_network(name, driver)),
            )
            .collect();
        networks.sort_by(|a, b| a.spec.name.cmp(&b.spec.name));
        networks
    }

    /// One network or pseudo network, with its endpoints.
    pub(crate) fn inspect(
        &self,
        net: &Net,
        reference: &str,
        endpoints_of: impl Fn(&Id) -> Vec<NetworkEndpoint>,
    ) -> Result<Network> {
        match self.find(reference) {
            Ok(record) => Ok(to_api_network(net, record, &endpoints_of)),
            Err(error) => PSEUDO_NETWORKS
                .iter()
                .map(|(name, driver)| pseudo_network(name, driver))
                .find(|network| network.spec.name == reference || network.id == reference)
                .ok_or(error),
        }
    }
}

/// Converts an API spec into the network layer's spec.
fn to_model_spec(id: Id, name: Name, spec: &NetworkSpec) -> Result<model::NetworkSpec> {
    let underlay = Underlay::from_options(&spec.driver, &spec.options)?;
    if underlay.is_none() && !matches!(spec.driver.as_str(), "" | "bridge") {
        return Err(Error::unsupported(format!(
            "network driver `{}` is not supported: use bridge, macvlan or ipvlan",
            names::escape(&spec.driver)
        )));
    }
    let mut model_spec = model::NetworkSpec::new(id, name);
    model_spec.internal = spec.internal;
    for (key, value) in &spec.options {
        if underlay.is_none() || key == ENABLE_IPV6 {
            apply_option(&mut model_spec, key, value)?;
        }
    }
    model_spec.underlay = underlay;
    // A pool without a subnet counts as IPv4, and its subnet is allocated automatically.
    let (v6, v4): (Vec<_>, Vec<_>) = spec.ipam.iter().partition(|pool| is_ipv6(pool));
    if spec.ipv6 || !v6.is_empty() {
        model_spec.ipv6 = Some(Ipv6Spec::default());
    }
    for pools in [&v6, &v4] {
        if let [_, second, ..] = pools[..] {
            return Err(Error::unsupported(format!(
                "only one subnet per IP family is supported: remove {}",
                second.subnet.as_deref().unwrap_or("the second one")
            )));
        }
    }
    for pool in v6.into_iter().chain(v4) {
        apply_pool(&mut model_spec, pool)?;
    }
    Ok(model_spec)
}

fn is_ipv6(pool: &AddressPool) -> bool {
    pool.subnet.as_ref().is_some_and(|text| text.contains(':'))
}

fn apply_option(model_spec: &mut model::NetworkSpec, key: &str, value: &str) -> Result<()> {
    let invalid = || {
        Error::invalid(format!(
            "network option {key}: invalid value `{}`",
            names::escape(value)
        ))
    };
    // The spellings of Go's `strconv.ParseBool`.
    let parse_bool = || match value.to_ascii_lowercase().as_str() {
        "1" | "t" | "true" => Ok(true),
        "0" | "f" | "false" => Ok(false),
        _ => Err(invalid()),
    };
    match key {
        ENABLE_IPV6 => model_spec.ipv6 = parse_bool()?.then(Ipv6Spec::default),
        "com.docker.network.driver.mtu" => {
            model_spec.mtu = Some(value.parse().map_err(|_| invalid())?);
        }
        "com.docker.network.bridge.name" => model_spec.bridge_name = Some(value.into()),
        "com.docker.network.bridge.enable_ip_masquerade" => model_spec.masquerade = parse_bool()?,
        orc_host::network::OUTBOUND_OPTION => model_spec.sealed = !parse_bool()?,
        "com.docker.network.bridge.enable_icc" => model_spec.isolated = !parse_bool()?,
        "com.docker.network.bridge.host_binding_ipv4" => {
            model_spec.host_ip = Some(value.parse::<Ipv4Addr>().map_err(|_| invalid())?);
        }
        // Accepted for compatibility, without effect.
        "com.docker.network.bridge.default_bridge" => {}
        "com.docker.network.bridge.gateway_mode_ipv4"
        | "com.docker.network.bridge.gateway_mode_ipv6" => match value {
            "" | "nat" => {}
            _ => {
                return Err(Error::unsupported(format!(
                    "network option {key}: `{}` is not supported, use nat",
                    names::escape(value)
                )));
            }
        },
        _ => tracing::debug!(key, value, "ignoring network option"),
    }
    Ok(())
}

fn apply_pool(model_spec: &mut model::NetworkSpec, pool: &AddressPool) -> Result<()> {
    if non_empty(&pool.subnet).is_none() && (pool.ip_range.is_some() || pool.gateway.is_some()) {
        return Err(Error::invalid("an IP range or gateway requires a subnet"));
    }
    model_spec.reserved.extend(pool.reserved.values());
    if is_ipv6(pool) {
        model_spec.ipv6 = Some(Ipv6Spec {
            subnet: parse_subnet(&pool.subnet)?,
            ip_range: parse_subnet(&pool.ip_range)?,
            gateway: gateway(pool, |address| match address {
                IpAddr::V6(address) => Some(address),
                IpAddr::V4(_) => None,
            })?,
        });
        return Ok(());
    }
    model_spec.subnet = parse_subnet(&pool.subnet)?;
    model_spec.ip_range = parse_subnet(&pool.ip_range)?;
    model_spec.gateway = gateway(pool, |address| match address {
        IpAddr::V4(address) => Some(address),
        IpAddr::V6(_) => None,
    })?;
    Ok(())
}

fn non_empty(text: &Option<String>) -> Option<&str> {
    text.as_deref().filter(|text| !text.is_empty())
}

fn parse_subnet<A: Address>(value: &Option<String>) -> Result<Option<Subnet<A>>> {
    non_empty(value).map(str::parse).transpose()
}

/// The gateway of a pool, which must be in the pool's IP family.
fn gateway<A>(pool: &AddressPool, to_family: impl Fn(IpAddr) -> Option<A>) -> Result<Option<A>> {
    let Some(address) = pool.gateway else {
        return Ok(None);
    };
    to_family(address).map(Some).ok_or_else(|| {
        Error::invalid(format!(
            "gateway {address} and subnet {} are in different IP families",
            non_empty(&pool.subnet).unwrap_or_default()
        ))
    })
}

/// The spec, completed with the subnets and gateways that the network layer allocated.
fn with_allocations(spec: &NetworkSpec, network: &model::Network) -> NetworkSpec {
    let v4 = network.ipv4();
    let mut ipam = vec![pool(spec, &v4, IpAddr::is_ipv4)];
    ipam.extend(network.ipv6.map(|v6| pool(spec, &v6, IpAddr::is_ipv6)));
    NetworkSpec {
        driver: if spec.driver.is_empty() {
            "bridge".into()
        } else {
            spec.driver.clone()
        },
        ipv6: network.ipv6.is_some(),
        ipam,
        ..spec.clone()
    }
}

/// The address pool of one IP family.
fn pool<A: Address>(
    spec: &NetworkSpec,
    ipam: &model::IpamConfig<A>,
    is_family: fn(&IpAddr) -> bool,
) -> AddressPool {
    let reserved = spec.ipam.iter().flat_map(|pool| &pool.reserved);
    AddressPool {
        subnet: Some(ipam.subnet.to_string()),
        ip_range: ipam.ip_range.map(|range| range.to_string()),
        gateway: Some(ipam.gateway.into()).filter(|gateway: &IpAddr| !gateway.is_unspecified()),
        reserved: reserved
            .filter(|(_, address)| is_family(address))
            .map(|(name, address)| (name.clone(), *address))
            .collect(),
    }
}

fn to_api_network(
    net: &Net,
    mut record: NetworkRecord,
    endpoints_of: impl Fn(&Id) -> Vec<NetworkEndpoint>,
) -> Network {
    if record.spec.name == DEFAULT_NETWORK {
        record.spec.options.extend(default_bridge::reported_options(
            net.config(),
            &record.network,
        ));
    }
    Network {
        endpoints: endpoints_of(&record.network.id),
        id: record.network.id.to_string(),
        spec: record.spec,
        created: record.created,
    }
}

/// A pseudo network has the same ID on every host.
fn pseudo_network(name: &str, driver: &str) -> Network {
    Network {
        id: format!("{:0<64}", orc_base::id::hex(name.as_bytes())),
        spec: NetworkSpec {
            name: name.into(),
            driver: driver.into(),
            ..NetworkSpec::default()
        },
        created: Time::EPOCH,
        endpoints: Vec::new(),
    }
}

#[cfg(test)]
mod tests {
    use orc_base::Kind;

    use super::*;

    fn convert(change: impl FnOnce(&mut NetworkSpec)) -> Result<model::NetworkSpec> {
        let mut spec = NetworkSpec {
            name: "n".into(),
            ..NetworkSpec::default()
        };
        change(&mut spec);
        to_model_spec(Id::random(), "n".parse().unwrap(), &spec)
    }

    fn pool(subnet: &str, range: Option<&str>, gateway: Option<&str>) -> AddressPool {
        AddressPool {
            subnet: Some(subnet.into()),
            ip_range: range.map(Into::into),
            gateway: gateway.map(|address| address.parse().unwrap()),
            ..AddressPool::default()
        }
    }

    #[test]
    fn converts_options_and_ipam() {
        let model_spec = convert(|spec| {
            spec.internal = true;
            spec.options
                .insert("com.docker.network.driver.mtu".into(), "1400".into());
            spec.ipam = vec![pool(
                "10.9.0.0/24",
                Some("10.9.0.128/25"),
                Some("10.9.0.254"),
            )];
        })
        .unwrap();
        assert!(model_spec.internal && model_spec.masquerade);
        assert_eq!(model_spec.mtu, Some(1400));
        assert_eq!(model_spec.subnet.unwrap().to_string(), "10.9.0.0/24");
        assert_eq!(model_spec.gateway.unwrap().to_string(), "10.9.0.254");
    }

    #[test]
    fn converts_one_pool_per_ip_family() {
        let model_spec = convert(|spec| {
            spec.ipam = vec![
                pool("10.9.0.0/24", None, None),
                pool("fd00:9::/64", Some("fd00:9::/80"), Some("fd00:9::ff")),
            ];
            let router = ("router".to_owned(), "fd00:9::7".parse().unwrap());
            spec.ipam[1].reserved = [router].into();
        })
        .unwrap();
        assert_eq!(model_spec.subnet.unwrap().to_string(), "10.9.0.0/24");
        let v6 = model_spec.ipv6.unwrap();
        assert_eq!(v6.subnet.unwrap().to_string(), "fd00:9::/64");
        assert_eq!(v6.gateway.unwrap().to_string(), "fd00:9::ff");
        assert_eq!(model_spec.reserved.len(), 1);
        // IPv6 without a subnet leaves the choice to the network layer.
        let model_spec = convert(|spec| spec.ipv6 = true).unwrap();
        assert_eq!(model_spec.ipv6, Some(Ipv6Spec::default()));
        assert_eq!(convert(|_| {}).unwrap().ipv6, None);
    }

    #[test]
    fn applies_known_options_and_ignores_others() {
        let model_spec = convert(|spec| {
            let options = [
                ("com.docker.network.bridge.enable_icc", "false"),
                ("com.docker.network.bridge.enable_ip_masquerade", "false"),
                ("com.docker.network.bridge.host_binding_ipv4", "127.0.0.1"),
                ("com.docker.network.bridge.name", "demo0"),
                ("parent", "eth0"),
            ];
            spec.options = options
                .map(|(key, value)| (key.to_owned(), value.to_owned()))
                .into();
        })
        .unwrap();
        assert!(model_spec.isolated && !model_spec.masquerade);
        assert_eq!(model_spec.host_ip, Some(Ipv4Addr::LOCALHOST));
        assert_eq!(model_spec.bridge_name.as_deref(), Some("demo0"));
        for option in orc_host::network::OPTIONS {
            let result = convert(|spec| {
                spec.options.insert(option.into(), "\u{1}".into());
            });
            // Every known option except these validates its value.
            let unvalidated = ["name", "default_bridge"];
            let is_validated = !unvalidated.iter().any(|suffix| option.ends_with(suffix));
            assert_eq!(result.is_err(), is_validated, "{option}");
        }
    }

    #[test]
    fn rejects_unsupported_and_invalid_specs() {
        let kind = |change: fn(&mut NetworkSpec)| convert(change).unwrap_err().kind();
        for (found, expected) in [
            (
                kind(|spec| spec.driver = "overlay".into()),
                Kind::Unsupported,
            ),
            (
                kind(|spec| spec.ipam = vec![pool("fd00::/64", None, None); 2]),
                Kind::Unsupported,
            ),
            (
                kind(|spec| spec.ipam = vec![pool("fd00::/64", None, Some("10.0.0.1"))]),
                Kind::Invalid,
            ),
            (
                kind(|spec| spec.ipam = vec![pool("10.9.0.0/24", Some("fd00::/80"), None)]),
                Kind::Invalid,
            ),
            (
                kind(|spec| spec.ipam = vec![pool("10.9.0.0/99", None, None)]),
                Kind::Invalid,
            ),
            (
                kind(|spec| {
                    spec.ipam = vec![AddressPool {
                        gateway: Some(IpAddr::V4(Ipv4Addr::LOCALHOST)),
                        ..AddressPool::default()
                    }];
                }),
                Kind::Invalid,
            ),
            (
                kind(|spec| {
                    let mode = "com.docker.network.bridge.gateway_mode_ipv6";
                    spec.options.insert(mode.into(), "routed".into());
                }),
                Kind::Unsupported,
            ),
            (
                kind(|spec| {
                    spec.options
                        .insert("com.docker.network.driver.mtu".into(), "big".into());
                }),
                Kind::Invalid,
            ),
        ] {
            assert_eq!(found, expected);
        }
    }
}
