//! Parses `--network` in its short and long forms, `--add-host`, `--link` and the IP address flags.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use orc_base::{Error, Result};
use orc_host::container::NetworkMode;
use orc_host::network::{ENDPOINT_INTERFACE, EndpointSpec, Link};

use crate::flags::csv;

/// Parses all `--network` flags into either an exclusive mode or a list of networks to join. `default` means
/// `bridge`.
pub fn networks(texts: &[String]) -> Result<(NetworkMode, Vec<EndpointSpec>)> {
    if let [text] = texts {
        match text.as_str() {
            "none" => return Ok((NetworkMode::None, Vec::new())),
            "host" => return Ok((NetworkMode::Host, Vec::new())),
            _ => {}
        }
        if let Some(container) = text.strip_prefix("container:") {
            return match container.is_empty() {
                true => Err(Error::invalid(
                    "`--network container:` requires a container name",
                )),
                false => Ok((NetworkMode::Container(container.to_owned()), Vec::new())),
            };
        }
    }
    if let Some(exclusive) = texts
        .iter()
        .find(|text| matches!(text.as_str(), "none" | "host") || text.starts_with("container:"))
    {
        return Err(Error::invalid(format!(
            "`--network {exclusive}` cannot be combined with other networks"
        )));
    }
    let endpoints = texts
        .iter()
        .map(|text| endpoint(text))
        .collect::<Result<_>>()?;
    Ok((NetworkMode::Networks, endpoints))
}

/// `NAME`, or `name=NAME,alias=A,ip=10.0.0.2,mac-address=…,gw-priority=1`.
fn endpoint(text: &str) -> Result<EndpointSpec> {
    let fail = |reason: String| Error::invalid(format!("invalid `--network {text}`: {reason}"));
    let mut endpoint = EndpointSpec::default();
    if !text.contains('=') {
        endpoint.network = resolve_default(text);
    } else {
        for (key, value) in csv::parse_options(text).map_err(|reason| fail(reason.into()))? {
            let value = value
                .as_deref()
                .ok_or_else(|| fail(format!("`{key}` has no value")))?;
            match key.trim().to_lowercase().as_str() {
                "name" => endpoint.network = resolve_default(value),
                "alias" => endpoint.aliases.push(value.to_owned()),
                "ip" => endpoint.ipv4 = Some(ipv4(value)?),
                "ip6" => endpoint.ipv6 = Some(ipv6(value)?),
                "link-local-ip" => endpoint.link_local.push(link_local_ip(value)?),
                "mac-address" => endpoint.mac = Some(value.to_owned()),
                "driver-opt" => {
                    let (option, value) = value
                        .split_once('=')
                        .ok_or_else(|| fail(format!("driver option `{value}` has no value")))?;
                    let (option, value) = (option.trim(), value.trim().to_owned());
                    if option == ENDPOINT_INTERFACE {
                        endpoint.interface = Some(value);
                    } else {
                        endpoint.driver_options.insert(option.to_owned(), value);
                    }
                }
                "gw-priority" => {
                    endpoint.gateway_priority = value
                        .parse()
                        .map_err(|_| fail(format!("`{value}` is not a number")))?;
                }
                _ => {
                    return Err(fail(format!("unknown or unsupported field `{key}`")));
                }
            }
        }
    }
    match endpoint.network.is_empty() {
        true => Err(fail("a network name is required".into())),
        false => Ok(endpoint),
    }
}

fn resolve_default(name: &str) -> String {
    match name {
        "default" => "bridge".to_owned(),
        name => name.to_owned(),
    }
}

/// `--ip`.
pub fn ipv4(text: &str) -> Result<Ipv4Addr> {
    text.parse().map_err(|_| {
        Error::invalid(format!(
            "invalid IPv4 address `{text}`: use a form such as 172.20.0.10"
        ))
    })
}

/// `--ip6`.
pub fn ipv6(text: &str) -> Result<Ipv6Addr> {
    text.parse().map_err(|_| {
        Error::invalid(format!(
            "invalid IPv6 address `{text}`: use a form such as fd00:20::10"
        ))
    })
}

/// `--link-local-ip`.
pub fn link_local_ip(text: &str) -> Result<IpAddr> {
    text.parse().map_err(|_| {
        Error::invalid(format!(
            "invalid IP address `{text}`: use a form such as 169.254.1.1"
        ))
    })
}

/// Parses `--link CONTAINER[:ALIAS]`. The alias defaults to the container name.
pub fn link(text: &str) -> Link {
    let (peer, alias) = text.split_once(':').unwrap_or((text, text));
    Link {
        peer: peer.into(),
        alias: alias.into(),
    }
}

/// Parses `--add-host NAME:ADDRESS`. The separator may also be `=`, and the address may be in brackets.
pub fn add_host(text: &str) -> Result<(String, String)> {
    let fail = || {
        Error::invalid(format!(
            "`--add-host {text}`: use NAME:ADDRESS, or NAME:host-gateway for the host"
        ))
    };
    let (name, address) = text
        .split_once('=')
        .or_else(|| text.split_once(':'))
        .ok_or_else(fail)?;
    let address = address
        .strip_prefix('[')
        .and_then(|inner| inner.strip_suffix(']'))
        .unwrap_or(address);
    let is_valid_address = address == "host-gateway" || address.parse::<std::net::IpAddr>().is_ok();
    match is_valid_address && !name.is_empty() && !name.contains(char::is_whitespace) {
        true => Ok((name.to_owned(), address.to_owned())),
        false => Err(fail()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn strings(texts: &[&str]) -> Vec<String> {
        texts.iter().map(|text| (*text).to_owned()).collect()
    }

    #[test]
    fn modes_and_networks() {
        assert_eq!(networks(&strings(&["host"])).unwrap().0, NetworkMode::Host);
        assert_eq!(
            networks(&strings(&["container:a"])).unwrap().0,
            NetworkMode::Container("a".into())
        );
        let (mode, endpoints) = networks(&strings(&[
            "front",
            "name=back,alias=db,alias=sql,ip=10.0.0.9,gw-priority=-1",
        ]))
        .unwrap();
        assert_eq!(mode, NetworkMode::Networks);
        assert_eq!(endpoints[0].network, "front");
        assert_eq!(endpoints[1].aliases, ["db", "sql"]);
        assert_eq!(endpoints[1].ipv4.unwrap().to_string(), "10.0.0.9");
        assert_eq!(
            networks(&strings(&["default"])).unwrap().1[0].network,
            "bridge"
        );
        for bad in [
            &["container:"][..],
            &["a", "host"],
            &["alias=x"],
            &["name=a,what=b"],
            &["name=a,ip=x"],
            &[""],
        ] {
            assert!(networks(&strings(bad)).is_err(), "{bad:?}");
        }
    }

    #[test]
    fn hosts() {
        assert_eq!(
            add_host("a:10.0.0.1").unwrap(),
            ("a".into(), "10.0.0.1".into())
        );
        assert_eq!(add_host("a=[::1]").unwrap().1, "::1");
        assert_eq!(add_host("a:::1").unwrap().1, "::1");
        assert_eq!(add_host("a:host-gateway").unwrap().1, "host-gateway");
        for bad in ["", "a", "a:", ":1.2.3.4", "a:nope", "a b:1.2.3.4"] {
            assert!(add_host(bad).is_err(), "{bad}");
        }
    }
}
