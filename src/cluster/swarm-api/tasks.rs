//! Maps each pod to its services through its owner references, and determines whether it runs the current
//! template.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use k8s_openapi::api::apps::v1::{DaemonSet, Deployment, ReplicaSet};
use orc_base::Result;
use orc_host::swarm::{Service, ServiceMode, Task, TaskState};
use orc_kube::kinds::{NODE, POD, REPLICA_SET};
use orc_kube::{Object, Objects};
use orc_reconcile::templates;
use orc_swarm::id;

use crate::read;
use crate::task::{TaskOwner, tasks};
use crate::view::ServiceGroup;

/// The pods of the cluster's services.
pub(crate) struct Pods {
    pub(crate) groups: Vec<ServiceGroup>,
    /// Node IDs by node name.
    pub(crate) nodes: BTreeMap<String, String>,
    /// The names of the nodes that have stopped reporting.
    down: BTreeSet<String>,
    /// Sorted oldest first.
    pods: Vec<OwnedPod>,
}

/// A pod with its services: one for each container that is a task.
struct OwnedPod {
    pod: Object,
    /// Indexes into `Pods::groups`.
    groups: Vec<usize>,
    /// Whether the pod runs the current template.
    is_current: bool,
}

/// A controller of pods: a workload or one of its ReplicaSets.
struct Owner {
    groups: Vec<usize>,
    is_current: bool,
    /// The hash label of pods with the current template, if old and new pods have the same owner, as in a
    /// DaemonSet.
    hash: Option<String>,
}

impl Owner {
    fn is_current(&self, pod: &Object) -> bool {
        let hash = self.hash.as_deref();
        self.is_current && hash.is_none_or(|hash| pod.label(templates::REVISION_HASH) == Some(hash))
    }
}

impl Pods {
    /// Reads a snapshot of all services, pods and nodes.
    pub(crate) async fn read(objects: &dyn Objects) -> Result<Self> {
        Self::of(objects, read::service_groups(objects).await?).await
    }

    /// Reads the pods of `groups`.
    pub(crate) async fn of(objects: &dyn Objects, groups: Vec<ServiceGroup>) -> Result<Self> {
        let first = groups.first().map(|group| group.workload.namespace());
        let namespace = first.filter(|first| {
            groups
                .iter()
                .all(|group| group.workload.namespace() == *first)
        });
        let replica_sets = read::list_in(objects, &REPLICA_SET, namespace).await?;
        let mut pods = read::list_in(objects, &POD, namespace).await?;
        pods.sort_by_key(|pod| (pod.creation_time(), pod.name().to_owned()));
        let nodes = read::list(objects, &NODE).await?;
        let is_down = |node: &&Object| {
            node.list(&["status", "conditions"])
                .iter()
                .any(|condition| condition["type"] == "Ready" && condition["status"] == "Unknown")
        };
        let down = nodes
            .iter()
            .filter(is_down)
            .map(|node| node.name().to_owned())
            .collect();
        let nodes = nodes
            .iter()
            .map(|node| (node.name().to_owned(), id::from_uid(node.name())));
        let owners = owners(&groups, &replica_sets)?;
        let pods = pods.into_iter().filter_map(|pod| {
            let owner = owners.get(&pod.controller()?.uid)?;
            Some(OwnedPod {
                groups: owner.groups.clone(),
                is_current: owner.is_current(&pod),
                pod,
            })
        });
        Ok(Self {
            pods: pods.collect(),
            nodes: nodes.collect(),
            down,
            groups,
        })
    }

    /// All tasks, newest first.
    pub(crate) fn tasks(&self) -> Vec<Task> {
        let mut slots: BTreeMap<usize, u64> = BTreeMap::new();
        let mut all = Vec::new();
        for OwnedPod {
            pod,
            groups,
            is_current,
        } in &self.pods
        {
            for group in groups {
                let slot = slots.entry(*group).or_default();
                *slot += 1;
                let owner = TaskOwner {
                    group: &self.groups[*group],
                    is_current: *is_current,
                    default_slot: *slot,
                    is_node_down: self.down.contains(pod.text(&["spec", "nodeName"])),
                };
                if !is_partially_scheduled(owner.group) {
                    all.extend(tasks(pod, owner, &self.nodes));
                }
            }
        }
        all.sort_by(|a, b| (b.created, &b.id).cmp(&(a.created, &a.id)));
        all
    }

