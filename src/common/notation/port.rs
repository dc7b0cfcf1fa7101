//! Published and exposed ports, as parsed by Docker's `go-connections/nat`.

use std::net::IpAddr;
use std::str::FromStr;

use orc_base::{Error, Result};
use orc_host::network::{Port, PortBinding};

/// The first and last port of an inclusive range.
pub type PortRange = (u16, u16);

/// Host port 0, which asks for an ephemeral port.
const EPHEMERAL: PortRange = (0, 0);

/// `[[IP:][HOST[-HOST]]:]CONTAINER[-CONTAINER][/PROTOCOL]`, as in `-p` and Compose's `ports`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PortSpec {
    host_ip: Option<String>,
    host: Option<PortRange>,
    container: PortRange,
    protocol: String,
}

impl PortSpec {
    /// The host address as it was written, without brackets. Compose hashes this spelling.
    pub fn host_ip(&self) -> Option<&str> {
        self.host_ip.as_deref()
    }

    /// `tcp`, `udp` or `sctp`.
    pub fn protocol(&self) -> &str {
        &self.protocol
    }

    /// Each container port with its host ports as written, which may be 0. Ranges of equal length are
    /// paired; a single container port takes the whole host range.
    pub fn mappings(&self) -> impl ExactSizeIterator<Item = (u16, Option<PortRange>)> {
        let ((first, last), host) = (self.container, self.host);
        (first..=last).map(move |port| {
            let paired = |(low, _): PortRange| (low + (port - first), low + (port - first));
            (
                port,
                if first == last {
                    host
                } else {
                    host.map(paired)
                },
            )
        })
    }

    /// One binding per container port. Fails for SCTP, which is valid but not supported.
    pub fn bindings(&self) -> Result<Vec<PortBinding>> {
        let protocol = self.protocol.parse()?;
        let host_ip = self.host_ip().map(host_ip).transpose()?;
        let bindings = self.mappings().map(|(number, host)| PortBinding {
            port: Port { number, protocol },
            host_ip,
            host_ports: host.filter(|host| *host != EPHEMERAL),
        });
        Ok(bindings.collect())
    }
}

impl FromStr for PortSpec {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        let invalid = |reason: &str| Error::invalid(format!("`{text}`: {reason}"));
        let (ports, protocol) = split_protocol(text);
        let protocol = protocol.to_ascii_lowercase();
        if !matches!(protocol.as_str(), "tcp" | "udp" | "sctp") {
            return Err(invalid(&format!("invalid proto: {protocol}")));
        }
        let (rest, container) = ports.rsplit_once(':').unwrap_or(("", ports));
        if container.is_empty() {
            return Err(invalid("no port specified"));
        }
        let (ip, host) = rest.rsplit_once(':').unwrap_or(("", rest));
        let ip = Some(strip_brackets(ip)).filter(|ip| !ip.is_empty());
        ip.map(host_ip).transpose()?;
        let container = parse_range(container)?;
        let host = match host {
            "" => None,
            host => Some(host_ports(host)?.unwrap_or(EPHEMERAL)),
        };
        let span = |(first, last): PortRange| last - first;
        if span(container) > 0 && host.is_some_and(|host| span(host) != span(container)) {
            return Err(invalid(
                "invalid ranges specified for container and host ports",
            ));
        }
        Ok(Self {
            host_ip: ip.map(str::to_owned),
            host,
            container,
            protocol,
        })
    }
}

/// Parses `PORT[-PORT][/PROTOCOL]`, as in `--expose` and Compose's `expose`.
pub fn parse_exposed(text: &str) -> Result<Vec<Port>> {
    let (ports, protocol) = split_protocol(text);
    let protocol = protocol.parse()?;
    let (first, last) = parse_range(ports)?;
    let ports = (first..=last).map(|number| Port { number, protocol });
    Ok(ports.collect())
}

/// Parses a host port or range. An empty string and `0` ask for an ephemeral port and give `None`.
pub fn host_ports(text: &str) -> Result<Option<PortRange>> {
    match text {
        "" | "0" => Ok(None),
        text => parse_range(text).map(Some),
    }
}

