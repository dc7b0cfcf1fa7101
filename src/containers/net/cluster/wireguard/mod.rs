//! The encrypted overlay: one WireGuard interface with a route to the whole pod range.
//!
//! Each node is a peer whose allowed IPs are its pod subnet, so it can neither read nor forge another node's packets.
//! Packets for a node without a known key are dropped. The interface is the kernel's (`kernel`), or else a TUN
//! device that a separate process serves (`userspace`, [`process`]). Both keep working without the daemon.

pub(crate) mod guard;
mod kernel;
pub mod process;
pub(crate) mod userspace;

use std::net::{Ipv4Addr, SocketAddrV4};

use orc_base::subnet::Subnet;
use orc_base::{Context, Kind, Result};
use orc_host::network::cluster::{Ipv6Prefix, PublicKey};
use serde::{Deserialize, Serialize};

use crate::cluster::overlay::{self, Overlay};
pub use crate::cluster::private_key::PrivateKey;
use crate::kernel::netns;
use crate::kernel::route::{self, Rtnetlink};
pub use userspace::Launcher;
use userspace::Userspace;

/// The configuration of an interface.
#[derive(Debug, Serialize, Deserialize)]
struct Device {
    key: PrivateKey,
    address: Ipv4Addr,
    port: u16,
    /// If set, each peer's allowed IPs also include its subnet embedded in this prefix.
    ipv6: Option<Ipv6Prefix>,
    peers: Vec<Peer>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct Peer {
    key: PublicKey,
    endpoint: SocketAddrV4,
    allowed: Subnet,
}

impl Device {
    fn new(overlay: &Overlay, key: &PrivateKey) -> Self {
        let peers = overlay.peers.iter().filter_map(|peer| {
            Some(Peer {
                key: peer.key?,
                endpoint: SocketAddrV4::new(peer.address, overlay.port),
                allowed: peer.pods,
            })
        });
        Self {
            key: key.clone(),
            address: overlay.address,
            port: overlay.port,
            ipv6: overlay.ipv6,
            peers: peers.collect(),
        }
    }
}

/// Creates or updates the interface. Sessions with unchanged peers continue.
pub(crate) fn ensure(
    routes: &mut Rtnetlink,
    userspace: &mut Userspace,
    tag: &str,
    overlay: &Overlay,
    key: Option<&PrivateKey>,
) -> Result<()> {
    overlay.check()?;
    // A node without peers needs no interface, port or process.
    let Some(key) = key.filter(|_| !overlay.peers.is_empty()) else {
        userspace.detach();
        return overlay::remove(routes, tag);
    };
    let name = overlay.interface();
    let link = overlay.ensure_link(routes, tag, |routes, alias| {
        match routes.apply(vec![
            route::create_wireguard(&name),
            route::set_alias(&name, alias),
        ]) {
            Err(error) if error.kind() == Kind::Unsupported => {
                userspace::create_tun(routes, &name, alias)
            }
            created => created,
        }
    })?;
    let context = || format!("set up WireGuard interface {name}");
    let mut requests = vec![route::add_link_route(link.index, overlay.cluster.into())];
    if let Some(prefix) = overlay.ipv6 {
        // Reuses the bridge's address, because the first address of an IPv6 subnet is its anycast address.
        let address = prefix.embed(overlay.local_pods.first_host());
        // The route covers service addresses too, which a host without a default route could not reach
        // otherwise.
        let all = prefix.subnet(Subnet::literal([0; 4], 0));
        requests.extend([
            route::add_address(link.index, address, 128),
            route::add_link_route(link.index, all.into()),
        ]);
    }
    routes.apply(requests).context(context)?;
    let device = Device::new(overlay, key);
    if link.kind.as_deref() == Some("wireguard") {
        kernel::configure(link.index, &device).context(context)
    } else {
        userspace.configure(&name, device).context(context)
    }
}

/// Fails with `Unsupported` if the host can run neither implementation.
pub fn check_host() -> Result<()> {
    let Err(error) = userspace::open_tun_driver() else {
        return Ok(());
    };
    netns::in_new_namespace(|| Rtnetlink::open()?.apply(vec![route::create_wireguard("probe")])).map_err(|_| {
        orc_base::Error::unsupported(format!(
            "the encrypted overlay needs WireGuard or TUN in the kernel ({error}): run `modprobe wireguard` or `modprobe tun`"
        ))
    })
}
