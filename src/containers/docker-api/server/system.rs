//! Handlers for system-wide routes: ping, version, info, events and diagnostics.

use futures_util::StreamExt;
use hyper::StatusCode;
use hyper::header::{CACHE_CONTROL, HeaderValue, PRAGMA};
use orc_base::{Error, Result};
use orc_host::network::Protocol;
use orc_host::system::doctor::BlockedPort;

use crate::convert::{cluster, event, filter, info, time};
use crate::server::call::Call;
use crate::server::clusters;
use crate::server::reply::{self, Reply};
use crate::wire::system as wire;

/// `GET /_ping`
pub(crate) async fn ping(call: Call) -> Result<Reply> {
    let mut reply = reply::text(StatusCode::OK, "OK");
    let headers = reply.headers_mut();
    headers.insert(
        CACHE_CONTROL,
        HeaderValue::from_static("no-cache, no-store, must-revalidate"),
    );
    headers.insert(PRAGMA, HeaderValue::from_static("no-cache"));
    // buildx, and the docker CLI since 23.0, use BuildKit regardless of this header. With `2`, older CLIs
    // would need `remote=upload-request`; the classic endpoint gives them the same builder.
    headers.insert("builder-version", HeaderValue::from_static("1"));
    let state = call.membership.state().await;
    let swarm_status = state.as_ref().map_or("error", cluster::swarm_header);
    headers.insert("swarm", HeaderValue::from_static(swarm_status));
    Ok(reply)
}

async fn host_info(call: &Call) -> Result<orc_host::system::Info> {
    let mut info = call.host.info().await?;
    if !call.is_from_orc() {
        info.version = crate::version::equivalent(crate::version::ENGINE, &info.version);
    }
    Ok(info)
}

/// `GET /version`
pub(crate) async fn version(call: Call) -> Result<Reply> {
    reply::ok(&info::version(&host_info(&call).await?))
}

/// `GET /orc/v1/blocked-ports`
pub(crate) async fn blocked_ports(call: Call) -> Result<Reply> {
    let mut ports = call.host.blocked_ports().await?;
    if let Some(ingress) = call.ingress.clone() {
        let blocked = ingress.blocked_ports().await?;
        ports.extend(blocked.into_iter().map(|port| BlockedPort {
            container: None,
            port,
            protocol: Protocol::Tcp,
            proxy: true,
        }));
    }
    reply::ok(&ports)
}

/// `GET /info`
pub(crate) async fn info(call: Call) -> Result<Reply> {
    reply::ok(&wire::Info {
        swarm: clusters::swarm_info(&call).await,
        ..info::to_wire(&host_info(&call).await?, call.now())
    })
}

/// `GET /events`
pub(crate) async fn events(call: Call) -> Result<Reply> {
    let time_parameter = |name: &str| {
        let text = call.query.get(name).unwrap_or_default();
        time::parse_parameter(name, text, call.now())
    };
    let (since, until) = (time_parameter("since")?, time_parameter("until")?);
    if until.is_some() && since > until {
        return Err(Error::invalid("`since` cannot be after `until`"));
    }
    let (mut host_filter, post_filter) =
        filter::split_event_filters(call.query.filters()?, since, until)?;
    if host_filter.origins.is_empty() && !call.is_from_orc() {
        host_filter.origins = orc_host::event::Origin::ALL.into();
    }
    let events = call.host.events(host_filter).await?;
    let is_from_orc = call.is_from_orc();
    let lines = events.filter_map(move |event| {
        std::future::ready(match event {
            Ok(event) if !post_filter.matches(&event) => None,
            Err(error) if is_from_orc => {
                let failure = crate::wire::event::Event {
                    orc_error: error.to_string(),
                    ..Default::default()
                };
                Some(reply::line(&failure, b"\n"))
            }
            event => Some(event.and_then(|event| reply::line(&event::to_wire(&event), b"\n"))),
        })
    });
    Ok(reply::stream("application/json", Box::pin(lines)))
}

/// Handles the Docker endpoints that orc does not implement.
pub(crate) async fn unsupported(_call: Call) -> Result<Reply> {
    Err(Error::unsupported(
        "this Docker API endpoint is not supported by orc",
    ))
}