    /// Each pod paired with each of its services.
    pub(crate) fn all(&self) -> impl Iterator<Item = (&Object, &ServiceGroup)> {
        self.pods.iter().flat_map(|owned| {
            let groups = owned.groups.iter();
            groups.map(|group| (&owned.pod, &self.groups[*group]))
        })
    }
}

/// All services, with the counts of unfinished jobs computed from their tasks. A workload's status lags
/// behind its pods, and a client that has seen the last task complete expects the service to agree.
pub(crate) async fn with_job_counts(
    objects: &dyn Objects,
    groups: Vec<ServiceGroup>,
) -> Result<Vec<ServiceGroup>> {
    let is_unfinished = |service: &Service| {
        service.spec.mode.is_job() && !service.spec.is_scheduled() && service.desired > 0
    };
    if !groups.iter().any(|group| is_unfinished(&group.service)) {
        return Ok(groups);
    }
    let mut pods = Pods::of(objects, groups).await?;
    let tasks = pods.tasks();
    let services = pods.groups.iter_mut().map(|group| &mut group.service);
    for job in services.filter(|service| is_unfinished(service)) {
        let count = |state| {
            let job_tasks = tasks.iter().filter(|task| task.service == job.id);
            let current =
                job_tasks.filter(|task| task.is_current && task.desired == TaskState::Complete);
            current.filter(|task| task.state == state).count() as u64
        };
        let (running, completed) = (count(TaskState::Running), count(TaskState::Complete));
        let uncounted = completed.saturating_sub(job.completed);
        job.running = running;
        job.completed += uncounted;
        job.desired = match job.spec.mode {
            ServiceMode::ReplicatedJob { completions, .. } => {
                job.desired.min(completions.saturating_sub(job.completed))
            }
            _ => job.desired.saturating_sub(uncounted),
        };
    }
    Ok(pods.groups)
}

/// Whether a global job has not been scheduled on all nodes yet. Docker clients count its tasks as soon as
/// they see the first, so no task is listed until then.
fn is_partially_scheduled(group: &ServiceGroup) -> bool {
    let number = |field| group.workload.number(&["status", field]).unwrap_or(0);
    let nodes = number("desiredNumberScheduled").max(1);
    group.service.spec.mode == ServiceMode::GlobalJob && number("currentNumberScheduled") < nodes
}

/// The controllers of service pods, by UID.
fn owners(groups: &[ServiceGroup], replica_sets: &[Object]) -> Result<HashMap<String, Owner>> {
    let mut owners: HashMap<String, Owner> = HashMap::new();
    let mut deployments: HashMap<&str, Deployment> = HashMap::new();
    for (group, service) in groups.iter().enumerate() {
        let uid = service.workload.uid();
        if let Some(owner) = owners.get_mut(uid) {
            owner.groups.push(group);
            continue;
        }
        let hash = match service.workload.kind() {
            "DaemonSet" => Some(templates::template_hash(
                &service.workload.to::<DaemonSet>()?,
            )),
            "Deployment" => {
                deployments.insert(uid, service.workload.to()?);
                None
            }
            _ => None,
        };
        let entry = Owner {
            groups: vec![group],
            is_current: true,
            hash,
        };
        owners.insert(uid.to_owned(), entry);
    }
    for set in replica_sets {
        let owner = set.controller();
        let owner = owner.and_then(|owner| deployments.get_key_value(owner.uid.as_str()));
        if let Some((uid, deployment)) = owner {
            let entry = Owner {
                groups: owners[*uid].groups.clone(),
                is_current: templates::is_newest(deployment, &set.to::<ReplicaSet>()?),
                hash: None,
            };
            owners.insert(set.uid().to_owned(), entry);
        }
    }
    Ok(owners)
}
