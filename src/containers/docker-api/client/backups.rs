//! [`Backups`] over a daemon's socket.

use std::sync::Arc;

use async_trait::async_trait;
use orc_base::Result;
use orc_host::backup::{
    Backup, Backups, Deployment, Event, Item, Manifest, Origin, Policy, PolicyStatus, Removal,
    Repository, Scope,
};
use orc_host::stream::{Bytes, Stream};
use orc_host::volume::snapshot::Destination;
use serde::de::DeserializeOwned;

use crate::client::Client;
use crate::client::request::ApiRequest;
use crate::client::storage::map_unknown_route;
use crate::client::uri::RequestUri;

struct BackupClient(Client);

impl Client {
    pub fn backups(&self) -> Arc<dyn Backups> {
        Arc::new(BackupClient(self.clone()))
    }
}

fn uri(pattern: &str, name: &str) -> RequestUri {
    RequestUri::with_name(&format!("/orc/v1/backups/{pattern}"), name)
}

impl BackupClient {
    async fn value<T: DeserializeOwned>(&self, request: ApiRequest) -> Result<T> {
        request
            .read(&self.0.connections)
            .await
            .map_err(map_unknown_route)
    }

    async fn events(&self, request: ApiRequest) -> Result<Stream<Event>> {
        request
            .lines(&self.0.connections)
            .await
            .map_err(map_unknown_route)
    }

    async fn execute(&self, request: ApiRequest) -> Result<()> {
        request
            .execute(&self.0.connections)
            .await
            .map_err(map_unknown_route)
    }
}

#[async_trait]
impl Backups for BackupClient {
    async fn policies(&self) -> Result<Vec<PolicyStatus>> {
        self.value(ApiRequest::get(uri("policies", ""))).await
    }

    async fn policy(&self, subject: &str) -> Result<Option<Policy>> {
        self.value(ApiRequest::get(uri("policies/{}", subject)))
            .await
    }

    async fn set_policy(&self, policy: Policy) -> Result<()> {
        self.execute(ApiRequest::post(uri("policies", "")).json(&policy)?)
            .await
    }

    async fn remove_policy(&self, subject: &str) -> Result<()> {
        self.execute(ApiRequest::delete(uri("policies/{}", subject)))
            .await
    }

    async fn probe(&self, policy: Policy) -> Result<Vec<String>> {
        self.value(ApiRequest::post(uri("probe", "")).json(&policy)?)
            .await
    }

    async fn deployment(&self, subject: &str) -> Result<Deployment> {
        self.value(ApiRequest::get(uri("deployments/{}", subject)))
            .await
    }

    async fn set_deployment(&self, deployment: Deployment) -> Result<()> {
        self.execute(ApiRequest::post(uri("deployments", "")).json(&deployment)?)
            .await
    }

    async fn prune(&self, repository: Repository, removal: Removal) -> Result<Stream<Event>> {
        self.events(
            ApiRequest::post(uri("prune", ""))
                .json(&serde_json::json!({ "repository": repository, "removal": removal }))?,
        )
        .await
    }

    async fn create(&self, policy: Policy) -> Result<Stream<Event>> {
        self.events(ApiRequest::post(uri("create", "")).json(&policy)?)
            .await
    }

    async fn list(&self, repository: Repository) -> Result<Vec<Backup>> {
        self.value(ApiRequest::post(uri("list", "")).json(&repository)?)
            .await
    }

    async fn check(&self, repository: Repository, read_data: bool) -> Result<Stream<Event>> {
        self.events(
            ApiRequest::post(uri("check", "").flag("read-data", read_data)).json(&repository)?,
        )
        .await
    }

    async fn locate(&self, scope: Scope) -> Result<Vec<Item>> {
        self.value(ApiRequest::post(uri("locate", "")).json(&scope)?)
            .await
    }

    async fn open(&self, origin: Origin) -> Result<Stream<Event>> {
        self.events(ApiRequest::post(uri("sessions", "")).json(&origin)?)
            .await
    }

    async fn manifest(&self, session: &str) -> Result<Manifest> {
        self.value(ApiRequest::get(uri("sessions/{}", session)))
            .await
    }

    async fn read(&self, session: &str, item: usize) -> Result<Stream<Bytes>> {
        let uri = uri("sessions/{}/data", session).param("item", &item.to_string());
        ApiRequest::get(uri).bytes(&self.0.connections).await
    }

    async fn stage(&self, session: &str, item: usize, node: &str) -> Result<Stream<Event>> {
        let uri = uri("sessions/{}/stage", session).param("item", &item.to_string());
        self.events(ApiRequest::post(uri.param("node", node))).await
    }

    async fn stage_archive(&self, tar: Stream<Bytes>, node: &str) -> Result<Stream<Event>> {
        self.events(ApiRequest::post(uri("replicas", "").param("node", node)).tar(tar))
            .await
    }

    async fn install(&self, node: &str, replica: &str, destination: Destination) -> Result<()> {
        let uri = uri("replicas/{}/install", replica).param("node", node);
        self.execute(ApiRequest::post(uri).json(&destination)?)
            .await
    }
}
