//! What the daemon's cluster runs.

use async_trait::async_trait;
use futures_util::StreamExt;
use orc_base::{Error, Result};
use orc_host::image::Credentials;
use orc_host::network::{Network, NetworkSpec};
use orc_host::stream::{Chunk, LogOptions, Stream};
use orc_host::swarm::{
    LogsOf, Made, Service, ServiceSpec, Services, Source, SourceKind, SourceSpec, Task, TaskLine,
};

use crate::client::address::Address;
use crate::client::membership::whole;
use crate::client::request::Ask;
use crate::client::settings::with_credentials;
use crate::client::storage::outdated;
use crate::client::{Client, log_address, until_error};
use crate::convert::{network, service, source};
use crate::stream::{Frames, parse_line};
use crate::wire;

const HISTORY: &str = "/orc/v1/cluster/projects/{}/history";

/// The body that asks for `spec`: in Docker's words, when they say all of it.
fn body(spec: &ServiceSpec) -> Result<wire::service::ServiceSpec> {
    let body = service::body(spec)?;
    let (said, _) = service::spec(&body)?;
    if serde_json::to_value(said)? == serde_json::to_value(spec)? {
        return Ok(body);
    }
    Ok(wire::service::ServiceSpec {
        name: spec.name.clone(),
        orc_spec: Some(Box::new(spec.clone())),
        ..Default::default()
    })
}

fn place(kind: SourceKind) -> &'static str {
    match kind {
        SourceKind::Secret => "/secrets",
        SourceKind::Config => "/configs",
    }
}

/// A frame of a log with the marks that were asked for: the time, and whose line it is.
fn task_line(chunk: &Chunk) -> Result<TaskLine> {
    let mut line = parse_line(chunk)?;
    let unmarked = || Error::internal("log line does not identify its task");
    let end = line.bytes.iter().position(|byte| *byte == b' ');
    let end = end.ok_or_else(unmarked)?;
    let details = std::str::from_utf8(&line.bytes[..end]).map_err(|_| unmarked())?;
    let detail = |what: &str| {
        let mut pairs = details.split(',').filter_map(|pair| pair.split_once('='));
        let found = pairs.find(|(key, _)| key.strip_prefix("com.docker.swarm.") == Some(what));
        found
            .map(|(_, value)| value.to_owned())
            .ok_or_else(unmarked)
    };
    let (task, node, service) = (
        detail("task.id")?,
        detail("node.id")?,
        detail("service.id")?,
    );
    line.bytes = line.bytes.slice(end + 1..);
    Ok(TaskLine {
        task,
        node,
        service,
        line,
    })
}

#[async_trait]
impl Services for Client {
    async fn create_service(&self, spec: &ServiceSpec) -> Result<Made> {
        let ask = Ask::post(Address::new("/services/create")).json(&body(spec)?)?;
        let reply: wire::service::Created = with_credentials(ask, account(spec))?
            .read(&self.connections)
            .await?;
        Ok(Made {
            id: reply.id,
            warnings: reply.warnings,
        })
    }

    async fn list_services(&self) -> Result<Vec<Service>> {
        let address = Address::new("/services").extended();
        let rows: Vec<wire::service::Service> = Ask::get(address).read(&self.connections).await?;
        rows.into_iter().map(|row| whole(row.orc_service)).collect()
    }

    async fn inspect_service(&self, name: &str) -> Result<Service> {
        let address = Address::of("/services/{}", name).extended();
        let found: wire::service::Service = Ask::get(address).read(&self.connections).await?;
        whole(found.orc_service)
    }

    async fn update_service(
        &self,
        name: &str,
        version: u64,
        spec: &ServiceSpec,
    ) -> Result<Vec<String>> {
        let address = Address::of("/services/{}/update", name);
        let ask = Ask::post(address.with("version", &version.to_string())).json(&body(spec)?)?;
        let reply: wire::service::Updated = with_credentials(ask, account(spec))?
            .read(&self.connections)
            .await?;
        Ok(reply.warnings)
    }

