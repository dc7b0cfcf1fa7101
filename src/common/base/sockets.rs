//! The socket tables of procfs: `/proc/PID/net/{tcp,udp}` and their IPv6 forms (proc_pid_net(5)).

use std::net::{IpAddr, SocketAddr};

/// One row of a socket table.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Socket<'a> {
    pub local: SocketAddr,
    pub remote: SocketAddr,
    /// The TCP state in hexadecimal: `01` is established and `0A` listening.
    pub state: &'a str,
    pub uid: u32,
    /// 0 once no process has the socket open. `uid` is then meaningless.
    pub inode: u64,
}

/// Parses a table, skipping its header and malformed rows.
pub fn parse(table: &str) -> impl Iterator<Item = Socket<'_>> {
    table.lines().filter_map(|line| {
        let mut columns = line.split_whitespace().skip(1);
        Some(Socket {
            local: address(columns.next()?)?,
            remote: address(columns.next()?)?,
            state: columns.next()?,
            uid: columns.nth(3)?.parse().ok()?,
            inode: columns.nth(1)?.parse().ok()?,
        })
    })
}

/// The kernel prints an address as 32-bit words in the host's byte order.
fn address(text: &str) -> Option<SocketAddr> {
    let (words, port) = text.split_once(':')?;
    let mut bytes = Vec::new();
    for start in (0..words.len()).step_by(8) {
        bytes.extend(
            u32::from_str_radix(words.get(start..start + 8)?, 16)
                .ok()?
                .to_ne_bytes(),
        );
    }
    let ip = match <[u8; 4]>::try_from(bytes) {
        Ok(bytes) => IpAddr::from(bytes),
        Err(bytes) => IpAddr::from(<[u8; 16]>::try_from(bytes).ok()?).to_canonical(),
    };
    Some(SocketAddr::new(ip, u16::from_str_radix(port, 16).ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_a_real_listener() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let table = std::fs::read_to_string("/proc/thread-self/net/tcp").unwrap();
        let found = parse(&table).find(|row| row.local == listener.local_addr().unwrap());
        let uid = rustix::process::geteuid().as_raw();
        assert_eq!(found.map(|row| (row.state, row.uid)), Some(("0A", uid)));
    }
}
