//! [`Ingress`] over the daemon's socket.

use std::collections::BTreeMap;

use async_trait::async_trait;
use orc_base::Result;
use orc_host::ingress::{
    Ingress, RouteChanges, RouteReport, RoutedService, SyncReply, SyncRequest,
};

use crate::client::Client;
use crate::client::address::Address;
use crate::client::request::Ask;
use crate::client::storage::outdated;

const PROJECT: &str = "/orc/v1/compose/{}/routes";

#[async_trait]
impl Ingress for Client {
    async fn project_routes(&self, project: &str) -> Result<BTreeMap<String, RoutedService>> {
        let ask = Ask::get(Address::of(PROJECT, project));
        ask.read(&self.connections).await.map_err(outdated)
    }

    async fn set_routes(&self, project: &str, services: &RouteChanges) -> Result<()> {
        let ask = Ask::post(Address::of(PROJECT, project)).json(services)?;
        ask.done(&self.connections).await.map_err(outdated)
    }

    async fn routes(&self, local: bool) -> Result<RouteReport> {
        let ask = Ask::get(Address::new("/orc/v1/routes").flag("local", local));
        ask.read(&self.connections).await.map_err(outdated)
    }

    async fn sync(&self, request: &SyncRequest) -> Result<SyncReply> {
        let ask = Ask::post(Address::new("/orc/v1/routes/sync")).json(request)?;
        ask.read(&self.connections).await.map_err(outdated)
    }
}
