//! A service as it is now, read from its workload and the Services before its pods: pure.

use std::net::IpAddr;

use orc_base::Time;
use orc_host::container::SCHEDULE_LABEL;
use orc_host::swarm::{STACK_IMAGE, Service, ServiceMode, ServicePort, ServiceSpec, UpdateStatus};
use orc_kube::{Object, ObjectKind, kinds};
use serde_json::Value;

use crate::swarm::applied::{Applied, changes};
use crate::swarm::find::Named;
use orc_swarm::id;
use orc_swarm::identity::id_of;
use orc_swarm::keys::{APPLIED, IDLE_REPLICAS, PREVIOUS, UPDATE};
use orc_swarm::lift::{self, lift};
use orc_swarm::names::NamespacedName;

/// A workload with the Services that lead to its pods.
#[derive(Debug, Clone)]
pub(crate) struct Group {
    /// A Deployment, DaemonSet or Job.
    pub(crate) workload: Object,
    /// The Services.
    pub(crate) fronts: Vec<Object>,
    /// What it is for Docker's users.
    pub(crate) service: Service,
    /// The container of its pods that this is about; the first when absent.
    pub(crate) container: Option<String>,
}

impl Named for Group {
    fn name(&self) -> &str {
        &self.service.spec.name
    }

    fn id(&self) -> &str {
        &self.service.id
    }

    fn location(&self) -> String {
        let workload = &self.workload;
        format!(
            "{} {}/{}",
            workload.kind(),
            workload.namespace(),
            workload.name()
        )
    }
}

impl Group {
    /// Of a workload and all Services of the cluster.
    pub(crate) fn new(workload: Object, services: &[Object]) -> Self {
        let fronts = services.iter().filter(|one| leads_to(one, &workload));
        let fronts: Vec<Object> = fronts.cloned().collect();
        let service = service(&workload, &fronts);
        Self {
            workload,
            fronts,
            service,
            container: None,
        }
    }

    /// The further containers of its pods that are services for Docker's users.
    pub(crate) fn beside(&self) -> Vec<Self> {
        let of = &self.service.spec;
        let beside = of.task.beside.iter().filter_map(|one| {
            let container = NamespacedName::of(&one.name, &of.labels).ok()?.name;
            let mut labels = of.labels.clone();
            // As the file names it: without what pins it.
            let image = one.task.container.image.split('@').next();
            labels.insert(STACK_IMAGE.into(), image.unwrap_or_default().to_owned());
            let service = Service {
                id: id::of(&format!("{}/{container}", self.service.id)),
                spec: ServiceSpec {
                    name: one.name.clone(),
                    labels,
                    task: one.task.clone(),
                    mode: of.mode,
                    ..ServiceSpec::default()
                },
                previous: None,
                address: None,
                virtual_ip: None,
                ports: Vec::new(),
                ..self.service.clone()
            };
            Some(Self {
                workload: self.workload.clone(),
                fronts: Vec::new(),
                service,
                container: Some(container),
            })
        });
        beside.collect()
    }

    /// What was applied last, when that is still what runs.
    pub(crate) fn applied(&self) -> Option<Applied> {
        applied(&self.workload)
    }
}

/// Whether the selector of a Service picks the pods of a workload.
pub(crate) fn leads_to(service: &Object, workload: &Object) -> bool {
    let picks = service.texts(&["spec", "selector"]);
    let pods = workload.texts(&["spec", "template", "metadata", "labels"]);
    service.namespace() == workload.namespace()
        && !picks.is_empty()
        && picks
            .iter()
            .all(|(key, value)| pods.get(key) == Some(value))
}

fn applied(workload: &Object) -> Option<Applied> {
    Applied::of(workload, APPLIED).filter(|applied| applied.is_true_of(workload))
}

