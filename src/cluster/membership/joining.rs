//! The request with which a host joins a cluster.

use std::net::{IpAddr, Ipv4Addr, SocketAddr, UdpSocket};
use std::sync::Arc;

use orc_apiserver::join::{self, JoinResponse, ListenAddress};
use orc_base::{Clock, Error, Kind, Result};
use orc_host::swarm::{JoinSpec, ManagerAddress};
use orc_kube::pki::token::JoinToken;

use crate::addresses::{is_local, resolve};
use crate::cluster_port::with_advice;

/// Sends the join request to each manager in turn, until one responds.
pub(crate) async fn request(
    clock: &Arc<dyn Clock>,
    token: &JoinToken,
    spec: &JoinSpec,
    name: &str,
    advertised: ListenAddress,
) -> Result<(JoinResponse, String)> {
    let remotes = spec.remote.iter().map(|remote| remote.parse());
    let remotes: Vec<ManagerAddress> = remotes.collect::<Result<_>>()?;
    let (mut failures, mut source, mut is_resolved) = (Vec::new(), None, false);
    for remote in &remotes {
        let managers = resolve(remote).await.unwrap_or_else(|error| {
            failures.push(error);
            Vec::new()
        });
        for manager in managers {
            // Behind a load balancer, the manager would take the balancer's address for this host's.
            let local = source_address(manager);
            let advertised = ListenAddress {
                address: advertised.address.or(local),
                ..advertised
            };
            match join::join(token, manager, name, advertised, clock.clone()).await {
                Err(error) if matches!(error.kind(), Kind::Unavailable | Kind::Timeout) => {
                    // Behind NAT, the manager sees the advertised address.
                    let public = advertised.address.filter(|address| !is_local(*address));
                    (source, is_resolved) = (public.or(local).or(source), true);
                    failures.push(error);
                }
                other => return other,
            }
        }
    }
    Err(match Error::all(failures) {
        Err(error) if is_resolved => with_advice(error, source),
        Err(error) => error,
        Ok(()) => Error::invalid("a manager address is required, such as 10.0.0.5:2377"),
    })
}

/// The address from which this host connects to `target`. Sends no packet.
fn source_address(target: SocketAddr) -> Option<IpAddr> {
    let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)).ok()?;
    socket.connect(target).ok()?;
    Some(socket.local_addr().ok()?.ip())
}
