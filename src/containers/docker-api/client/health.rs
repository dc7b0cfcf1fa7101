//! [`Health`] over the daemon's socket.

use async_trait::async_trait;
use orc_base::Result;

use crate::client::Client;
use crate::client::request::ApiRequest;
use crate::client::storage::map_outdated_daemon;
use crate::client::uri::RequestUri;
use crate::health::{Health, ProbeRequest, ProbeResult, ProbeTarget, Problem};

#[async_trait]
impl Health for Client {
    async fn attention(&self) -> Result<Vec<Problem>> {
        let request = ApiRequest::get(RequestUri::new("/orc/v1/attention"));
        request
            .read(&self.connections)
            .await
            .map_err(map_outdated_daemon)
    }

    async fn probe(&self, targets: &[ProbeTarget]) -> Result<Vec<ProbeResult>> {
        let request = ProbeRequest {
            targets: targets.to_vec(),
        };
        let api_request =
            ApiRequest::post(RequestUri::new("/orc/v1/cluster/probe")).json(&request)?;
        api_request
            .read(&self.connections)
            .await
            .map_err(map_outdated_daemon)
    }
}
