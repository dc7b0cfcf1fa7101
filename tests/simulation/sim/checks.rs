//! The invariants that must hold after every step, and the conditions that must hold after convergence.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;

use k8s_openapi::api::apps::v1::{Deployment, ReplicaSet};
use k8s_openapi::api::core::v1::Pod;
use orc_controllers::control::deployment::rollout_bounds;
use orc_reconcile::cache::Cache;
use orc_reconcile::object::ResourceExt;
use orc_reconcile::pods::{is_active, is_ready};
use orc_scheduler::Resources;

/// The state at the previous check.
pub(super) struct Checks {
    fault_free: bool,
    /// The total desired replicas of each Deployment's ReplicaSets.
    desired: BTreeMap<String, i32>,
    /// The active and desired pod counts of each ReplicaSet.
    pods: BTreeMap<String, (i32, i32)>,
    /// The Deployments whose pods have all been ready at some point, with their replica count at that time.
    served: BTreeMap<String, i32>,
    /// The node of each bound pod, by pod UID. It must never change.
    bound: BTreeMap<String, String>,
}

impl Checks {
    pub(super) fn new(fault_free: bool) -> Self {
        Self {
            fault_free,
            desired: BTreeMap::new(),
            pods: BTreeMap::new(),
            served: BTreeMap::new(),
            bound: BTreeMap::new(),
        }
    }

    /// Returns the first violated invariant.
    pub(super) fn check_invariants(&mut self, cache: &Cache) -> Option<String> {
        self.check_rollout_bounds(cache)
            .or_else(|| self.check_replica_counts(cache))
            .or_else(|| self.check_bindings(cache))
    }

    /// A Deployment never exceeds `maxSurge` and, in a fault-free run, never exceeds `maxUnavailable`.
    fn check_rollout_bounds(&mut self, cache: &Cache) -> Option<String> {
        for deployment in cache.deployments.all() {
            let (desired, surge, unavailable) = rollout_bounds(deployment);
            let sets = sets(cache, deployment);
            let sum: i32 = sets
                .iter()
                .map(|set| orc_controllers::control::replica_set::desired_replicas(set))
                .sum();
            let before = self
                .desired
                .insert(deployment.uid().to_owned(), sum)
                .unwrap_or(0);
            if sum > before && sum > desired + surge {
                return Some(format!(
                    "{}: {sum} replicas wanted, {desired} + {surge} allowed",
                    deployment.name()
                ));
            }
            let ready = pods(cache, &sets)
                .filter(|pod| is_active(pod) && is_ready(pod))
                .count();
            let ready = i32::try_from(ready).unwrap();
            let key = deployment.uid().to_owned();
            let served = self.served.get(&key) == Some(&desired);
            if self.fault_free
                && served
                && !is_recreate(deployment)
                && ready < desired - unavailable
            {
                return Some(format!(
                    "{}: {ready} ready, {desired} - {unavailable} promised",
                    deployment.name()
                ));
            }
            if ready >= desired {
                self.served.insert(key, desired);
            }
        }
        None
    }

    /// No ReplicaSet has more pods than desired, except while scaling down. It may have gained a pod and been
    /// scaled down since the last check, and the controller that would delete the pod may have crashed.
    fn check_replica_counts(&mut self, cache: &Cache) -> Option<String> {
        for set in cache.replica_sets.all() {
            let active = owned_pods(cache, set).filter(|pod| is_active(pod)).count();
            let active = i32::try_from(active).unwrap();
            let desired = orc_controllers::control::replica_set::desired_replicas(set);
            let last = self.pods.insert(set.uid().to_owned(), (active, desired));
            let (before, desired_before) = last.unwrap_or_default();
            if active > before && active > desired.max(desired_before) {
                return Some(format!("{}: {active} pods, {desired} wanted", set.name()));
            }
        }
        None
    }

    /// A pod stays on its node, and no node is overcommitted.
    fn check_bindings(&mut self, cache: &Cache) -> Option<String> {
        for node in cache.nodes.all() {
            let mut used = Resources::default();
            for pod in cache.pods_on(node.name()) {
                let spec = pod.spec.as_ref()?;
                if is_active(pod) {
                    used.add(&Resources::pod_requests(spec));
                }
                let key = pod.uid().to_owned();
                let before = self.bound.insert(key, node.name().to_owned());
                if before.is_some_and(|before| before != node.name()) {
                    return Some(format!("{} moved", pod.name()));
                }
            }
            let status = node.status.as_ref();
            let allocatable =
                Resources::parse(status.and_then(|status| status.allocatable.as_ref()));
            if used.cpu_milli > allocatable.cpu_milli
                || used.memory_bytes > allocatable.memory_bytes
            {
                return Some(format!("{} gives {used:?} of {allocatable:?}", node.name()));
            }
        }
        None
    }
}

fn is_recreate(deployment: &Deployment) -> bool {
    let spec = deployment.spec.as_ref();
    let strategy = spec.and_then(|spec| spec.strategy.as_ref());
    strategy.and_then(|strategy| strategy.type_.as_deref()) == Some("Recreate")
}

fn sets<'w>(cache: &'w Cache, deployment: &'w Deployment) -> Vec<&'w ReplicaSet> {
    let all = cache.replica_sets.in_namespace(deployment.namespace());
    all.filter(|set| set.is_controlled_by(deployment.uid()))
        .map(|set| &**set)
        .collect()
}

fn owned_pods<'w>(cache: &'w Cache, set: &ReplicaSet) -> impl Iterator<Item = &'w Pod> {
    let uid = set.uid().to_owned();
    let all = cache.dependents(&uid).cloned().collect::<Vec<_>>();
    all.into_iter()
        .filter_map(|target| cache.pods.get(&target.namespace, &target.name))
        .map(|pod| &**pod)
        .filter(move |pod| pod.is_controlled_by(&uid))
}

