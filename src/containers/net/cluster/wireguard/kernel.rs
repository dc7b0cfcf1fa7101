//! Configures the kernel's WireGuard by generic netlink, as `include/uapi/linux/wireguard.h` describes.

use ipnet::IpNet;
use orc_base::{Error, Result};
use orc_host::network::cluster::{Ipv6Prefix, PublicKey};
use rustix::net::netlink::GENERIC;

use super::{Device, Peer};
use crate::kernel::netlink::{Message, Request, Socket, attribute, attributes};
use crate::kernel::nft::octets;

/// Keeps sessions established, so that no first packet waits for a handshake.
const KEEPALIVE_SECONDS: u16 = 25;

const CMD_GET_DEVICE: u8 = 0;
const CMD_SET_DEVICE: u8 = 1;
const DEVICE_IFINDEX: u16 = 1;
const DEVICE_PRIVATE_KEY: u16 = 3;
const DEVICE_PUBLIC_KEY: u16 = 4;
const DEVICE_LISTEN_PORT: u16 = 6;
const DEVICE_PEERS: u16 = 8;
const PEER_PUBLIC_KEY: u16 = 1;
const PEER_FLAGS: u16 = 3;
const PEER_ENDPOINT: u16 = 4;
const PEER_KEEPALIVE: u16 = 5;
const PEER_ALLOWED_IPS: u16 = 9;
const PEER_F_REMOVE_ME: u32 = 1;
const PEER_F_REPLACE_ALLOWED_IPS: u32 = 2;
const ALLOWED_FAMILY: u16 = 1;
const ALLOWED_ADDRESS: u16 = 2;
const ALLOWED_PREFIX: u16 = 3;
/// The length of `struct genlmsghdr`.
const GENL_HEADER_LEN: usize = 4;
const INET: [u8; 2] = (libc::AF_INET as u16).to_ne_bytes();
const INET6: [u8; 2] = (libc::AF_INET6 as u16).to_ne_bytes();

pub(super) fn configure(link: u32, device: &Device) -> Result<()> {
    let mut socket = Socket::open(Some(GENERIC), 0)?;
    let family = family_id(&mut socket)?;
    let command = |command| {
        let mut message = Message::new(family, 0).family_header(&[command, 1, 0, 0]);
        message.put_u32(DEVICE_IFINDEX, link);
        message
    };
    let dump = socket.dump(&command(CMD_GET_DEVICE))?;
    let parts = || dump.iter().filter_map(|part| part.get(GENL_HEADER_LEN..));
    let has_key =
        parts().any(|part| key_attribute(part, DEVICE_PUBLIC_KEY) == Some(device.key.public()));
    let current_peers = parts()
        .filter_map(|part| attribute(part, DEVICE_PEERS))
        .flat_map(attributes)
        .filter_map(|(_, peer)| key_attribute(peer, PEER_PUBLIC_KEY));
    // One request per peer, as an attribute holds only 64 KiB.
    let mut set_peer = |key: PublicKey, content: &dyn Fn(&mut Message)| {
        let mut message = command(CMD_SET_DEVICE);
        message.put_nested(DEVICE_PEERS, |peers| {
            peers.put_nested(0, |peer| content(peer.put(PEER_PUBLIC_KEY, &key.0)));
        });
        socket.apply(vec![Request::new(format!("configure peer {key}"), message)])
    };
    // A new private key ends all sessions. Adding the peers again starts their handshakes at once.
    for key in
        current_peers.filter(|key| !has_key || device.peers.iter().all(|peer| peer.key != *key))
    {
        set_peer(key, &|peer| {
            peer.put_u32(PEER_FLAGS, PEER_F_REMOVE_ME);
        })?;
    }
    let mut message = command(CMD_SET_DEVICE);
    message
        .put(DEVICE_PRIVATE_KEY, &device.key.0)
        .put(DEVICE_LISTEN_PORT, &device.port.to_ne_bytes());
    let listen = Request::new(format!("listen on UDP port {}", device.port), message);
    Socket::open(Some(GENERIC), 0)?.apply(vec![listen])?;
    (device.peers.iter())
        .try_for_each(|peer| set_peer(peer.key, &|message| put_peer(peer, device.ipv6, message)))
}

fn put_peer(peer: &Peer, ipv6: Option<Ipv6Prefix>, message: &mut Message) {
    let (address, port) = (peer.endpoint.ip().octets(), peer.endpoint.port());
    let sockaddr_in = [&INET[..], &port.to_be_bytes(), &address, &[0; 8]].concat();
    message
        .put_u32(PEER_FLAGS, PEER_F_REPLACE_ALLOWED_IPS)
        .put(PEER_ENDPOINT, &sockaddr_in)
        .put(PEER_KEEPALIVE, &KEEPALIVE_SECONDS.to_ne_bytes())
        .put_nested(PEER_ALLOWED_IPS, |allowed_ips| {
            let ipv6 = ipv6.map(|prefix| (INET6, prefix.subnet(peer.allowed).into()));
            for (family, subnet) in [(INET, IpNet::from(peer.allowed))].into_iter().chain(ipv6) {
                allowed_ips.put_nested(0, |entry| {
                    entry
                        .put(ALLOWED_FAMILY, &family)
                        .put(ALLOWED_ADDRESS, &octets(subnet.network()))
                        .put(ALLOWED_PREFIX, &[subnet.prefix_len()]);
                });
            }
        });
}

fn key_attribute(bytes: &[u8], kind: u16) -> Option<PublicKey> {
    Some(PublicKey(attribute(bytes, kind)?.try_into().ok()?))
}

/// The generic netlink family ID that this kernel has assigned to WireGuard.
fn family_id(socket: &mut Socket) -> Result<u16> {
    let header = [libc::CTRL_CMD_GETFAMILY as u8, 1, 0, 0];
    let mut message = Message::new(libc::GENL_ID_CTRL as u16, 0).family_header(&header);
    message.put_str(libc::CTRL_ATTR_FAMILY_NAME as u16, "wireguard");
    let id = socket.get(message)?.and_then(|response| {
        let id = attribute(
            response.get(GENL_HEADER_LEN..)?,
            libc::CTRL_ATTR_FAMILY_ID as u16,
        )?;
        Some(u16::from_ne_bytes(id.try_into().ok()?))
    });
    id.ok_or_else(|| Error::unsupported("the kernel has no WireGuard netlink family"))
}
