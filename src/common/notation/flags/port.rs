//! Parses `-p` and `--expose`.

use std::net::Ipv4Addr;

use orc_base::{Context, Result};
use orc_host::network::{Port, PortBinding};

use crate::port::{self, PortSpec};

/// The bindings of one `-p`. Unlike Docker, it also accepts `IP:CONTAINER` for `IP::CONTAINER`.
pub fn publish(text: &str) -> Result<Vec<PortBinding>> {
    let spec: Result<PortSpec> = match text.rsplit_once(':') {
        Some((ip, port)) if ip.ends_with(']') || ip.parse::<Ipv4Addr>().is_ok() => {
            format!("{ip}::{port}").parse()
        }
        _ => text.parse(),
    };
    spec.and_then(|spec| spec.bindings())
        .context(|| format!("invalid `-p {text}`"))
}

/// The ports that one `--expose` names.
pub fn expose(text: &str) -> Result<Vec<Port>> {
    port::parse_exposed(text).context(|| format!("`--expose {text}`"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn equivalent_forms() {
        for (text, same) in [
            ("0:80", "80"),
            ("127.0.0.1:80", "127.0.0.1::80"),
            ("[::1]:80/udp", "[::1]::80/udp"),
        ] {
            assert_eq!(publish(text).unwrap(), publish(same).unwrap(), "{text}");
        }
    }
}
