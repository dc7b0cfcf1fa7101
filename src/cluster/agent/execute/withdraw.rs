//! What comes before the end of a pod that is deleted: nobody is led to it any more.
//!
//! A pod leaves the slices of its services when it is deleted, and every node follows those by itself. Its
//! programs are asked to end a moment after that, so that an update loses no request. A pod that nobody is
//! led to has nothing to wait for.

use std::time::Duration;

use orc_base::Result;
use orc_kube::kinds::ENDPOINT_SLICE;
use orc_kube::{ListOptions, Scope};
use serde_json::Value;

use crate::agent::execute::run::Job;
use crate::agent::status::phase::addresses;
use crate::agent::unit::DesiredPod;
use crate::object::Facts;

/// How long the slices may take to follow.
const PATIENCE: Duration = Duration::from_secs(5);
/// Between two looks at them.
const LOOK: Duration = Duration::from_millis(100);
/// How long other nodes may take to hear of it.
const SPREAD: Duration = Duration::from_secs(1);

/// Waits until no node leads anybody to a pod, but no longer than this.
pub(crate) async fn withdrawn(job: &Job, wish: &DesiredPod, at_most: Duration) {
    let gone = async {
        loop {
            match found(job, wish).await {
                Ok(None) => return,
                Ok(Some(false)) => return tokio::time::sleep(SPREAD).await,
                Ok(Some(true)) => {}
                // Other nodes may be as cut off from the news as this one.
                Err(error) => tracing::debug!(%error, "failed to list the pod's endpoints"),
            }
            tokio::time::sleep(LOOK).await;
        }
    };
    if tokio::time::timeout(at_most.min(PATIENCE), gone)
        .await
        .is_err()
    {
        tracing::debug!(
            pod = wish.pod.name(),
            "stopping a pod that is still an endpoint"
        );
    }
}

/// Whether a service leads to the pod, as long as one knows it as something that answers.
async fn found(job: &Job, wish: &DesiredPod) -> Result<Option<bool>> {
    let own = addresses(&job.known, wish, job.shared.parts.address);
    let scope = Scope::inside(&ENDPOINT_SLICE, wish.pod.namespace());
    let known = ListOptions {
        version: "0".to_owned(),
        ..ListOptions::default()
    };
    let slices = job.shared.parts.objects.list(&scope, &known).await?;
    let is_own = |endpoint: &&Value| {
        let mut addresses = endpoint["addresses"].as_array().into_iter().flatten();
        addresses.any(|address| own.iter().any(|own| address == own))
    };
    let all = slices
        .items
        .iter()
        .flat_map(|slice| slice.list(&["endpoints"]));
    let answering = all
        .filter(is_own)
        .map(|endpoint| &endpoint["conditions"])
        .filter(|conditions| conditions["serving"] != false);
    Ok(answering
        .map(|conditions| conditions["ready"] != false)
        .max())
}
