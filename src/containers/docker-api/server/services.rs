//! Handlers for Swarm services.

use std::sync::Arc;

use hyper::StatusCode;
use orc_base::{Context as _, Result};
use orc_host::swarm::{Service, ServiceSpec, Services, SourceKind};

use crate::convert::image::auth_from_header;
use crate::convert::reference::{self, IdAndName, References};
use crate::convert::service_check::check_service;
use crate::convert::{service, service_update, swarm_filter, verbatim};
use crate::server::call::Call;
use crate::server::networks::PREDEFINED;
use crate::server::reply::{self, Reply};
use crate::wire::service as wire;

/// `GET /services`
pub(crate) async fn list(call: Call) -> Result<Reply> {
    let services = call.membership.services().await?;
    let mut found = services.list_services().await?;
    swarm_filter::retain_services(&mut found, call.query.filters()?)?;
    // Hide services that are part of another one from Docker clients. They have no such concept, and would
    // remove every service that they see in a stack.
    found.retain(|service| call.is_extended() || service.parent_service().is_none());
    let mut rows = to_wire(&call, &services, &found).await?;
    if !call.query.flag("status") {
        rows.iter_mut().for_each(|row| row.service_status = None);
    }
    reply::ok(&rows)
}

async fn to_wire(
    call: &Call,
    services: &Arc<dyn Services>,
    found: &[Service],
) -> Result<Vec<wire::Service>> {
    let mut rows: Vec<wire::Service> = found.iter().map(service::to_wire).collect::<Result<_>>()?;
    let has_references = |row: &wire::Service| {
        reference::has_references(&row.spec)
            || row
                .previous_spec
                .as_ref()
                .is_some_and(reference::has_references)
    };
    if rows.iter().any(has_references) {
        let references = references(call, services).await?;
        rows.iter_mut()
            .for_each(|row| references.complete_service(row));
    }
    if call.is_extended() {
        for (row, service) in rows.iter_mut().zip(found) {
            row.orc_service = Some(Box::new(service.clone()));
        }
    }
    Ok(rows)
}

/// Loads the objects that services can refer to.
pub(crate) async fn references(call: &Call, services: &Arc<dyn Services>) -> Result<References> {
    let sources = |kind| async move {
        let found = match services.list_sources(kind).await {
            // The `view` role can see services, but not the IDs of their secrets.
            Err(error) if error.kind() == orc_base::Kind::Denied => Vec::new(),
            found => found?,
        };
        let named = found
            .into_iter()
            .map(|source| (source.id, source.spec.name));
        Ok::<Vec<IdAndName>, orc_base::Error>(named.collect())
    };
    let (mut predefined, mut networks) = (Vec::new(), Vec::new());
    for network in call.host.list_networks().await? {
        if PREDEFINED.contains(&network.spec.name.as_str()) {
            predefined.push((network.id, network.spec.name));
        }
    }
    let overlays = services.list_networks().await?;
    for network in &overlays {
        networks.push((network.id.clone(), network.spec.name.clone()));
    }
    Ok(References {
        secrets: sources(SourceKind::Secret).await?,
        configs: sources(SourceKind::Config).await?,
        networks,
        overlays,
        predefined,
    })
}

/// `GET /services/{}`
pub(crate) async fn inspect(call: Call) -> Result<Reply> {
    let services = call.membership.services().await?;
    let found = services.inspect_service(&call.name).await?;
    let mut rows = to_wire(&call, &services, std::slice::from_ref(&found)).await?;
    let mut row = rows.remove(0);
    if !call.is_extended() {
        row.service_status = None;
    }
    if call.query.flag("insertDefaults") {
        service::add_defaults(&mut row.spec);
    }
    reply::ok(&row)
}

/// `POST /services/create`
pub(crate) async fn create(mut call: Call) -> Result<Reply> {
    let services = call.membership.services().await?;
    let (spec, mut warnings) = spec_from_request(&mut call, &services, None).await?;
    let created = services.create_service(&spec).await?;
    warnings.extend(created.warnings);
    let reply = wire::Created {
        id: created.id,
        warnings,
    };
    reply::json(StatusCode::CREATED, &reply)
}

/// Converts the body to a spec, including the registry credentials for pulling its image. `existing` names
/// the service that is being updated, if any.
async fn spec_from_request(
    call: &mut Call,
    services: &Arc<dyn Services>,
    existing: Option<&str>,
) -> Result<(ServiceSpec, Vec<String>)> {
    let mut body: wire::ServiceSpec = call.json().await?;
    let mut current = None;
    if let (Some(name), None) = (existing, &body.orc_spec) {
        let spec = services.inspect_service(name).await?.spec;
        current = Some((service::spec_to_wire(&spec)?, spec));
    }
    if reference::has_references(&body) {
        let mut references = references(call, services).await?;
        if call.is_scoped {
            references.assume_secrets_and_configs_exist(&body);
        }
        references.resolve(&mut body)?;
        if let Some((view, _)) = &mut current {
            // A dangling reference must not block the update that removes it.
            let _ = references.resolve(view);
        }
    }
    let (mut spec, warnings) = service::spec_from_wire(&body)?;
    if let Some((view, current)) = &current {
        let (served, _) =
            service::spec_from_wire(view).context(|| "read the current spec of the service")?;
        spec = service_update::apply(current, &served, &spec)?;
    }
    // orc's client checks services itself, and only when it is called as `docker`.
    if !call.is_from_orc() {
        check_service(&spec, current.as_ref().map(|(_, spec)| spec))?;
    }
    if body.orc_spec.is_none() {
        spec.task.verbatim = verbatim::record(&body.task_template, &spec.task)?;
    }
    let header = call.header("x-registry-auth").unwrap_or_default();
    spec.task.credentials = auth_from_header(header)?;
    Ok((spec, warnings))
}

/// `POST /services/{}/update`
pub(crate) async fn update(mut call: Call) -> Result<Reply> {
    let services = call.membership.services().await?;
    let version = call.version()?;
    let warnings = match call.query.get("rollback") {
        None | Some("none") => {
            let name = call.name.clone();
            let (spec, mut warnings) = spec_from_request(&mut call, &services, Some(&name)).await?;
            warnings.extend(services.update_service(&call.name, version, &spec).await?);
            warnings
        }
        Some("previous") => {
            call.skip_body().await?;
            services.roll_back_service(&call.name, version).await?
        }
        Some(other) => {
            return Err(service::invalid_value(
                "rollback",
                other,
                "none or previous",
            ));
        }
    };
    reply::ok(&wire::Updated { warnings })
}

/// `DELETE /services/{}`
pub(crate) async fn remove(call: Call) -> Result<Reply> {
    let services = call.membership.services().await?;
    services.remove_service(&call.name).await?;
    Ok(reply::empty(StatusCode::OK))
}