    async fn roll_back_service(&self, name: &str, version: u64) -> Result<Vec<String>> {
        let address = Address::of("/services/{}/update", name)
            .with("version", &version.to_string())
            .with("rollback", "previous");
        let reply: wire::service::Updated = Ask::post(address).read(&self.connections).await?;
        Ok(reply.warnings)
    }

    async fn remove_service(&self, name: &str) -> Result<()> {
        Ask::delete(Address::of("/services/{}", name))
            .done(&self.connections)
            .await
    }

    async fn logs(&self, of: LogsOf<'_>, options: &LogOptions) -> Result<Stream<TaskLine>> {
        let address = match of {
            LogsOf::Service(name) => Address::of("/services/{}/logs", name),
            LogsOf::Task(name) => Address::of("/tasks/{}/logs", name),
        };
        let address = log_address(address, options).flag("details", true);
        let chunks = Ask::get(address).decoded(&self.connections, Frames).await?;
        Ok(until_error(chunks.map(|chunk| task_line(&chunk?))))
    }

    async fn list_tasks(&self) -> Result<Vec<Task>> {
        let address = Address::new("/tasks").extended();
        let rows: Vec<wire::service::Task> = Ask::get(address).read(&self.connections).await?;
        rows.into_iter().map(|row| whole(row.orc_task)).collect()
    }

    async fn create_source(&self, kind: SourceKind, spec: &SourceSpec) -> Result<String> {
        let address = Address::new(&format!("{}/create", place(kind)));
        let reply: wire::source::Created = Ask::post(address)
            .json(&source::body(spec))?
            .read(&self.connections)
            .await?;
        Ok(reply.id)
    }

    async fn list_sources(&self, kind: SourceKind) -> Result<Vec<Source>> {
        let rows: Vec<wire::source::Source> = Ask::get(Address::new(place(kind)))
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
        let address = Address::of(&format!("{}/{{}}/update", place(kind)), name);
        Ask::post(address.with("version", &version.to_string()))
            .json(&source::body(spec))?
            .done(&self.connections)
            .await
    }

    async fn remove_source(&self, kind: SourceKind, name: &str) -> Result<()> {
        Ask::delete(Address::of(&format!("{}/{{}}", place(kind)), name))
            .done(&self.connections)
            .await
    }

    async fn create_network(&self, spec: &NetworkSpec) -> Result<String> {
        let body = wire::network::CreateBody {
            driver: network::OVERLAY.into(),
            ..network::body(spec)
        };
        let ask = Ask::post(Address::new("/networks/create")).json(&body)?;
        let reply: wire::network::CreateReply = ask.read(&self.connections).await?;
        Ok(reply.id)
    }

    async fn list_networks(&self) -> Result<Vec<Network>> {
        self.networks("swarm").await
    }

    async fn shared_history(&self, project: &str) -> Result<serde_json::Value> {
        Ask::get(Address::of(HISTORY, project))
            .read(&self.connections)
            .await
            .map_err(outdated)
    }

    async fn set_shared_history(&self, project: &str, history: &serde_json::Value) -> Result<()> {
        Ask::put(Address::of(HISTORY, project))
            .json(history)?
            .done(&self.connections)
            .await
            .map_err(outdated)
    }

    async fn lock_in_cluster(&self, project: &str) -> Result<Stream<bool>> {
        Ask::post(Address::of("/orc/v1/cluster/projects/{}/lock", project))
            .lines(&self.connections)
            .await
            .map_err(outdated)
    }

    async fn remove_network(&self, name: &str) -> Result<()> {
        Ask::delete(Address::of("/networks/{}", name))
            .done(&self.connections)
            .await
    }
}

fn account(spec: &ServiceSpec) -> Option<&Credentials> {
    spec.task.credentials.as_ref()
}
