//! A node's listening sockets: one on its configured address, and two (loopback and the pods' gateway) that
//! keep working if that address changes.

use std::io::ErrorKind;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::time::Duration;

use orc_apiserver::membership::Membership;
use orc_apiserver::port::{self, AlpnHandler, Stop};
use orc_base::duty::Duty;
use orc_base::{Error, Result};
use tokio::net::{TcpListener, TcpSocket};

use crate::addresses::is_local;

const RETRY_DELAY: Duration = Duration::from_millis(500);
const BACKLOG: u32 = 1024;

pub(crate) struct Listeners {
    /// The socket on the configured address, followed by one on loopback if the first does not cover it.
    pub(crate) sockets: Vec<TcpListener>,
    /// The address at which the node connects to itself.
    pub(crate) local: SocketAddr,
}

impl Listeners {
    /// With `is_restart`, binding succeeds even if the address is no longer assigned to the host.
    pub(crate) async fn bind(listen: SocketAddr, is_restart: bool) -> Result<Self> {
        let main = match TcpListener::bind(listen).await {
            Err(error) if is_restart && error.kind() == ErrorKind::AddrNotAvailable => {
                TcpSocket::new_v4().and_then(|socket| free_bind(socket, listen))
            }
            bound => bound,
        };
        let mut sockets = vec![main.map_err(|error| bind_error(error, listen))?];
        let mut local = SocketAddr::new(Ipv4Addr::LOCALHOST.into(), listen.port());
        if listen.ip().is_loopback() {
            local = listen;
        } else if !listen.ip().is_unspecified() {
            match TcpListener::bind(local).await {
                Ok(socket) => sockets.push(socket),
                Err(_) => local = listen,
            }
        }
        Ok(Self { sockets, local })
    }
}

/// Serves the API to local pods on their gateway address, for a manager that listens on a single address.
pub(crate) async fn serve_pods(
    members: Membership,
    node: String,
    port: u16,
    handlers: Vec<AlpnHandler>,
    stop: Stop,
) {
    let serve = || async {
        let networks = members.cluster().await?.networks;
        let record = members
            .nodes()
            .await?
            .into_iter()
            .find(|(name, _)| *name == node);
        let (_, record) = record.ok_or_else(|| Error::not_found("this node was removed"))?;
        let gateway = (networks.gateway_of(record.subnet_index), port).into();
        let socket = free_bind(orc_base::bridge_net::tcp_socket(gateway)?, gateway)?;
        let pods = networks.node_subnet(record.subnet_index);
        // Linux accepts packets for the gateway address on any interface, so connections from other hosts must be
        // rejected here.
        let is_allowed = move |peer: IpAddr| {
            matches!(peer, IpAddr::V4(peer) if pods.contains(peer)) || is_local(peer)
        };
        port::serve_filtered(socket, handlers.clone(), stop.clone(), is_allowed).await
    };
    Duty::new("api-for-pods", RETRY_DELAY)
        .urgent()
        .retry(serve)
        .await;
}

/// Listens on an IPv4 address that no interface has yet (`IP_FREEBIND` in ip(7)).
fn free_bind(socket: TcpSocket, address: SocketAddr) -> std::io::Result<TcpListener> {
    socket.set_reuseaddr(true)?;
    rustix::net::sockopt::set_ip_freebind(&socket, true)?;
    socket.bind(address)?;
    socket.listen(BACKLOG)
}

/// Converts a bind error into a message that suggests a fix.
pub(crate) fn bind_error(error: std::io::Error, address: SocketAddr) -> Error {
    let reason = match error.kind() {
        ErrorKind::AddrInUse => {
            "address already in use: stop the process that uses it, or choose another port"
        }
        ErrorKind::AddrNotAvailable => {
            "address is not assigned to this host: choose a local address"
        }
        _ => return Error::from(error).within(format!("listen on {address}")),
    };
    Error::conflict(format!(
        "listen on {address}: {reason} with `--listen-addr`"
    ))
}
