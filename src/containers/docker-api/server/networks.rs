//! Handlers for local and overlay networks.

use hyper::StatusCode;
use orc_base::{Error, Kind, Result};
use orc_host::container::ContainerFilter;
use orc_host::network::cluster::is_encrypted;
use orc_host::network::{EndpointSpec, Network};
use orc_host::storage::unused::PruneFilter;
use orc_host::swarm;
use orc_notation::name_filter::NameFilter;

use crate::convert::filter::{self, Filters, Label};
use crate::convert::{endpoint, network};
use crate::server::call::Call;
use crate::server::reply::{self, Reply};
use crate::wire::network as wire;

/// The networks that exist on every host.
pub(crate) const PREDEFINED: [&str; 3] = ["bridge", "host", "none"];

/// `GET /networks`
pub(crate) async fn list(call: Call) -> Result<Reply> {
    let mut list_filter = ListFilter::parse(call.query.filters()?)?;
    let mut networks = call.host.list_networks().await?;
    if filter::matches_any(&list_filter.scopes, |scope| scope != LOCAL_SCOPE) {
        networks.extend(overlays(&call).await?);
    }
    if let Some(dangling) = list_filter.dangling.take() {
        let mut kept = Vec::new();
        for found in networks {
            let unused = !is_predefined(&found) && !is_in_use(&call, &found).await?;
            if unused == dangling {
                kept.push(found);
            }
        }
        networks = kept;
    }
    let rows: Vec<_> = networks
        .iter()
        .filter(|found| list_filter.matches(found))
        .map(network::to_wire)
        .collect();
    reply::ok(&rows)
}

const LOCAL_SCOPE: &str = "local";

fn is_predefined(network: &Network) -> bool {
    PREDEFINED.contains(&network.spec.name.as_str())
}

/// Lists the cluster's overlay networks. Returns none if the cluster is unavailable, so that the local
/// networks can still be listed.
async fn overlays(call: &Call) -> Result<Vec<Network>> {
    let result = match call.membership.services().await {
        Ok(services) => services.list_networks().await,
        Err(error) => Err(error),
    };
    match result {
        Err(error) if error.kind() == Kind::Unavailable => Ok(Vec::new()),
        result => result,
    }
}

struct ListFilter {
    names: NameFilter,
    ids: NameFilter,
    drivers: Vec<String>,
    labels: Vec<Label>,
    scopes: Vec<String>,
    types: Vec<String>,
    dangling: Option<bool>,
}

impl ListFilter {
    fn parse(mut filters: Filters) -> Result<Self> {
        let list_filter = Self {
            names: NameFilter::new(&filters.take("name"))?,
            ids: NameFilter::new(&filters.take("id"))?,
            drivers: filters.take("driver"),
            labels: filters.take_labels("label"),
            scopes: filters.take("scope"),
            types: filters.take("type"),
            dangling: filters.take_flag("dangling")?,
        };
        filters.finish()?;
        if let Some(other) = list_filter
            .types
            .iter()
            .find(|kind| !matches!(kind.as_str(), "custom" | "builtin"))
        {
            return Err(Error::invalid(format!("invalid filter 'type={other}'")));
        }
        Ok(list_filter)
    }

    fn matches(&self, network: &Network) -> bool {
        let spec = &network.spec;
        let kind = match is_predefined(network) {
            true => "builtin",
            false => "custom",
        };
        self.names.matches(&spec.name)
            && self.ids.matches(&network.id)
            && filter::matches_any(&self.drivers, |driver| driver == spec.driver)
            && filter::matches_any(&self.scopes, |scope| scope == network::scope(network))
            && filter::matches_any(&self.types, |value| value == kind)
            && filter::has_labels(&spec.labels, &self.labels)
    }
}

/// Whether any container, running or not, is attached to the network; for an overlay network, any service.
async fn is_in_use(call: &Call, network: &Network) -> Result<bool> {
    if network.spec.driver == network::OVERLAY {
        let services = call.membership.services().await?.list_services().await?;
        let mut attachments = services
            .iter()
            .flat_map(|service| &service.spec.task.container.networks);
        return Ok(attachments.any(|attachment| attachment.network == network.id));
    }
    let attached = ContainerFilter {
        networks: vec![network.id.clone()],
        ..ContainerFilter::everything()
    };
    Ok(!network.endpoints.is_empty() || !call.host.list_containers(&attached).await?.is_empty())
}

