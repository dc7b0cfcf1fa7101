//! Applies a cluster's network configuration to this node.
//!
//! The applied configuration is kept in memory, so that only changes are reapplied, and in the run root, so
//! that a restarted daemon can restore it while no manager is reachable. The node's pod network is an
//! ordinary local network, except that only this module can remove it.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use orc_base::{Context, Error, Id, Kind, Result};
use orc_host::network::cluster::{self, ClusterNetwork, POD_NETWORK};
use orc_host::network::cluster::{POD_NAMESPACE, POD_UID};
use orc_host::network::endpoints::EndpointChanges;
use orc_host::network::policy::PodPolicy;
use orc_host::network::{AddressPool, MTU, NetworkSpec};
use orc_net::ClusterNames;
use orc_net::cluster::overlay::{Overlay, PORT, Peer, Transport};
use orc_net::cluster::segments::Segment;
use orc_net::model::Network;

use crate::core::{Core, blocking};
use crate::network::networks::CLUSTER_LABEL;
use crate::network::overlay_keys::OverlayKeys;

/// The VXLAN network identifier, the same on all nodes of a cluster.
const VNI: u32 = 4096;
/// Endpoint changes are saved after a delay proportional to the number of service names and peers, because
/// the whole file is rewritten.
const SAVE_DELAY_PER_ENTRY: Duration = Duration::from_millis(10);
const MAX_SAVE_DELAY: Duration = Duration::from_secs(5);

pub(crate) fn keys(core: &Core) -> OverlayKeys {
    OverlayKeys(core.store.dirs().run().join("wireguard.json"))
}

/// Keeps traffic between nodes flowing while containers are recovered. [`restore`] follows, and reports failures.
pub(crate) async fn prepare(core: &Core) {
    if let Ok(Some(network)) = core.store.load_cluster()
        && let Ok(overlay) = overlay(core, &network).await
    {
        let _ = core.net.assume_overlay(overlay).await;
    }
}

/// Restores the configuration that the previous daemon applied. Failures are logged, and retried by the next
/// [`set`].
pub(crate) async fn restore(core: &Arc<Core>) {
    let restore = async {
        match core.store.load_cluster()? {
            Some(network) => set(core, Some(network)).await,
            None => Ok(Vec::new()),
        }
    };
    match restore.await {
        Ok(port_errors) => port_errors
            .iter()
            .for_each(|error| tracing::warn!("{error}")),
        Err(error) => tracing::warn!("{}", error.within("restore the cluster network")),
    }
}

/// Applies the cluster's network configuration, or removes it if `desired` is `None`. Returns an error for
/// each service port that could not be published.
pub(crate) async fn set(core: &Arc<Core>, desired: Option<ClusterNetwork>) -> Result<Vec<Error>> {
    let mut current = core.cluster.lock().await;
    // The state is unknown until every step has succeeded.
    let previous = current.take();
    let Some(desired) = desired else {
        core.store.remove_cluster()?;
        keys(core).remove()?;
        let result = leave(core).await;
        result.context(|| "leave the cluster network")?;
        return Ok(Vec::new());
    };
    if desired.encrypted
        && previous
            .as_ref()
            .is_some_and(|previous| !previous.encrypted)
    {
        // A daemon that restarts during the switch must not go back to VXLAN.
        core.store.save_cluster(&desired)?;
    }
    let result = join(core, previous.as_ref(), &desired).await;
    let port_errors = result.context(|| "join the cluster network")?;
    save(core, desired.clone()).await;
    *current = Some(desired);
    Ok(port_errors)
}

/// Updates the endpoints of the current configuration. After an error, the whole configuration must be set
/// again.
pub(crate) async fn change_endpoints(core: &Arc<Core>, changes: EndpointChanges) -> Result<()> {
    let mut current = core.cluster.lock().await;
    let mut network = current
        .take()
        .ok_or_else(|| Error::unavailable("the cluster network is not ready"))?;
    changes.apply(&mut network);
    let mut members = changes
        .segments
        .iter()
        .filter(|change| change.name.is_none());
    if members.any(|change| network.local_node.pods.contains(change.address)) {
        core.net.set_segments(segments(core, &network)).await?;
    }
    core.net.update_endpoints(changes).await?;
    if !core.has_unsaved_endpoints.swap(true, Ordering::Relaxed) {
        let (inner, delay) = (
            core.clone(),
            SAVE_DELAY_PER_ENTRY * (network.names.len() + network.peers.len()) as u32,
        );
        core.spawn("save endpoints", async move {
            tokio::time::sleep(delay.min(MAX_SAVE_DELAY)).await;
            save_endpoints(&inner).await;
        });
    }
    *current = Some(network);
    Ok(())
}

