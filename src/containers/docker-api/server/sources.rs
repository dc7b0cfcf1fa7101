//! Handlers for secrets and configs, which have the same API under two paths.

use hyper::StatusCode;
use orc_base::{Error, Result};
use orc_host::swarm::{self, Source, SourceKind};

use crate::convert::{source, swarm_filter};
use crate::server::call::Call;
use crate::server::reply::{self, Reply};
use crate::wire::source as wire;

/// Selects secrets or configs in the route table.
pub(crate) trait SourceType {
    const KIND: SourceKind;
    const NAME: &str;
}

/// `/secrets`
pub(crate) struct Secrets;

impl SourceType for Secrets {
    const KIND: SourceKind = SourceKind::Secret;
    const NAME: &str = "secret";
}

/// `/configs`
pub(crate) struct Configs;

impl SourceType for Configs {
    const KIND: SourceKind = SourceKind::Config;
    const NAME: &str = "config";
}

/// `GET /secrets`
pub(crate) async fn list<S: SourceType>(call: Call) -> Result<Reply> {
    let mut found = list_all::<S>(&call).await?;
    swarm_filter::retain_sources(&mut found, call.query.filters()?)?;
    reply::ok(&found.iter().map(source::to_wire).collect::<Vec<_>>())
}

async fn list_all<S: SourceType>(call: &Call) -> Result<Vec<Source>> {
    let services = call.membership.services().await?;
    services.list_sources(S::KIND).await
}

/// `GET /secrets/{}`
pub(crate) async fn inspect<S: SourceType>(call: Call) -> Result<Reply> {
    let all = list_all::<S>(&call).await?;
    let found = swarm::find(&all, &call.name, |source| (&source.id, &source.spec.name));
    match found {
        Some(found) => reply::ok(&source::to_wire(found)),
        None => Err(Error::not_found(format!(
            "{} {} not found",
            S::NAME,
            call.printable_name()
        ))),
    }
}

/// `POST /secrets/create`
pub(crate) async fn create<S: SourceType>(mut call: Call) -> Result<Reply> {
    let body: wire::SourceSpec = call.json().await?;
    let services = call.membership.services().await?;
    let id = services
        .create_source(S::KIND, &source::spec_from_wire(&body)?)
        .await?;
    reply::json(StatusCode::CREATED, &wire::Created { id })
}

/// `POST /secrets/{}/update`
pub(crate) async fn update<S: SourceType>(mut call: Call) -> Result<Reply> {
    let body: wire::SourceSpec = call.json().await?;
    let (version, spec) = (call.version()?, source::spec_from_wire(&body)?);
    let services = call.membership.services().await?;
    services
        .update_source(S::KIND, &call.name, version, &spec)
        .await?;
    Ok(reply::empty(StatusCode::OK))
}

/// `DELETE /secrets/{}`
pub(crate) async fn remove<S: SourceType>(call: Call) -> Result<Reply> {
    let services = call.membership.services().await?;
    services.remove_source(S::KIND, &call.name).await?;
    Ok(reply::empty(StatusCode::NO_CONTENT))
}