fn service(workload: &Object, fronts: &[Object]) -> Service {
    let applied = applied(workload);
    let created = workload.creation_time().unwrap_or(Time::EPOCH);
    let updated = applied.as_ref().map_or(created, |applied| applied.at);
    let mut spec = match applied {
        Some(applied) => applied.spec,
        None => lift(workload, &fronts.iter().collect::<Vec<_>>()),
    };
    if let (ServiceMode::Replicated(count), Some(now)) =
        (&mut spec.mode, workload.number(&["spec", "replicas"]))
    {
        // Others may scale it, too.
        *count = idle_replicas(workload).unwrap_or(u64::try_from(now).unwrap_or(0));
    }
    let [running, wanted, completed] = counts(workload);
    Service {
        id: id_of(workload),
        version: changes(workload),
        created,
        updated,
        previous: Applied::of(workload, PREVIOUS).map(|previous| previous.spec),
        address: fronts.iter().find_map(address),
        virtual_ip: fronts
            .iter()
            .find_map(|front| front.annotation(orc_kube::kinds::VIRTUAL_IP)?.parse().ok()),
        ports: ports(&spec, fronts),
        update: update(workload).map(|status| explain_wait(workload, status)),
        running,
        wanted,
        completed,
        spec,
    }
}

/// The replicas that a service which sleeps after its idle timeout has when it is awake.
pub(crate) fn idle_replicas(workload: &Object) -> Option<u64> {
    let saved = workload.annotation(IDLE_REPLICAS)?.parse().ok();
    saved.filter(|_| workload.number(&["spec", "replicas"]) == Some(0))
}

/// How its last update goes.
pub(crate) fn update(workload: &Object) -> Option<UpdateStatus> {
    serde_json::from_str(workload.annotation(UPDATE)?).ok()
}

fn explain_wait(workload: &Object, mut status: UpdateStatus) -> UpdateStatus {
    let mut conditions = workload.list(&["status", "conditions"]).iter();
    let blocked = conditions.find(|one| one["type"] == crate::control::replacement::BLOCKED);
    if let Some(message) = blocked.and_then(|one| one["message"].as_str()) {
        message.clone_into(&mut status.message);
    }
    status
}

fn address(service: &Object) -> Option<IpAddr> {
    service.text(&["spec", "clusterIP"]).parse().ok()
}

/// The published ports with the numbers they were given, in the order of the spec.
fn ports(spec: &ServiceSpec, fronts: &[Object]) -> Vec<ServicePort> {
    let mut given: Vec<ServicePort> = fronts.iter().flat_map(lift::published).collect();
    let mut all = Vec::new();
    for port in &spec.ports {
        let same = |given: &ServicePort| {
            (given.target, given.protocol) == (port.target, port.protocol)
                && port
                    .published
                    .is_none_or(|own| given.published == Some(own))
        };
        let at = given.iter().position(same).filter(|_| !port.on_host);
        let published = at.and_then(|at| given.remove(at).published);
        all.push(ServicePort {
            published: published.or(port.published),
            ..port.clone()
        });
    }
    all
}

/// Tasks that run, that should, and of a job those that have succeeded.
fn counts(workload: &Object) -> [u64; 3] {
    let number = |path: &[&str]| {
        let number = workload.number(path).unwrap_or(0);
        u64::try_from(number).unwrap_or(0)
    };
    let seen = |field: &str| number(&["status", field]);
    match workload.kind() {
        "Deployment" => [seen("readyReplicas"), number(&["spec", "replicas"]), 0],
        "DaemonSet" => {
            let ended = seen("numberAvailable").saturating_sub(seen("numberReady"));
            let wanted = seen("desiredNumberScheduled").saturating_sub(ended);
            [seen("numberReady"), wanted, ended]
        }
        _ if workload.annotation(SCHEDULE_LABEL).is_some() => {
            [seen("active"), seen("active"), seen("succeeded")]
        }
        _ => {
            let done = seen("succeeded");
            let left = number(&["spec", "completions"]).saturating_sub(done);
            let wanted = match workload.at(&["status", "completionTime"]) {
                None | Some(Value::Null) => number(&["spec", "parallelism"]).min(left),
                Some(_) => 0,
            };
            [seen("active"), wanted, done]
        }
    }
}

/// Whether an object runs pods that are a service: what governs it is the service otherwise.
pub(crate) fn is_workload(object: &Object) -> bool {
    object.controller().is_none() && !object.is_being_deleted()
}

/// The kinds of workloads.
pub(crate) static WORKLOADS: [&ObjectKind; 3] =
    [&kinds::DEPLOYMENT, &kinds::DAEMON_SET, &kinds::JOB];
