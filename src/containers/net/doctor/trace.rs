//! Probes in the network namespace of a process, for `orc network trace`. All of them block.

use std::io::ErrorKind;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, SocketAddrV4, TcpStream, UdpSocket};
use std::os::fd::AsFd as _;
use std::path::Path;
use std::time::Duration;

use hickory_proto::op::{Message, Query, ResponseCode};
use hickory_proto::rr::{Name, RecordType};
use orc_base::{Error, Kind, Result};
use orc_host::network::Protocol;
use orc_host::network::trace::Outcome;

use crate::dns::resolv::{MAX_FILE_BYTES, ResolvConf};
use crate::kernel::netns;

/// Long enough for one retransmission.
pub(super) const TIMEOUT: Duration = Duration::from_millis(2500);

fn in_netns<T: Send>(pid: i32, work: impl FnOnce() -> Result<T> + Send) -> Result<T> {
    let namespace = netns::open(format!("/proc/{pid}/ns/net").as_ref())?;
    netns::run_in(namespace.as_fd(), work)
}

/// Opens a TCP connection and closes it again.
pub fn connect(pid: i32, address: SocketAddrV4) -> Result<Outcome> {
    in_netns(pid, || {
        let connected = TcpStream::connect_timeout(&address.into(), TIMEOUT);
        Ok(match connected.map_err(|error| error.kind()) {
            Ok(_) => Outcome::Connected,
            Err(ErrorKind::ConnectionRefused) => Outcome::Refused,
            Err(ErrorKind::TimedOut) => Outcome::Timeout,
            Err(_) => Outcome::Unreachable,
        })
    })
}

/// Resolves `name` as a process would with the `hosts` and `resolv.conf` files in `etc`. Also returns the
/// source of the answer.
pub fn resolve(pid: i32, etc: &Path, name: &str) -> Result<(Ipv4Addr, String)> {
    let hosts = orc_base::fs::read_limited(&etc.join("hosts"), MAX_FILE_BYTES).unwrap_or_default();
    if let Some(address) = lookup_in_hosts(&String::from_utf8_lossy(&hosts), name) {
        return Ok((address, "/etc/hosts".into()));
    }
    let resolver = ResolvConf::read(&etc.join("resolv.conf"))?;
    in_netns(pid, || {
        let mut result = Err(Error::not_found("/etc/resolv.conf names no DNS server"));
        for server in resolver.nameservers.iter().map(|server| server.address) {
            result = Err(Error::not_found(format!(
                "DNS server {server} does not know {name}"
            )));
            for candidate in candidates(&resolver, name) {
                match query(server, &candidate) {
                    Ok(address) => return Ok((address, format!("DNS server {server}"))),
                    Err(error) if error.kind() == Kind::NotFound => {}
                    Err(error) => {
                        let timed_out = error.kind() == Kind::Timeout;
                        result = Err(error);
                        if timed_out {
                            break;
                        }
                    }
                }
            }
            if result
                .as_ref()
                .is_err_and(|error| error.kind() == Kind::NotFound)
            {
                break;
            }
        }
        result
    })
}

fn lookup_in_hosts(hosts: &str, name: &str) -> Option<Ipv4Addr> {
    hosts.lines().find_map(|line| {
        let mut words = line.split('#').next()?.split_whitespace();
        let address = words.next()?.parse().ok()?;
        words
            .any(|word| word.eq_ignore_ascii_case(name))
            .then_some(address)
    })
}

/// The absolute names to try, in the order of resolv.conf(5).
fn candidates(resolver: &ResolvConf, name: &str) -> Vec<String> {
    if name.ends_with('.') {
        return vec![name.to_owned()];
    }
    let mut options = resolver.options.iter().rev();
    let ndots = options.find_map(|option| option.strip_prefix("ndots:")?.parse().ok());
    let domains = resolver
        .search
        .iter()
        .map(|domain| domain.trim_end_matches('.'));
    let domains = domains.filter(|domain| !domain.is_empty());
    let mut names: Vec<_> = domains.map(|domain| format!("{name}.{domain}.")).collect();
    let is_first = name.matches('.').count() >= ndots.unwrap_or(1);
    names.insert(if is_first { 0 } else { names.len() }, format!("{name}."));
    names
}

/// Queries `server` for an A record from the calling thread's namespace. Fails with `NotFound` if there is
/// none.
pub(super) fn query(server: IpAddr, name: &str) -> Result<Ipv4Addr> {
    let malformed =
        |error: &dyn std::fmt::Display| Error::invalid(format!("look up {name}: {error}"));
    let mut message = Message::query();
    message.metadata.recursion_desired = true;
    let parsed = Name::from_ascii(name).map_err(|error| malformed(&error))?;
    message.add_query(Query::query(parsed, RecordType::A));
    let request = message.to_vec().map_err(|error| malformed(&error))?;
    let mut buffer = [0; 4096];
    let mut exchange = || {
        let socket = UdpSocket::bind(if server.is_ipv4() {
            "0.0.0.0:0"
        } else {
            "[::]:0"
        })?;
        socket.set_read_timeout(Some(TIMEOUT))?;
        socket.connect((server, 53))?;
        socket.send(&request)?;
        socket.recv(&mut buffer)
    };
    let length = exchange()
        .map_err(|_| Error::timeout(format!("DNS server {server} did not respond for {name}")))?;
    let response = Message::from_vec(&buffer[..length]).map_err(|error| malformed(&error))?;
    let address = response
        .answers
        .iter()
        .find_map(|record| match record.data.ip_addr()? {
            IpAddr::V4(address) => Some(address),
            IpAddr::V6(_) => None,
        });
    address.ok_or_else(|| match response.metadata.response_code {
        ResponseCode::NoError | ResponseCode::NXDomain => {
            Error::not_found(format!("DNS server {server} has no record for {name}"))
        }
        code => Error::unavailable(format!("DNS server {server} answered `{code}` for {name}")),
    })
}

/// The listening TCP sockets, or the unconnected UDP sockets.
pub fn sockets(pid: i32, protocol: Protocol) -> Vec<SocketAddr> {
    let (file, state) = match protocol {
        Protocol::Tcp => ("tcp", "0A"),
        Protocol::Udp => ("udp", "07"),
    };
    // A kernel without IPv6 lacks the second file.
    let read = |suffix| std::fs::read_to_string(format!("/proc/{pid}/net/{file}{suffix}"));
    let text = ["", "6"]
        .map(|suffix| read(suffix).unwrap_or_default())
        .concat();
    let rows = orc_base::sockets::parse(&text).filter(|row| row.state == state);
    let resolver = IpAddr::from(crate::dns::resolv::EMBEDDED_DNS_ADDRESS);
    rows.map(|row| row.local)
        .filter(|local| local.ip() != resolver)
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn follows_the_search_rules_of_the_resolver() {
        let pod = ResolvConf::parse("search shop.svc.cluster.local\noptions ndots:5\n");
        assert_eq!(
            candidates(&pod, "db.shop"),
            ["db.shop.shop.svc.cluster.local.", "db.shop."]
        );
        assert_eq!(candidates(&pod, "db."), ["db."]);
        let container = ResolvConf::parse("search lan\noptions ndots:0\n");
        assert_eq!(candidates(&container, "db"), ["db.", "db.lan."]);
        let hosts = "::1 db\n# 10.0.0.1 db\n10.0.0.2 cache DB # comment\n";
        assert_eq!(lookup_in_hosts(hosts, "db"), Some([10, 0, 0, 2].into()));
        assert_eq!(lookup_in_hosts(hosts, "comment"), None);
    }
}
