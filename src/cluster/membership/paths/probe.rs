//! Probes the cluster port, the overlay network and the path MTU from this node to other nodes.

use std::net::SocketAddrV4;
use std::time::Duration;

use futures_util::future::try_join_all;
use orc_base::{Error, Result};
use orc_docker_api::health::{ProbeResult, ProbeTarget};
use orc_engine::Engine;
use orc_host::network::cluster::ClusterNetwork;
use orc_net::cluster::overlay::Transport;
use orc_net::doctor::ping::{MIN_SIZE, ping};
use tokio::net::TcpStream;

const MAX_TARGETS: usize = 16;
/// Long enough for a SYN retransmission.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(2500);
/// The path MTUs of common links, tunnels and clouds.
const COMMON_MTUS: [u32; 12] = [
    1500, 1492, 1460, 1450, 1420, 1400, 1360, 1300, 1280, 1200, 1000, 576,
];

/// Probes all targets at once. They must be nodes of this cluster.
pub async fn probe_peers(engine: &Engine, targets: &[ProbeTarget]) -> Result<Vec<ProbeResult>> {
    if targets.len() > MAX_TARGETS {
        return Err(Error::invalid(format!(
            "cannot probe more than {MAX_TARGETS} nodes at once"
        )));
    }
    let network = engine.cluster_network().await;
    let network = network.ok_or_else(|| Error::unavailable("the cluster network is not ready"))?;
    let probes = Vec::from_iter(targets.iter().map(|target| probe(&network, *target)));
    try_join_all(probes).await
}

async fn probe(network: &ClusterNetwork, target: ProbeTarget) -> Result<ProbeResult> {
    let address = target.address;
    let peer = network
        .peers
        .iter()
        .find(|peer| peer.address == address.ip());
    let peer = peer
        .ok_or_else(|| Error::invalid(format!("{address} is not another node of this cluster")))?;
    let (from, to) = (
        network.local_node.pods.address(),
        SocketAddrV4::new(peer.pods.address(), address.port()),
    );
    let full = target.mtu.unwrap_or(MIN_SIZE);
    let connect = tokio::time::timeout(CONNECT_TIMEOUT, TcpStream::connect(address));
    let (connected, arrived) = tokio::join!(connect, ping(from, to, full));
    let mut result = ProbeResult {
        port_blocked: !connected.is_ok_and(|stream| stream.is_ok()),
        ..ProbeResult::default()
    };
    if arrived? {
        return Ok(result);
    }
    let transport = if network.encrypted {
        Transport::WireGuard(None)
    } else {
        Transport::Vxlan
    };
    // Retry the full size too, so that a path that has just recovered is not reported as having a small MTU.
    let mut sizes = vec![full];
    sizes.extend(
        COMMON_MTUS
            .iter()
            .map(|mtu| mtu - transport.overhead())
            .filter(|size| *size < full),
    );
    let pings = Vec::from_iter(sizes.iter().map(|size| ping(from, to, *size)));
    match try_join_all(pings)
        .await?
        .iter()
        .position(|arrived| *arrived)
    {
        Some(0) => {}
        Some(index) => result.path_mtu = Some(sizes[index] + transport.overhead()),
        None => result.overlay_blocked = true,
    }
    Ok(result)
}
