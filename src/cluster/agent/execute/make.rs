//! Makes what a pod needs: its sandbox, its images, its containers.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use orc_base::{Context, Error, Kind, Result};
use orc_host::container::{ContainerSpec, RemoveOptions};
use orc_host::image::Image;
use orc_host::sandbox::Sandbox;
use orc_host::swarm::volumes::local_volume;
use orc_host::volume::VolumeContent;
use orc_kube::Target;
use orc_kube::kinds::NODE;

use crate::agent::attempt::Attempt;
use crate::agent::execute::given::given;
use crate::agent::execute::hooks::Hooks;
use crate::agent::execute::outcome::{Failure, Outcome};
use crate::agent::execute::projection::furnish;
use crate::agent::execute::run::Job;
use crate::agent::execute::see::see;
use crate::agent::execute::{anonymous, orphans, restored};
use crate::agent::images::credentials::credentials;
use crate::agent::images::mounted;
use crate::agent::images::source::Source;
use crate::agent::lower::container::{Lowered, Placed};
use crate::agent::lower::given::Sort;
use crate::agent::lower::{container, env, sandbox};
use crate::agent::marks;
use crate::agent::probe::ask::Asked;
use crate::agent::projected::Projected;
use crate::agent::unit::{DesiredPod, Role, Unit};
use crate::agent::{reject, sources};
use crate::object::Facts;
use crate::volume::adopt::check_host_project;
use crate::volume::inventory::{self, Inventory};
use crate::volume::mounts::may_have_volumes;

/// Makes the sandbox of a pod. One that is there already, from a start that was cut off, is taken.
pub(crate) async fn sandbox(job: &Job) -> Option<Result<Sandbox, Failure>> {
    let wish = job.wish()?;
    let shared = &job.shared;
    let made = async {
        let _turn = shared.turns.acquire().await;
        let spec = sandbox::sandbox(wish, &shared.parts.node, &shared.parts.settings)?;
        match shared.parts.host.create_sandbox(&spec).await {
            Err(error) if error.kind() == Kind::Conflict => {
                let all = shared.parts.host.list_sandboxes().await?;
                let mut all = all.into_iter();
                all.find(|sandbox| sandbox.spec.name == spec.name)
                    .ok_or(error)
            }
            other => other,
        }
    };
    let made: Result<Sandbox> = made.await;
    if let Err(error) = &made {
        let text = format!("Failed to create pod sandbox: {error}");
        shared.note(&wish.pod, true, "FailedCreatePodSandBox", text);
        if let Err(error) = reject::on_port_conflict(shared, wish).await {
            tracing::debug!(%error, "cannot check for a conflict of host ports");
        }
    }
    Some(made.map_err(Failure::because("FailedCreatePodSandBox")))
}

/// Makes the volumes of a pod, and puts into them what the cluster has.
pub(crate) async fn volumes(job: &Job) -> Option<Result<Projected, Failure>> {
    let wish = job.wish()?;
    let furnished = furnish(job, wish).await;
    if let Err(error) = &furnished {
        let text = format!("MountVolume.SetUp failed: {error}");
        job.shared.note(&wish.pod, true, "FailedMount", text);
    }
    // The pod waits for it as for its sandbox.
    Some(furnished.map_err(Failure::because("ContainerCreating")))
}

/// Brings the image of a unit here.
pub(crate) async fn image(job: &Job, unit: &str) -> Option<Result<Arc<Image>, Failure>> {
    let (wish, unit) = job.unit(unit)?;
    let (shared, pod) = (&job.shared, &wish.pod);
    let name = unit.image();
    let policy = unit.container.image_pull_policy.as_deref();
    let policy = policy.unwrap_or("IfNotPresent");
    let found = async {
        mounted::fetch(
            &shared.images,
            &mounted::mounts(&wish.extras().unwrap_or_default()),
        )
        .await?;
        if let Some(image) = shared.images.is_here(name, policy).await? {
            let text = format!("Container image {name:?} already present on machine");
            shared.note(pod, false, "Pulled", text);
            return Ok(image);
        }
        let accounts = accounts(job, wish, name).await?;
        if policy != "Never" {
            shared.note(pod, false, "Pulling", format!("Pulling image {name:?}"));
        }
        let got = shared.images.bring(name, policy, accounts).await?;
        if let Some((source, took)) = &got.from {
            let whence = match source {
                Source::Node(node) => format!(" from node {node}"),
                Source::Registry | Source::Here => String::new(),
            };
            let size = got.image.size_bytes;
            let text = format!(
                "Successfully pulled image {name:?}{whence} in {took:.3?}. Image size: {size} bytes."
            );
            shared.note(pod, false, "Pulled", text);
        }
        Ok(got.image)
    };
    let found: Result<Arc<Image>> = found.await;
    let reason = match policy {
        "Never" => "ErrImageNeverPull",
        _ => "ErrImagePull",
    };
    if let Err(error) = &found {
        let text = format!("Failed to pull image {name:?}: {error}");
        shared.note(pod, true, "Failed", text);
    }
    Some(found.map_err(Failure::because(reason)))
}

