//! The network settings of a new cluster.

use orc_apiserver::membership::Networks;
use orc_base::subnet::{Subnet, split_cidr};
use orc_base::{Error, Result};
use orc_host::swarm::InitSpec;

/// A unique local prefix with a random global ID (RFC 4193, 3.1).
fn unique_local_prefix() -> std::net::Ipv6Addr {
    let mut octets = [0; 16];
    octets[0] = 0xfd;
    octets[1..6].copy_from_slice(&orc_base::id::random_bytes::<5>());
    octets.into()
}

pub(crate) fn from_spec(spec: &InitSpec) -> Result<Networks> {
    let mut networks = Networks {
        data_port: spec.data_port,
        encrypted: spec.settings.encrypted.unwrap_or(true),
        vip: spec.settings.vip.flatten(),
        ipv6: spec.dual_stack.then(unique_local_prefix),
        ..Networks::default()
    };
    if let Some(pods) = &spec.task_addresses {
        let (address, prefix) = split_cidr(pods).ok_or_else(|| {
            Error::invalid(format!(
                "invalid address pool `{pods}`: use a CIDR such as 10.244.0.0/16"
            ))
        })?;
        // Clients send Docker's default, 10.0.0.0/8, which has room for both default ranges.
        let pool = Subnet::containing(address, prefix)?;
        if !(pool.covers(networks.pod_cidr()) && pool.covers(networks.service_cidr())) {
            networks.pods = (address, prefix);
        }
    }
    if let Some(prefix) = spec.task_prefix {
        networks.node_prefix = prefix;
    }
    networks.check()?;
    Ok(networks)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_address_pool_replaces_the_pod_range_unless_it_is_dockers_default() {
        let pods = |pool: &str| {
            let spec = InitSpec {
                task_addresses: Some(pool.into()),
                ..InitSpec::default()
            };
            from_spec(&spec).map(|networks| networks.pod_cidr().to_string())
        };
        assert_eq!(pods("10.0.0.0/8").unwrap(), "10.244.0.0/16");
        assert_eq!(pods("172.24.0.0/16").unwrap(), "172.24.0.0/16");
        assert!(pods("10.96.0.0/16").is_err(), "overlaps the service range");
        pods("not a pool").unwrap_err();
    }
}
