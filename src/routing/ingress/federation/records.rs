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
        let (mut last, mut due) = (View::default(), Instant::now());
        while results.changed().await.is_ok() {
            let view = View::of(&results.borrow(), &self.host);
            let Some(view) = view.filter(|view| *view != last || due <= Instant::now()) else {
                continue;
            };
            let result = self.write(&view.healthy).await;
            (last, due) = (
                view,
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

/// The records are written whenever this changes.
#[derive(Debug, Default, PartialEq)]
struct View {
    healthy: BTreeSet<IpAddr>,
    /// A member may add its own address and die before a probe from here has seen it healthy.
    unreachable: BTreeSet<IpAddr>,
}

impl View {
    /// `None` leaves the records as they are: a probe has no result yet, the members disagree about the name's
    /// owner, or no address is healthy, which may be this cluster's own fault.
    fn of(results: &Results, host: &str) -> Option<Self> {
        let mut view = Self::default();
        for (address, result) in results {
            match result.as_ref()? {
                Ok(health) if health.hosts.contains(host) => view.healthy.insert(address.ip()),
                Ok(_) => continue,
                Err(_) => view.unreachable.insert(address.ip()),
            };
        }
        (!view.healthy.is_empty() && owners(results, host).len() < 2).then_some(view)
    }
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

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;

    use orc_host::ingress::federation::Health;

    use super::*;

    fn serving(namespace: &str) -> Health {
        Health {
            hosts: ["a.test".to_owned()].into(),
            owners: [("a.test".to_owned(), namespace.to_owned())].into(),
            ..Health::default()
        }
    }

    /// The results of a healthy member and of another one.
    fn results(other: Result<Health, String>) -> Results {
        let [eu, us] = [1, 2].map(|last| SocketAddr::from(([192, 0, 2, last], 443)));
        Results::from([(eu, Some(Ok(serving("shop")))), (us, Some(other))])
    }

    #[test]
    fn a_contested_name_keeps_its_records() {
        for (namespace, count) in [("shop", Some(2)), ("blog", None)] {
            let results = results(Ok(serving(namespace)));
            let view = View::of(&results, "a.test");
            assert_eq!(view.map(|view| view.healthy.len()), count);
            assert!(!is_unserved(&results, "a.test") && is_unserved(&results, "b.test"));
        }
    }

    #[test]
    fn the_loss_of_an_unhealthy_member_rewrites_the_records() {
        let [before, after] = [Ok(Health::default()), Err(String::new())]
            .map(|other| View::of(&results(other), "a.test").unwrap());
        assert_eq!(before.healthy, after.healthy);
        assert_ne!(before, after);
    }
}
