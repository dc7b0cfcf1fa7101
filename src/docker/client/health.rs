//! [`Health`] over the daemon's socket.

use async_trait::async_trait;
use orc_base::Result;

use crate::client::Client;
use crate::client::address::Address;
use crate::client::request::Ask;
use crate::client::storage::outdated;
use crate::health::{Health, ProbeRequest, ProbeResult, ProbeTarget, Problem};

#[async_trait]
impl Health for Client {
    async fn attention(&self) -> Result<Vec<Problem>> {
        let ask = Ask::get(Address::new("/orc/v1/attention"));
        ask.read(&self.connections).await.map_err(outdated)
    }

    async fn probe(&self, targets: &[ProbeTarget]) -> Result<Vec<ProbeResult>> {
        let request = ProbeRequest {
            targets: targets.to_vec(),
        };
        let ask = Ask::post(Address::new("/orc/v1/cluster/probe")).json(&request)?;
        ask.read(&self.connections).await.map_err(outdated)
    }
}
