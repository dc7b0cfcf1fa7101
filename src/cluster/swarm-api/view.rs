//! Derives the current state of a Swarm service from its workload and the Services that select its pods.
//! Performs no I/O.

use std::net::IpAddr;

use orc_base::{Result, Time};
use orc_host::container::SCHEDULE_LABEL;
use orc_host::swarm::{STACK_IMAGE, Service, ServiceMode, ServicePort, ServiceSpec, UpdateStatus};
use orc_kube::annotation::or_warn;
use orc_kube::{Object, ObjectKind, kinds};
use serde_json::Value;

use crate::applied::{Applied, change_count};
use crate::find::Named;
use orc_swarm::id;
use orc_swarm::identity::service_id;
use orc_swarm::keys::{APPLIED, IDLE_REPLICAS, PREVIOUS, UPDATE};
use orc_swarm::lift::{self, lift};
use orc_swarm::names::NamespacedName;

/// A workload with the Services that select its pods.
#[derive(Debug, Clone)]
pub struct ServiceGroup {
    /// A Deployment, DaemonSet or Job.
    pub workload: Object,
    /// The Kubernetes Services that select the workload's pods.
    pub(crate) service_objects: Vec<Object>,
    /// The Swarm service as the Docker API reports it.
    pub service: Service,
    /// The container that this service represents. `None` means the first one.
    pub container: Option<String>,
}

impl Named for ServiceGroup {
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

impl ServiceGroup {
    /// `services` include all Services of its namespace.
    pub fn new(workload: Object, services: &[Object]) -> Self {
        let service_objects = services
            .iter()
            .filter(|service_object| selects(service_object, &workload));
        let service_objects: Vec<Object> = service_objects.cloned().collect();
        let service = service(&workload, &service_objects);
        Self {
            workload,
            service_objects,
            service,
            container: None,
        }
    }

    /// The sidecar containers, which the Docker API reports as services of their own.
    pub fn sidecars(&self) -> Vec<Self> {
        let spec = &self.service.spec;
        let sidecars = spec.task.sidecars.iter().filter_map(|sidecar| {
            let container = NamespacedName::from_docker_name(&sidecar.name, &spec.labels)
                .ok()?
                .name;
            let mut labels = spec.labels.clone();
            // The image as written in the Compose file, without the digest.
            let image = sidecar.task.container.image.split('@').next();
            labels.insert(STACK_IMAGE.into(), image.unwrap_or_default().to_owned());
            let service = Service {
                id: id::from_uid(&format!("{}/{container}", self.service.id)),
                spec: ServiceSpec {
                    name: sidecar.name.clone(),
                    labels,
                    task: sidecar.task.clone(),
                    mode: spec.mode,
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
                service_objects: Vec::new(),
                service,
                container: Some(container),
            })
        });
        sidecars.collect()
    }

