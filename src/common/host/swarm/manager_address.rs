//! The notation `HOST[:PORT]` for the cluster port of a manager, or of a load balancer in front of the managers.

use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::str::FromStr;

use orc_base::{Error, Result};
use serde::{Deserialize, Serialize};

use crate::swarm::{PORT, parse_address};

/// A DNS name or an IP address, with a port that defaults to [`PORT`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct ManagerAddress {
    host: String,
    port: u16,
}

impl ManagerAddress {
    /// An IP address, or a name in lower case without a final dot.
    pub fn host(&self) -> &str {
        &self.host
    }

    pub fn port(&self) -> u16 {
        self.port
    }

    /// `None` for a name.
    pub fn ip(&self) -> Option<IpAddr> {
        self.host.parse().ok()
    }
}

impl FromStr for ManagerAddress {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        let name_and_port = || {
            let (name, port) = text.split_once(':').unwrap_or((text, "0"));
            let name = name.strip_suffix('.').unwrap_or(name).to_ascii_lowercase();
            is_dns_name(&name).then_some((name, port.parse().ok()?))
        };
        let literal = parse_address(text).map(|address| (address.ip().to_string(), address.port()));
        let (host, port) = literal.or_else(name_and_port).ok_or_else(|| {
            Error::invalid(format!(
                "invalid manager address `{text}`: use HOST[:PORT], such as 10.0.0.5:{PORT} or orc.example.com"
            ))
        })?;
        let port = if port == 0 { PORT } else { port };
        Ok(Self { host, port })
    }
}

/// RFC 1123, with the underscores that resolvers and TLS clients accept.
fn is_dns_name(name: &str) -> bool {
    let is_label = |label: &str| {
        (1..=63).contains(&label.len())
            && label.trim_matches('-') == label
            && label
                .chars()
                .all(|c| c.is_ascii_alphanumeric() || "-_".contains(c))
    };
    // A numeric last label is a mistyped IPv4 address.
    let last = name.rsplit('.').next().unwrap_or_default();
    name.len() <= 253 && name.split('.').all(is_label) && !last.chars().all(|c| c.is_ascii_digit())
}

impl fmt::Display for ManagerAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.ip() {
            Some(ip) => SocketAddr::new(ip, self.port).fmt(f),
            None => write!(f, "{}:{}", self.host, self.port),
        }
    }
}

impl TryFrom<String> for ManagerAddress {
    type Error = Error;

    fn try_from(text: String) -> Result<Self> {
        text.parse()
    }
}

impl From<ManagerAddress> for String {
    fn from(address: ManagerAddress) -> Self {
        address.to_string()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_names_and_addresses() {
        for (text, expected) in [
            ("10.0.0.5", "10.0.0.5:2377"),
            ("10.0.0.5:6443", "10.0.0.5:6443"),
            ("fd00:0::5", "[fd00::5]:2377"),
            ("[fd00::5]:443", "[fd00::5]:443"),
            ("Orc.Example.com.", "orc.example.com:2377"),
            ("lb_1:6443", "lb_1:6443"),
        ] {
            let address: ManagerAddress = text.parse().unwrap();
            assert_eq!(address.to_string(), expected);
            assert_eq!(expected.parse::<ManagerAddress>().unwrap(), address);
        }
    }

    #[test]
    fn rejects_what_no_certificate_can_name() {
        let long = "a".repeat(64);
        for text in [
            "",
            ":1",
            "lb:",
            "lb:65536",
            "https://lb",
            "*.example.com",
            "a..b",
            "-a",
            "10.0.0.256",
            "grün",
            &long,
        ] {
            assert!(text.parse::<ManagerAddress>().is_err(), "{text}");
        }
    }
}
