//! [`Services`] over the daemon's socket: a cluster's services, tasks, secrets, configs and networks.

use async_trait::async_trait;
use futures_util::StreamExt;
use orc_base::{Error, Result};
use orc_host::image::Credentials;
use orc_host::network::{Network, NetworkSpec};
use orc_host::stream::{Chunk, LogOptions, Stream};
use orc_host::swarm::{
    CreatedService, LogTarget, Service, ServiceSpec, Services, Source, SourceKind, SourceSpec,
    Task, TaskLogLine,
};

use crate::client::membership::require_extension;
use crate::client::request::ApiRequest;
use crate::client::settings::with_credentials;
use crate::client::uri::RequestUri;
use crate::client::{Client, log_uri, until_error};
use crate::convert::{network, service, source};
use crate::stream::{FrameDecoder, parse_line};
use crate::wire;

/// The request body for `spec`: Docker's format if that represents it without loss, otherwise orc's extension
/// field.
fn body(spec: &ServiceSpec) -> Result<wire::service::ServiceSpec> {
    let body = service::spec_to_wire(spec)?;
    let (round_tripped, _) = service::spec_from_wire(&body)?;
    if serde_json::to_value(round_tripped)? == serde_json::to_value(spec)? {
        return Ok(body);
    }
    Ok(wire::service::ServiceSpec {
        name: spec.name.clone(),
        orc_spec: Some(Box::new(spec.clone())),
        ..Default::default()
    })
}

fn collection_path(kind: SourceKind) -> &'static str {
    match kind {
        SourceKind::Secret => "/secrets",
        SourceKind::Config => "/configs",
    }
}

/// Parses a log frame that has a timestamp and the details that identify its task.
fn task_line(chunk: &Chunk) -> Result<TaskLogLine> {
    let mut line = parse_line(chunk)?;
    let missing_details = || Error::internal("log line does not identify its task");
    let end = line.bytes.iter().position(|byte| *byte == b' ');
    let end = end.ok_or_else(missing_details)?;
    let details = std::str::from_utf8(&line.bytes[..end]).map_err(|_| missing_details())?;
    let detail = |name: &str| {
        let mut pairs = details.split(',').filter_map(|pair| pair.split_once('='));
        let found = pairs.find(|(key, _)| key.strip_prefix("com.docker.swarm.") == Some(name));
        found
            .map(|(_, value)| value.to_owned())
            .ok_or_else(missing_details)
    };
    let (task, node, service) = (
        detail("task.id")?,
        detail("node.id")?,
        detail("service.id")?,
    );
    line.bytes = line.bytes.slice(end + 1..);
    Ok(TaskLogLine {
        task,
        node,
        service,
        line,
    })
}

#[async_trait]
impl Services for Client {
    async fn create_service(&self, spec: &ServiceSpec) -> Result<CreatedService> {
        let request = ApiRequest::post(RequestUri::new("/services/create")).json(&body(spec)?)?;
        let reply: wire::service::Created = with_credentials(request, registry_credentials(spec))?
            .read(&self.connections)
            .await?;
        Ok(CreatedService {
            id: reply.id,
            warnings: reply.warnings,
        })
    }

    async fn list_services(&self) -> Result<Vec<Service>> {
        let uri = RequestUri::new("/services").extended();
        let rows: Vec<wire::service::Service> =
            ApiRequest::get(uri).read(&self.connections).await?;
        rows.into_iter()
            .map(|row| require_extension(row.orc_service))
            .collect()
    }

    async fn inspect_service(&self, name: &str) -> Result<Service> {
        let uri = RequestUri::with_name("/services/{}", name).extended();
        let found: wire::service::Service = ApiRequest::get(uri).read(&self.connections).await?;
        require_extension(found.orc_service)
    }

    async fn update_service(
        &self,
        name: &str,
        version: u64,
        spec: &ServiceSpec,
    ) -> Result<Vec<String>> {
        let uri = RequestUri::with_name("/services/{}/update", name);
        let request =
            ApiRequest::post(uri.param("version", &version.to_string())).json(&body(spec)?)?;
        let reply: wire::service::Updated = with_credentials(request, registry_credentials(spec))?
            .read(&self.connections)
            .await?;
        Ok(reply.warnings)
    }

