//! Connects to a container's port from inside its network namespace, which needs no route from the host.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use orc_base::{Context, Error, Result, bridge_net};
use tokio::net::TcpStream;

use crate::core::Core;
use crate::isolation::netstack;

/// Tries the container's loopback addresses, and then its others.
pub(crate) async fn connect(core: &Core, name: &str, port: u16) -> Result<TcpStream> {
    let container = core.find(name)?;
    let (record, run) = (container.record(), container.require_running()?);
    let sandbox = core
        .net
        .sandbox(record.sandbox.as_ref().unwrap_or(&record.id));
    let endpoints = sandbox.into_iter().flat_map(|sandbox| sandbox.endpoints);
    let mut addresses = Vec::from_iter(endpoints.map(|endpoint| IpAddr::V4(endpoint.address)));
    // Such a stack is reachable only from outside its namespace.
    let is_outside = netstack::is_used(core, &record);
    if !is_outside {
        addresses.splice(
            0..0,
            [Ipv4Addr::LOCALHOST.into(), Ipv6Addr::LOCALHOST.into()],
        );
    }
    let mut failure = None;
    for address in addresses {
        let connected = if is_outside {
            let connected = bridge_net::connect((address, port).into()).await;
            connected.context(|| format!("connect to port {port}"))
        } else {
            let namespace = run.shim.namespace_path("net");
            orc_net::dial_from_namespace(namespace, (address, port).into()).await
        };
        match connected {
            Ok(stream) => {
                stream.set_nodelay(true)?;
                return Ok(stream);
            }
            Err(error) => failure = failure.or(Some(error)),
        }
    }
    let failure = failure.unwrap_or_else(|| Error::unavailable("it has no network"));
    Err(failure.within(format!("container {}", record.name)))
}
