//! Advances deployments: resumes the apps whose dependencies are done, and removes finished steps.

use std::time::Duration;

use futures_util::StreamExt as _;
use orc_base::duty::Duty;
use orc_kube::annotation::or_warn;
use orc_kube::kinds::DEPLOYMENT;
use orc_kube::{Object, Objects, Patch, Result, Target, Write, WriteOptions};
use orc_marathon::lower::APP;
use serde_json::{Value, json};

use crate::marathon::state::{STEP, Step, is_rolled_out};
use crate::pods;

/// Lets changes accumulate.
const MIN_INTERVAL: Duration = Duration::from_millis(200);

pub(super) async fn run(objects: &dyn Objects) -> Result<()> {
    let mut duty = Duty::new("marathon", MIN_INTERVAL);
    loop {
        // A list has all steps of a deployment, whereas a watch delivers them one by one.
        let (workloads, mut changes) = pods::list_and_watch(objects, &DEPLOYMENT, APP).await?;
        let writes = plan(&workloads);
        if writes.is_empty() {
            changes.next().await;
        }
        let mut result = Ok(());
        for write in writes {
            if let Err(error) = objects
                .transact(vec![write], &WriteOptions::by("marathon"))
                .await
            {
                result = Err(error.status.into());
            }
        }
        duty.report(result);
        tokio::time::sleep(MIN_INTERVAL).await;
    }
}

fn plan(workloads: &[Object]) -> Vec<Write> {
    let steps = Vec::from_iter(
        workloads
            .iter()
            .filter_map(|workload| Some((workload, or_warn(STEP.get(workload))?))),
    );
    let deploying = std::collections::BTreeSet::from_iter(
        steps
            .iter()
            .map(|(workload, _)| (workload.namespace(), workload.name())),
    );
    let advance = |(workload, step): &(&Object, Step)| {
        if is_rolled_out(workload) {
            return Some(finish(workload));
        }
        let is_deploying =
            |name: String| deploying.contains(&(workload.namespace(), name.as_str()));
        let may_resume =
            !step.after.is_empty() && !step.after.iter().any(|id| is_deploying(id.object_name()));
        (may_resume && workload.flag(&["spec", "paused"])).then(|| resume(workload, &json!({})))
    };
    steps.iter().filter_map(advance).collect()
}

pub(super) fn finish(workload: &Object) -> Write {
    resume(workload, &json!({ STEP: null }))
}

fn resume(workload: &Object, annotations: &Value) -> Write {
    let metadata =
        json!({ "resourceVersion": workload.resource_version(), "annotations": annotations });
    Write::Patch {
        target: Target::for_object(&DEPLOYMENT, workload),
        patch: Patch::Merge(json!({ "metadata": metadata, "spec": { "paused": null } })),
    }
}
