//! What earlier releases left out of a pod template: the platforms of its image, and the image's health check. An update
//! does not replace tasks only to add these.

use orc_host::swarm::ServiceSpec;
use orc_kube::Object;
use orc_swarm::keys::IMAGE_CHECKS;
use serde_json::Value;

use crate::applied::Applied;

/// Has the nodes run the image's health check where a Swarm service has no command of its own.
pub(crate) fn mark_image_checks(spec: &ServiceSpec, workload: &mut Object) {
    let containers =
        spec.containers()
            .zip(workload.list(&["spec", "template", "spec", "containers"]));
    let inherits = containers.filter(|(task, _)| {
        task.container
            .healthcheck
            .as_ref()
            .is_none_or(|check| check.test.is_empty())
    });
    let names =
        Vec::from_iter(inherits.filter_map(|(_, container)| container["name"].as_str())).join(",");
    if !spec.is_compose() && !names.is_empty() {
        workload.set(
            &[
                "spec",
                "template",
                "metadata",
                "annotations",
                IMAGE_CHECKS.name,
            ],
            names,
        );
    }
}

/// Copies the pod template of `from` to `to` if they differ in nothing else.
pub(crate) fn keep(from: &Applied, to: &mut Applied) {
    let (old, new) = (&from.spec, &to.spec);
    // Every update of a job creates new tasks.
    if new.mode.is_job() {
        return;
    }
    let is_same = old
        .containers()
        .map(|task| &task.platforms)
        .eq(new.containers().map(|task| &task.platforms));
    let ignores_affinity = old.task.constraints == new.task.constraints
        && match (old.has_platforms(), new.has_platforms()) {
            (false, false) => false,
            (true, true) => is_same,
            _ => true,
        };
    let ignores_checks = old
        .containers()
        .map(|task| &task.container)
        .eq(new.containers().map(|task| &task.container));
    let rest = |workload: &Value| {
        let mut template = workload["spec"]["template"].clone();
        if ignores_affinity {
            template["spec"]["affinity"] = Value::Null;
        }
        if ignores_checks {
            template["metadata"]["annotations"][IMAGE_CHECKS.name] = Value::Null;
        }
        template
    };
    if let (Some(old), Some(new)) = (from.objects.first(), to.objects.first_mut())
        && rest(old) == rest(new)
    {
        new["spec"]["template"] = old["spec"]["template"].clone();
    }
}
