//! The encrypted overlay: one WireGuard interface with a route to the whole pod range.
//!
//! Each node is a peer whose allowed IPs are its pod subnet, so it can neither read nor forge another node's packets.
//! Packets for a node without a known key are dropped. The interface is the kernel's ([`kernel`]), or else a TUN
//! device that a separate process serves ([`userspace`], [`process`]). Both keep working without the daemon.

pub(crate) mod guard;
mod kernel;
pub mod process;
pub(crate) mod userspace;

use std::fmt;
use std::net::{Ipv4Addr, SocketAddrV4};

use boringtun::x25519;
use orc_base::subnet::Subnet;
use orc_base::{Context, Kind, Result};
use orc_host::cluster::PublicKey;
use serde::{Deserialize, Serialize};

use crate::cluster::overlay::{self, Overlay};
use crate::kernel::netns;
use crate::kernel::route::{self, Routes};
pub use userspace::Launcher;
use userspace::Userspace;

/// What WireGuard adds to a packet, in bytes: IPv4, UDP, its own header and the authentication tag.
pub const OVERHEAD: u32 = 60;
/// The prefix of the interface's name.
pub(crate) const INTERFACE: &str = "orc-wg";
/// Keeps sessions established, so that no first packet waits for a handshake.
const KEEPALIVE_SECONDS: u16 = 25;

/// A node's static Curve25519 key.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PrivateKey([u8; 32]);

impl PrivateKey {
    /// A new random key.
    pub fn generate() -> Self {
        Self(orc_base::id::random_bytes())
    }

    /// The key by which peers know this node.
    pub fn public(&self) -> PublicKey {
        PublicKey(x25519::PublicKey::from(&self.secret()).to_bytes())
    }

    fn secret(&self) -> x25519::StaticSecret {
        self.0.into()
    }
}

impl fmt::Debug for PrivateKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("PrivateKey(..)")
    }
}

/// The configuration of an interface.
#[derive(Debug, Serialize, Deserialize)]
struct Device {
    key: PrivateKey,
    address: Ipv4Addr,
    port: u16,
    peers: Vec<Peer>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct Peer {
    key: PublicKey,
    endpoint: SocketAddrV4,
    allowed: Subnet,
}

impl Device {
    fn of(overlay: &Overlay, key: &PrivateKey) -> Self {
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
            peers: peers.collect(),
        }
    }
}

/// Creates or updates the interface. Sessions with unchanged peers continue.
pub(crate) fn set(
    routes: &mut Routes,
    userspace: &mut Userspace,
    tag: &str,
    overlay: &Overlay,
    key: Option<&PrivateKey>,
) -> Result<()> {
    overlay.check()?;
    // A node that is alone needs no interface, port or process.
    let Some(key) = key.filter(|_| !overlay.peers.is_empty()) else {
        userspace.detach();
        return overlay::remove(routes, tag);
    };
    let name = overlay.interface();
    let link = overlay.ensure_link(routes, tag, |routes, alias| {
        match routes.apply(vec![
            route::create_wireguard(&name),
            route::tag(&name, alias),
        ]) {
            Err(error) if error.kind() == Kind::Unsupported => {
                userspace::create_tun(routes, &name, alias)
            }
            created => created,
        }
    })?;
    let context = || format!("set up WireGuard interface {name}");
    routes
        .apply(vec![route::add_link_route(link.index, overlay.cluster)])
        .context(context)?;
    let device = Device::of(overlay, key);
    if link.kind.as_deref() == Some("wireguard") {
        kernel::configure(link.index, &device).context(context)
    } else {
        userspace.configure(&name, device).context(context)
    }
}

/// `Unsupported` on a host that can run neither implementation.
pub fn check_host() -> Result<()> {
    let Err(error) = userspace::open_tun_driver() else {
        return Ok(());
    };
    netns::apart(|| Routes::open()?.apply(vec![route::create_wireguard("probe")])).map_err(|_| {
        orc_base::Error::unsupported(format!(
            "the encrypted overlay needs WireGuard or TUN in the kernel ({error}): run `modprobe wireguard` or `modprobe tun`"
        ))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Alice's key pair of RFC 7748, section 6.1.
    #[test]
    fn derives_the_public_key() {
        let hex = "77076d0a7318a57d3c16c17251b26645df4c2f87ebc0992ab177fba51db92c2a";
        let byte = |at: usize| u8::from_str_radix(&hex[2 * at..2 * at + 2], 16).unwrap();
        assert_eq!(
            orc_base::id::hex(&PrivateKey(std::array::from_fn(byte)).public().0),
            "8520f0098930a754748b7ddcb43ef75a0dbf3a0d26381af4eba4a98eaa9b4e6a"
        );
    }
}
