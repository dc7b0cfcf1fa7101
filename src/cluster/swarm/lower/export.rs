//! The workload of a Compose service for any Kubernetes cluster.
//!
//! The pod is the one that an orc cluster runs. What orc would put into its own annotation becomes a standard
//! field where one is close enough, and a warning otherwise, so no setting is dropped silently.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{
    Container, EmptyDirVolumeSource, ExecAction, ImageVolumeSource, Lifecycle, LifecycleHandler,
    PersistentVolumeClaimVolumeSource, PodSpec, PodTemplateSpec, Volume, VolumeMount,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use orc_base::Result;
use orc_host::container::{ContainerSpec, Mount};
use orc_host::exec::ExecSpec;
use orc_host::swarm::{FailureAction, STACK, ServiceMode, ServiceSpec, SourceKind, TaskSpec};
use orc_kube::Object;
use serde_json::{Value, json};

use crate::extras::non_default_fields;
use crate::identity::Identity;
use crate::lower::container::{self, non_default, parse_env_var, take_convertible};
use crate::lower::template::{self, PodContainer};
use crate::lower::warnings::Warnings;
use crate::lower::{mounts, placement, strategy};
use crate::names::{NamespacedName, dns_label};
use crate::references::{References, SourceObject};

const IGNORED: &str = "ignored: Kubernetes has no equivalent";
const NOT_NUMERIC: &str = "names can only be resolved inside the image: use numeric IDs";
const NOT_CLEARED: &str = "the image's default is used: Kubernetes cannot clear it";

/// The Compose key and the warning for a field of `ContainerSpec` or `Resources`. Other fields are named like
/// their key, and are [`IGNORED`].
const FIELD_WARNINGS: &[(&str, &str, &str)] = &[
    ("block_io", "blkio_config", IGNORED),
    ("command", "command", NOT_CLEARED),
    ("cpu_period_us", "cpu_period", IGNORED),
    ("cpu_quota_us", "cpu_quota", "ignored: use `cpus`"),
    ("cpu_realtime_period_us", "cpu_rt_period", IGNORED),
    ("cpu_realtime_runtime_us", "cpu_rt_runtime", IGNORED),
    ("cpuset_cpus", "cpuset", IGNORED),
    ("device_requests", "gpus", "ignored: use a device plugin"),
    ("device_rules", "device_cgroup_rules", IGNORED),
    ("devices", "devices", "ignored: use a device plugin"),
    ("entrypoint", "entrypoint", NOT_CLEARED),
    ("extra_hosts", "extra_hosts", "host-gateway is ignored"),
    ("groups", "group_add", NOT_NUMERIC),
    ("log", "logging", IGNORED),
    ("memory_swap_bytes", "memswap_limit", IGNORED),
    ("memory_swappiness", "mem_swappiness", IGNORED),
    ("pids", "pids_limit", IGNORED),
    ("restart_pace", "deploy.restart_policy", IGNORED),
    ("seccomp_profile", "security_opt", "the profile is ignored"),
    (
        "security_modules",
        "security_opt",
        "AppArmor and SELinux options are ignored",
    ),
    ("user", "user", NOT_NUMERIC),
    ("userns", "userns_mode", "ignored: use `hostUsers: false`"),
];

/// The additional inputs for a workload. A named volume uses the claim of the same name.
#[derive(Debug)]
pub struct Options<'a> {
    /// The labels that select its pods.
    pub selector: &'a Value,
    /// The object name and data key of each secret and config.
    pub sources: &'a BTreeMap<(SourceKind, String), (String, String)>,
    /// Init containers. They get the mounts of the main container.
    pub init: Vec<ContainerSpec>,
}

