//! Receives and sends UDP with the local address, because a socket on `[::]` must reply from the address that the
//! client used. An IPv6 host usually has several.

use std::io::{self, IoSlice, IoSliceMut};
use std::net::{Ipv6Addr, SocketAddr};
use std::os::fd::AsRawFd;

use nix::sys::socket::{
    ControlMessage, ControlMessageOwned, MsgFlags, SockaddrStorage, recvmsg, sendmsg, setsockopt,
    sockopt,
};
use tokio::net::UdpSocket;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct Flow {
    /// The client's.
    pub(super) address: SocketAddr,
    /// `None` on IPv4.
    local: Option<Ipv6Addr>,
}

pub(super) fn enable(socket: &UdpSocket) -> io::Result<()> {
    if socket.local_addr()?.is_ipv6() {
        setsockopt(socket, sockopt::Ipv6RecvPacketInfo, &true)?;
    }
    Ok(())
}

pub(super) fn receive(socket: &UdpSocket, buffer: &mut [u8]) -> io::Result<(usize, Flow)> {
    let (mut data, mut control) = (
        [IoSliceMut::new(buffer)],
        nix::cmsg_space!(libc::in6_pktinfo),
    );
    let message = recvmsg::<SockaddrStorage>(
        socket.as_raw_fd(),
        &mut data,
        Some(&mut control),
        MsgFlags::empty(),
    )?;
    let client = message.address.and_then(|address| {
        let ipv4 = address.as_sockaddr_in().copied().map(SocketAddr::from);
        ipv4.or(address.as_sockaddr_in6().copied().map(SocketAddr::from))
    });
    let local = message.cmsgs()?.find_map(|message| match message {
        ControlMessageOwned::Ipv6PacketInfo(info) => Some(Ipv6Addr::from(info.ipi6_addr.s6_addr)),
        _ => None,
    });
    let flow = Flow {
        address: client.ok_or(io::ErrorKind::InvalidData)?,
        local: local.filter(|address| !address.is_multicast()),
    };
    Ok((message.bytes, flow))
}

pub(super) fn reply(socket: &UdpSocket, datagram: &[u8], flow: Flow) -> io::Result<usize> {
    let info = flow.local.map(|local| libc::in6_pktinfo {
        ipi6_addr: libc::in6_addr {
            s6_addr: local.octets(),
        },
        ipi6_ifindex: 0,
    });
    Ok(sendmsg(
        socket.as_raw_fd(),
        &[IoSlice::new(datagram)],
        info.as_ref().map(ControlMessage::Ipv6PacketInfo).as_slice(),
        MsgFlags::empty(),
        Some(&SockaddrStorage::from(flow.address)),
    )?)
}
