//! Watches netlink notifications for external changes to orc's firewall rules, and for deleted links and routing rules.
//!
//! The kernel reports every change, and for rules also the socket that made it. [`crate::net`] decides how to
//! react.

use orc_base::{Context, Result};
use rustix::io::Errno;
use rustix::net::netlink::NETFILTER;

use crate::kernel::netlink::{self, Socket};
use crate::kernel::nft::SUBSYSTEM;
use crate::kernel::route;

/// `1 << (NFNLGRP_NFTABLES - 1)`
const GROUP_NFTABLES: u32 = 1 << 6;
/// `RTMGRP_LINK`
const GROUP_LINK: u32 = 1;
/// `RTMGRP_IPV4_RULE`
const GROUP_ROUTING_RULE: u32 = 0x80;
/// Marks the end of a transaction, and names no table.
const NEW_GENERATION: u16 = SUBSYSTEM | 15;
/// Later message types are about sets and objects, which tools such as fail2ban change all the time.
const DELETE_RULE: u16 = SUBSYSTEM | 8;
/// The receive buffer size, enough for the notifications of a large ruleset.
const BACKLOG_BYTES: usize = 64 << 20;

/// A subscription to one netlink multicast group.
#[derive(Debug)]
pub(crate) struct Watch {
    /// A netlink socket. It is datagram-based, and tokio's UDP type only needs to poll and receive.
    socket: tokio::net::UdpSocket,
    buffer: Vec<u8>,
}

/// The summary of one batch of notifications.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum WatchEvent {
    Unrelated,
    Changed,
    /// The socket buffer overflowed, and notifications were lost.
    Overrun,
}

impl Watch {
    /// Watches nftables. Must be called within a runtime.
    pub(crate) fn rules() -> Result<Self> {
        Self::new(Socket::open(Some(NETFILTER), GROUP_NFTABLES)?)
            .context(|| "watch for firewall rule changes")
    }

    /// Watches links and routing rules. Must be called within a runtime.
    pub(crate) fn links() -> Result<Self> {
        Self::new(Socket::open(None, GROUP_LINK | GROUP_ROUTING_RULE)?)
            .context(|| "watch for interface changes")
    }

    fn new(socket: Socket) -> Result<Self> {
        socket.set_buffer_size(BACKLOG_BYTES);
        let socket = std::net::UdpSocket::from(socket.into_fd());
        let open = || -> std::io::Result<_> {
            socket.set_nonblocking(true)?;
            tokio::net::UdpSocket::from_std(socket)
        };
        Ok(Self {
            socket: open()?,
            buffer: vec![0; netlink::RECEIVE_BUFFER_BYTES],
        })
    }

    /// Waits for nftables notifications and drains them. Changes made by `own_port` are ignored.
    /// `on_foreign_change` is called for each table outside `tables` whose chains or rules changed.
    pub(crate) async fn next_rule_change(
        &mut self,
        tables: &[String],
        own_port: u32,
        on_foreign_change: impl Fn(&str),
    ) -> Result<WatchEvent> {
        self.next_event(|message| {
            let Some(table) = (message.port != own_port)
                .then(|| table_name(message))
                .flatten()
            else {
                return false;
            };
            let ours = tables.contains(&table);
            if !ours && message.kind <= DELETE_RULE {
                on_foreign_change(&table);
            }
            ours
        })
        .await
    }

    /// Waits for link notifications and drains them. Only removals count: of a link whose name `is_relevant`,
    /// and of a routing rule of the form that orc adds.
    pub(crate) async fn next_link_removal(
        &mut self,
        is_relevant: impl Fn(&str) -> bool,
    ) -> Result<WatchEvent> {
        self.next_event(|message| {
            message.kind == libc::RTM_DELRULE && route::parse_mark_rule(message.payload).is_some()
                || removed_link(message).is_some_and(|name| is_relevant(&name))
        })
        .await
    }

    async fn next_event(
        &mut self,
        is_relevant: impl Fn(&netlink::ReceivedMessage<'_>) -> bool,
    ) -> Result<WatchEvent> {
        self.socket.readable().await?;
        let mut event = WatchEvent::Unrelated;
        loop {
            match self.socket.try_recv(&mut self.buffer) {
                Ok(length) => {
                    let changed = netlink::messages(&self.buffer[..length])
                        .filter(&is_relevant)
                        .count()
                        > 0;
                    if changed && event == WatchEvent::Unrelated {
                        event = WatchEvent::Changed;
                    }
                }
                Err(error) if error.kind() == std::io::ErrorKind::WouldBlock => return Ok(event),
                Err(error) => match Errno::from_io_error(&error) {
                    Some(Errno::NOBUFS) => event = WatchEvent::Overrun,
                    _ => return Err(error.into()),
                },
            }
        }
    }
}

/// All messages about tables, chains, sets and rules have the table's name as attribute 1.
fn table_name(message: &netlink::ReceivedMessage<'_>) -> Option<String> {
    if message.kind & 0xff00 != SUBSYSTEM || message.kind == NEW_GENERATION {
        return None;
    }
    netlink::attribute(message.payload.get(4..)?, 1).map(netlink::parse_string)
}

/// The name of the link, if the message reports its deletion.
fn removed_link(message: &netlink::ReceivedMessage<'_>) -> Option<String> {
    // The first byte is the family: `AF_BRIDGE` means that a port only left its bridge.
    if message.kind != libc::RTM_DELLINK || *message.payload.first()? != 0 {
        return None;
    }
    Some(route::parse_link(message.payload)?.name)
}
