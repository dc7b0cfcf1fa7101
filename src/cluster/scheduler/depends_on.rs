//! Holds back the scheduling of a pod until its dependencies are met: Compose's `depends_on`, across nodes
//! and for the lifetime of the workload.
//!
//! A pod annotation names other services and the condition that each must reach. It applies to every new pod,
//! including those from an update or a node failure. Other Kubernetes implementations ignore the annotation
//! and start all pods at once. This module does no I/O.

use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::Pod;
use orc_reconcile::cache::Cache;
use orc_reconcile::object::ResourceExt;
use orc_reconcile::pods::{is_ready, is_terminated, phase, proven_since};
use orc_reconcile::volume::mounts::may_have_volumes;
use orc_swarm::depends_on::{Condition, Dependency};
use orc_swarm::extras::Extras;
use orc_swarm::keys::{MOVED_FROM, SERVICE, START_AFTER, UNHEALTHY};
use orc_swarm::names::service_label;

/// Describes the pod's unmet dependencies. `None` if it may be scheduled.
pub fn unmet_dependencies(cache: &Cache, pod: &Pod) -> Option<String> {
    if !START_AFTER.is_set(pod) && !may_have_volumes(pod) {
        return None;
    }
    // With unreadable mounts, the pod could be bound to a node without its data.
    let (dependencies, extras) = match (START_AFTER.get(pod), Extras::KEY.get(pod)) {
        (Ok(dependencies), Ok(extras)) => (dependencies?, extras),
        (Err(error), _) | (_, Err(error)) => return Some(error.to_string()),
    };
    let is_compose = extras.is_some_and(|extras| extras.compose.is_some());
    // `orc up` decides when an early probe releases a dependant. Nothing does that after the loss of a node.
    let accepts_early = !pod.annotations().contains_key(MOVED_FROM);
    let unmet: Vec<String> = dependencies
        .iter()
        .filter(|dependency| !is_compose || is_starting(cache, pod.namespace(), dependency))
        .filter(|dependency| !is_satisfied(cache, pod.namespace(), dependency, accepts_early))
        .map(Dependency::describe)
        .collect();
    (!unmet.is_empty()).then(|| format!("waiting for {}", unmet.join(" and ")))
}

/// `orc up` enforces the start order itself. A later replacement pod waits only for a dependency that is starting,
/// because on a single host a failed or stopped dependency does not block a container either.
fn is_starting(cache: &Cache, namespace: &str, dependency: &Dependency) -> bool {
    let label = service_label(&dependency.service);
    let is_stuck = |pod: &Pod| {
        let conditions = pod
            .status
            .iter()
            .flat_map(|status| status.conditions.iter().flatten());
        let mut reasons = conditions
            .filter(|status| status.status == "False")
            .filter_map(|status| status.reason.as_deref());
        let mut containers = pod
            .status
            .iter()
            .flat_map(|status| status.container_statuses.iter().flatten());
        reasons.any(|reason| [UNHEALTHY, "Unschedulable", "NodeNotReady"].contains(&reason))
            || containers.any(|status| status.restart_count > 0)
    };
    let mut pods = cache
        .pods
        .in_namespace(namespace)
        .filter(|pod| pod.labels().get(SERVICE).is_some_and(|name| *name == label));
    dependency.condition != Condition::Completed
        && pods.any(|pod| !pod.is_terminating() && !is_terminated(pod) && !is_stuck(pod))
}

/// One task is enough, so that dependents can still be replaced when some tasks of the dependency have
/// failed.
fn is_satisfied(
    cache: &Cache,
    namespace: &str,
    dependency: &Dependency,
    accepts_early: bool,
) -> bool {
    let label = service_label(&dependency.service);
    let matches_service = |labels: &orc_kube::selector::Labels| {
        labels.get(SERVICE).is_some_and(|name| *name == label)
    };
    let mut pods = cache
        .pods
        .in_namespace(namespace)
        .filter(|pod| matches_service(pod.labels()) && !pod.is_terminating());
    let mut jobs = cache.jobs.in_namespace(namespace);
    match dependency.condition {
        Condition::Started => pods.any(|pod| matches!(phase(pod), "Running" | "Succeeded")),
        Condition::Healthy if accepts_early => pods.any(|pod| is_ready(pod)),
        Condition::Healthy => pods.any(|pod| proven_since(pod).is_some()),
        Condition::Completed => {
            jobs.any(|job| matches_service(job.labels()) && is_complete(job))
                || pods.any(|pod| phase(pod) == "Succeeded")
        }
    }
}

fn is_complete(job: &Job) -> bool {
    let conditions = job
        .status
        .as_ref()
        .and_then(|status| status.conditions.as_ref());
    let mut conditions = conditions.into_iter().flatten();
    conditions.any(|condition| condition.type_ == "Complete" && condition.status == "True")
}

#[cfg(test)]
mod tests {
    use orc_reconcile::informer;
    use orc_reconcile::reference::Kind;
    use orc_swarm::depends_on::annotation;
    use serde_json::{Value, json};

    use super::*;

    fn cache(objects: &[(&str, Value)]) -> Cache {
        let mut cache = Cache::new(informer::kinds());
        for (kind, object) in objects {
            let kind = match *kind {
                "Job" => Kind::of::<Job>(),
                _ => Kind::of::<Pod>(),
            };
            cache.set(kind, object).unwrap();
        }
        cache
    }

    fn object(service: &str, status: &Value) -> Value {
        json!({
            "metadata": {"name": service, "namespace": "shop", "uid": service,
                "labels": {"com.docker.swarm.service.name": format!("shop_{service}")}},
            "status": status,
        })
    }

    #[test]
    fn waits_until_all_conditions_are_met() {
        let labels = [(
            "com.docker.compose.depends_on".to_owned(),
            "db:service_healthy:true,migrate:service_completed_successfully:false,cache:service_started:false".to_owned(),
        )];
        let after = annotation(&labels.into(), "shop").unwrap();
        let web = json!({"metadata": {"name": "web", "namespace": "shop", "annotations": {"orc.dev/after": after}}});
        let web: Pod = serde_json::from_value(web).unwrap();
        let condition = |kind: &str| json!({"conditions": [{"type": kind, "status": "True"}]});
        let running = json!({"phase": "Running"});
        assert_eq!(
            unmet_dependencies(&cache(&[("Pod", object("db", &running))]), &web).unwrap(),
            "waiting for shop_db to be healthy and shop_migrate to complete successfully and shop_cache to start"
        );
        let mut all = vec![
            ("Pod", object("db", &condition("Ready"))),
            ("Job", object("migrate", &condition("Complete"))),
        ];
        assert_eq!(
            unmet_dependencies(&cache(&all), &web).unwrap(),
            "waiting for shop_cache to start"
        );
        all.push(("Pod", object("cache", &running)));
        assert_eq!(unmet_dependencies(&cache(&all), &web), None);
        assert_eq!(unmet_dependencies(&Cache::default(), &Pod::default()), None);
        assert_eq!(annotation(&Default::default(), "shop"), None);
    }
}