/// The Deployment, DaemonSet or Job of a service, without its `metadata`.
pub fn workload(spec: &ServiceSpec, options: Options, warnings: &mut Warnings) -> Result<Object> {
    let name = compose_name(spec, &spec.name);
    let identity = Identity {
        name: spec.name.clone(),
        id: String::new(),
        key: NamespacedName {
            namespace: String::new(),
            name: dns_label(name),
        },
        container: dns_label(name),
        selector: serde_json::from_value(options.selector.clone())?,
        iteration: 0,
        pull_secret: None,
    };
    let mut references = References::default();
    for (source, (name, key)) in options.sources {
        let object = SourceObject {
            namespace: String::new(),
            name: name.clone(),
            keys: vec![key.clone()],
            is_template: false,
        };
        references.sources.insert(source.clone(), object);
    }
    let portable = portable_spec(spec, &mut |key, text| {
        warnings.add_for_service(name, key, text);
    });
    let spec = &portable;
    let mut metadata = ObjectMeta {
        labels: Some(identity.selector.clone()),
        ..Default::default()
    };
    let (mut pod, main, sidecars) = template::pod(spec, &identity, &references, warnings)?;
    let names = std::iter::once(&spec.name).chain(spec.task.sidecars.iter().map(|item| &item.name));
    let pod_containers = std::iter::once(main).chain(sidecars);
    for ((mut pod_container, task), name) in pod_containers.zip(spec.containers()).zip(names) {
        let mut warn =
            |key: &str, text: &str| warnings.add_for_service(compose_name(spec, name), key, text);
        if spec.mode.is_job() || pod_container.remainder.restart_pace != task.container.restart_pace
        {
            // The limit is either the Job's backoff limit or derived from `restart`, so it needs no warning.
            pod_container.remainder.restart_pace.max_attempts = None;
        }
        add_container(pod_container, task, &mut metadata, &mut pod, &mut warn)?;
    }
    for (number, mut init) in (1..).zip(options.init) {
        approximate_values(&mut init, &mut |key, text| {
            warnings.add_for_service(name, key, text);
        });
        let mut init_container = container::container(&format!("pre-start-{number}"), &mut init);
        use_standard_fields(&mut init_container, &mut init);
        init_container
            .volume_mounts
            .clone_from(&pod.containers[0].volume_mounts);
        pod.init_containers
            .get_or_insert_default()
            .push(init_container);
    }
    let template = PodTemplateSpec {
        metadata: Some(metadata),
        spec: Some(pod),
    };
    let mut object = super::workload(spec, &identity, &template);
    object.remove(&["metadata"]);
    if object.number(&["spec", "minReadySeconds"]) == Some(0) {
        // Both have their default values.
        object.remove(&["spec", "minReadySeconds"]);
        object.remove(&["spec", "progressDeadlineSeconds"]);
    }
    if object.kind() == "Deployment" && spec.update.is_none() {
        // As in Compose, the old container stops before the new one uses its volumes.
        object.set(&["spec", "strategy"], json!({ "type": "Recreate" }));
    }
    Ok(object)
}

/// `web` for the service `shop_web` of the stack `shop`.
pub fn compose_name<'a>(spec: &ServiceSpec, name: &'a str) -> &'a str {
    let stack = spec.labels.get(STACK).map_or("", String::as_str);
    name.strip_prefix(&format!("{stack}_")).unwrap_or(name)
}

/// Reports a Compose key and what happens to it.
type Warn<'a> = dyn FnMut(&str, &str) + 'a;

/// The service without the settings that only orc's controllers implement.
fn portable_spec(spec: &ServiceSpec, warn: &mut Warn) -> ServiceSpec {
    let mut spec = spec.clone();
    if spec.mode == ServiceMode::GlobalJob {
        warn("deploy.mode", "runs once: Kubernetes has no global jobs");
        spec.mode = ServiceMode::ReplicatedJob {
            concurrent: 1,
            completions: 1,
        };
    }
    if let Some(update) = &mut spec.update {
        if update.monitor != strategy::default_policy().monitor {
            update.delay = update.delay.max(update.monitor);
        }
        if update.on_failure != FailureAction::Pause || update.max_failure_ratio > 0.0 {
            let text = "failure_action and max_failure_ratio are ignored: a rollout stops at the first pod that is not ready";
            warn("deploy.update_config", text);
        }
    }
    if spec.rollback.is_some() {
        let text = "ignored: `kubectl rollout undo` uses the update strategy";
        warn("deploy.rollback_config", text);
    }
    spec.task.constraints.retain(|text| {
        let parsed = placement::parse_constraint(text, &BTreeMap::new());
        let report = |error| warn("deploy.placement", &format!("ignored: {error}"));
        parsed.map_err(report).is_ok()
    });
    approximate_values(&mut spec.task.container, warn);
    for sidecar in &mut spec.task.sidecars {
        approximate_values(&mut sidecar.task.container, warn);
    }
    spec
}

