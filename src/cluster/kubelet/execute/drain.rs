//! Waits for traffic to drain from a terminating pod before its containers are stopped.
//!
//! A deleted pod is withdrawn from the EndpointSlices of its Services, and the nodes confirm that they have
//! applied those slices. The slices also list the pod's replacement, so the nodes know that too. A pod that is
//! not an endpoint does not wait.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use orc_base::Result;
use orc_host::swarm::COMPOSE;
use orc_kube::kinds::ENDPOINT_SLICE;
use orc_kube::withdrawal::{MAX_DRAIN_TIME, Withdrawal};
use orc_kube::{LabelSelector, ListOptions, Object, Scope};
use orc_reconcile::object::ResourceExt;
use serde_json::Value;
use tokio::time::{Instant, sleep, sleep_until, timeout_at};

use crate::desired::DesiredPod;
use crate::execute::context::OperationContext;
use crate::status::phase::addresses;

const SERVICE_NAME_LABEL: &str = "kubernetes.io/service-name";
/// How long a slice that orc does not manage may take to drop the pod. It may never do so.
const UNMANAGED_TIMEOUT: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The delay before the managers are asked again, and between reads of the slices while one is being asked.
const RECHECK_INTERVAL: Duration = Duration::from_millis(500);
/// The TTL of the nodes' DNS records. No node can confirm that a client has stopped using an address or a
/// connection that it got just before the withdrawal.
const CLIENT_TTL: Duration = Duration::from_secs(1);
/// A longer selector might not fit into a URL, so all slices are listed instead.
const MAX_SELECTOR_BYTES: usize = 4096;

/// What the EndpointSlices say about a terminating pod.
#[derive(Debug, PartialEq)]
enum Listing {
    Absent,
    /// A slice does not reflect the deletion yet.
    Ready {
        is_managed: bool,
    },
    Withdrawn {
        withdrawal: Withdrawal,
        is_serving: bool,
    },
}

/// Waits until no node routes traffic to the pod, for `timeout` at most.
pub(crate) async fn wait_until_drained(
    ctx: &OperationContext,
    desired: &DesiredPod,
    timeout: Duration,
) {
    let timeout = timeout.min(MAX_DRAIN_TIME);
    let deadline = Instant::now() + timeout;
    match timeout_at(deadline, wait_for_nodes(ctx, desired)).await {
        Ok(true) => sleep_until(deadline.min(Instant::now() + CLIENT_TTL)).await,
        // Such a short grace period asks for a quick stop rather than a clean one.
        Err(_) if timeout > CLIENT_TTL => {
            let message = format!(
                "Stopping after {timeout:.0?}, although not all nodes have confirmed that they no longer use the pod"
            );
            ctx.shared
                .record_event(&desired.pod, true, "DrainTimeout", message);
        }
        _ => {}
    }
}

/// Returns whether the pod was serving clients.
async fn wait_for_nodes(ctx: &OperationContext, desired: &DesiredPod) -> bool {
    let started = Instant::now();
    loop {
        match read_listing(ctx, desired).await {
            Ok(Listing::Absent) => return false,
            Ok(Listing::Ready { is_managed }) => {
                if !is_managed && started.elapsed() >= UNMANAGED_TIMEOUT {
                    return false;
                }
            }
            Ok(Listing::Withdrawn {
                withdrawal,
                is_serving,
            }) => {
                tokio::select! {
                    () = confirm(ctx, &withdrawal) => return is_serving,
                    () = outdated(ctx, desired, &withdrawal) => {}
                }
            }
            // Other nodes may be cut off from the API too, and still route to the pod.
            Err(error) => tracing::debug!(%error, "failed to list the pod's endpoints"),
        }
        sleep(POLL_INTERVAL).await;
    }
}

async fn confirm(ctx: &OperationContext, withdrawal: &Withdrawal) {
    while let Err(error) = ctx.shared.deps.peers.confirm_withdrawal(withdrawal).await {
        tracing::debug!(%error, "failed to confirm the pod's withdrawal");
        sleep(RECHECK_INTERVAL).await;
    }
}

/// Returns when the proxies must confirm something else, as when the pod's replacement terminates too.
async fn outdated(ctx: &OperationContext, desired: &DesiredPod, asked: &Withdrawal) {
    loop {
        sleep(RECHECK_INTERVAL).await;
        if let Ok(Listing::Withdrawn { withdrawal, .. }) = read_listing(ctx, desired).await
            && withdrawal.endpoints != asked.endpoints
        {
            return;
        }
    }
}

async fn read_listing(ctx: &OperationContext, desired: &DesiredPod) -> Result<Listing> {
    let services = ctx.shared.possible_services(&desired.pod).join(",");
    if services.is_empty() {
        return Ok(Listing::Absent);
    }
    let scope = Scope::namespaced(&ENDPOINT_SLICE, desired.pod.namespace());
    let from_cache = ListOptions {
        version: "0".to_owned(),
        labels: if services.len() <= MAX_SELECTOR_BYTES {
            LabelSelector::parse(&format!("{SERVICE_NAME_LABEL} in ({services})"))?
        } else {
            LabelSelector::default()
        },
        ..ListOptions::default()
    };
    let slices = ctx.shared.deps.objects.list(&scope, &from_cache).await?;
    let pod_ips = addresses(&ctx.state, desired, ctx.shared.deps.address);
    let host_network = desired.spec().host_network == Some(true);
    Ok(listing(
        &slices.items,
        desired.pod.name(),
        &pod_ips,
        host_network,
    ))
}

