//! The agent's parsed view of a Pod object: [`DesiredPod`] and its containers.
//!
//! A [`PodContainer`] is a container in the pod spec. Each engine container is one attempt to run it.

use std::collections::BTreeMap;
use std::time::Duration;

use k8s_openapi::api::core::v1::{
    Container, ContainerStatus, Pod, PodCondition, PodSpec, PodStatus,
};
use orc_base::{Context, Result, Time};
use orc_host::container::RestartTiming;
use orc_reconcile::object::{ResourceExt, from_kube};
use orc_reconcile::pods::phase;
use orc_swarm::extras::Extras;
use serde::Deserialize;
use serde_json::{Value, json};

/// The role of a container in its pod.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Role {
    /// Runs to completion before the next container starts.
    Init,
    /// An init container with `restartPolicy: Always`, which keeps running alongside the main containers.
    Sidecar,
    /// An entry of `spec.containers`.
    Main,
    /// A debug container that was added to the running pod.
    Ephemeral,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RestartPolicy {
    Always,
    OnFailure,
    Never,
}

/// A container in the pod spec.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct PodContainer {
    pub(crate) role: Role,
    pub(crate) spec: Container,
    /// For an ephemeral container: the container whose PID namespace it joins.
    pub(crate) target: Option<String>,
    /// For a Swarm task: its restart delay, attempts and window.
    pub(crate) restart_timing: Option<RestartTiming>,
    /// For a Swarm task: the containers that must start first, and whether each must be healthy.
    pub(crate) depends_on: BTreeMap<String, bool>,
    /// It behaves as on a single host: the engine runs its health check, and a restart reuses its container.
    pub(crate) is_compose: bool,
}

impl PodContainer {
    pub(crate) fn name(&self) -> &str {
        &self.spec.name
    }

    /// The image as written in the pod spec.
    pub(crate) fn image(&self) -> &str {
        self.spec.image.as_deref().unwrap_or_default()
    }

    /// How an Event refers to the container, as in `spec.containers{web}`.
    pub(crate) fn field_path(&self) -> String {
        let list = match self.role {
            Role::Init | Role::Sidecar => "initContainers",
            Role::Main => "containers",
            Role::Ephemeral => "ephemeralContainers",
        };
        format!("spec.{list}{{{}}}", self.name())
    }
}

/// A Pod object as read from the API.
#[derive(Debug, Clone)]
pub(crate) struct DesiredPod {
    /// The raw JSON.
    pub(crate) object: Value,
    pub(crate) pod: Pod,
    /// Init containers and sidecars, then main containers, then ephemeral containers, each in spec order.
    pub(crate) containers: Vec<PodContainer>,
    /// The `resourceVersion`.
    pub(crate) version: u64,
}

impl DesiredPod {
    pub(crate) fn from_object(object: Value) -> Result<Self> {
        let pod = Pod::deserialize(&object).context(|| {
            let name = &object["metadata"]["name"];
            format!("decode pod {name}")
        })?;
        let version = pod.meta().resource_version.as_deref();
        let mut containers = pod.spec.as_ref().map(pod_containers).unwrap_or_default();
        // Invalid extras are reported when the containers are created.
        if let Ok(Some(extras)) = Extras::from_annotations(pod.annotations()) {
            for container in &mut containers {
                if let Some(container_extras) = extras.for_container(container.name()) {
                    container.restart_timing = container_extras.restart_timing;
                    container.is_compose = extras.compose.is_some();
                    if container.is_compose {
                        container.spec.readiness_probe = None;
                    }
                    container
                        .depends_on
                        .clone_from(&container_extras.depends_on);
                }
            }
        }
        Ok(Self {
            version: version.and_then(|text| text.parse().ok()).unwrap_or(0),
            containers,
            object,
            pod,
        })
    }

    /// The Docker settings that a pod spec cannot express, from the extras annotation.
    pub(crate) fn extras(&self) -> Result<Extras> {
        Ok(Extras::from_annotations(self.pod.annotations())?.unwrap_or_default())
    }

    pub(crate) fn spec(&self) -> &PodSpec {
        static EMPTY: std::sync::LazyLock<PodSpec> = std::sync::LazyLock::new(PodSpec::default);
        self.pod.spec.as_ref().unwrap_or(&EMPTY)
    }

    /// The status as last reported to the API.
    pub(crate) fn status(&self) -> &PodStatus {
        static EMPTY: std::sync::LazyLock<PodStatus> = std::sync::LazyLock::new(PodStatus::default);
        self.pod.status.as_ref().unwrap_or(&EMPTY)
    }

