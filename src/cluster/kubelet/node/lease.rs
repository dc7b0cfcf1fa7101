//! Renews the node's Lease, which is its heartbeat.

use std::sync::Arc;

use orc_base::Error;
use orc_base::duty::Duty;
use orc_kube::kinds::LEASE;
use orc_kube::{Object, Patch, Reason, Scope, Target, WriteOptions, format_micro_time};
use orc_reconcile::heartbeat::{MAX_MISSED_HEARTBEATS, NODE_LEASE_NAMESPACE};
use serde_json::{Value, json};
use tokio::task::JoinSet;

use crate::shared::Shared;

/// Starts a renewal every period. Slow renewals overlap: if they were cancelled, a slow manager would receive
/// none.
pub(crate) async fn renew(shared: Arc<Shared>) {
    let mut heartbeat = shared.deps.heartbeat.clone();
    let mut renewals = JoinSet::<orc_base::Result<()>>::new();
    let mut duty = Duty::new("node-lease", *heartbeat.borrow());
    loop {
        let (period, shared) = (*heartbeat.borrow_and_update(), shared.clone());
        while let Some(joined) = renewals.try_join_next() {
            if let Ok(result) = joined {
                duty.report(result);
            } else {
                duty.record_panic();
            }
        }
        renewals.spawn(async move {
            match tokio::time::timeout(period * MAX_MISSED_HEARTBEATS, renew_once(&shared)).await {
                Ok(result) => result.map_err(Error::from),
                Err(_) => Err(Error::timeout("no manager responded to the heartbeat")),
            }
        });
        tokio::select! {
            () = tokio::time::sleep(period) => {}
            // A new interval applies immediately: a node that has just started learns the cluster's interval
            // only now.
            true = async { heartbeat.wait_for(|current| *current != period).await.is_ok() } => {}
        }
    }
}

async fn renew_once(shared: &Shared) -> orc_kube::Result<()> {
    let (objects, name) = (&shared.deps.objects, &shared.deps.node);
    let options = WriteOptions::by("kubelet");
    let spec = spec(shared);
    let target = Target::new(&LEASE, NODE_LEASE_NAMESPACE, name);
    let patch = Patch::Merge(json!({ "spec": spec }));
    match objects.patch(&target, &patch, &options).await {
        Err(status) if status.reason() == Reason::NotFound => {
            let mut lease = Object::new(
                "coordination.k8s.io/v1",
                "Lease",
                NODE_LEASE_NAMESPACE,
                name,
            );
            lease.set(&["spec"], spec);
            let scope = Scope::namespaced(&LEASE, NODE_LEASE_NAMESPACE);
            objects.create(&scope, lease, &options).await.map(drop)
        }
        other => other.map(drop),
    }
}

fn spec(shared: &Shared) -> Value {
    let duration = *shared.deps.heartbeat.borrow() * MAX_MISSED_HEARTBEATS;
    json!({
        "holderIdentity": shared.deps.node,
        "leaseDurationSeconds": duration.as_secs().max(1),
        "renewTime": format_micro_time(shared.now()),
    })
}
