//! [`Ingress`] over the daemon's socket.

use std::collections::BTreeMap;

use async_trait::async_trait;
use orc_base::Result;
use orc_host::ingress::{
    Ingress, RouteChanges, RouteReport, RoutedService, SyncReply, SyncRequest,
};

use crate::client::Client;
use crate::client::request::ApiRequest;
use crate::client::storage::map_outdated_daemon;
use crate::client::uri::RequestUri;

const PROJECT: &str = "/orc/v1/compose/{}/routes";

#[async_trait]
impl Ingress for Client {
    async fn project_routes(&self, project: &str) -> Result<BTreeMap<String, RoutedService>> {
        let request = ApiRequest::get(RequestUri::with_name(PROJECT, project));
        request
            .read(&self.connections)
            .await
            .map_err(map_outdated_daemon)
    }

    async fn set_routes(&self, project: &str, services: &RouteChanges) -> Result<()> {
        let request = ApiRequest::post(RequestUri::with_name(PROJECT, project)).json(services)?;
        request
            .execute(&self.connections)
            .await
            .map_err(map_outdated_daemon)
    }

    async fn routes(&self, local: bool) -> Result<RouteReport> {
        let request = ApiRequest::get(RequestUri::new("/orc/v1/routes").flag("local", local));
        request
            .read(&self.connections)
            .await
            .map_err(map_outdated_daemon)
    }

    async fn sync(&self, request: &SyncRequest) -> Result<SyncReply> {
        let api_request = ApiRequest::post(RequestUri::new("/orc/v1/routes/sync")).json(request)?;
        api_request
            .read(&self.connections)
            .await
            .map_err(map_outdated_daemon)
    }
}