fn listing(slices: &[Object], pod: &str, pod_ips: &[String], host_network: bool) -> Listing {
    let is_this_pod = |endpoint: &&Value| {
        let mut addresses = endpoint["addresses"].as_array().into_iter().flatten();
        addresses.any(|address| pod_ips.iter().any(|ip| address == ip))
            && endpoint["targetRef"]["name"]
                .as_str()
                .is_none_or(|name| name == pod)
    };
    let (mut withdrawal, mut ports) = (Withdrawal::default(), BTreeSet::new());
    let (mut is_listed, mut is_serving, mut is_kept) = (false, false, false);
    for slice in slices {
        let revision = slice.resource_version().parse().unwrap_or(0);
        withdrawal.revision = withdrawal.revision.max(revision);
        let Some(endpoint) = slice.list(&["endpoints"]).iter().find(is_this_pod) else {
            continue;
        };
        let conditions = &endpoint["conditions"];
        if is_ready(endpoint) && conditions["terminating"] != true {
            // The Service `kubernetes` lists the address of a manager's host-network pods, but no pod.
            let is_managed =
                conditions["terminating"] == false && endpoint["targetRef"].is_object();
            return Listing::Ready { is_managed };
        }
        is_listed = true;
        is_serving |= conditions["serving"] != false;
        // The proxies keep the pod under `publishNotReadyAddresses`, and while nothing replaces it, unless it is a
        // task of a Compose service.
        is_kept |= is_ready(endpoint)
            || slice.label(COMPOSE) != Some("true")
                && !has_ready_endpoint(slices, slice.label(SERVICE_NAME_LABEL));
        let numbers = slice.list(&["ports"]).iter();
        ports.extend(numbers.filter_map(|port| u16::try_from(port["port"].as_u64()?).ok()));
    }
    if !is_listed {
        return Listing::Absent;
    }
    // A route may use a port that no slice names, but the host's address has other pods' ports too.
    if !host_network {
        ports = BTreeSet::from([0]);
    }
    if !is_kept {
        for ip in pod_ips.iter().filter_map(|ip| ip.parse::<IpAddr>().ok()) {
            withdrawal
                .endpoints
                .extend(ports.iter().map(|port| SocketAddr::new(ip, *port)));
        }
    }
    Listing::Withdrawn {
        withdrawal,
        is_serving,
    }
}

fn is_ready(endpoint: &Value) -> bool {
    endpoint["conditions"]["ready"] != false
}

fn has_ready_endpoint(slices: &[Object], service: Option<&str>) -> bool {
    slices
        .iter()
        .filter(|slice| slice.label(SERVICE_NAME_LABEL) == service)
        .any(|slice| slice.list(&["endpoints"]).iter().any(is_ready))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn slice(revision: &str, pod: &str, conditions: &Value) -> Object {
        Object::from_value(json!({
            "apiVersion": "discovery.k8s.io/v1",
            "kind": "EndpointSlice",
            "metadata": { "name": pod, "resourceVersion": revision },
            "ports": [{ "port": 80 }],
            "endpoints": [{ "addresses": ["10.0.0.2"], "targetRef": { "name": pod }, "conditions": conditions }],
        }))
        .unwrap()
    }

    #[test]
    fn derives_the_withdrawal_from_the_slices() {
        let ready = json!({ "ready": true, "serving": true, "terminating": false });
        let leaving = json!({ "ready": false, "serving": true, "terminating": true });
        let unready = json!({ "ready": false, "serving": false, "terminating": true });
        let published = json!({ "ready": true, "serving": true, "terminating": true });
        let manual = json!({});
        // The revision is that of the replacement's slice.
        let withdrawn = |port: Option<u16>, is_serving| Listing::Withdrawn {
            withdrawal: Withdrawal {
                revision: 9,
                endpoints: BTreeSet::from_iter(
                    port.map(|port| SocketAddr::from(([10, 0, 0, 2], port))),
                ),
            },
            is_serving,
        };
        let ips = ["10.0.0.2".to_owned()];
        for (old, new, host_network, expected) in [
            (&ready, &ready, false, Listing::Ready { is_managed: true }),
            (&manual, &ready, false, Listing::Ready { is_managed: false }),
            (&leaving, &ready, false, withdrawn(Some(0), true)),
            (&leaving, &ready, true, withdrawn(Some(80), true)),
            (&unready, &ready, false, withdrawn(Some(0), false)),
            (&leaving, &leaving, false, withdrawn(None, true)),
            (&published, &ready, false, withdrawn(None, true)),
        ] {
            let slices = [slice("7", "old", old), slice("9", "new", new)];
            assert_eq!(listing(&slices, "old", &ips, host_network), expected);
            assert_eq!(
                listing(&slices, "other", &ips, host_network),
                Listing::Absent
            );
        }
    }
}
