//! Converts the schedule label of a service to an annotation on its Job.

use orc_base::schedule::Schedule;
use orc_base::{Context as _, Error, Result};
use orc_host::container::SCHEDULE_LABEL;
use orc_host::swarm::{ServiceMode, ServiceSpec};
use orc_kube::Object;

pub(super) fn annotate(spec: &ServiceSpec, workload: &mut Object) -> Result<()> {
    let Some(text) = spec.labels.get(SCHEDULE_LABEL) else {
        return Ok(());
    };
    text.parse::<Schedule>()
        .context(|| format!("label {SCHEDULE_LABEL}"))?;
    if !matches!(spec.mode, ServiceMode::ReplicatedJob { .. }) {
        return Err(Error::invalid(format!(
            "label {SCHEDULE_LABEL} requires the mode replicated-job"
        )));
    }
    workload.set(&["metadata", "annotations", SCHEDULE_LABEL], text.as_str());
    // A leader from a release without schedules must not run the Job.
    workload.set(&["spec", "suspend"], true);
    Ok(())
}
