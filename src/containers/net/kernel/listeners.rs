//! Finds the TCP listeners of a network namespace with sock_diag(7).
//!
//! A query takes microseconds. Reading `/proc/PID/net/tcp` takes milliseconds, because it walks the table of all
//! connections too.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::os::fd::AsFd;
use std::path::Path;

use orc_base::Result;
use rustix::net::{AddressFamily, netlink};

use crate::kernel::netlink::{Message, Socket};
use crate::kernel::netns;

const SOCK_DIAG_BY_FAMILY: u16 = 20;
const IPPROTO_TCP: u8 = 6;
const TCP_LISTEN: u32 = 10;
/// The size of `struct inet_diag_req_v2`.
const REQUEST_LEN: usize = 56;
/// The offset of `id.idiag_src` in `struct inet_diag_msg`.
const ADDRESS_OFFSET: usize = 8;
/// Those of `id.idiag_sport` and `idiag_inode`.
const PORT_OFFSET: usize = 4;
const INODE_OFFSET: usize = 68;
/// That of `idiag_rqueue`, which for a listener counts the connections that it has not accepted.
const QUEUE_OFFSET: usize = 56;

/// Keeps its namespace alive until it is dropped.
#[derive(Debug)]
pub struct Listeners(Socket);

impl Listeners {
    /// For the namespace that is pinned at `path`.
    pub fn open(path: &Path) -> Result<Self> {
        let open = || Socket::open(Some(netlink::SOCK_DIAG), 0);
        netns::run_in(netns::open(path)?.as_fd(), open).map(Self)
    }

    /// Whether something listens outside 127.0.0.0/8 and `::1`.
    pub fn any_outside_loopback(&mut self) -> Result<bool> {
        Ok(!self.outside_loopback()?.is_empty())
    }

    /// Like [`Self::any_outside_loopback`], and no connection is waiting to be accepted.
    pub fn are_accepting(&mut self) -> Result<bool> {
        let sockets = self.sockets()?;
        let is_clear =
            |socket: &Vec<u8>| socket.get(QUEUE_OFFSET..QUEUE_OFFSET + 4) == Some(&[0; 4]);
        Ok(!sockets.is_empty() && sockets.iter().all(is_clear))
    }

    /// The ports of those listeners, each with the inode of a socket.
    pub fn outside_loopback(&mut self) -> Result<BTreeMap<u16, u32>> {
        let sockets = self.sockets()?;
        let parse = |socket: &Vec<u8>| {
            let port = u16::from_be_bytes(*socket.get(PORT_OFFSET..)?.first_chunk()?);
            let inode = u32::from_ne_bytes(*socket.get(INODE_OFFSET..)?.first_chunk()?);
            Some((port, inode))
        };
        Ok(sockets.iter().filter_map(parse).collect())
    }

    fn sockets(&mut self) -> Result<Vec<Vec<u8>>> {
        let mut sockets = self.dump::<4>(AddressFamily::INET)?;
        sockets.extend(self.dump::<16>(AddressFamily::INET6)?);
        Ok(sockets)
    }

    fn dump<const LEN: usize>(&mut self, family: AddressFamily) -> Result<Vec<Vec<u8>>>
    where
        IpAddr: From<[u8; LEN]>,
    {
        let mut header = [0; REQUEST_LEN];
        (header[0], header[1]) = (family.as_raw() as u8, IPPROTO_TCP);
        header[4..8].copy_from_slice(&(1_u32 << TCP_LISTEN).to_ne_bytes());
        let request = Message::new(SOCK_DIAG_BY_FAMILY, 0).family_header(&header);
        let is_outside = |socket: &[u8]| {
            let address = socket.get(ADDRESS_OFFSET..).and_then(<[u8]>::first_chunk);
            address.is_some_and(|bytes| !IpAddr::from(*bytes).to_canonical().is_loopback())
        };
        self.0.dump_matching(&request, &is_outside)
    }
}