pub(crate) async fn save_endpoints(core: &Arc<Core>) {
    let current = core.cluster.lock().await;
    if core.has_unsaved_endpoints.swap(false, Ordering::Relaxed)
        && let Some(network) = &*current
    {
        save(core, network.clone()).await;
    }
}

async fn save(core: &Arc<Core>, network: ClusterNetwork) {
    let core = core.clone();
    if let Err(error) = blocking(move || core.store.save_cluster(&network)).await {
        tracing::warn!("{}", error.within("save the cluster network configuration"));
    }
}

/// Reapplies network policies and segments for the current sandboxes. Returns `false` if no cluster network
/// is set.
pub(crate) async fn refresh_isolation(core: &Core) -> Result<bool> {
    let current = core.cluster.lock().await;
    if let Some(network) = &*current {
        core.net.set_policies(policies(core, network)).await?;
        core.net.set_segments(segments(core, network)).await?;
    }
    Ok(current.is_some())
}

/// Lowers the MTU of a sandbox on the pod network, so that its packets fit `path_mtu` after encapsulation.
pub(crate) async fn limit_mtu(core: &Core, sandbox: &Id, path_mtu: u32) -> Result<()> {
    /// Linux removes the IPv6 addresses of an interface with a lower MTU.
    const IPV6_MIN_MTU: u32 = 1280;
    let transport = match &*core.cluster.lock().await {
        Some(network) if !network.encrypted => Transport::Vxlan,
        _ => Transport::WireGuard(None),
    };
    let pods = core.networks.find(POD_NETWORK)?.network;
    let min_mtu = if pods.ipv6.is_some() { IPV6_MIN_MTU } else { 0 };
    let mtu = path_mtu.saturating_sub(transport.overhead()).max(min_mtu);
    core.net.lower_endpoint_mtu(sandbox, &pods.id, mtu).await
}

/// Applies the rules and names after the attached containers changed.
pub(crate) async fn apply_members(core: &Core, network: &ClusterNetwork) -> Result<()> {
    core.net.set_segments(segments(core, network)).await?;
    core.net.set_cluster_names(Some(names(core, network))).await
}

/// The cluster's DNS names, plus those of this node's attached containers.
fn names(core: &Core, network: &ClusterNetwork) -> ClusterNames {
    let segments = network.segments.iter();
    let mut networks: BTreeMap<_, _> = segments
        .map(|segment| (segment.name.clone(), segment.names.clone()))
        .collect();
    for container in core.attached.borrow().iter() {
        let names = networks.entry(container.network.clone()).or_default();
        for name in &container.names {
            let addresses = names.entry(name.clone()).or_default();
            addresses.push(container.address);
            addresses.sort_unstable();
        }
    }
    ClusterNames {
        domain: network.domain.clone(),
        services: network.names.clone(),
        ipv6: network
            .ipv6
            .as_ref()
            .map(|ipv6| (ipv6.prefix, ipv6.names.clone())),
        networks,
    }
}

/// Applies the parts of `desired` that differ from `previous`.
async fn join(
    core: &Arc<Core>,
    previous: Option<&ClusterNetwork>,
    desired: &ClusterNetwork,
) -> Result<Vec<Error>> {
    let topology = |network: &ClusterNetwork| {
        (
            network.pods,
            network.local_node,
            network.peers.clone(),
            network.encrypted,
        )
    };
    if previous.is_none_or(|previous| topology(previous) != topology(desired)) {
        let overlay = overlay(core, desired).await?;
        ensure_pod_network(core, &overlay).await?;
        core.net.set_overlay(Some(overlay)).await?;
    }
    core.net.set_segments(segments(core, desired)).await?;
    core.net.set_policies(policies(core, desired)).await?;
    let ipv6 = desired.ipv6.as_ref().map(|ipv6| ipv6.services.clone());
    let port_errors = core
        .net
        .set_dual_stack_services(desired.services.clone(), ipv6.unwrap_or_default())
        .await?;
    let has_same_names = |previous: &ClusterNetwork| {
        (
            &previous.domain,
            &previous.names,
            &previous.segments,
            &previous.ipv6,
        ) == (
            &desired.domain,
            &desired.names,
            &desired.segments,
            &desired.ipv6,
        )
    };
    if !previous.is_some_and(has_same_names) {
        core.net
            .set_cluster_names(Some(names(core, desired)))
            .await?;
    }
    Ok(port_errors)
}