/// The accounts that the pod names for the registry of an image.
async fn accounts(
    job: &Job,
    wish: &DesiredPod,
    image: &str,
) -> Result<Vec<orc_host::image::Credentials>> {
    let secrets = wish.spec().image_pull_secrets.iter().flatten();
    let names: BTreeSet<(Sort, String)> = secrets
        .map(|secret| (Sort::Secret, secret.name.clone()))
        .collect();
    let objects = &*job.shared.parts.objects;
    // One that is not there is no failure: the image may be public.
    let found = sources::read(objects, wish.pod.namespace(), names).await?;
    Ok(credentials(found.values().flatten(), image))
}

/// Makes and starts a container of a unit, and runs its hook.
pub(crate) async fn start(job: &Job, unit: &str, number: u32, wait: Duration) -> Option<Outcome> {
    let (wish, unit) = job.unit(unit)?;
    if let Some(last) = job.known.reusable(unit) {
        return Some(restart(job, wish, last, number, wait).await);
    }
    let (sandbox, image) = (job.known.sandbox.as_ref()?, job.image(unit.name())?);
    let turn = job.shared.turns.acquire().await;
    let furnished = job.known.memory.furnished.as_deref();
    let claims = furnished
        .map(|done| done.claims.clone())
        .unwrap_or_default();
    let placed = Placed {
        claims: &claims,
        sandbox: &sandbox.id,
        image,
        processes: processes(job, wish, unit),
        number,
        wait,
    };
    let made = make(job, wish, unit, placed).await;
    let (attempt, mut result) = match made {
        Ok((attempt, result)) => (Some(attempt), result),
        Err(failure) => (None, Err(failure)),
    };
    drop(turn);
    if let (Some(attempt), Ok(())) = (&attempt, &result) {
        result = after_start(job, wish, unit, attempt).await;
    }
    if let Err(failure) = &result {
        let text = format!("Error: {}", failure.error);
        job.shared.note(&wish.pod, true, "Failed", text);
    }
    Some(Outcome::Started { attempt, result })
}

/// Starts an exited container again. As with a restart policy on one host, no hook runs.
async fn restart(
    job: &Job,
    wish: &DesiredPod,
    last: &Attempt,
    number: u32,
    wait: Duration,
) -> Outcome {
    let host = &*job.shared.parts.host;
    let started = async {
        check_volumes(job, &host.inspect_container(&last.id).await?.spec).await?;
        host.start_container(&last.id).await
    };
    let result = match started.await {
        Err(error) if error.kind() == Kind::Unchanged => Ok(()),
        other => other.map_err(Failure::because("RunContainerError")),
    };
    // If this fails, the worker inspects the container again.
    let seen = see(host, &job.uid, &last.id, Some(wish)).await;
    let mut attempt = seen.ok().flatten().unwrap_or_else(|| last.clone());
    (attempt.mark.number, attempt.mark.wait) = (number, wait);
    Outcome::Started {
        attempt: Some(attempt),
        result,
    }
}

/// The container whose processes this one sees: the target of a look, or any other of a pod that shares them
/// without the help of its sandbox.
fn processes<'j>(job: &'j Job, wish: &DesiredPod, unit: &Unit) -> Option<&'j str> {
    let running = |other: &Unit| job.known.running(other).map(|one| one.id.as_str());
    if let Some(target) = unit.target.as_deref().filter(|target| !target.is_empty()) {
        let target = wish.units.iter().find(|other| other.name() == target);
        return target.and_then(running);
    }
    let by_sandbox = job.known.sandbox.as_ref()?.spec.shares_processes;
    let shares = wish.spec().share_process_namespace == Some(true) && !by_sandbox;
    let others = wish.units.iter().filter(|other| other.role != Role::Init);
    shares
        .then(|| others.into_iter().find_map(running))
        .flatten()
}

