//! A virtual IP on this host: an extra address on the interface of its subnet, announced by gratuitous ARP.

use std::net::{IpAddr, Ipv4Addr};
use std::os::fd::AsRawFd;
use std::time::Duration;

use orc_base::subnet::Subnet;
use orc_base::{Context, Error, Result};
use rustix::net::{AddressFamily, SocketFlags, SocketType};

use crate::kernel::netns;
use crate::kernel::route::{self, Link, Rtnetlink};

/// The label that marks the address as orc's.
const LABEL: &str = "orc-vip";

/// Fails with `Invalid` unless `address` is a host address in the subnet of an interface.
pub fn check(address: Ipv4Addr) -> Result<()> {
    interface(&mut Rtnetlink::open()?, address).map(drop)
}

/// Adds the address, or renews it. The kernel removes it after `lease`, even if this process is dead by then.
pub fn acquire(address: Ipv4Addr, lease: Option<Duration>) -> Result<()> {
    let mut routes = Rtnetlink::open()?;
    let link = interface(&mut routes, address)?;
    routes.apply(vec![route::lease_address(
        link.index, address, LABEL, lease,
    )])
}

/// Removes the virtual IP, if this host has one.
pub fn release() -> Result<()> {
    Rtnetlink::open()?.delete_labelled(LABEL)
}

/// Attracts the LAN's traffic for `address` with proxy ARP, so that this host can route it.
pub(crate) fn add_proxy_arp(address: Ipv4Addr) -> Result<()> {
    netns::enable_proxy_arp(&interface(&mut Rtnetlink::open()?, address)?.name)?;
    announce(address)
}

/// Updates the neighbours' ARP caches with an announcement (RFC 5227, 2.3).
pub fn announce(address: Ipv4Addr) -> Result<()> {
    let mut routes = Rtnetlink::open()?;
    let link = interface(&mut routes, address)?;
    // An interface without an Ethernet address has no ARP.
    let Some(mac) = routes.mac(&link.name)? else {
        return Ok(());
    };
    // ARP header: hardware type Ethernet, protocol IPv4, their address lengths, operation "request".
    let (header, ip) = ([0, 1, 8, 0, 6, 4, 0, 1], address.octets());
    let packet = [&header[..], &mac.octets(), &ip, &[0; 6], &ip].concat();
    let broadcast = libc::sockaddr_ll {
        sll_family: libc::AF_PACKET as u16,
        sll_protocol: (libc::ETH_P_ARP as u16).to_be(),
        sll_ifindex: link.index.cast_signed(),
        sll_hatype: 0,
        sll_pkttype: 0,
        sll_halen: 6,
        sll_addr: [0xff; 8],
    };
    let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
    let socket = rustix::net::socket_with(AddressFamily::PACKET, SocketType::DGRAM, flags, None)?;
    // SAFETY: both pointers are valid for the lengths given with them.
    let sent = unsafe {
        libc::sendto(
            socket.as_raw_fd(),
            packet.as_ptr().cast(),
            packet.len(),
            0,
            (&raw const broadcast).cast(),
            size_of_val(&broadcast) as libc::socklen_t,
        )
    };
    if sent < 0 {
        return Err(std::io::Error::last_os_error())
            .context(|| format!("announce {address} on {}", link.name));
    }
    Ok(())
}

fn interface(routes: &mut Rtnetlink, address: Ipv4Addr) -> Result<Link> {
    let on_link = |(_, local, prefix): &(u32, IpAddr, u8)| match *local {
        IpAddr::V4(local) if !local.is_loopback() && local != address => {
            Subnet::containing(local, *prefix).is_ok_and(|subnet| subnet.is_host(address))
        }
        _ => false,
    };
    let addresses = routes.addresses()?.into_iter().filter(on_link);
    let index = addresses
        .max_by_key(|(.., prefix)| *prefix)
        .map(|(index, ..)| index);
    let link = routes
        .links()?
        .into_iter()
        .find(|link| Some(link.index) == index);
    link.ok_or_else(|| {
        Error::invalid(format!(
            "virtual IP {address} is not a free address in a subnet of this host: choose one on the managers' network"
        ))
    })
}