    async fn roll_back_service(&self, name: &str, version: u64) -> Result<Vec<String>> {
        let uri = RequestUri::with_name("/services/{}/update", name)
            .param("version", &version.to_string())
            .param("rollback", "previous");
        let reply: wire::service::Updated = ApiRequest::post(uri).read(&self.connections).await?;
        Ok(reply.warnings)
    }

    async fn remove_service(&self, name: &str) -> Result<()> {
        ApiRequest::delete(RequestUri::with_name("/services/{}", name))
            .execute(&self.connections)
            .await
    }

    async fn logs(
        &self,
        source: LogTarget<'_>,
        options: &LogOptions,
    ) -> Result<Stream<TaskLogLine>> {
        let uri = match source {
            LogTarget::Service(name) => RequestUri::with_name("/services/{}/logs", name),
            LogTarget::Task(name) => RequestUri::with_name("/tasks/{}/logs", name),
        };
        let uri = log_uri(uri, options).flag("details", true);
        let chunks = ApiRequest::get(uri)
            .decoded(&self.connections, FrameDecoder)
            .await?;
        Ok(until_error(chunks.map(|chunk| task_line(&chunk?))))
    }

    async fn list_tasks(&self) -> Result<Vec<Task>> {
        let uri = RequestUri::new("/tasks").extended();
        let rows: Vec<wire::service::Task> = ApiRequest::get(uri).read(&self.connections).await?;
        rows.into_iter()
            .map(|row| require_extension(row.orc_task))
            .collect()
    }

    async fn create_source(&self, kind: SourceKind, spec: &SourceSpec) -> Result<String> {
        let uri = RequestUri::new(&format!("{}/create", collection_path(kind)));
        let reply: wire::source::Created = ApiRequest::post(uri)
            .json(&source::spec_to_wire(spec))?
            .read(&self.connections)
            .await?;
        Ok(reply.id)
    }

    async fn list_sources(&self, kind: SourceKind) -> Result<Vec<Source>> {
        let rows: Vec<wire::source::Source> =
            ApiRequest::get(RequestUri::new(collection_path(kind)))
                .read(&self.connections)
                .await?;
        rows.iter().map(source::from_wire).collect()
    }

    async fn update_source(
        &self,
        kind: SourceKind,
        name: &str,
        version: u64,
        spec: &SourceSpec,
    ) -> Result<()> {
        let uri = RequestUri::with_name(&format!("{}/{{}}/update", collection_path(kind)), name);
        ApiRequest::post(uri.param("version", &version.to_string()))
            .json(&source::spec_to_wire(spec))?
            .execute(&self.connections)
            .await
    }

    async fn remove_source(&self, kind: SourceKind, name: &str) -> Result<()> {
        ApiRequest::delete(RequestUri::with_name(
            &format!("{}/{{}}", collection_path(kind)),
            name,
        ))
        .execute(&self.connections)
        .await
    }

    async fn create_network(&self, spec: &NetworkSpec) -> Result<String> {
        let body = wire::network::CreateBody {
            driver: network::OVERLAY.into(),
            ..network::create_body(spec)
        };
        let request = ApiRequest::post(RequestUri::new("/networks/create")).json(&body)?;
        let reply: wire::network::CreateReply = request.read(&self.connections).await?;
        Ok(reply.id)
    }

    async fn list_networks(&self) -> Result<Vec<Network>> {
        self.networks("swarm").await
    }

    async fn project_state(&self, project: &str) -> Result<orc_host::swarm::ProjectState> {
        self.connections.project_state(project).await
    }

    async fn watch_project(&self, project: &str) -> Result<Stream<()>> {
        self.connections.watch_project(project).await
    }

    async fn remove_network(&self, name: &str) -> Result<()> {
        ApiRequest::delete(RequestUri::with_name("/networks/{}", name))
            .execute(&self.connections)
            .await
    }
}

fn registry_credentials(spec: &ServiceSpec) -> Option<&Credentials> {
    spec.task.credentials.as_ref()
}