/// Replaces values with the nearest that a standard field accepts.
fn approximate_values(container: &mut ContainerSpec, warn: &mut Warn) {
    container.networks.clear();
    container.labels.remove(STACK);
    if container.labels.contains_key(orc_identity::LABEL) {
        warn(
            "x-orc-identity",
            "only an orc cluster has the driver of its volume",
        );
    }
    container.hostname = container.hostname.as_deref().map(dns_label);
    // The task's reservation has the same value, and becomes the memory request.
    container.resources.memory_reservation_bytes = None;
    if let Some(user) = &mut container.user {
        let ids = user
            .split(':')
            .map(|id| if id == "root" { "0" } else { id });
        let ids: Vec<&str> = ids.collect();
        *user = match ids[..] {
            [uid, gid] if uid.parse::<u32>().is_ok() && gid.parse::<u32>().is_err() => {
                warn("user", NOT_NUMERIC);
                uid.to_owned()
            }
            _ => ids.join(":"),
        };
    }
    for mount in &mut container.mounts {
        // The kubelet rejects `DirectoryOrCreate` for a file.
        if let Mount::Bind { create_source, .. } = mount {
            *create_source = false;
        }
    }
}

/// Replaces the fields that need a feature gate or whose meaning differs from Compose.
fn use_standard_fields(container: &mut Container, remainder: &mut ContainerSpec) {
    (container.image_pull_policy, container.restart_policy) = (None, None);
    (container.lifecycle, container.startup_probe) = (None, None);
    // A Compose health check never restarts the container.
    container.readiness_probe = container.liveness_probe.take();
    // These contain `{{`, which is a template only on an orc cluster.
    for item in take_convertible(&mut remainder.env, |text| parse_env_var(text)) {
        container.env.get_or_insert_default().push(item);
    }
}

/// Adds a container to the pod template, and warns about each unconverted field.
fn add_container(
    pod_container: PodContainer,
    task: &TaskSpec,
    metadata: &mut ObjectMeta,
    pod: &mut PodSpec,
    warn: &mut Warn,
) -> Result<()> {
    let (mut container, mut remainder) = (pod_container.fields, pod_container.remainder);
    use_standard_fields(&mut container, &mut remainder);
    for name in std::mem::take(&mut remainder.env) {
        let text = format!("{name} is not set, so the image's default is used");
        warn("environment", &text);
    }
    if (task.container.healthcheck.as_ref()).is_some_and(|check| check.test.is_empty()) {
        let text = "Kubernetes does not use the image's health check: set `test`";
        warn("healthcheck", text);
    }
    container.lifecycle = non_default(lifecycle(task, warn));
    for target in pod_container.owners.keys() {
        let text = format!("{target} is owned by root: Kubernetes cannot set its owner");
        let is_secret = task.secrets.iter().any(|file| file.target == *target);
        warn(if is_secret { "secrets" } else { "configs" }, &text);
    }
    for (key, value) in std::mem::take(&mut remainder.labels) {
        if orc_kube::names::qualified(&key).is_empty() {
            metadata
                .annotations
                .get_or_insert_default()
                .insert(key, value);
        } else {
            let text = format!("`{key}` is ignored: not a valid Kubernetes annotation key");
            warn("labels", &text);
        }
    }

    for mount in std::mem::take(&mut remainder.mounts) {
        let mount = add_volume(pod.volumes.get_or_insert_default(), &mount);
        container.volume_mounts.get_or_insert_default().push(mount);
    }
    if let Some(mounts) = &mut container.volume_mounts {
        // A directory must be mounted before what is mounted inside it.
        mounts.sort_by_key(|mount| mount.mount_path.split('/').count());
    }
    // The pause process then becomes PID 1 and reaps orphans.
    if std::mem::take(&mut remainder.init) && pod.host_pid.is_none() {
        pod.share_process_namespace = Some(true);
    }
    pod.containers.push(container);
    (remainder.platform, remainder.stop_signal) = (None, task.container.stop_signal.clone());
    let resources = non_default_fields(&std::mem::take(&mut remainder.resources))?;
    for field in non_default_fields(&remainder)?
        .keys()
        .chain(resources.keys())
    {
        match FIELD_WARNINGS.iter().find(|(name, ..)| name == field) {
            Some((_, key, text)) => warn(key, text),
            None => warn(field, IGNORED),
        }
    }
    Ok(())
}

