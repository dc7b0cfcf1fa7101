//! Renews the node's lease, by which the cluster knows that it is alive.

use std::sync::Arc;

use orc_kube::kinds::LEASE;
use orc_kube::{Object, Patch, Reason, Scope, Target, WriteOptions, microseconds};
use serde_json::{Value, json};
use tokio::time::Instant;

use crate::agent::shared::Shared;
use crate::control::node::{LEASES, MISSED};

/// Renews the lease for good. A renewal that takes longer than its period is given up for the next one.
pub(crate) async fn renew(shared: Arc<Shared>) {
    let mut heartbeat = shared.parts.heartbeat.clone();
    loop {
        let period = *heartbeat.borrow_and_update();
        let next = Instant::now() + period;
        match tokio::time::timeout(period, renew_once(&shared)).await {
            Ok(Ok(())) => {}
            Ok(Err(status)) => {
                tracing::debug!(why = status.message(), "failed to renew the node lease");
            }
            Err(_) => tracing::debug!("failed to renew the node lease: timed out"),
        }
        tokio::select! {
            () = tokio::time::sleep_until(next) => {}
            // A node that has just begun hears only now how soon it is missed.
            true = async { heartbeat.wait_for(|now| *now != period).await.is_ok() } => {}
        }
    }
}

async fn renew_once(shared: &Shared) -> orc_kube::Result<()> {
    let (objects, name) = (&shared.parts.objects, &shared.parts.node);
    let options = WriteOptions::by("kubelet");
    let spec = spec(shared);
    let target = Target::new(&LEASE, LEASES, name);
    let patch = Patch::Merge(json!({ "spec": spec }));
    match objects.patch(&target, &patch, &options).await {
        Err(status) if status.reason() == Reason::NotFound => {
            let mut lease = Object::new("coordination.k8s.io/v1", "Lease", LEASES, name);
            lease.set(&["spec"], spec);
            let scope = Scope::inside(&LEASE, LEASES);
            objects.create(&scope, lease, &options).await.map(drop)
        }
        other => other.map(drop),
    }
}

fn spec(shared: &Shared) -> Value {
    let lasts = *shared.parts.heartbeat.borrow() * MISSED;
    json!({
        "holderIdentity": shared.parts.node,
        "leaseDurationSeconds": lasts.as_secs().max(1),
        "renewTime": microseconds(shared.now()),
    })
}
