//! The user-space WireGuard process: moves packets between a TUN device and a UDP socket.
//!
//! The protocol and its cryptography are boringtun's; this file routes packets to and from the peers. The process has
//! one thread and no privileges. It exits when its device is deleted, or when a different binary configures it.

use std::collections::{BTreeMap, HashMap};
use std::fs::File;
use std::io::{self, BufRead, BufReader, ErrorKind, Read, Write};
use std::net::{IpAddr, Ipv4Addr, SocketAddr, UdpSocket};
use std::os::fd::{FromRawFd, OwnedFd};
use std::os::unix::net::{UnixListener, UnixStream};
use std::sync::Arc;
use std::time::{Duration, Instant};

use boringtun::noise::handshake::parse_handshake_anon;
use boringtun::noise::rate_limiter::RateLimiter;
use boringtun::noise::{Packet, Tunn, TunnResult};
use boringtun::x25519;
use orc_host::network::cluster::Ipv6Prefix;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::thread::{self, CapabilitySet, CapabilitySets, Gid, Uid};
use serde::{Deserialize, Serialize};

use super::{Device, Peer, PrivateKey};

/// The first argument that makes `orc` run as this process.
pub const SUBCOMMAND: &str = "wireguard-process";

const NOBODY_ID: u32 = 65534;
/// How often the protocol's timers run, for every peer. The shortest is five seconds.
const TIMER_INTERVAL: Duration = Duration::from_secs(1);
/// The most packets handled in one direction before switching to the other.
const BATCH_SIZE: usize = 64;
/// The largest IP packet, and room for what WireGuard adds.
const MAX_PACKET: usize = 65_535;
const BUFFER_BYTES: usize = MAX_PACKET + 256;
/// Above this many handshake messages per second, senders must prove their address with a cookie.
const HANDSHAKES_PER_SECOND: u64 = 1000;
const MAX_CONFIGURATION_BYTES: u64 = 16 << 20;
const CONTROL_TIMEOUT: Duration = Duration::from_secs(2);
/// boringtun puts a peer's index into the upper 24 bits of its session indexes.
const INDEX_BITS: u32 = 24;

/// Sent by the daemon on each control connection, as one line of JSON. The reply is one byte.
#[derive(Serialize, Deserialize)]
pub(super) struct Configuration {
    /// The device and inode of the daemon's binary.
    pub(super) program: (u64, u64),
    pub(super) device: Device,
}

/// The process's `main`; returns its exit status.
pub fn run() -> i32 {
    // SAFETY: the daemon passes these three, and nothing else in this process uses them.
    let descriptors = [0, 1, 2].map(|number| unsafe { OwnedFd::from_raw_fd(number) });
    i32::from(drop_privileges().and_then(|()| serve(descriptors)).is_err())
}

fn drop_privileges() -> io::Result<()> {
    thread::set_name(c"orc-wireguard")?;
    let (user, group) = (Uid::from_raw(NOBODY_ID), Gid::from_raw(NOBODY_ID));
    // These fail in a user namespace that does not map `nobody`.
    let _ = thread::set_thread_groups(&[]);
    let _ = thread::set_thread_res_gid(group, group, group);
    let _ = thread::set_thread_res_uid(user, user, user);
    let none = CapabilitySet::empty();
    let sets = CapabilitySets {
        effective: none,
        permitted: none,
        inheritable: none,
    };
    thread::set_capabilities(None, sets)?;
    rustix::process::set_dumpable_behavior(rustix::process::DumpableBehavior::NotDumpable)?;
    Ok(thread::set_no_new_privs(true)?)
}