/// Removes the unused overlay networks that match, and returns their names. As in Docker, a failure is only logged.
pub(super) async fn prune_overlays(call: &Call, filter: &PruneFilter) -> Vec<String> {
    let mut removed = Vec::new();
    for found in overlays(call).await.unwrap_or_default() {
        if !filter.matches(Some(found.created), &found.spec.labels) {
            continue;
        }
        match remove_if_unused(call, &found).await {
            Ok(true) => removed.push(found.spec.name),
            Ok(false) => {}
            Err(error) => tracing::warn!(%error, "cannot prune network {}", found.spec.name),
        }
    }
    removed
}

async fn remove_if_unused(call: &Call, overlay: &Network) -> Result<bool> {
    let attached = ContainerFilter {
        networks: vec![overlay.id.clone()],
        ..ContainerFilter::everything()
    };
    if is_in_use(call, overlay).await? || !call.host.list_containers(&attached).await?.is_empty() {
        return Ok(false);
    }
    let services = call.membership.services().await?;
    match services.remove_network(&overlay.id).await {
        // A container on another node uses it, or it has just been removed.
        Err(error) if matches!(error.kind(), Kind::Invalid | Kind::NotFound) => Ok(false),
        removed => removed.map(|()| true),
    }
}

/// `GET /networks/{}`
pub(crate) async fn inspect(call: Call) -> Result<Reply> {
    if call.name.is_empty() {
        return list(call).await;
    }
    let scope = call.query.get("scope");
    let wants_swarm_scope = scope.is_some_and(|scope| scope != LOCAL_SCOPE);
    let missing = match call.host.inspect_network(&call.name).await {
        // An overlay network, with this node's containers.
        Ok(found) if found.spec.driver == network::OVERLAY => {
            if scope == Some(LOCAL_SCOPE) {
                return Err(Error::not_found(format!(
                    "network {} not found",
                    call.printable_name()
                )));
            }
            return super::task_networks::inspect(&call, found).await;
        }
        // Services attach to the predefined networks by the same names, so those match any scope.
        Ok(found) if !wants_swarm_scope || is_predefined(&found) => {
            let mut response = network::to_wire(&found);
            response.scope = scope.unwrap_or(LOCAL_SCOPE).into();
            return reply::ok(&response);
        }
        Ok(_) => Error::not_found(format!("network {} not found", call.printable_name())),
        Err(error) if error.kind() == Kind::NotFound && scope != Some(LOCAL_SCOPE) => error,
        Err(error) => return Err(error),
    };
    match find_overlay(&call).await? {
        Some(found) => reply::ok(&network::to_wire(&found)),
        None => Err(missing),
    }
}

async fn find_overlay(call: &Call) -> Result<Option<Network>> {
    let networks = overlays(call).await?;
    let found = swarm::find(&networks, &call.name, |overlay| {
        (&overlay.id, &overlay.spec.name)
    });
    Ok(found.cloned())
}

/// `POST /networks/create`
pub(crate) async fn create(mut call: Call) -> Result<Reply> {
    let body: wire::CreateBody = call.json().await?;
    // orc's client needs both while it hands a project over between the host and the cluster.
    if !call.is_from_orc()
        && overlays(&call)
            .await
            .unwrap_or_default()
            .iter()
            .any(|overlay| overlay.spec.name == body.name)
    {
        return Err(Error::conflict(format!(
            "network with name {} already exists",
            body.name
        )));
    }
    let (id, warnings) = if network::is_overlay(&body) {
        let (spec, warnings) = network::overlay_spec(&body)?;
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

/// Docker responds to most network conflicts with 403. The error kind is still sent in its header, for orc's
/// client.
fn conflict_as_forbidden(error: Error) -> Result<Reply> {
    if error.kind() == Kind::Conflict {
        Ok(reply::error_with_status(StatusCode::FORBIDDEN, &error))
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
    // The response cannot carry warnings.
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
        Err(error) if error.kind() == Kind::NotFound => match find_overlay(&call).await? {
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
