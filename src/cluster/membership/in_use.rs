//! Queries the cluster for the images and volumes on this node that are in use.

use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use orc_base::{Context as _, Error, Result};
use orc_host::storage::in_use::References;

use crate::{Member, MemberState, record_file};

const TIMEOUT: Duration = Duration::from_secs(15);

impl Member {
    /// Empty outside a cluster. Requires a quorum, because a stale response could cause data to be deleted.
    pub async fn references(&self) -> Result<References> {
        let on_timeout = |_| {
            Err(Error::timeout(format!(
                "no manager responded within {TIMEOUT:?}"
            )))
        };
        let response = tokio::time::timeout(TIMEOUT, self.request_references()).await;
        response
            .unwrap_or_else(on_timeout)
            .context(|| "query the cluster")
    }

    async fn request_references(&self) -> Result<References> {
        let (identity, manager, node_client) = match &*self.state.lock().await {
            MemberState::Inactive => return Ok(References::default()),
            MemberState::Locked => return Err(record_file::locked_error()),
            MemberState::Halted(_, reason) | MemberState::Damaged(reason) => {
                return Err(Error::unavailable(reason.to_string()));
            }
            MemberState::Active(running) => (
                running.identity.clone(),
                running.manager.clone(),
                running.node_client.clone(),
            ),
        };
        if let Some(manager) = manager {
            return orc_volumes::in_use::read(&*manager.objects, &identity.record().node).await;
        }
        let managers = identity.managers();
        let mut requests = FuturesUnordered::new();
        for manager in &managers {
            requests.push(node_client.references(&manager.node));
        }
        let mut failure = Error::unavailable("no manager is known");
        while let Some(response) = requests.next().await {
            failure = match response {
                Ok(json) => return Ok(serde_json::from_slice(&json)?),
                Err(error) => error,
            };
        }
        Err(failure)
    }
}
