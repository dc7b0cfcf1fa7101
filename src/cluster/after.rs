//! What a pod waits for before it gets a node: Compose's `depends_on`, on all nodes and for as long as the
//! pod's workload lives.
//!
//! An annotation of pods names other services and how far they have to be. Whenever a pod is made, at first,
//! by an update, or because its node died, it is placed only then. Pure. A cluster without orc knows nothing
//! of the annotation and starts all at once.

use std::fmt;

use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::Pod;
use orc_swarm::depends_on::Condition;

use crate::cache::Cache;
use crate::control::pods::{has_ended, is_ready, phase};
use crate::object::Facts;
use orc_swarm::extras::Extras;
use orc_swarm::keys::{AFTER, SERVICE, UNHEALTHY};

/// A service that a pod waits for.
struct Awaited<'a> {
    service: &'a str,
    point: Condition,
}

/// `shop_db to be healthy`.
impl fmt::Display for Awaited<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (service, what) = match self.point {
            Condition::Started => (self.service, "to start"),
            Condition::Healthy => (self.service, "to be healthy"),
            Condition::Completed => (self.service, "to complete successfully"),
        };
        write!(f, "{service} {what}")
    }
}

/// What a pod still waits for, in words; nothing when it may be placed.
pub(crate) fn missing(cache: &Cache, pod: &Pod) -> Option<String> {
    let text = pod.annotations().get(AFTER)?;
    let awaited = text.split(',').filter_map(|text| {
        let (service, point) = text.split_once(':')?;
        let point = Condition::parse(point)?;
        Some(Awaited { service, point })
    });
    let is_compose = Extras::read(pod.annotations())
        .is_ok_and(|extras| extras.is_some_and(|extras| extras.compose.is_some()));
    let open: Vec<String> = awaited
        .filter(|one| !is_compose || is_starting(cache, pod.namespace(), one))
        .filter(|one| !is_there(cache, pod.namespace(), one))
        .map(|one| one.to_string())
        .collect();
    (!open.is_empty()).then(|| format!("waiting for {}", open.join(" and ")))
}

/// `orc up` orders a release itself. A later replacement waits only for a dependency that is on its way,
/// because one that has failed or was stopped does not stop a container on one host either.
fn is_starting(cache: &Cache, namespace: &str, awaited: &Awaited<'_>) -> bool {
    let is_stuck = |pod: &Pod| {
        let conditions = pod
            .status
            .iter()
            .flat_map(|status| status.conditions.iter().flatten());
        let mut reasons = conditions
            .filter(|one| one.status == "False")
            .filter_map(|one| one.reason.as_deref());
        let mut containers = pod
            .status
            .iter()
            .flat_map(|status| status.container_statuses.iter().flatten());
        reasons.any(|reason| [UNHEALTHY, "Unschedulable", "NodeNotReady"].contains(&reason))
            || containers.any(|one| one.restart_count > 0)
    };
    let mut pods = cache.pods.inside(namespace).filter(|pod| {
        pod.labels()
            .get(SERVICE)
            .is_some_and(|name| name == awaited.service)
    });
    awaited.point != Condition::Completed
        && pods.any(|pod| !pod.is_leaving() && !has_ended(pod) && !is_stuck(pod))
}

/// One task is enough: when some of them fail later, others must still be able to come back.
fn is_there(cache: &Cache, namespace: &str, awaited: &Awaited<'_>) -> bool {
    let is_own = |labels: &orc_kube::selector::Labels| {
        labels
            .get(SERVICE)
            .is_some_and(|name| name == awaited.service)
    };
    let mut pods = cache
        .pods
        .inside(namespace)
        .filter(|pod| is_own(pod.labels()) && !pod.is_leaving());
    let mut jobs = cache.jobs.inside(namespace);
    match awaited.point {
        Condition::Started => pods.any(|pod| matches!(phase(pod), "Running" | "Succeeded")),
        Condition::Healthy => pods.any(|pod| is_ready(pod)),
        Condition::Completed => {
            jobs.any(|job| is_own(job.labels()) && is_complete(job))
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
    conditions.any(|one| one.type_ == "Complete" && one.status == "True")
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use orc_swarm::depends_on::annotation;

    use super::*;
    use crate::informer;
    use crate::reference::Kind;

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
    fn waits_until_others_are_far_enough() {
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
            missing(&cache(&[("Pod", object("db", &running))]), &web).unwrap(),
            "waiting for shop_db to be healthy and shop_migrate to complete successfully and shop_cache to start"
        );
        let mut all = vec![
            ("Pod", object("db", &condition("Ready"))),
            ("Job", object("migrate", &condition("Complete"))),
        ];
        assert_eq!(
            missing(&cache(&all), &web).unwrap(),
            "waiting for shop_cache to start"
        );
        all.push(("Pod", object("cache", &running)));
        assert_eq!(missing(&cache(&all), &web), None);
        assert_eq!(missing(&Cache::default(), &Pod::default()), None);
        assert_eq!(annotation(&Default::default(), "shop"), None);
    }
}
