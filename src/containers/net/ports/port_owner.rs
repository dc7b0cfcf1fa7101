//! Finds the process that holds a port. The result is used in error messages, so it is best effort.
//!
//! The socket is looked up in `/proc/net/{tcp,udp}{,6}` of this thread's namespace, and then among the
//! descriptors of all processes. Both scans are bounded.

use std::fs::File;
use std::io::{BufRead, BufReader, Read};
use std::net::{IpAddr, Ipv6Addr};

use crate::model::{Protocol, PublishedPort};

/// A table has 150 bytes per socket.
const MAX_TABLE_BYTES: u64 = 16 << 20;
/// The state of a listener in a table.
const TCP_LISTEN: &str = "0A";
const MAX_DESCRIPTORS: usize = 200_000;

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Process {
    pub(crate) pid: u32,
    pub(crate) name: String,
}

/// The process whose socket conflicts with `port`.
pub(crate) fn find(port: PublishedPort) -> Option<Process> {
    // Only the socket tables are read on the host thread. It has no capabilities, so it cannot read the
    // descriptors of a rootless proxy.
    let found = orc_base::bridge_net::on_host(move || sockets(port));
    let socket = found.into_iter().find(|socket| socket.inode != 0)?;
    find_by_inode(socket.inode)
}

/// Whether only connections conflict with `port`: those in `TIME_WAIT`, or those of a listener that has been closed.
pub(crate) fn has_only_connections(port: PublishedPort) -> bool {
    let sockets = sockets(port);
    port.protocol == Protocol::Tcp
        && !sockets.is_empty()
        && sockets.iter().all(|socket| !socket.is_listening)
}

#[derive(Debug, PartialEq, Eq)]
struct Socket {
    /// 0 if no process has the socket open any more.
    inode: u64,
    is_listening: bool,
}

fn sockets(port: PublishedPort) -> Vec<Socket> {
    let tables = match port.protocol {
        Protocol::Tcp => ["tcp", "tcp6"],
        Protocol::Udp => ["udp", "udp6"],
    };
    let mut found = Vec::new();
    for table in tables {
        // `/proc/net` would show the main thread's namespace.
        if let Ok(file) = File::open(format!("/proc/thread-self/net/{table}")) {
            let lines = BufReader::new(file.take(MAX_TABLE_BYTES)).lines();
            found.extend(
                lines
                    .map_while(Result::ok)
                    .filter_map(|line| parse(&line, port)),
            );
        }
    }
    found
}

/// Parses a table line (`sl local remote state … inode`) if its socket conflicts with `port`.
fn parse(line: &str, port: PublishedPort) -> Option<Socket> {
    let fields: Vec<&str> = line.split_ascii_whitespace().collect();
    let (address, number) = fields.get(1)?.split_once(':')?;
    if u16::from_str_radix(number, 16).ok()? != port.host_port || !conflicts(address, port.host_ip)
    {
        return None;
    }
    Some(Socket {
        inode: fields.get(9)?.parse().ok()?,
        is_listening: *fields.get(3)? == TCP_LISTEN,
    })
}

/// Whether a socket on `address`, in `/proc/net` notation, conflicts with one on `requested`.
fn conflicts(address: &str, requested: IpAddr) -> bool {
    let Some(bound) = parse_address(address) else {
        return false;
    };
    let any = bound.is_unspecified() || requested.is_unspecified();
    match (bound, requested) {
        // A socket on `[::]` may be dual-stack; the table does not show it.
        (IpAddr::V6(Ipv6Addr::UNSPECIFIED), _) => true,
        (IpAddr::V6(bound), IpAddr::V4(requested)) => bound
            .to_ipv4_mapped()
            .is_some_and(|bound| any || bound == requested),
        (IpAddr::V4(_), IpAddr::V6(_)) => false,
        _ => any || bound == requested,
    }
}

