//! Starts and stops static pods as their manifests change.

use std::collections::BTreeSet;
use std::sync::Arc;

use orc_base::duty::Duty;
use orc_kube::{Object, format_time, pod_rules};
use tokio::sync::mpsc;

use crate::config::Manifests;
use crate::desired::DesiredPod;
use crate::pod_state::DesiredState;
use crate::pod_workers::PodWorkers;
use crate::shared::Shared;
use crate::statics::state::{PodsByName, set_and_bump_version};

/// Runs until the manifest channel closes.
pub(crate) async fn watch_manifests(
    shared: Arc<Shared>,
    pods: Arc<PodWorkers>,
    mut source: mpsc::Receiver<Manifests>,
) {
    let mut duty = Duty::new("static-pods", std::time::Duration::from_secs(1));
    while let Some(manifests) = source.recv().await {
        duty.attempt(async {
            for error in manifests.errors {
                shared.record_node_warning("InvalidStaticPod", error);
            }
            apply(&shared, &pods, manifests.pods);
            Ok(())
        })
        .await;
    }
}

/// Terminates the pods whose manifest was removed or changed, and starts new ones once their name is free.
fn apply(shared: &Shared, pods: &PodWorkers, manifests: Vec<Object>) {
    let mut wanted = PodsByName::new();
    // If two files have the same pod name, the first wins.
    for pod in manifests.into_iter().rev() {
        let name = (pod.namespace().to_owned(), pod.name().to_owned());
        wanted.insert(name, pod);
    }
    let mut state = shared.static_pods.lock();
    let before = state.pods.len();
    state.pods.retain(|_, pod| pods.contains(pod.uid()));
    let mut changed = Vec::new();
    for (name, pod) in &mut state.pods {
        if wanted.get(name).map(Object::uid) != Some(pod.uid()) && !pod.is_being_deleted() {
            let grace = pod.get(&["spec", "terminationGracePeriodSeconds"]).clone();
            pod.set(&["metadata", "deletionGracePeriodSeconds"], grace);
            let now = format_time(shared.now());
            changed.push(set_and_bump_version(
                pod,
                &["metadata", "deletionTimestamp"],
                now,
            ));
        }
    }
    for (name, pod) in wanted {
        state.pods.entry(name).or_insert_with(|| {
            changed.push(pod.clone());
            pod
        });
    }
    if !changed.is_empty() || state.pods.len() != before {
        shared.static_pods.changed.notify_one();
    }
    for pod in changed {
        let uid = pod.uid().to_owned();
        match DesiredPod::from_object(pod.into_value()) {
            Ok(desired) => pods.send(&uid, |inbox| {
                inbox.desired = Some(DesiredState::Pod(Arc::new(desired)));
            }),
            Err(error) => tracing::warn!(%error, "ignoring a pod that cannot be decoded"),
        }
    }
    let uids: BTreeSet<&str> = state.pods.values().map(Object::uid).collect();
    pods.retain(|uid| !pod_rules::is_static(uid) || uids.contains(uid));
}
