//! The checks of `orc doctor` that inspect this host without the daemon.

use std::net::{Ipv4Addr, TcpListener, UdpSocket};
use std::path::Path;

use orc_base::{Error, Result, Time, os};
use orc_commands::remote::address::DOCKER_SOCKET;
use orc_host::swarm::PORT;
use orc_host::system::doctor::{Check, Status};
use orc_net::cluster::overlay;

use crate::daemon::as_docker::Links;
use crate::daemon::cli::settings::Settings;

pub(super) fn host_checks(settings: &Settings, now: Time) -> Result<Vec<Check>> {
    if os::is_root() && matches!(settings.remote(), Ok(None)) {
        return Ok(orc_engine::check_host(settings.dirs()?.data(), now));
    }
    Ok(Vec::new())
}

/// Nothing, unless `system install --as-docker` has run and the command uses the host's usual daemon.
pub(super) fn as_docker_checks(settings: &Settings, docker_host: Option<&str>) -> Vec<Check> {
    let own = Links::installed(true).filter(|_| settings.is_rootless());
    let links = own.or_else(|| Links::installed(false));
    let Some(links) = links.filter(|_| settings.run_root.is_none()) else {
        return Vec::new();
    };
    let mut problems = links.problems();
    // Docker Desktop leaves its context selected. A remote daemon is a deliberate choice.
    let real = |path: &Path| path.canonicalize().ok();
    if let Some(socket) = docker_host.and_then(|host| host.strip_prefix("unix://"))
        && socket != DOCKER_SOCKET
        && real(Path::new(socket)) != settings.socket().ok().and_then(|own| real(&own))
    {
        problems.push(format!(
            "Docker's clients use {socket}: unset DOCKER_HOST and DOCKER_CONTEXT, and run `docker context use default`"
        ));
    }
    let fine = problems.is_empty().then(|| Ok(links.names()));
    let results = problems
        .into_iter()
        .map(|problem| Err(Error::conflict(problem)));
    let check = |result| Check::new("as Docker", Status::Warning, result);
    results.chain(fine).map(check).collect()
}

pub(super) fn cluster_port_checks() -> [Check; 2] {
    let any = Ipv4Addr::UNSPECIFIED;
    let tcp = TcpListener::bind((any, PORT)).map(drop);
    let udp = UdpSocket::bind((any, overlay::PORT)).map(drop);
    [("tcp", PORT, tcp), ("udp", overlay::PORT, udp)].map(|(protocol, port, bound)| {
        let result = bound.map(|()| String::new()).map_err(|error| {
            Error::conflict(format!(
                "{}: `sudo ss -lpn sport = :{port}` shows the process",
                Error::from(error)
            ))
        });
        Check::new(
            format!("cluster port {port}/{protocol}"),
            Status::Warning,
            result,
        )
    })
}