/// Parses an address in `/proc/net` notation: hexadecimal 32-bit words in native byte order.
fn parse_address(text: &str) -> Option<IpAddr> {
    let part = |at: usize| {
        let number = u32::from_str_radix(text.get(at * 8..at * 8 + 8)?, 16).ok()?;
        Some(number.to_ne_bytes())
    };
    match text.len() {
        8 => Some(IpAddr::from(part(0)?)),
        32 => {
            let mut octets = [0; 16];
            for (index, octets) in octets.chunks_mut(4).enumerate() {
                octets.copy_from_slice(&part(index)?);
            }
            Some(IpAddr::from(octets))
        }
        _ => None,
    }
}

fn find_by_inode(inode: u64) -> Option<Process> {
    let target = format!("socket:[{inode}]");
    let mut remaining = MAX_DESCRIPTORS;
    for process in std::fs::read_dir("/proc").ok()?.flatten() {
        let Some(pid) = process
            .file_name()
            .to_str()
            .and_then(|name| name.parse().ok())
        else {
            continue;
        };
        let Ok(descriptors) = std::fs::read_dir(process.path().join("fd")) else {
            continue;
        };
        for descriptor in descriptors.flatten() {
            remaining = remaining.checked_sub(1)?;
            if std::fs::read_link(descriptor.path())
                .is_ok_and(|link| link.as_os_str() == target.as_str())
            {
                return Some(Process {
                    pid,
                    name: process_name(pid),
                });
            }
        }
    }
    None
}

fn process_name(pid: u32) -> String {
    let mut name = Vec::new();
    if let Ok(file) = File::open(format!("/proc/{pid}/comm")) {
        let _ = file.take(64).read_to_end(&mut name);
    }
    orc_base::error::excerpt(String::from_utf8_lossy(&name).trim_end())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn port(host_ip: impl Into<IpAddr>) -> PublishedPort {
        PublishedPort {
            host_ip: host_ip.into(),
            host_port: 0x1388,
            container_port: 80,
            protocol: Protocol::Tcp,
        }
    }

    #[test]
    #[cfg(target_endian = "little")]
    fn lines_are_matched_by_port_and_address() {
        let line = "   0: 0100007F:1388 00000000:0000 0A 00000000:00000000 00:00000000 00000000     0        0 4711 1 0000000000000000 100 0 0 10 0";
        let found = Some(Socket {
            inode: 4711,
            is_listening: true,
        });
        assert_eq!(parse(line, port([127, 0, 0, 1])), found);
        assert_eq!(parse(line, port([0, 0, 0, 0])), found);
        assert_eq!(parse(line, port([127, 0, 0, 2])), None);
        assert_eq!(
            parse(&line.replace("1388", "1389"), port([0, 0, 0, 0])),
            None
        );
        let any6 = line.replace("0100007F:", "00000000000000000000000000000000:");
        assert_eq!(parse(&any6, port([127, 0, 0, 2])), found);
        let mapped = line.replace("0100007F:", "0000000000000000FFFF00000100007F:");
        assert_eq!(parse(&mapped, port([127, 0, 0, 1])), found);
        assert_eq!(parse(&mapped, port([127, 0, 0, 2])), None);
        assert_eq!(parse(&mapped, port(Ipv6Addr::LOCALHOST)), None);
        assert_eq!(parse(&mapped, port([0, 0, 0, 0])), found);
        // A socket on `::1` conflicts only with IPv6 addresses.
        let own6 = line.replace("0100007F:", "00000000000000000000000001000000:");
        assert_eq!(parse(&own6, port(Ipv6Addr::LOCALHOST)), found);
        assert_eq!(parse(&own6, port(Ipv6Addr::UNSPECIFIED)), found);
        assert_eq!(parse(&own6, port([0, 0, 0, 0])), None);
        assert_eq!(parse(line, port(Ipv6Addr::UNSPECIFIED)), None);
    }

    proptest::proptest! {
        #[test]
        fn any_line_is_read_without_panic(line: String) {
            let _ = parse(&line, port([127, 0, 0, 1]));
        }
    }
}
