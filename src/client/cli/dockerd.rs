//! Finds the dockerd that Docker's own client would use.

use orc_base::{Error, Result};
use orc_commands::remote::address::DOCKER_SOCKET;
use orc_commands::remote::context::{DEFAULT, Store};
use orc_commands::remote::dockerd;
use orc_commands::remote::endpoint::Endpoint;
use orc_docker_api::dockerd::Dockerd;

use crate::client_flags::{ClientFlags, variable};

/// The first that is set wins: `address`, `DOCKER_HOST`, `DOCKER_CONTEXT`, the current context, the default socket.
pub(crate) fn endpoint(address: Option<&str>) -> Result<Endpoint> {
    let mut flags = ClientFlags::default();
    flags.as_docker = true;
    let host = address
        .map(str::to_owned)
        .or_else(|| variable("DOCKER_HOST"));
    if let (None, Some(store)) = (&host, flags.directory().map(Store::new))
        && let Some(name) = variable("DOCKER_CONTEXT").or(store.current()?)
        && name != DEFAULT
    {
        return Ok(store.endpoint(&store.get(&name)?));
    }
    let host = host.unwrap_or_else(|| format!("unix://{DOCKER_SOCKET}"));
    Ok(Endpoint::new(host, flags.tls_settings()))
}

pub(crate) async fn connect(address: Option<&str>) -> Result<Dockerd> {
    dockerd::connect(&endpoint(address)?)
        .await
        .map_err(|error| match address {
            Some(_) => error,
            None => Error::new(
                error.kind(),
                format!("{error}: select dockerd with `--from-docker=ADDRESS`"),
            ),
        })
}
