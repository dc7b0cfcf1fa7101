//! The request with which a host joins a cluster.

use std::sync::Arc;

use orc_apiserver::join::{self, JoinResponse, ListenAddress};
use orc_base::{Clock, Error, Kind, Result};
use orc_host::swarm::{JoinSpec, PORT};
use orc_kube::pki::token::JoinToken;

/// Sends the join request to each manager in turn, until one responds.
pub(crate) async fn request(
    clock: &Arc<dyn Clock>,
    token: &JoinToken,
    spec: &JoinSpec,
    name: &str,
    advertised: ListenAddress,
) -> Result<(JoinResponse, String)> {
    let mut failures = Vec::new();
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
                failures.push(error);
            }
            other => return other,
        }
    }
    Err(Error::all(failures)
        .err()
        .unwrap_or_else(|| Error::invalid("a manager address is required, such as 10.0.0.5:2377")))
}
