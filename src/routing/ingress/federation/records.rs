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

#[derive(Clone)]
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

/// `None` leaves the records as they are: a probe has no result yet, the members disagree about the name's
/// owner, or no address is healthy, which may be this cluster's own fault.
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
    (!healthy.is_empty() && owners(results, host).len() < 2).then_some(healthy)
}

/// The namespaces that own `host` in the reachable members.
pub(super) fn owners<'a>(results: &'a Results, host: &str) -> BTreeSet<&'a str> {
    let reachable = results.values().flatten().flatten();
    reachable
        .filter_map(|health| health.owners.get(host))
        .map(String::as_str)
        .collect()
}

/// Whether all probes have a result, and none is healthy for `host`.
pub(super) fn is_unserved(results: &Results, host: &str) -> bool {
    let mut reachable = results.values().flatten().flatten();
    results.values().all(Option::is_some) && !reachable.any(|health| health.hosts.contains(host))
}

#[test]
fn a_contested_name_keeps_its_records() {
    let member = |last: u8, namespace: &str| {
        let health = orc_host::ingress::federation::Health {
            id: last.to_string(),
            hosts: ["a.test".to_owned()].into(),
            owners: [("a.test".to_owned(), namespace.to_owned())].into(),
        };
        (
            std::net::SocketAddr::from(([192, 0, 2, last], 443)),
            Some(Ok(health)),
        )
    };
    for (namespace, count) in [("shop", Some(2)), ("blog", None)] {
        let results = Results::from([member(1, "shop"), member(2, namespace)]);
        assert_eq!(
            healthy_addresses(&results, "a.test").map(|all| all.len()),
            count
        );
        assert!(!is_unserved(&results, "a.test") && is_unserved(&results, "b.test"));
    }
}
