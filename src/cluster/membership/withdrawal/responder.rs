//! Reports what this node's service rules, DNS server and proxy have applied.

use std::collections::BTreeSet;
use std::fmt;
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use async_trait::async_trait;
use futures_util::future::BoxFuture;
use orc_apiserver::node_rpc::Withdrawals;
use orc_base::{Error, Result};
use orc_kube::withdrawal::{Progress, Withdrawal};
use tokio::sync::watch;

use crate::withdrawal::collector::Collector;

/// How long a response waits for the requested revision.
const LONG_POLL: Duration = Duration::from_millis(500);

type Lookup = Box<dyn Fn() -> BoxFuture<'static, Vec<SocketAddr>> + Send + Sync>;

/// Lists the endpoints that this host's proxy uses. The daemon opens its routes after its membership, and
/// sets the lookup then.
#[derive(Clone, Default)]
pub struct ProxyEndpoints(Arc<OnceLock<Lookup>>);

impl ProxyEndpoints {
    pub fn set(
        &self,
        lookup: impl Fn() -> BoxFuture<'static, Vec<SocketAddr>> + Send + Sync + 'static,
    ) {
        let _ = self.0.set(Box::new(lookup));
    }
}

impl fmt::Debug for ProxyEndpoints {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ProxyEndpoints")
    }
}

pub(crate) struct Responder {
    /// The revision of the EndpointSlices that is in effect on this node.
    pub(crate) applied: watch::Receiver<u64>,
    pub(crate) proxy: ProxyEndpoints,
    /// `None` on a worker.
    pub(crate) collector: Option<Collector>,
}

#[async_trait]
impl Withdrawals for Responder {
    async fn progress(&self, withdrawal: &Withdrawal) -> Result<Progress> {
        let mut applied = self.applied.clone();
        let reached = applied.wait_for(|revision| *revision >= withdrawal.revision);
        drop(tokio::time::timeout(LONG_POLL, reached).await);
        let Some(lookup) = self.proxy.0.get() else {
            return Err(Error::unavailable("the node's routes are not loaded yet"));
        };
        let mut in_use = BTreeSet::new();
        for endpoint in lookup().await {
            let forms = [endpoint, SocketAddr::new(endpoint.ip(), 0)].into_iter();
            in_use.extend(forms.filter(|form| withdrawal.endpoints.contains(form)));
        }
        let revision = *self.applied.borrow();
        Ok(Progress { revision, in_use })
    }

    async fn confirm(&self, withdrawal: Withdrawal) -> Result<()> {
        match &self.collector {
            Some(collector) => collector.confirm(withdrawal).await,
            None => Err(Error::unavailable("the node is not a manager")),
        }
    }
}
