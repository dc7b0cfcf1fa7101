//! Prevents an update from replacing tasks only because the platforms of their image became known.
//!
//! Earlier releases recorded no platforms. The node affinity is
//! added by the next update that replaces the tasks anyway.

use serde_json::Value;

use crate::applied::Applied;

/// Copies the pod template of `from` to `to` if they differ only in platforms that one of them lacks.
pub(crate) fn keep_template(from: &Applied, to: &mut Applied) {
    let (old, new) = (&from.spec, &to.spec);
    let is_same = old
        .containers()
        .map(|task| &task.platforms)
        .eq(new.containers().map(|task| &task.platforms));
    let is_applicable = match (old.has_platforms(), new.has_platforms()) {
        (false, false) => false,
        (true, true) => is_same,
        _ => true,
    };
    // Every update of a job creates new tasks.
    if !is_applicable || new.mode.is_job() || old.task.constraints != new.task.constraints {
        return;
    }
    let without_affinity = |workload: &Value| {
        let mut template = workload["spec"]["template"].clone();
        template["spec"]["affinity"] = Value::Null;
        template
    };
    if let (Some(old), Some(new)) = (from.objects.first(), to.objects.first_mut())
        && without_affinity(old) == without_affinity(new)
    {
        new["spec"]["template"] = old["spec"]["template"].clone();
    }
}
