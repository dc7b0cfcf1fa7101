//! A container of a pod in the words of the machine.

use std::time::Duration;

use orc_base::Result;
use orc_host::container::{ContainerSpec, Mount, NamespaceMode};
use orc_host::image::{Healthcheck, Image};
use orc_host::isolation::{BANDWIDTH_KEYS, PROC_LIMITS_LABEL, SYSTEMD_LABEL};
use orc_host::volume::VolumeSpec;
use orc_kube::pod_rules::RUNTIME_HANDLER;

use crate::agent::lower::env::{self, Variables};
use crate::agent::lower::expand::expand;
use crate::agent::lower::given::Given;
use crate::agent::lower::volumes::{self, Mounts};
use crate::agent::lower::{resources, security};
use crate::agent::marks::Mark;
use crate::agent::unit::{DesiredPod, Unit};
use orc_swarm::extras::variables;

/// Where a container is put.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Placed<'p> {
    /// The sandbox's id.
    pub(crate) sandbox: &'p str,
    /// The image it is made of.
    pub(crate) image: &'p Image,
    /// The container whose processes it sees, by its id.
    pub(crate) processes: Option<&'p str>,
    /// What the pod's claims are bound to.
    pub(crate) claims: &'p volumes::Claims,
    /// Its number and its wait.
    pub(crate) number: u32,
    /// How long to wait after its end.
    pub(crate) wait: Duration,
}

/// A container to make, and what of its wish is not done.
#[derive(Debug)]
pub(crate) struct Lowered {
    /// What to make.
    pub(crate) spec: ContainerSpec,
    /// Directories that have to be there, by volume.
    pub(crate) directories: Vec<(VolumeSpec, String)>,
    /// One sentence each.
    pub(crate) warnings: Vec<String>,
}

/// A container of a pod.
pub(crate) fn container(
    wish: &DesiredPod,
    unit: &Unit,
    given: &Given,
    placed: Placed<'_>,
) -> Result<Lowered> {
    let wanted = &unit.container;
    let variables = env::variables(wish, unit, given)?;
    let Mounts {
        mounts,
        directories,
    } = volumes::mounts(wish, unit, &variables, placed.claims)?;
    let mut warnings = Vec::new();
    let mark = Mark {
        unit: unit.name().to_owned(),
        number: placed.number,
        wait: placed.wait,
        image: unit.image().to_owned(),
    };
    let mut spec = ContainerSpec {
        image: unit.image().to_owned(),
        entrypoint: words(wanted.command.as_deref(), &variables),
        command: words(wanted.args.as_deref(), &variables),
        working_dir: wanted.working_dir.clone().filter(|dir| !dir.is_empty()),
        labels: mark.labels(&wish.pod),
        tty: wanted.tty == Some(true),
        open_stdin: wanted.stdin == Some(true),
        stdin_once: wanted.stdin_once == Some(true),
        stop_signal: wanted
            .lifecycle
            .as_ref()
            .and_then(|hooks| hooks.stop_signal.clone()),
        stop_timeout: Some(wish.grace()),
        // What the image says of its health is Docker's, not Kubernetes'.
        healthcheck: Some(Healthcheck {
            test: vec!["NONE".to_owned()],
            ..Healthcheck::default()
        }),
        last_words: last_words(unit, &mounts),
        mounts,
        sandbox: Some(placed.sandbox.to_owned()),
        resources: resources::resources(unit, &mut warnings)?,
        oom_score_adj: Some(resources::oom_score(wish, unit, given.memory_bytes)?),
        pid: match (wish.spec().host_pid, placed.processes) {
            (Some(true), _) => NamespaceMode::Host,
            (_, Some(other)) => NamespaceMode::Container(other.to_owned()),
            _ => NamespaceMode::Private,
        },
        ..ContainerSpec::default()
    };
    if unit.is_compose {
        // The engine's defaults apply instead of the kubelet's.
        (spec.healthcheck, spec.last_words) = (None, None);
        (spec.oom_score_adj, spec.resources.cpu_shares) = (None, None);
    }
    if spec.image.contains('@') && placed.image.digests.is_empty() {
        // It came from another node, without its digest.
        spec.image.clone_from(&placed.image.id);
    }
    security::confine(wish, unit, &placed.image.config, &mut spec)?;
    let env = variables
        .iter()
        .map(|(name, value)| format!("{name}={value}"));
    spec.env = env.collect();
    let facts = variables::of_task(&wish.pod, &given.node);
    wish.extras()?.add(unit.name(), &mut spec, &facts)?;
    let annotation = |key: &str| wish.pod.metadata.annotations.as_ref()?.get(key).cloned();
    for key in BANDWIDTH_KEYS
        .into_iter()
        .chain([PROC_LIMITS_LABEL, SYSTEMD_LABEL])
    {
        spec.labels
            .extend(annotation(key).map(|value| (key.to_owned(), value)));
    }
    spec.runtime = annotation(RUNTIME_HANDLER).or(spec.runtime);
    // No annotation may make a container look like that of another pod.
    spec.labels.extend(mark.labels(&wish.pod));
    Ok(Lowered {
        spec,
        directories,
        warnings,
    })
}

/// Where the program may leave a last word, unless something else is there.
fn last_words(unit: &Unit, mounts: &[Mount]) -> Option<String> {
    let path = unit.container.termination_message_path.clone()?;
    let taken = mounts.iter().any(|mount| mount.target() == path);
    (!taken && !path.is_empty()).then_some(path)
}

/// A command with its variables put in; nothing when there is none.
fn words(words: Option<&[String]>, variables: &Variables) -> Option<Vec<String>> {
    let words = words.filter(|words| !words.is_empty())?;
    let known = |name: &str| variables.get(name).map(String::as_str);
    Some(words.iter().map(|word| expand(word, known)).collect())
}