/// Creates or updates the network of this node's pods.
async fn ensure_pod_network(core: &Arc<Core>, overlay: &Overlay) -> Result<()> {
    let (pods, mtu) = (overlay.local_pods, overlay.mtu);
    let ipv6 = overlay.ipv6.map(|prefix| prefix.subnet(pods));
    let is_same =
        |network: &Network| (network.subnet, network.ipv6.map(|plan| plan.subnet)) == (pods, ipv6);
    match core.networks.find(POD_NETWORK) {
        Ok(found) if !found.spec.labels.contains_key(CLUSTER_LABEL) => {
            return Err(Error::conflict(format!(
                "network {POD_NETWORK} already exists and is not managed by the cluster: remove it"
            )));
        }
        // WireGuard has more overhead than VXLAN.
        Ok(found) if is_same(&found.network) && found.network.mtu > mtu => {
            return core.networks.set_mtu(&core.net, found, mtu).await;
        }
        Ok(found) if is_same(&found.network) => return Ok(()),
        Ok(_) => remove_pod_network(core).await?,
        Err(error) if error.kind() != Kind::NotFound => return Err(error),
        Err(_) => {}
    }
    // A route to the node that previously had this subnet would conflict with the new network.
    core.net.set_overlay(None).await?;
    let pool = |subnet| AddressPool {
        subnet: Some(subnet),
        ..AddressPool::default()
    };
    let spec = NetworkSpec {
        name: POD_NETWORK.into(),
        labels: [(CLUSTER_LABEL.to_owned(), "pods".to_owned())].into(),
        options: [(MTU.to_owned(), mtu.to_string())].into(),
        ipam: [pool(pods.to_string())]
            .into_iter()
            .chain(ipv6.map(|subnet| pool(subnet.to_string())))
            .collect(),
        ipv6: ipv6.is_some(),
        ..NetworkSpec::default()
    };
    let created = core.networks.create(&core.net, &spec, core.now()).await?;
    core.emit_network("create", &created);
    Ok(())
}

async fn remove_pod_network(core: &Arc<Core>) -> Result<()> {
    match core
        .networks
        .remove_including_cluster(&core.net, POD_NETWORK)
        .await
    {
        Ok(removed) => core.emit_network("destroy", &removed),
        Err(error) if error.kind() == Kind::NotFound => {}
        Err(error) => return Err(error),
    }
    Ok(())
}

/// Removes all cluster networking, continuing past errors.
async fn leave(core: &Arc<Core>) -> Result<()> {
    let results = [
        core.net.set_services(Vec::new()).await.map(drop),
        core.net.set_segments(Vec::new()).await,
        core.net.set_policies(BTreeMap::new()).await,
        core.net.set_delegation(Default::default()).await,
        core.net.set_cluster_names(None).await,
        core.net.set_overlay(None).await,
        remove_pod_network(core).await,
    ];
    Error::all(results.into_iter().filter_map(Result::err))
}

async fn overlay(core: &Core, network: &ClusterNetwork) -> Result<Overlay> {
    let transport = if network.encrypted {
        Transport::WireGuard(keys(core).private_key(network.local_node.key)?)
    } else {
        Transport::Vxlan
    };
    let mtu = if orc_base::bridge_net::is_separate() {
        orc_net::model::DEFAULT_MTU
    } else {
        core.net.interface_mtu(network.local_node.address).await?
    };
    let peer = |peer: &cluster::Member| Peer {
        address: peer.address,
        pods: peer.pods,
        key: peer.key,
    };
    Ok(Overlay {
        vni: VNI,
        port: network.data_port.unwrap_or(PORT),
        address: network.local_node.address,
        mtu: mtu.saturating_sub(transport.overhead()),
        cluster: network.pods,
        local_pods: network.local_node.pods,
        peers: network.peers.iter().map(peer).collect(),
        transport,
        ipv6: network.ipv6.as_ref().map(|ipv6| ipv6.prefix),
    })
}