/// Parses a host address, with or without brackets.
pub fn host_ip(text: &str) -> Result<IpAddr> {
    let bare = strip_brackets(text);
    bare.parse()
        .map_err(|_| Error::invalid(format!("invalid ip address: {bare}")))
}

fn strip_brackets(text: &str) -> &str {
    let inner = text
        .strip_prefix('[')
        .and_then(|rest| rest.strip_suffix(']'));
    inner.unwrap_or(text)
}

fn split_protocol(text: &str) -> (&str, &str) {
    let (ports, protocol) = text.split_once('/').unwrap_or((text, ""));
    (ports, if protocol.is_empty() { "tcp" } else { protocol })
}

fn parse_range(text: &str) -> Result<PortRange> {
    let port = |part: &str| match part.trim().parse::<u16>() {
        Ok(0) | Err(_) => Err(Error::invalid(format!(
            "invalid containerPort or hostPort: {text}: use a port from 1 to 65535 or a range"
        ))),
        Ok(port) => Ok(port),
    };
    let (first, last) = text.split_once('-').unwrap_or((text, text));
    match (port(first)?, port(last)?) {
        (first, last) if first <= last => Ok((first, last)),
        _ => Err(Error::invalid(format!("invalid port range: {text}"))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn describe(binding: &PortBinding) -> String {
        let ip = binding.host_ip.map(|ip| format!("{ip} "));
        let host = match binding.host_ports {
            None => "any".to_owned(),
            Some((low, high)) if low == high => low.to_string(),
            Some((low, high)) => format!("{low}-{high}"),
        };
        format!("{}{host}->{}", ip.unwrap_or_default(), binding.port)
    }

    #[test]
    fn accepts_what_docker_accepts() {
        for (text, expected) in [
            ("80", "any->80/tcp"),
            (":80", "any->80/tcp"),
            ("0:80", "any->80/tcp"),
            ("8080:80", "8080->80/tcp"),
            (":8080:80/", "8080->80/tcp"),
            ("53:53/UDP", "53->53/udp"),
            ("127.0.0.1:8080:80", "127.0.0.1 8080->80/tcp"),
            ("127.0.0.1::80", "127.0.0.1 any->80/tcp"),
            ("127.0.0.1:0:80", "127.0.0.1 any->80/tcp"),
            ("[::1]:8080:80", "::1 8080->80/tcp"),
            ("::1:8080:80", "::1 8080->80/tcp"),
            ("8000-8010:80", "8000-8010->80/tcp"),
            ("65534-65535:80-81", "65534->80/tcp, 65535->81/tcp"),
            ("80-81", "any->80/tcp, any->81/tcp"),
        ] {
            let bindings = text.parse::<PortSpec>().unwrap().bindings().unwrap();
            let described: Vec<_> = bindings.iter().map(describe).collect();
            assert_eq!(described.join(", "), expected, "{text}");
        }
    }

    #[test]
    fn rejects_invalid_specs() {
        for bad in [
            "",
            ":",
            "0",
            "80:0",
            "65536",
            "x",
            "a:80",
            "80:a",
            "80:",
            "81-80",
            "1-2:3-5",
            "0:80-81",
            "80/icmp",
            "x:1:2",
            "1.2.3:80:80",
            "127.0.0.1:80",
            "[::1:80:80",
            "1:2:3:4",
        ] {
            assert!(bad.parse::<PortSpec>().is_err(), "{bad}");
        }
        assert!("80/sctp".parse::<PortSpec>().unwrap().bindings().is_err());
    }

    #[test]
    fn exposed_ports() {
        let describe = |text: &str| -> Vec<String> {
            parse_exposed(text)
                .unwrap()
                .iter()
                .map(Port::to_string)
                .collect()
        };
        assert_eq!(describe("80"), ["80/tcp"]);
        assert_eq!(describe("80-81/udp"), ["80/udp", "81/udp"]);
        for bad in ["", "x", "0", "81-80", "80/icmp"] {
            assert!(parse_exposed(bad).is_err(), "{bad}");
        }
    }
}