/// Serves a TUN device, a UDP socket and a listening control socket.
pub(crate) fn serve([tun, udp, listener]: [OwnedFd; 3]) -> io::Result<()> {
    for descriptor in [&tun, &udp, &listener] {
        rustix::io::ioctl_fionbio(descriptor, true)?;
    }
    let listener = UnixListener::from(listener);
    let mut tunnels = Tunnels::new(tun.into(), udp.into());
    let (mut binary, mut _daemon) = (None, None);
    let (mut input, mut output) = (vec![0; MAX_PACKET], vec![0; BUFFER_BYTES]);
    let timeout = Timespec::try_from(TIMER_INTERVAL).map_err(io::Error::other)?;
    let mut last_tick = Instant::now();
    loop {
        let mut descriptors = [
            PollFd::new(&listener, PollFlags::IN),
            PollFd::new(&tunnels.tun, PollFlags::IN),
            PollFd::new(&tunnels.udp, PollFlags::IN),
        ];
        rustix::io::retry_on_intr(|| poll(&mut descriptors, Some(&timeout)))?;
        let [control, outbound, inbound] = descriptors.map(|fd| !fd.revents().is_empty());
        if control && let Ok((mut stream, line)) = accept(&listener) {
            let configuration: Configuration = serde_json::from_slice(&line)?;
            if *binary.get_or_insert(configuration.program) != configuration.program {
                return Ok(());
            }
            tunnels.configure(&configuration.device, &mut output);
            let _ = stream.write_all(b"\n");
            _daemon = Some(stream);
        }
        for _ in (0..BATCH_SIZE).take_while(|_| outbound) {
            match (&tunnels.tun).read(&mut input) {
                Ok(length) => tunnels.send(&input[..length], &mut output),
                Err(error) if error.kind() == ErrorKind::WouldBlock => break,
                Err(error) => return Err(error),
            }
        }
        for _ in (0..BATCH_SIZE).take_while(|_| inbound) {
            let Ok((length, from)) = tunnels.udp.recv_from(&mut input) else {
                break;
            };
            tunnels.receive(&input[..length], from, &mut output);
        }
        if last_tick.elapsed() >= TIMER_INTERVAL {
            last_tick = Instant::now();
            tunnels.tick(&mut output);
        }
    }
}

/// Accepts a connection and reads one complete line. A daemon that dies while writing must not terminate this
/// process.
fn accept(listener: &UnixListener) -> io::Result<(UnixStream, Vec<u8>)> {
    let (stream, _) = listener.accept()?;
    stream.set_read_timeout(Some(CONTROL_TIMEOUT))?;
    let mut line = Vec::new();
    BufReader::new((&stream).take(MAX_CONFIGURATION_BYTES)).read_until(b'\n', &mut line)?;
    if line.last() != Some(&b'\n') {
        return Err(ErrorKind::UnexpectedEof.into());
    }
    Ok((stream, line))
}

/// The tunnels to all peers. Undeliverable packets are dropped.
struct Tunnels {
    tun: File,
    udp: UdpSocket,
    identity: Option<Identity>,
    ipv6: Option<Ipv6Prefix>,
    by_index: HashMap<u32, (Peer, Tunn)>,
    /// The index of the peer whose subnet starts at an address.
    routes: BTreeMap<Ipv4Addr, u32>,
    next_index: u32,
}

struct Identity {
    key: PrivateKey,
    public: x25519::PublicKey,
    limiter: Arc<RateLimiter>,
}

impl Tunnels {
    fn new(tun: File, udp: UdpSocket) -> Self {
        Self {
            tun,
            udp,
            identity: None,
            ipv6: None,
            by_index: HashMap::new(),
            routes: BTreeMap::new(),
            next_index: u32::from_ne_bytes(orc_base::id::random_bytes()),
        }
    }

    fn configure(&mut self, device: &Device, buffer: &mut [u8]) {
        self.ipv6 = device.ipv6;
        if self
            .identity
            .take_if(|identity| identity.key != device.key)
            .is_some()
        {
            self.by_index.clear();
        }
        let identity = self.identity.get_or_insert_with(|| {
            let public = device.key.public().0.into();
            Identity {
                key: device.key.clone(),
                limiter: Arc::new(RateLimiter::new(&public, HANDSHAKES_PER_SECOND)),
                public,
            }
        });
        self.by_index
            .retain(|_, (peer, _)| device.peers.contains(peer));
        for peer in &device.peers {
            if self.by_index.values().any(|(known, _)| known == peer) {
                continue;
            }
            self.next_index = self.next_index.wrapping_add(1) % (1 << INDEX_BITS);
            // No persistent keepalive, so idle sessions expire. With it, both ends of every tunnel would start a
            // handshake at the same moment, without jitter, and repeat it until this thread has caught up.
            let mut tunnel = Tunn::new(
                identity.key.secret(),
                peer.key.0.into(),
                None,
                None,
                self.next_index,
                Some(identity.limiter.clone()),
            );
            // The peer's own handshake may have arrived before its key was known here, and it would wait 5 s
            // to retry.
            transmit(
                &self.udp,
                peer,
                &tunnel.format_handshake_initiation(buffer, false),
            );
            self.by_index.insert(self.next_index, (*peer, tunnel));
        }
        let routes = self.by_index.iter();
        self.routes = routes
            .map(|(index, (peer, _))| (peer.allowed.address(), *index))
            .collect();
    }