/// The network policies of this node's isolated pods, by address.
fn policies(core: &Core, network: &ClusterNetwork) -> BTreeMap<Ipv4Addr, PodPolicy> {
    let mut all = BTreeMap::new();
    if network.policies.is_empty() {
        return all;
    }
    // Skip sandboxes that are being removed, because their addresses may already be reused.
    for sandbox in core
        .sandboxes
        .all()
        .iter()
        .filter(|item| core.sandboxes.get(&item.id).is_some())
    {
        let label = |key| sandbox.spec.labels.get(key).map_or("", String::as_str);
        let policy = network
            .policies
            .for_pod(label(POD_NAMESPACE), label(POD_UID));
        let endpoints = sandbox
            .network
            .iter()
            .flat_map(|item| &item.endpoints)
            .filter(|_| policy != PodPolicy::default());
        all.extend(endpoints.map(|endpoint| (endpoint.address, policy.clone())));
    }
    all
}

/// The members and outsiders of each segment. Local sandboxes and containers come from local state, remote ones from the
/// cluster's configuration.
fn segments(core: &Core, network: &ClusterNetwork) -> Vec<Segment> {
    let mut sandboxes = core.sandboxes.all();
    // Skip sandboxes that are being removed, because their addresses may already be reused.
    sandboxes.retain(|item| core.sandboxes.get(&item.id).is_some());
    let mut local_pods = BTreeMap::new();
    for sandbox in sandboxes
        .iter()
        .filter(|item| !item.spec.segments.is_empty())
    {
        let endpoints = sandbox.network.iter().flat_map(|item| &item.endpoints);
        local_pods.extend(endpoints.map(|endpoint| (endpoint.address, &sandbox.spec.segments)));
    }
    let attached = core.attached.borrow().clone();
    let is_local = |address: &Ipv4Addr| {
        local_pods.contains_key(address) || attached.iter().any(|item| item.address == *address)
    };
    // Keep empty segments too, because an endpoint change cannot add a segment.
    let reported = network.segments.iter().map(|segment| {
        let others = Segment {
            name: segment.name.clone(),
            pods: segment
                .pods
                .iter()
                .copied()
                .filter(|pod| !is_local(pod))
                .collect(),
            internal: segment.internal,
            ..Segment::default()
        };
        (&segment.name, others)
    });
    let local = local_pods.iter().flat_map(|(pod, segments)| {
        segments
            .iter()
            .map(|(name, internal)| (name, *internal, *pod))
    });
    let mut all: BTreeMap<&String, Segment> = reported.collect();
    let containers = attached.iter();
    let containers = containers.map(|item| (&item.network, item.internal, item.address));
    for (name, internal, pod) in local.chain(containers) {
        let segment = all.entry(name).or_insert_with(|| Segment {
            name: name.clone(),
            ..Segment::default()
        });
        segment.internal |= internal;
        segment.pods.insert(pod);
        let lists_pod =
            |item: &cluster::Segment| item.name == *name && item.pods.binary_search(&pod).is_ok();
        if local_pods.contains_key(&pod) && !network.segments.iter().any(lists_pod) {
            segment.unlisted_pods.insert(pod);
        }
    }
    let mut plain_pods = Vec::new();
    for sandbox in &sandboxes {
        let namespace = sandbox.spec.labels.get(POD_NAMESPACE);
        let endpoints = sandbox.network.iter().flat_map(|item| &item.endpoints);
        let plain = endpoints.map(|endpoint| endpoint.address).filter(|pod| {
            network.local_node.pods.contains(*pod)
                && !all.values().any(|segment| segment.pods.contains(pod))
        });
        plain_pods.extend(plain.map(|pod| (pod, namespace)));
    }
    let namespaces = network.segments.iter();
    let namespaces: BTreeMap<_, _> = namespaces
        .map(|segment| (&segment.name, &segment.namespaces))
        .collect();
    for (name, segment) in &mut all {
        let is_own = |namespace| {
            namespaces
                .get(name)
                .is_some_and(|own| own.contains(namespace))
        };
        let outsiders = plain_pods
            .iter()
            .filter(|(_, namespace)| !namespace.is_some_and(is_own));
        segment.outsiders = outsiders.map(|(pod, _)| *pod).collect();
    }
    all.into_values().collect()
}