    /// The reported statuses of all the pod's containers.
    pub(crate) fn container_statuses(&self) -> impl Iterator<Item = &ContainerStatus> {
        let status = self.status();
        let lists = [
            &status.init_container_statuses,
            &status.container_statuses,
            &status.ephemeral_container_statuses,
        ];
        lists.into_iter().flatten().flatten()
    }

    /// The reported condition of this type.
    pub(crate) fn condition(&self, kind: &str) -> Option<&PodCondition> {
        let mut all = self.status().conditions.iter().flatten();
        all.find(|condition| condition.type_ == kind)
    }

    pub(crate) fn is_condition_true(&self, kind: &str) -> bool {
        self.condition(kind)
            .is_some_and(|condition| condition.status == "True")
    }

    pub(crate) fn container(&self, name: &str) -> Option<&PodContainer> {
        self.containers
            .iter()
            .find(|container| container.name() == name)
    }

    /// `status.phase`.
    pub(crate) fn phase(&self) -> &str {
        phase(&self.pod)
    }

    pub(crate) fn with_role(&self, role: Role) -> impl Iterator<Item = &PodContainer> + Clone {
        self.containers
            .iter()
            .filter(move |container| container.role == role)
    }

    /// The init containers, including sidecars.
    pub(crate) fn init_containers(&self) -> impl DoubleEndedIterator<Item = &PodContainer> + Clone {
        self.containers
            .iter()
            .filter(|container| matches!(container.role, Role::Init | Role::Sidecar))
    }

    /// The pod's restart policy. A container may override it.
    pub(crate) fn restart_policy(&self) -> RestartPolicy {
        parse_restart_policy(self.spec().restart_policy.as_deref()).unwrap_or(RestartPolicy::Always)
    }

    /// The termination grace period.
    pub(crate) fn grace_period(&self) -> Duration {
        let seconds = self.spec().termination_grace_period_seconds.unwrap_or(30);
        duration_from_secs(seconds)
    }

    /// The grace period of the pod's deletion. `None` if it is not being deleted.
    pub(crate) fn deletion_grace_period(&self) -> Option<Duration> {
        let meta = self.pod.meta();
        meta.deletion_timestamp.as_ref()?;
        Some(duration_from_secs(
            meta.deletion_grace_period_seconds.unwrap_or_default(),
        ))
    }

    /// Whether the pod is a task of a Swarm or Compose service.
    pub(crate) fn is_task(&self) -> bool {
        self.pod.labels().contains_key(orc_swarm::keys::SERVICE)
    }

    /// Whether the containers' results are reported before a deleted pod is removed. Tasks save that write.
    pub(crate) fn needs_final_status(&self) -> bool {
        let has_finalizers = self.pod.meta().finalizers.iter().flatten().count() > 0;
        (has_finalizers || !self.is_task()) && !orc_kube::pod_rules::is_static(self.pod.uid())
    }

    /// `status.startTime`: when the node accepted the pod.
    pub(crate) fn start_time(&self) -> Option<Time> {
        self.status().start_time.as_ref().map(from_kube)
    }
}

/// Converts seconds from the API. A negative value becomes zero.
pub(crate) fn duration_from_secs(seconds: i64) -> Duration {
    Duration::from_secs(u64::try_from(seconds).unwrap_or(0))
}

pub(crate) fn parse_restart_policy(name: Option<&str>) -> Option<RestartPolicy> {
    match name? {
        "Always" => Some(RestartPolicy::Always),
        "OnFailure" => Some(RestartPolicy::OnFailure),
        "Never" => Some(RestartPolicy::Never),
        _ => None,
    }
}

fn pod_containers(spec: &PodSpec) -> Vec<PodContainer> {
    let build = |role, container: &Container| PodContainer {
        role,
        spec: container.clone(),
        target: None,
        is_compose: false,
        restart_timing: None,
        depends_on: BTreeMap::new(),
    };
    let init = spec.init_containers.iter().flatten().map(|container| {
        let sidecar = container.restart_policy.as_deref() == Some("Always");
        build(if sidecar { Role::Sidecar } else { Role::Init }, container)
    });
    let main = spec
        .containers
        .iter()
        .map(|container| build(Role::Main, container));
    let ephemeral = spec.ephemeral_containers.iter().flatten().map(|source| {
        // An ephemeral container has the same fields as a container, plus the target.
        let container = Container::deserialize(json!(source)).unwrap_or_default();
        PodContainer {
            role: Role::Ephemeral,
            spec: container,
            is_compose: false,
            target: source.target_container_name.clone(),
            restart_timing: None,
            depends_on: BTreeMap::new(),
        }
    });
    init.chain(main).chain(ephemeral).collect()
}
