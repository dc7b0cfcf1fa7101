//! Changes the address of a node.
//!
//! The cluster learns it with a renewal of the certificate, which names the address. The node then
//! restarts its cluster components, and a manager updates its raft membership as it does when it joins.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use orc_apiserver::join::{self, ListenAddress};
use orc_base::{Context, Error, Result};
use orc_host::swarm::InitSpec;

use crate::addresses::{self, AddressOptions, is_local};
use crate::listeners::bind_error;
use crate::record::{Identity, MemberRecord};

/// Returns the listen address and the advertise address. The ports are unchanged unless `spec` gives new
/// ones.
pub(crate) fn choose_addresses(
    record: &MemberRecord,
    spec: &InitSpec,
) -> Result<(SocketAddr, SocketAddr)> {
    let (old, unspecified) = (record.listen, Ipv4Addr::UNSPECIFIED.into());
    let default = if old.ip().is_unspecified() {
        old
    } else {
        SocketAddr::new(unspecified, old.port())
    };
    let (listen, address) = addresses::choose(&AddressOptions {
        listen: spec.listen.or(Some(default)),
        advertise: spec.advertise,
        interface: spec.interface.as_deref(),
    })?;
    let listen = listen_address(old, listen, spec.listen.is_some(), address.ip())?;
    Ok((listen, address))
}

/// Adapts `listen` to the advertised `ip` unless the user gave it, and checks that it can be bound.
fn listen_address(
    old: SocketAddr,
    mut listen: SocketAddr,
    is_given: bool,
    ip: IpAddr,
) -> Result<SocketAddr> {
    let is_specific = !old.ip().is_unspecified() && !old.ip().is_loopback();
    if !is_given {
        if !is_local(ip) {
            return Err(Error::invalid(format!(
                "address {ip} is not assigned to this host: if the host is behind NAT, add `--listen-addr 0.0.0.0`"
            )));
        }
        if is_specific || ip.is_loopback() {
            listen.set_ip(ip);
        }
    }
    // The node still listens on its old port.
    let probe = SocketAddr::new(
        listen.ip(),
        if listen.port() == old.port() {
            0
        } else {
            listen.port()
        },
    );
    std::net::TcpListener::bind(probe).map_err(|error| bind_error(error, listen))?;
    Ok(listen)
}

/// Sends the new address to a manager and stores the response. A leader tries itself first, because the other
/// managers cannot reach it.
pub(crate) async fn register(
    identity: &Identity,
    listen: SocketAddr,
    address: SocketAddr,
    is_leader: bool,
) -> Result<()> {
    let mut client = identity.manager_client()?;
    if is_leader {
        client.managers.reverse();
    }
    let advertised = ListenAddress {
        address: Some(address.ip()),
        port: address.port(),
    };
    let renewed = join::renew(&client, advertised)
        .await
        .map_err(|error| crate::cluster_port::with_advice(error, Some(address.ip())))
        .context(|| "register the new address")?;
    let (response, key) =
        renewed.ok_or_else(|| Error::denied("this node was removed from the cluster"))?;
    identity.apply_response(response, key)?;
    identity.update(|record| (record.listen, record.owns_address) = (listen, false))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_that_advertises_loopback_listens_only_there() {
        let old = "0.0.0.0:4000".parse().unwrap();
        let listen = listen_address(old, old, false, Ipv4Addr::LOCALHOST.into());
        assert_eq!(listen.unwrap().to_string(), "127.0.0.1:4000");
    }

    #[test]
    fn an_address_behind_nat_needs_a_listen_address() {
        let (old, public) = ("127.0.0.1:4000".parse().unwrap(), [203, 0, 113, 77].into());
        let error = listen_address(old, old, false, public).unwrap_err();
        assert!(error.to_string().contains("--listen-addr"), "{error}");
        assert_eq!(listen_address(old, old, true, public).unwrap(), old);
    }

    #[test]
    fn a_port_in_use_is_refused_unless_it_is_the_nodes_own() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let used = listener.local_addr().unwrap();
        listen_address(used, used, true, used.ip()).unwrap();
        listen_address(SocketAddr::new(used.ip(), 1), used, true, used.ip()).unwrap_err();
    }
}
