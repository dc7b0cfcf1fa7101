//! Translates a container of a pod spec into an engine container spec.

use std::time::Duration;

use orc_base::Result;
use orc_host::container::isolation::{BANDWIDTH_KEYS, PROC_LIMITS_LABEL, SYSTEMD_LABEL};
use orc_host::container::{ContainerSpec, EARLY_PROBES_LABEL, Mount, NamespaceMode};
use orc_host::image::{Healthcheck, Image};
use orc_host::volume::VolumeSpec;
use orc_kube::pod_rules::RUNTIME_HANDLER;
use orc_swarm::extras::variables;

use crate::desired::{DesiredPod, PodContainer};
use crate::naming::AttemptMeta;
use crate::translate::env::{self, Variables};
use crate::translate::expand::expand;
use crate::translate::inputs::PodInputs;
use crate::translate::mounts::{self, Mounts};
use crate::translate::{claims, resources, security, volumes};

/// The run-time context of a new container.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ContainerContext<'p> {
    /// The sandbox ID.
    pub(crate) sandbox: &'p str,
    pub(crate) image: &'p Image,
    /// The ID of the container whose PID namespace to join.
    pub(crate) pid_container: Option<&'p str>,
    /// The storage behind the pod's PersistentVolumeClaims.
    pub(crate) claims: &'p volumes::Claims,
    pub(crate) restart_count: u32,
    /// The restart delay that applies when this attempt exits.
    pub(crate) backoff: Duration,
}

/// The result of translating a container.
#[derive(Debug)]
pub(crate) struct TranslatedContainer {
    pub(crate) spec: ContainerSpec,
    /// Volume subdirectories that must exist before the container is created.
    pub(crate) directories: Vec<(VolumeSpec, String)>,
    /// One sentence for each setting that is not applied.
    pub(crate) warnings: Vec<String>,
}

pub(crate) fn container_spec(
    desired: &DesiredPod,
    container: &PodContainer,
    inputs: &PodInputs,
    context: ContainerContext<'_>,
) -> Result<TranslatedContainer> {
    let source = &container.spec;
    let variables = env::variables(desired, container, inputs)?;
    let Mounts {
        mounts,
        directories,
        mut warnings,
    } = mounts::mounts(desired, container, &variables, context.claims)?;
    let meta = AttemptMeta {
        container: container.name().to_owned(),
        restart_count: context.restart_count,
        backoff: context.backoff,
        image: container.image().to_owned(),
    };
    let mut spec = ContainerSpec {
        image: container.image().to_owned(),
        entrypoint: expand_args(source.command.as_deref(), &variables),
        command: expand_args(source.args.as_deref(), &variables),
        working_dir: source.working_dir.clone().filter(|dir| !dir.is_empty()),
        labels: meta.labels(&desired.pod),
        tty: source.tty == Some(true),
        open_stdin: source.stdin == Some(true),
        stdin_once: source.stdin_once == Some(true),
        stop_signal: source
            .lifecycle
            .as_ref()
            .and_then(|hooks| hooks.stop_signal.clone()),
        stop_timeout: Some(desired.grace_period()),
        // Kubernetes ignores the image's `HEALTHCHECK`.
        healthcheck: Some(Healthcheck {
            test: vec!["NONE".to_owned()],
            ..Healthcheck::default()
        }),
        last_words: termination_message_path(container, &mounts),
        mounts,
        devices: claims::devices(container, context.claims)?,
        sandbox: Some(context.sandbox.to_owned()),
        resources: if desired.is_task() {
            resources::task_resources(container, &mut warnings)?
        } else {
            resources::resources(container, &mut warnings)?
        },
        seccomp_profile: inputs.seccomp_profile.clone(),
        oom_score_adj: Some(resources::oom_score(
            desired,
            container,
            inputs.memory_bytes,
        )?),
        ipc: if desired.spec().host_ipc == Some(true) {
            NamespaceMode::Host
        } else {
            NamespaceMode::Private
        },
        pid: match (desired.spec().host_pid, context.pid_container) {
            (Some(true), _) => NamespaceMode::Host,
            (_, Some(other)) => NamespaceMode::Container(other.to_owned()),
            _ => NamespaceMode::Private,
        },
        ..ContainerSpec::default()
    };
    if orc_swarm::keys::IMAGE_CHECKS
        .items(&desired.pod)
        .any(|name| name == container.name())
    {
        spec.healthcheck = None;
    }
    if container.is_compose {
        // The engine's defaults apply instead of the kubelet's.
        (spec.healthcheck, spec.last_words) = (None, None);
        (spec.oom_score_adj, spec.resources.cpu_shares) = (None, None);
    }
    if spec.image.contains('@') && context.image.digests.is_empty() {
        // The image came from another node, without its digest.
        spec.image.clone_from(&context.image.id);
    }
    security::apply_security_context(desired, container, &context.image.config, &mut spec)?;
    for group in inputs.volume_groups.iter().map(u32::to_string) {
        if !spec.groups.contains(&group) {
            spec.groups.push(group);
        }
    }
    let env = variables
        .iter()
        .map(|(name, value)| format!("{name}={value}"));
    spec.env = env.collect();
    let template_vars = variables::for_task(&desired.pod, &inputs.node);
    desired
        .extras()?
        .apply_to_container(container.name(), &mut spec, &template_vars)?;
    for mount in &mut spec.mounts {
        claims::resolve(desired, context.claims, mount)?;
    }
    let pod = desired.spec();
    if container.is_compose && pod.containers.len() == 1 && pod.host_network != Some(true) {
        spec.labels.insert(EARLY_PROBES_LABEL.into(), String::new());
    }
    let annotation = |key: &str| desired.pod.metadata.annotations.as_ref()?.get(key).cloned();
    for key in BANDWIDTH_KEYS
        .into_iter()
        .chain([PROC_LIMITS_LABEL, SYSTEMD_LABEL])
    {
        spec.labels
            .extend(annotation(key).map(|value| (key.to_owned(), value)));
    }
    spec.runtime = annotation(RUNTIME_HANDLER).or(spec.runtime);
    // Applied last, so that no annotation can make the container impersonate one of another pod.
    spec.labels.extend(meta.labels(&desired.pod));
    Ok(TranslatedContainer {
        spec,
        directories,
        warnings,
    })
}

/// The `terminationMessagePath`, unless a volume is mounted there.
fn termination_message_path(container: &PodContainer, mounts: &[Mount]) -> Option<String> {
    let path = mounts::absolute(container.spec.termination_message_path.as_deref()?);
    let taken = mounts.iter().any(|mount| mount.target() == path);
    (!taken && path != "/").then_some(path)
}

/// Expands `$(VAR)` references in a command or its arguments. `None` if the list is empty.
fn expand_args(args: Option<&[String]>, variables: &Variables) -> Option<Vec<String>> {
    let args = args.filter(|args| !args.is_empty())?;
    let lookup = |name: &str| variables.get(name).map(String::as_str);
    Some(args.iter().map(|arg| expand(arg, lookup)).collect())
}