    /// The last applied spec, if it still matches the workload.
    pub fn applied(&self) -> Result<Option<Applied>> {
        applied(&self.workload)
    }
}

/// Whether a Service's selector matches the pods of a workload.
pub fn selects(service: &Object, workload: &Object) -> bool {
    if service.namespace() != workload.namespace() {
        return false;
    }
    let selector = service.string_map(&["spec", "selector"]);
    let pod_labels = workload.string_map(&["spec", "template", "metadata", "labels"]);
    !selector.is_empty()
        && selector
            .iter()
            .all(|(key, value)| pod_labels.get(key) == Some(value))
}

fn applied(workload: &Object) -> Result<Option<Applied>> {
    let applied = Applied::from_annotation(workload, APPLIED)?;
    Ok(applied.filter(|applied| applied.matches_workload(workload)))
}

fn service(workload: &Object, service_objects: &[Object]) -> Service {
    // The service stays visible, so that it can be removed.
    let applied = or_warn(applied(workload));
    let created = workload.creation_time().unwrap_or(Time::EPOCH);
    let updated = applied.as_ref().map_or(created, |applied| applied.at);
    let mut spec = match applied {
        Some(applied) => applied.spec,
        None => lift(workload, &service_objects.iter().collect::<Vec<_>>()),
    };
    if let (ServiceMode::Replicated(count), Some(replicas)) =
        (&mut spec.mode, workload.number(&["spec", "replicas"]))
    {
        // Other clients may have scaled it.
        *count = idle_replicas(workload).unwrap_or(u64::try_from(replicas).unwrap_or(0));
    }
    let [running, desired, completed] = task_counts(workload);
    Service {
        id: service_id(workload),
        version: change_count(workload),
        created,
        updated,
        previous: or_warn(Applied::from_annotation(workload, PREVIOUS))
            .map(|previous| previous.spec),
        address: service_objects.iter().find_map(address),
        virtual_ip: service_objects.iter().find_map(|service_object| {
            service_object
                .annotation(orc_kube::kinds::VIRTUAL_IP)?
                .parse()
                .ok()
        }),
        ports: ports(&spec, service_objects),
        update: update_status(workload).map(|status| explain_wait(workload, status)),
        running,
        desired,
        completed,
        spec,
    }
}

/// The replica count to restore when a service that was scaled to zero by its idle timeout wakes up.
pub(crate) fn idle_replicas(workload: &Object) -> Option<u64> {
    let saved = or_warn(IDLE_REPLICAS.get(workload)).map(u64::from);
    saved.filter(|_| workload.number(&["spec", "replicas"]) == Some(0))
}

/// The status of the last update.
pub fn update_status(workload: &Object) -> Option<UpdateStatus> {
    or_warn(UPDATE.get(workload))
}

fn explain_wait(workload: &Object, mut status: UpdateStatus) -> UpdateStatus {
    let mut conditions = workload.list(&["status", "conditions"]).iter();
    let blocked =
        conditions.find(|condition| condition["type"] == orc_reconcile::conditions::UPDATE_BLOCKED);
    if let Some(message) = blocked.and_then(|condition| condition["message"].as_str()) {
        message.clone_into(&mut status.message);
    }
    status
}

fn address(service: &Object) -> Option<IpAddr> {
    service.text(&["spec", "clusterIP"]).parse().ok()
}

/// The published ports with their assigned numbers, in spec order.
fn ports(spec: &ServiceSpec, service_objects: &[Object]) -> Vec<ServicePort> {
    let mut assigned: Vec<ServicePort> = service_objects
        .iter()
        .flat_map(lift::published_ports)
        .collect();
    let mut all = Vec::new();
    for port in &spec.ports {
        let same = |assigned: &ServicePort| {
            (assigned.target, assigned.protocol) == (port.target, port.protocol)
                && port
                    .published
                    .is_none_or(|requested| assigned.published == Some(requested))
        };
        let index = assigned.iter().position(same).filter(|_| !port.on_host);
        let published = index.and_then(|index| assigned.remove(index).published);
        all.push(ServicePort {
            published: published.or(port.published),
            ..port.clone()
        });
    }
    all
}

/// The numbers of running, desired and (for a job) completed tasks.
fn task_counts(workload: &Object) -> [u64; 3] {
    let number = |path: &[&str]| {
        let number = workload.number(path).unwrap_or(0);
        u64::try_from(number).unwrap_or(0)
    };
    let status = |field: &str| number(&["status", field]);
    match workload.kind() {
        "Deployment" => [status("readyReplicas"), number(&["spec", "replicas"]), 0],
        "DaemonSet" => {
            let ended = status("numberAvailable").saturating_sub(status("numberReady"));
            let desired = status("desiredNumberScheduled").saturating_sub(ended);
            [status("numberReady"), desired, ended]
        }
        _ if workload.annotation(SCHEDULE_LABEL).is_some() => {
            [status("active"), status("active"), status("succeeded")]
        }
        _ => {
            let done = status("succeeded");
            let left = number(&["spec", "completions"]).saturating_sub(done);
            let desired = match workload.at(&["status", "completionTime"]) {
                None | Some(Value::Null) => number(&["spec", "parallelism"]).min(left),
                Some(_) => 0,
            };
            [status("active"), desired, done]
        }
    }
}

/// Whether an object is a service in its own right. An object with a controller belongs to that controller's
/// service.
pub(crate) fn is_workload(object: &Object) -> bool {
    object.controller().is_none() && !object.is_being_deleted()
}

pub(crate) static WORKLOAD_KINDS: [&ObjectKind; 3] =
    [&kinds::DEPLOYMENT, &kinds::DAEMON_SET, &kinds::JOB];
