//! Handlers for volumes.

use std::collections::BTreeMap;

use hyper::StatusCode;
use orc_base::{Error, Result};
use orc_host::container::ContainerFilter;
use orc_host::container::origin::COMPOSE_PROJECT;
use orc_host::storage::in_use::ReferenceKind;
use orc_host::swarm::LocalState;
use orc_host::volume::Volume;
use orc_notation::name_filter::NameFilter;

use crate::convert::filter::{self, Filters, Label};
use crate::convert::volume;
use crate::server::call::Call;
use crate::server::reply::{self, Reply};
use crate::wire::volume as wire;

/// `GET /volumes`
pub(crate) async fn list(call: Call) -> Result<Reply> {
    let list_filter = ListFilter::parse(call.query.filters()?)?;
    let mut volumes = call.host.list_volumes().await?;
    if let Some(dangling) = list_filter.dangling {
        let used = orc_host::storage::prune::in_use(&*call.host)
            .await?
            .require_known("volumes")?;
        volumes.retain(|found| used.has_volume(found) != dangling);
    }
    let extended = call.is_extended();
    let volumes = volumes
        .iter()
        .filter(|found| list_filter.matches(found))
        .map(|found| volume::to_wire(found, extended))
        .collect();
    reply::ok(&wire::VolumeList {
        volumes,
        warnings: Vec::new(),
    })
}

struct ListFilter {
    names: NameFilter,
    drivers: Vec<String>,
    labels: Vec<Label>,
    dangling: Option<bool>,
}

impl ListFilter {
    fn parse(mut filters: Filters) -> Result<Self> {
        let list_filter = Self {
            names: NameFilter::new(&filters.take("name"))?,
            drivers: filters.take("driver"),
            labels: filters.take_labels("label"),
            dangling: filters.take_flag("dangling")?,
        };
        filters.finish()?;
        Ok(list_filter)
    }

    fn matches(&self, volume: &Volume) -> bool {
        self.names.matches(&volume.name)
            && (self.drivers.is_empty() || self.drivers.contains(&volume.driver))
            && filter::has_labels(&volume.labels, &self.labels)
    }
}

/// How many containers, running or not, use each volume.
pub(crate) async fn ref_counts(call: &Call) -> Result<BTreeMap<String, i64>> {
    let mut ref_counts = BTreeMap::new();
    for container in call
        .host
        .list_containers(&ContainerFilter::everything())
        .await?
    {
        for name in container.mounts.into_iter().filter_map(|mount| mount.name) {
            *ref_counts.entry(name).or_insert(0) += 1;
        }
    }
    Ok(ref_counts)
}

/// `GET /volumes/{}`
pub(crate) async fn inspect(call: Call) -> Result<Reply> {
    let found = call.host.inspect_volume(&call.name).await?;
    reply::ok(&volume::to_wire(&found, call.is_extended()))
}

/// `POST /volumes/create`
pub(crate) async fn create(mut call: Call) -> Result<Reply> {
    let body: wire::CreateBody = call.json_or_default().await?;
    let created = call.host.create_volume(&volume::spec(&body)?).await?;
    reply::json(
        StatusCode::CREATED,
        &volume::to_wire(&created, call.is_extended()),
    )
}

/// `DELETE /volumes/{}`
pub(crate) async fn remove(call: Call) -> Result<Reply> {
    let force = call.query.flag("force");
    if !force && has_stopped_service(&call).await {
        return Err(Error::conflict(format!(
            "remove {}: volume is in use by a stopped service: run `orc down` first, or add `--force`",
            call.name
        )));
    }
    call.host.remove_volume(&call.name, force).await?;
    Ok(reply::empty(StatusCode::NO_CONTENT))
}

/// A node must be able to remove a volume while it has no manager, so a failure counts as no.
async fn has_stopped_service(call: &Call) -> bool {
    let volume = call.host.inspect_volume(&call.name).await;
    volume.is_ok_and(|volume| volume.labels.contains_key(COMPOSE_PROJECT))
        && matches!(call.membership.state().await, Ok(LocalState::Active(_)))
        && (call.host.references(ReferenceKind::Data).await)
            .is_ok_and(|references| references.stopped_volumes.contains(&call.name))
}
