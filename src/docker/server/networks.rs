//! Networks.

use hyper::StatusCode;
use orc_base::{Error, Kind, Result};
use orc_host::cluster::is_encrypted;
use orc_host::network::{EndpointSpec, Network};
use orc_host::swarm;
use orc_spec::name_filter::NameFilter;

use crate::convert::filter::{self, Filters, Label};
use crate::convert::{endpoint, network};
use crate::server::call::Call;
use crate::server::reply::{self, Reply};
use crate::wire::network as wire;

/// The networks that every machine has.
pub(crate) const PREDEFINED: [&str; 3] = ["bridge", "host", "none"];

/// `GET /networks`
pub(crate) async fn list(call: Call) -> Result<Reply> {
    let mut wanted = Wanted::of(call.query.filters()?)?;
    let mut networks = call.host.list_networks().await?;
    if filter::any(&wanted.scopes, |scope| scope != LOCAL) {
        networks.extend(overlays(&call).await?);
    }
    if let Some(dangling) = wanted.dangling.take() {
        let mut kept = Vec::new();
        for found in networks {
            let unused = !is_predefined(&found) && !used(&call, &found).await?;
            if unused == dangling {
                kept.push(found);
            }
        }
        networks = kept;
    }
    let rows: Vec<_> = networks
        .iter()
        .filter(|found| wanted.matches(found))
        .map(network::to_wire)
        .collect();
    reply::ok(&rows)
}

/// The scope of what a machine has for itself.
const LOCAL: &str = "local";

fn is_predefined(network: &Network) -> bool {
    PREDEFINED.contains(&network.spec.name.as_str())
}

/// The networks of the cluster. A machine that cannot ask it shows its own ones all the same.
async fn overlays(call: &Call) -> Result<Vec<Network>> {
    let found = match call.membership.services().await {
        Ok(services) => services.list_networks().await,
        Err(error) => Err(error),
    };
    match found {
        Err(error) if error.kind() == Kind::Unavailable => Ok(Vec::new()),
        found => found,
    }
}

struct Wanted {
    names: NameFilter,
    ids: Vec<String>,
    drivers: Vec<String>,
    labels: Vec<Label>,
    scopes: Vec<String>,
    types: Vec<String>,
    dangling: Option<bool>,
}

impl Wanted {
    fn of(mut filters: Filters) -> Result<Self> {
        let wanted = Self {
            names: NameFilter::new(&filters.take("name"))?,
            ids: filters.take("id"),
            drivers: filters.take("driver"),
            labels: filters.take_labels("label"),
            scopes: filters.take("scope"),
            types: filters.take("type"),
            dangling: filters.take_flag("dangling")?,
        };
        filters.finish()?;
        if let Some(other) = wanted
            .types
            .iter()
            .find(|kind| !matches!(kind.as_str(), "custom" | "builtin"))
        {
            return Err(Error::invalid(format!("invalid filter 'type={other}'")));
        }
        Ok(wanted)
    }

    fn matches(&self, network: &Network) -> bool {
        let spec = &network.spec;
        let kind = match is_predefined(network) {
            true => "builtin",
            false => "custom",
        };
        self.names.matches(&spec.name)
            && filter::any(&self.ids, |id| network.id.starts_with(id))
            && filter::any(&self.drivers, |driver| driver == spec.driver)
            && filter::any(&self.scopes, |scope| scope == network::scope(network))
            && filter::any(&self.types, |wanted| wanted == kind)
            && filter::has_labels(&spec.labels, &self.labels)
    }
}

/// Whether any container, running or not, has a place on it; of the cluster's, any service.
async fn used(call: &Call, network: &Network) -> Result<bool> {
    if network.spec.driver == network::OVERLAY {
        let services = call.membership.services().await?.list_services().await?;
        let mut places = services
            .iter()
            .flat_map(|service| &service.spec.task.container.networks);
        return Ok(places.any(|place| place.network == network.id));
    }
    let on_it = orc_host::container::ContainerFilter {
        networks: vec![network.id.clone()],
        ..orc_host::container::ContainerFilter::everything()
    };
    Ok(!network.endpoints.is_empty() || !call.host.list_containers(&on_it).await?.is_empty())
}

