//! Keeps the address records of a host name at the healthy members.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use orc_base::Result;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::certificates::Vault;
use crate::certificates::dns::Provider;
use crate::config::acme::DnsZone;
use crate::federation::probe::Results;

/// Unchanged records are written this often, because another member may have had a different view.
const REFRESH_INTERVAL: Duration = Duration::from_secs(60);
const RETRY_DELAY: Duration = Duration::from_secs(10);

pub(super) struct Records {
    pub(super) host: String,
    pub(super) ttl: u32,
    pub(super) zone: DnsZone,
    pub(super) vault: Arc<dyn Vault>,
    pub(super) hooks: PathBuf,
}

impl Records {
    pub(super) async fn run(
        self,
        mut results: watch::Receiver<Results>,
        error: watch::Sender<Option<String>>,
    ) {
        let (mut last, mut due) = (BTreeSet::new(), Instant::now());
        while results.changed().await.is_ok() {
            let healthy = healthy_addresses(&results.borrow(), &self.host);
            let Some(healthy) = healthy.filter(|healthy| *healthy != last || due <= Instant::now())
            else {
                continue;
            };
            let result = self.write(&healthy).await;
            (last, due) = (
                healthy,
                Instant::now()
                    + if result.is_ok() {
                        REFRESH_INTERVAL
                    } else {
                        RETRY_DELAY
                    },
            );
            error.send_replace(
                result
                    .err()
                    .map(|error| format!("update the DNS records of {}: {error}", self.host)),
            );
        }
    }

    async fn write(&self, addresses: &BTreeSet<IpAddr>) -> Result<()> {
        let provider = Provider::new(&self.zone, &*self.vault, Some(&self.hooks)).await?;
        provider
            .set_addresses(&format!("{}.", self.host), self.ttl, addresses)
            .await
    }
}

/// `None` leaves the records as they are: either a probe has no result yet, or no address is healthy, which may
/// be this cluster's own fault.
fn healthy_addresses(results: &Results, host: &str) -> Option<BTreeSet<IpAddr>> {
    let mut healthy = BTreeSet::new();
    for (address, result) in results {
        if result
            .as_ref()?
            .as_ref()
            .is_ok_and(|health| health.hosts.contains(host))
        {
            healthy.insert(address.ip());
        }
    }
    (!healthy.is_empty()).then_some(healthy)
}
