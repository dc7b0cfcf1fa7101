//! Tests whether packets of a given size reach another node through the overlay.
//!
//! The other node's kernel replies, so neither its release nor a busy daemon matters. A host firewall may drop ICMP,
//! but has to accept the cluster port. So each attempt is an echo request and a padded TCP SYN, and either reply counts.

use std::io;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::time::Duration;

use rustix::net::{self, AddressFamily, Protocol, SocketFlags, SocketType, ipproto};
use tokio::net::{TcpSocket, UdpSocket};

/// The size of the smallest probe.
pub const MIN_SIZE: u32 = 64;
const IP_HEADER: usize = 20;
const ATTEMPTS: usize = 3;
const TIMEOUT: Duration = Duration::from_millis(700);

/// Whether `to` replies to IP packets of `size` bytes. An error is a local failure, and implies nothing about
/// the path.
pub async fn ping(from: Ipv4Addr, to: SocketAddrV4, size: u32) -> io::Result<bool> {
    // The reserved port identifies the replies, and keeps any real connection from using it meanwhile.
    let reservation = TcpSocket::new_v4()?;
    reservation.bind((from, 0).into())?;
    let from = SocketAddrV4::new(from, reservation.local_addr()?.port());
    let id = from.port().to_be_bytes();
    let length = size.clamp(MIN_SIZE, u16::MAX.into()) as usize - IP_HEADER;
    let (icmp, tcp) = (
        open(ipproto::ICMP, from, to)?,
        open(ipproto::TCP, from, to)?,
    );
    for _ in 0..ATTEMPTS {
        // A local firewall or a missing WireGuard key makes the send fail, which counts as a lost packet.
        let _ = icmp.send(&echo_request(id, length)).await;
        let _ = tcp.send(&syn(from, to, length)).await;
        tokio::select! {
            biased;
            () = receive(&icmp, |header| header[0] == 0 && header[4..6] == id) => return Ok(true),
            () = receive(&tcp, |header| header[2..4] == id) => return Ok(true),
            () = tokio::time::sleep(TIMEOUT) => {}
        }
    }
    Ok(false)
}

/// A raw socket. tokio has no type for it, but it sends and receives like a UDP socket.
fn open(protocol: Protocol, from: SocketAddrV4, to: SocketAddrV4) -> io::Result<UdpSocket> {
    let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
    let socket = net::socket_with(AddressFamily::INET, SocketType::RAW, flags, Some(protocol))?;
    net::bind(&socket, &from)?;
    net::connect(&socket, &to)?;
    UdpSocket::from_std(socket.into())
}

/// Waits for a packet whose transport header matches.
async fn receive(socket: &UdpSocket, matches: impl Fn(&[u8]) -> bool) {
    loop {
        // Room for the longest IP header and 8 more bytes.
        let mut packet = [0_u8; 68];
        let is_packet = socket.recv(&mut packet).await.is_ok();
        if is_packet && matches(&packet[usize::from(packet[0] & 0xf) * 4..]) {
            return;
        }
    }
}

/// RFC 792.
fn echo_request(id: [u8; 2], length: usize) -> Vec<u8> {
    let mut packet = vec![0; length];
    packet[0] = 8;
    packet[4..6].copy_from_slice(&id);
    let sum = checksum(&packet);
    packet[2..4].copy_from_slice(&sum);
    packet
}

/// RFC 9293, 3.1. The peer ignores the data, and replies with SYN-ACK or RST.
fn syn(from: SocketAddrV4, to: SocketAddrV4, length: usize) -> Vec<u8> {
    let mut packet = vec![0; length];
    packet[..2].copy_from_slice(&from.port().to_be_bytes());
    packet[2..4].copy_from_slice(&to.port().to_be_bytes());
    // The header's length, the SYN flag and the window.
    packet[12..16].copy_from_slice(&[5 << 4, 2, 0xff, 0xff]);
    let [high, low] = (length as u16).to_be_bytes();
    let mut summed = [from.ip().octets(), to.ip().octets(), [0, 6, high, low]].concat();
    summed.extend_from_slice(&packet);
    packet[16..18].copy_from_slice(&checksum(&summed));
    packet
}

/// RFC 1071.
fn checksum(bytes: &[u8]) -> [u8; 2] {
    let sum = bytes.chunks(2).fold(0_u16, |sum, pair| {
        let word = u16::from_be_bytes([pair[0], pair.get(1).copied().unwrap_or(0)]);
        let (sum, carry) = sum.overflowing_add(word);
        sum + u16::from(carry)
    });
    (!sum).to_be_bytes()
}