    fn send(&mut self, packet: &[u8], buffer: &mut [u8]) {
        let to = Tunn::dst_address(packet).and_then(|to| match to {
            IpAddr::V4(to) => Some(to),
            IpAddr::V6(to) => self.ipv6?.extract(to),
        });
        if let Some(to) = to
            && let Some((_, index)) = self.routes.range(..=to).next_back()
            && let Some((peer, tunnel)) = self.by_index.get_mut(index)
            && peer.allowed.contains(to)
        {
            transmit(&self.udp, peer, &tunnel.encapsulate(packet, buffer));
        }
    }

    fn receive(&mut self, datagram: &[u8], from: SocketAddr, buffer: &mut [u8]) {
        let index = self.peer_index(datagram, from, buffer);
        let Some((peer, tunnel)) = index.and_then(|index| self.by_index.get_mut(&index)) else {
            return;
        };
        match tunnel.decapsulate(Some(from.ip()), datagram, buffer) {
            TunnResult::WriteToTunnelV4(packet, source) if peer.allowed.contains(source) => {
                let _ = (&self.tun).write(packet);
            }
            TunnResult::WriteToTunnelV6(packet, source) => {
                let source = self.ipv6.and_then(|prefix| prefix.extract(source));
                if source.is_some_and(|source| peer.allowed.contains(source)) {
                    let _ = (&self.tun).write(packet);
                }
            }
            result @ (TunnResult::WriteToNetwork(_) | TunnResult::Done) => {
                transmit(&self.udp, peer, &result);
                // The packets that waited for this handshake; their queue is bounded.
                while transmit(&self.udp, peer, &tunnel.decapsulate(None, &[], buffer)) {}
            }
            _ => {}
        }
    }

    /// The index of the peer that a datagram claims to be from. That peer's tunnel then authenticates it.
    fn peer_index(&self, datagram: &[u8], from: SocketAddr, buffer: &mut [u8]) -> Option<u32> {
        let identity = self.identity.as_ref()?;
        let session = match identity
            .limiter
            .verify_packet(Some(from.ip()), datagram, buffer)
        {
            Ok(Packet::PacketData(packet)) => packet.receiver_idx,
            Ok(Packet::HandshakeResponse(packet)) => packet.receiver_idx,
            Ok(Packet::PacketCookieReply(packet)) => packet.receiver_idx,
            Ok(Packet::HandshakeInit(packet)) => {
                let half =
                    parse_handshake_anon(&identity.key.secret(), &identity.public, &packet).ok()?;
                let mut peers = self.by_index.iter();
                let found = peers.find(|(_, (peer, _))| peer.key.0 == half.peer_static_public);
                return found.map(|(index, _)| *index);
            }
            Err(TunnResult::WriteToNetwork(cookie)) => {
                let _ = self.udp.send_to(cookie, from);
                return None;
            }
            Err(_) => return None,
        };
        Some(session >> (u32::BITS - INDEX_BITS))
    }

    fn tick(&mut self, buffer: &mut [u8]) {
        if let Some(identity) = &self.identity {
            identity.limiter.reset_count();
        }
        for (peer, tunnel) in self.by_index.values_mut() {
            transmit(&self.udp, peer, &tunnel.update_timers(buffer));
        }
    }
}

/// Sends the datagram in `result`. Returns whether there was one.
fn transmit(udp: &UdpSocket, peer: &Peer, result: &TunnResult<'_>) -> bool {
    let TunnResult::WriteToNetwork(datagram) = result else {
        return false;
    };
    let _ = udp.send_to(datagram, peer.endpoint);
    true
}
