//! Finds a manager that collects the confirmations for a pod of this node.

use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use orc_apiserver::node_rpc::NodeClient;
use orc_base::{Error, Result};
use orc_kube::withdrawal::Withdrawal;
use tokio::sync::Mutex;

use crate::record::Identity;

/// After this long without a response, the next manager is asked too.
pub(crate) const HEDGE_DELAY: Duration = Duration::from_secs(2);

pub(crate) struct WithdrawalClient {
    identity: Arc<Identity>,
    node_client: NodeClient,
    /// The manager that responded last, so that one that is down delays only one stop.
    preferred: Mutex<String>,
}

impl WithdrawalClient {
    pub(crate) fn new(identity: Arc<Identity>, node_client: NodeClient) -> Self {
        Self {
            identity,
            node_client,
            preferred: Mutex::default(),
        }
    }

    pub(crate) async fn confirm(&self, withdrawal: &Withdrawal) -> Result<()> {
        let preferred = self.preferred.lock().await.clone();
        let mut managers = self.identity.managers();
        managers.sort_by_key(|manager| manager.node != preferred);
        let mut requests: Vec<BoxFuture<'_, Result<String>>> = Vec::new();
        for manager in managers {
            let node = manager.node;
            requests.push(Box::pin(async move {
                let result = self.node_client.confirm_withdrawal(&node, withdrawal).await;
                result.map(|()| node)
            }));
        }
        let responded = first_success(requests).await?;
        *self.preferred.lock().await = responded;
        Ok(())
    }
}

/// Starts each request when the one before has failed or is slow.
pub(crate) async fn first_success(
    mut requests: Vec<BoxFuture<'_, Result<String>>>,
) -> Result<String> {
    let mut running = FuturesUnordered::new();
    let mut failure = Error::unavailable("no manager is known");
    loop {
        if !requests.is_empty() {
            running.push(requests.remove(0));
        }
        match tokio::time::timeout(HEDGE_DELAY, running.next()).await {
            Ok(Some(Ok(manager))) => return Ok(manager),
            Ok(Some(Err(error))) => failure = error,
            Ok(None) => return Err(failure),
            _ => {}
        }
    }
}
