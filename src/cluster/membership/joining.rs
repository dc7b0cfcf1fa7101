//! The request with which a host joins a cluster.

use std::net::{IpAddr, Ipv4Addr, SocketAddr, UdpSocket};
use std::sync::Arc;

use orc_apiserver::join::{self, JoinResponse, ListenAddress};
use orc_base::{Clock, Error, Kind, Result};
use orc_host::swarm::{JoinSpec, PORT};
use orc_kube::pki::token::JoinToken;

use crate::addresses::is_local;
use crate::cluster_port::with_advice;

/// Sends the join request to each manager in turn, until one responds.
pub(crate) async fn request(
    clock: &Arc<dyn Clock>,
    token: &JoinToken,
    spec: &JoinSpec,
    name: &str,
    advertised: ListenAddress,
) -> Result<(JoinResponse, String)> {
    let (mut failures, mut source) = (Vec::new(), None);
    for remote in &spec.remote {
        let address = orc_host::swarm::parse_address(remote).ok_or_else(|| {
            Error::invalid(format!(
                "invalid manager address `{remote}`: use an address such as 10.0.0.5:{PORT}"
            ))
        })?;
        let port = if address.port() == 0 {
            PORT
        } else {
            address.port()
        };
        let manager = (address.ip(), port).into();
        match join::join(token, manager, name, advertised, clock.clone()).await {
            Err(error) if matches!(error.kind(), Kind::Unavailable | Kind::Timeout) => {
                // Behind NAT, the manager sees the advertised address.
                let public = advertised.address.filter(|address| !is_local(*address));
                source = public.or_else(|| source_address(manager));
                failures.push(error);
            }
            other => return other,
        }
    }
    Err(Error::all(failures)
        .err()
        .map(|error| with_advice(error, source))
        .unwrap_or_else(|| Error::invalid("a manager address is required, such as 10.0.0.5:2377")))
}

/// The address from which this host connects to `target`. Sends no packet.
fn source_address(target: SocketAddr) -> Option<IpAddr> {
    let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)).ok()?;
    socket.connect(target).ok()?;
    Some(socket.local_addr().ok()?.ip())
}