/// Makes and starts a container. What cannot even be made is an error; what is made and does not start is
/// the second answer.
async fn make(
    job: &Job,
    wish: &DesiredPod,
    unit: &Unit,
    placed: Placed<'_>,
) -> Result<(Attempt, Result<(), Failure>), Failure> {
    let shared = &job.shared;
    let number = placed.number;
    let lowered = lower(job, wish, unit, placed).await;
    let lowered = lowered.map_err(Failure::because("CreateContainerConfigError"))?;
    for warning in &lowered.warnings {
        shared.note(&wish.pod, true, "Unsupported", warning.as_str());
    }
    let name = marks::container_name(&wish.pod, unit.name(), number);
    let made = async {
        check_volumes(job, &lowered.spec).await?;
        // A container that only the restored status knows has no sandbox.
        if job
            .known
            .last(unit.name())
            .is_none_or(|last| last.sandbox.is_empty())
        {
            restored::check(job, &lowered.spec).await?;
        }
        orphans::wait(job, &lowered.spec).await?;
        directories(job, &lowered).await?;
        // Again, because no container keeps a seed from being removed.
        mounted::fetch(&shared.images, &lowered.spec.mounts).await?;
        mounted::seed(&*shared.parts.host, &name, &lowered.spec.mounts).await?;
        create(job, &name, &lowered.spec).await
    };
    let made: Result<String> = made.await;
    let id = made.map_err(Failure::because("CreateContainerError"))?;
    let text = format!("Created container: {}", unit.name());
    shared.note(&wish.pod, false, "Created", text);
    let started = shared.parts.host.start_container(&id).await;
    if started.is_ok() {
        let text = format!("Started container {}", unit.name());
        shared.note(&wish.pod, false, "Started", text);
    }
    let attempt = see(&*shared.parts.host, &job.uid, &id, Some(wish)).await;
    let gone = || Error::not_found("the container was removed while starting");
    let attempt = attempt.and_then(|attempt| attempt.ok_or_else(gone));
    let attempt = attempt.map_err(Failure::because("CreateContainerError"))?;
    Ok((
        attempt,
        started.map_err(Failure::because("RunContainerError")),
    ))
}

/// Creating a container creates its volumes. That must not put an empty one in the place of lost data.
async fn check_volumes(job: &Job, spec: &ContainerSpec) -> Result<()> {
    let parts = &job.shared.parts;
    if !job.wish().is_some_and(|wish| may_have_volumes(&wish.pod)) {
        return Ok(());
    }
    let volumes = spec.mounts.iter().filter_map(local_volume);
    if let Some(stack) = spec.labels.get(orc_host::swarm::STACK) {
        let volumes = volumes.clone().map(str::to_owned).collect();
        check_host_project(&*parts.host, &parts.node, stack, volumes, false).await?;
    }
    for volume in volumes {
        match parts.host.inspect_volume(volume).await {
            Err(error) if error.kind() == Kind::NotFound => {}
            other => {
                other?;
                continue;
            }
        }
        let node = parts
            .objects
            .get(&Target::new(&NODE, "", &parts.node), "")
            .await?;
        let reported = node
            .annotation(inventory::ANNOTATION)
            .and_then(Inventory::parse);
        if reported.is_some_and(|inventory| inventory.expects(volume)) {
            return Err(Error::conflict(format!(
                "volume {volume} is missing on node {}: restore it, or start without its data with `--allow-empty-volumes`",
                parts.node
            )));
        }
    }
    Ok(())
}

/// Makes the directories of volumes that the container mounts parts of.
async fn directories(job: &Job, lowered: &Lowered) -> Result<()> {
    let host = &job.shared.parts.host;
    for (volume, path) in &lowered.directories {
        host.create_volume(volume).await?;
        let content = VolumeContent {
            directories: vec![path.clone()],
            ..VolumeContent::default()
        };
        host.write_volume(&volume.name, &content).await?;
    }
    Ok(())
}

async fn lower(job: &Job, wish: &DesiredPod, unit: &Unit, placed: Placed<'_>) -> Result<Lowered> {
    let given = given(job, wish, env::sources(unit)).await?;
    let mut lowered = container::container(wish, unit, &given, placed)?;
    anonymous::inherit(job, unit.name(), placed.image, &mut lowered.spec).await?;
    Ok(lowered)
}

/// Makes a container; one that a start which was cut off left under this name makes way.
async fn create(job: &Job, name: &str, spec: &ContainerSpec) -> Result<String> {
    let host = &job.shared.parts.host;
    let created = match host.create_container(Some(name), spec).await {
        Err(error) if error.kind() == Kind::Conflict => {
            let force = RemoveOptions {
                force: true,
                volumes: true,
            };
            host.remove_container(name, force).await?;
            host.create_container(Some(name), spec).await?
        }
        other => other?,
    };
    for warning in &created.warnings {
        tracing::debug!(
            container = name,
            warning,
            "container created with a warning"
        );
    }
    Ok(created.id)
}

/// Runs what is to run after the start; a container whose hook fails is ended.
async fn after_start(
    job: &Job,
    wish: &DesiredPod,
    unit: &Unit,
    attempt: &Attempt,
) -> Result<(), Failure> {
    let host = &*job.shared.parts.host;
    let asked = Asked {
        host,
        sandbox: &attempt.sandbox,
        id: &attempt.id,
        container: &unit.container,
    };
    let hooks = Hooks::after_start(wish, unit);
    let Err(error) = hooks.run(asked).await else {
        return Ok(());
    };
    let text = format!("PostStartHook failed: {error}");
    job.shared
        .note(&wish.pod, true, "FailedPostStartHook", text);
    let killed = host.kill_container(&attempt.id, None).await;
    if let Err(error) = killed {
        tracing::debug!(%error, "failed to kill the container after its postStart hook failed");
    }
    let failed = Err(error).context(|| "run the postStart hook");
    failed.map_err(Failure::because("PostStartHookError"))
}