/// `GET /networks/{}`
pub(crate) async fn inspect(call: Call) -> Result<Reply> {
    if call.name.is_empty() {
        return list(call).await;
    }
    let scope = call.query.get("scope");
    let of_cluster = scope.is_some_and(|scope| scope != LOCAL);
    let missing = match call.host.inspect_network(&call.name).await {
        // An overlay network, with this node's containers.
        Ok(found) if found.spec.driver == network::OVERLAY => {
            if scope == Some(LOCAL) {
                return Err(Error::not_found(format!(
                    "network {} not found",
                    call.shown_name()
                )));
            }
            return reply::ok(&network::to_wire(&found));
        }
        // Services join the networks that every machine has by the same names.
        Ok(found) if !of_cluster || is_predefined(&found) => {
            let mut shown = network::to_wire(&found);
            shown.scope = scope.unwrap_or(LOCAL).into();
            return reply::ok(&shown);
        }
        Ok(_) => Error::not_found(format!("network {} not found", call.shown_name())),
        Err(error) if error.kind() == Kind::NotFound && scope != Some(LOCAL) => error,
        Err(error) => return Err(error),
    };
    match overlay(&call).await? {
        Some(found) => reply::ok(&network::to_wire(&found)),
        None => Err(missing),
    }
}

async fn overlay(call: &Call) -> Result<Option<Network>> {
    let networks = overlays(call).await?;
    let found = swarm::find(&networks, &call.name, |one| (&one.id, &one.spec.name));
    Ok(found.cloned())
}

/// `POST /networks/create`
pub(crate) async fn create(mut call: Call) -> Result<Reply> {
    let body: wire::CreateBody = call.json().await?;
    let (id, warnings) = if network::is_overlay(&body) {
        let (spec, warnings) = network::overlay(&body)?;
        if is_encrypted(&spec.options) && !call.membership.cluster().await?.encrypted {
            return Err(Error::invalid(format!(
                "cannot create encrypted network {}: this cluster does not encrypt traffic between nodes: run `orc swarm update --encrypt-data-path`",
                spec.name
            )));
        }
        let services = call.membership.services().await?;
        (services.create_network(&spec).await?, warnings)
    } else {
        let (spec, warnings) = network::spec(&body)?;
        match call.host.create_network(&spec).await {
            Ok(id) => (id, warnings),
            // Clients take 409 to mean that they can use the existing network of that name.
            Err(error) => match call.host.inspect_network(&spec.name).await {
                Ok(existing) if !is_predefined(&existing) => return Err(error),
                _ => return conflict_as_forbidden(error),
            },
        }
    };
    let reply = wire::CreateReply {
        id,
        warning: warnings.join("; "),
    };
    reply::json(StatusCode::CREATED, &reply)
}

/// Docker answers most conflicts over networks with 403. The kind stays in its header, for orc's client.
fn conflict_as_forbidden(error: Error) -> Result<Reply> {
    if error.kind() == Kind::Conflict {
        Ok(reply::refusal_as(StatusCode::FORBIDDEN, &error))
    } else {
        Err(error)
    }
}

/// `POST /networks/{}/connect`
pub(crate) async fn connect(mut call: Call) -> Result<Reply> {
    let body: wire::ConnectBody = call.json().await?;
    let mut warnings = Vec::new();
    let spec = match &body.endpoint_config {
        Some(settings) => endpoint::spec_from_wire(&call.name, settings, &mut warnings)?,
        None => EndpointSpec {
            network: call.name.clone(),
            ..EndpointSpec::default()
        },
    };
    // The answer has no room for warnings.
    for warning in warnings {
        tracing::warn!("{warning}");
    }
    let connected = call.host.connect_network(&body.container, &spec).await;
    connected.map_or_else(conflict_as_forbidden, |()| Ok(reply::empty(StatusCode::OK)))
}

/// `POST /networks/{}/disconnect`
pub(crate) async fn disconnect(mut call: Call) -> Result<Reply> {
    let body: wire::DisconnectBody = call.json().await?;
    call.host
        .disconnect_network(&call.name, &body.container, body.force)
        .await?;
    Ok(reply::empty(StatusCode::OK))
}

/// `DELETE /networks/{}`
pub(crate) async fn remove(call: Call) -> Result<Reply> {
    match call.host.remove_network(&call.name).await {
        Err(error) if error.kind() == Kind::NotFound => match overlay(&call).await? {
            Some(found) => {
                let services = call.membership.services().await?;
                services.remove_network(&found.id).await?;
            }
            None => return Err(error),
        },
        Err(error) => return conflict_as_forbidden(error),
        Ok(()) => {}
    }
    Ok(reply::empty(StatusCode::NO_CONTENT))
}