fn lifecycle(task: &TaskSpec, warn: &mut Warn) -> Lifecycle {
    let is_plain = |hook: &ExecSpec| {
        hook.user.is_none() && !hook.privileged && hook.working_dir.is_none() && hook.env.is_empty()
    };
    let mut handlers = Lifecycle::default();
    for (key, field, hooks) in [
        (
            "post_start",
            &mut handlers.post_start,
            &task.hooks.post_start,
        ),
        ("pre_stop", &mut handlers.pre_stop, &task.hooks.pre_stop),
    ] {
        match hooks.as_slice() {
            [] => {}
            [hook] if is_plain(hook) => {
                *field = Some(LifecycleHandler {
                    exec: Some(ExecAction {
                        command: Some(hook.command.clone()),
                    }),
                    ..Default::default()
                });
            }
            _ => warn(
                key,
                "ignored: Kubernetes supports only one command per hook, run with the container's user and environment",
            ),
        }
    }
    handlers
}

/// Adds the volume of a mount to the pod's, and returns the `volumeMounts` entry.
fn add_volume(volumes: &mut Vec<Volume>, mount: &Mount) -> VolumeMount {
    let (mut volume, read_only, subpath) = match mount {
        Mount::Volume {
            name,
            read_only,
            subpath,
            ..
        } => {
            let claim = |claim_name| PersistentVolumeClaimVolumeSource {
                claim_name,
                read_only: None,
            };
            let volume = Volume {
                persistent_volume_claim: non_default(name.clone()).map(claim),
                empty_dir: name.is_empty().then(EmptyDirVolumeSource::default),
                ..Default::default()
            };
            (volume, *read_only, subpath)
        }
        Mount::Bind {
            source, read_only, ..
        } => (mounts::host_path(source, None), *read_only, &None),
        Mount::Image { image, subpath, .. } => {
            let image = Some(ImageVolumeSource {
                reference: Some(image.clone()),
                pull_policy: None,
            });
            (
                Volume {
                    image,
                    ..Default::default()
                },
                false,
                subpath,
            )
        }
        Mount::Tmpfs { size_bytes, .. } => (mounts::memory_volume(*size_bytes), false, &None),
    };
    let mut entry = mounts::volume_mount(mount.target(), read_only);
    entry.sub_path.clone_from(subpath);
    // The kubelet hangs on a pod that uses the same claim in two volumes.
    let claim = &volume.persistent_volume_claim;
    let has_same_claim =
        |other: &&Volume| claim.is_some() && other.persistent_volume_claim == *claim;
    if let Some(other) = volumes.iter().find(has_same_claim) {
        entry.name.clone_from(&other.name);
    } else {
        let claim_name_candidate = claim.iter().map(|claim| claim.claim_name.clone());
        let numbered = (volumes.len() + 1..).map(|number| format!("mount-{number}"));
        let is_free = |name: &String| volumes.iter().all(|other| other.name != *name);
        entry.name = claim_name_candidate
            .chain(numbered)
            .find(is_free)
            .unwrap_or_default();
        volume.name.clone_from(&entry.name);
        volumes.push(volume);
    }
    entry
}