fn pods<'w>(cache: &'w Cache, sets: &[&ReplicaSet]) -> impl Iterator<Item = &'w Pod> {
    sets.iter()
        .flat_map(|set| owned_pods(cache, set).collect::<Vec<_>>())
        .collect::<Vec<_>>()
        .into_iter()
}

/// Describes everything that has not converged. Empty if the cluster has converged.
pub(super) fn convergence_errors(cache: &Cache) -> String {
    let mut errors = String::new();
    for deployment in cache.deployments.all() {
        check_deployment_converged(cache, deployment, &mut errors);
    }
    for set in cache.daemon_sets.all().filter(|set| !set.is_terminating()) {
        let pods = cache.pods.in_namespace(set.namespace());
        let daemons =
            pods.filter(|pod| pod.is_controlled_by(set.uid()) && is_active(pod) && is_ready(pod));
        let daemons: Vec<_> = daemons.collect();
        let nodes: BTreeSet<_> = daemons
            .iter()
            .filter_map(|pod| pod.spec.as_ref()?.node_name.clone())
            .collect();
        let (count, all) = (daemons.len(), cache.nodes.all().count());
        if nodes.len() != all || count != all {
            let _ = writeln!(
                errors,
                "{}: {count} daemons on {} of {all} nodes",
                set.name(),
                nodes.len()
            );
        }
        let status = set.status.clone().unwrap_or_default();
        if status.updated_number_scheduled != Some(status.desired_number_scheduled) {
            let _ = writeln!(errors, "{}: {status:?}", set.name());
        }
    }
    for job in cache.jobs.all() {
        let status = job.status.clone().unwrap_or_default();
        let has_condition = |kind: &str| {
            let mut all = status.conditions.iter().flatten();
            all.any(|condition| condition.type_ == kind && condition.status == "True")
        };
        let completions = job.spec.as_ref().and_then(|spec| spec.completions);
        let enough = status.succeeded == completions;
        if job.is_terminating() || !(has_condition("Complete") && enough || has_condition("Failed"))
        {
            let _ = writeln!(errors, "{}: {status:?}", job.name());
        }
    }
    for pod in cache.pods.all() {
        let owned = pod
            .controller()
            .is_none_or(|owner| cache.find_by_uid(&owner.uid).is_some());
        if !owned || pod.is_terminating() {
            let _ = writeln!(
                errors,
                "{}: owned {owned}, leaving {}",
                pod.name(),
                pod.is_terminating()
            );
        }
    }
    for service in cache.services.all() {
        check_endpoints_converged(cache, service.name(), &mut errors);
    }
    errors
}

fn check_deployment_converged(cache: &Cache, deployment: &Deployment, errors: &mut String) {
    let name = deployment.name();
    if deployment.is_terminating() {
        let _ = writeln!(errors, "{name}: still leaving");
        return;
    }
    let (desired, ..) = rollout_bounds(deployment);
    let sets = sets(cache, deployment);
    let spec = deployment.spec.clone().unwrap_or_default();
    let image = |spec: Option<&k8s_openapi::api::core::v1::PodSpec>| {
        spec.and_then(|spec| spec.containers.first()?.image.clone())
    };
    let active: Vec<&Pod> = pods(cache, &sets).filter(|pod| is_active(pod)).collect();
    let up_to_date = active.iter().filter(|pod| {
        is_ready(pod) && image(pod.spec.as_ref()) == image(spec.template.spec.as_ref())
    });
    let up_to_date = i32::try_from(up_to_date.count()).unwrap();
    if up_to_date != desired || active.len() != usize::try_from(desired).unwrap() {
        let _ = writeln!(
            errors,
            "{name}: {up_to_date} of {} pods are right, {desired} wanted",
            active.len()
        );
    }
    let status = deployment.status.clone().unwrap_or_default();
    let progress = status
        .conditions
        .iter()
        .flatten()
        .find(|c| c.type_ == "Progressing");
    let done = progress.and_then(|c| c.reason.as_deref()) == Some("NewReplicaSetAvailable");
    let is_status_current = status.observed_generation == Some(deployment.generation())
        && status.updated_replicas.unwrap_or(0) == desired
        && status.available_replicas.unwrap_or(0) == desired
        && status.replicas.unwrap_or(0) == desired;
    if !done || !is_status_current {
        let _ = writeln!(
            errors,
            "{name} (generation {}): {status:?}",
            deployment.generation()
        );
    }
    if sets.len() > 3 {
        let _ = writeln!(errors, "{name}: {} replica sets, 1 + 2 kept", sets.len());
    }
}

fn check_endpoints_converged(cache: &Cache, name: &str, errors: &mut String) {
    let pods = cache.pods.in_namespace("default");
    let ready = pods.filter(|pod| {
        pod.labels().get("app").is_some_and(|app| app == name) && is_active(pod) && is_ready(pod)
    });
    let expected: BTreeSet<String> = ready
        .filter_map(|pod| pod.status.as_ref()?.pod_ip.clone())
        .collect();
    let slices = cache
        .endpoint_slices
        .in_namespace("default")
        .filter(|slice| {
            slice
                .labels()
                .get("kubernetes.io/service-name")
                .is_some_and(|service| service == name)
        });
    let endpoints = slices.flat_map(|slice| slice.endpoints.iter().flatten());
    let ready = endpoints.filter(|e| e.conditions.as_ref().is_some_and(|c| c.ready == Some(true)));
    let found: BTreeSet<String> = ready.flat_map(|e| e.addresses.iter().cloned()).collect();
    if found != expected {
        let _ = writeln!(
            errors,
            "service {name}: leads to {found:?}, not to {expected:?}"
        );
    }
}
