//! Creates and starts a pod's containers.

use std::time::Duration;

use orc_base::{Context, Error, Kind, Result};
use orc_host::container::{ContainerSpec, RemoveOptions};
use orc_host::swarm::volumes::local_volume;
use orc_host::volume::VolumeContent;
use orc_kube::Target;
use orc_kube::kinds::NODE;
use orc_kube::pod_rules::is_static;
use orc_reconcile::volume::inventory;
use orc_reconcile::volume::mounts::may_have_volumes;
use orc_volumes::adopt::check_host_project;

use crate::attempt::Attempt;
use crate::desired::{DesiredPod, PodContainer, Role};
use crate::execute::context::OperationContext;
use crate::execute::hooks::Hooks;
use crate::execute::inputs::gather_inputs;
use crate::execute::inspect::inspect_attempt;
use crate::execute::outcome::{Failure, Outcome};
use crate::execute::{anonymous_volumes, layers, orphans, owners, restored, shared_volumes, stop};
use crate::images::mounted;
use crate::naming;
use crate::translate::container::{ContainerContext, TranslatedContainer};
use crate::translate::{container, devices, env};

/// Creates and starts a container, and runs its `postStart` hooks.
pub(crate) async fn start(
    ctx: &OperationContext,
    container: &str,
    restart_count: u32,
    backoff: Duration,
) -> Option<Outcome> {
    let (desired, container) = ctx.container(container)?;
    if let Some(last) = ctx.state.reusable_attempt(container) {
        return Some(restart(ctx, desired, last, restart_count, backoff).await);
    }
    let (sandbox, image) = (ctx.state.sandbox.as_ref()?, ctx.image(container.name())?);
    let permit = ctx.shared.create_permits.acquire().await;
    let projected = ctx.state.transient.projected.as_deref();
    let claims = projected
        .map(|projected| projected.claims.clone())
        .unwrap_or_default();
    let options = ContainerContext {
        claims: &claims,
        sandbox: &sandbox.id,
        image,
        pid_container: pid_namespace_target(ctx, desired, container),
        restart_count,
        backoff,
    };
    let created = create_and_start(ctx, desired, container, options).await;
    let (attempt, mut result) = match created {
        Ok((attempt, result)) => (Some(attempt), result),
        Err(failure) => (None, Err(failure)),
    };
    drop(permit);
    if let (Some(attempt), Ok(())) = (&attempt, &result) {
        result = run_post_start(ctx, desired, container, attempt).await;
    }
    if let Err(failure) = &result {
        let message = format!("Error: {}", failure.error);
        ctx.shared
            .record_container_event(&desired.pod, container, true, "Failed", message);
    }
    Some(Outcome::Started { attempt, result })
}

/// Restarts an exited container in place. As with a restart policy on a single host, no hook runs.
async fn restart(
    ctx: &OperationContext,
    desired: &DesiredPod,
    last: &Attempt,
    restart_count: u32,
    backoff: Duration,
) -> Outcome {
    let host = &*ctx.shared.deps.host;
    let started = async {
        check_volumes(ctx, &host.inspect_container(&last.id).await?.spec).await?;
        host.start_container(&last.id).await
    };
    let result = match started.await {
        Err(error) if error.kind() == Kind::Unchanged => Ok(()),
        other => other.map_err(Failure::with_reason("RunContainerError")),
    };
    // If this fails, the worker inspects the container again.
    let inspected = inspect_attempt(host, &ctx.uid, &last.id, Some(desired)).await;
    let mut attempt = inspected.ok().flatten().unwrap_or_else(|| last.clone());
    (attempt.meta.restart_count, attempt.meta.backoff) = (restart_count, backoff);
    Outcome::Started {
        attempt: Some(attempt),
        result,
    }
}

/// The ID of the container whose PID namespace this one joins: the target of an ephemeral container, or any
/// running container of a pod with `shareProcessNamespace` whose sandbox holds no PID namespace.
fn pid_namespace_target<'j>(
    ctx: &'j OperationContext,
    desired: &DesiredPod,
    container: &PodContainer,
) -> Option<&'j str> {
    let running = |other: &PodContainer| {
        ctx.state
            .running_attempt(other)
            .map(|attempt| attempt.id.as_str())
    };
    if let Some(target) = container
        .target
        .as_deref()
        .filter(|target| !target.is_empty())
    {
        let target = desired
            .containers
            .iter()
            .find(|other| other.name() == target);
        return target.and_then(running);
    }
    let sandbox_shares_pids = ctx.state.sandbox.as_ref()?.spec.shares_processes;
    let shares = desired.spec().share_process_namespace == Some(true) && !sandbox_shares_pids;
    let others = desired
        .containers
        .iter()
        .filter(|other| other.role != Role::Init);
    shares
        .then(|| others.into_iter().find_map(running))
        .flatten()
}

/// Creates and starts a container. The outer error is a failure to create it, the inner one a failure to
/// start it.
async fn create_and_start(
    ctx: &OperationContext,
    desired: &DesiredPod,
    container: &PodContainer,
    options: ContainerContext<'_>,
) -> Result<(Attempt, Result<(), Failure>), Failure> {
    let shared = &ctx.shared;
    let (restart_count, image) = (options.restart_count, options.image);
    let translated = build_spec(ctx, desired, container, options).await;
    let translated = translated.map_err(Failure::with_reason("CreateContainerConfigError"))?;
    for warning in &translated.warnings {
        shared.record_event(&desired.pod, true, "Unsupported", warning.as_str());
    }
    let name = naming::container_name(&desired.pod, container.name(), restart_count);
    let checked = async {
        check_volumes(ctx, &translated.spec).await?;
        // A container that is known only from a restored pod status has no sandbox.
        if ctx
            .state
            .last_attempt(container.name())
            .is_none_or(|last| last.sandbox.is_empty())
        {
            restored::check_stale_volumes(ctx, &translated.spec).await?;
        }
        orphans::wait_for_release(ctx, &translated.spec).await
    };
    let checked: Result<()> = checked.await;
    checked.map_err(Failure::with_reason("CreateContainerError"))?;
    let prepared = create_directories(ctx, &translated).await;
    prepared.map_err(Failure::with_reason("CreateContainerConfigError"))?;
    let created = async {
        // Fetches the images again, because no container protects a seed image from removal.
        mounted::fetch(&shared.images, &translated.spec.mounts).await?;
        if !is_static(&ctx.uid) {
            owners::check(&shared.deps, &desired.pod, &translated.spec).await?;
        }
        mounted::seed(&*shared.deps.host, &name, &translated.spec.mounts).await?;
        let id = create_container(ctx, &name, &translated.spec).await?;
        layers::inherit(ctx, (desired, container), &id, &image.id).await?;
        Ok(id)
    };
    let created: Result<String> = created.await;
    let id = created.map_err(Failure::with_reason("CreateContainerError"))?;
    let record = |reason, message| {
        shared.record_container_event(&desired.pod, container, false, reason, message);
    };
    record("Created", "Container created");
    let started = shared.deps.host.start_container(&id).await;
    if started.is_ok() {
        record("Started", "Container started");
    }
    let attempt = inspect_attempt(&*shared.deps.host, &ctx.uid, &id, Some(desired)).await;
    let gone = || Error::not_found("the container was removed while starting");
    let attempt = attempt.and_then(|attempt| attempt.ok_or_else(gone));
    let attempt = attempt.map_err(Failure::with_reason("CreateContainerError"))?;
    Ok((
        attempt,
        started.map_err(Failure::with_reason("RunContainerError")),
    ))
}

/// Creating a container also creates its missing volumes. This check prevents an empty volume from silently
/// replacing lost data.
async fn check_volumes(ctx: &OperationContext, spec: &ContainerSpec) -> Result<()> {
    let deps = &ctx.shared.deps;
    crate::execute::held::check(&deps.settings, spec).await?;
    if !ctx
        .desired_pod()
        .is_some_and(|desired| may_have_volumes(&desired.pod))
    {
        return Ok(());
    }
    shared_volumes::renew(&*deps.host, &deps.node, spec).await?;
    let volumes = spec.mounts.iter().filter_map(local_volume);
    if let Some(stack) = spec.labels.get(orc_host::swarm::STACK) {
        let volumes = volumes.clone().map(str::to_owned).collect();
        check_host_project(&*deps.host, &deps.node, stack, volumes, false).await?;
    }
    for volume in volumes {
        match deps.host.inspect_volume(volume).await {
            Err(error) if error.kind() == Kind::NotFound => {}
            other => {
                other?;
                continue;
            }
        }
        let node = deps
            .objects
            .get(&Target::new(&NODE, "", &deps.node), "")
            .await?;
        let reported = inventory::ANNOTATION.get(&node)?;
        if reported.is_some_and(|inventory| inventory.expects(volume)) {
            return Err(Error::conflict(format!(
                "volume {volume} is missing on node {}: restore it, or start without its data with `--allow-empty-volumes`",
                deps.node
            )));
        }
    }
    Ok(())
}

/// Creates the volume subdirectories that the container's mounts need.
async fn create_directories(
    ctx: &OperationContext,
    translated: &TranslatedContainer,
) -> Result<()> {
    let host = &ctx.shared.deps.host;
    for (volume, path) in &translated.directories {
        host.create_volume(volume).await?;
        let content = VolumeContent {
            directories: vec![path.clone()],
            ..VolumeContent::default()
        };
        host.write_volume(&volume.name, &content).await?;
    }
    Ok(())
}

async fn build_spec(
    ctx: &OperationContext,
    desired: &DesiredPod,
    container: &PodContainer,
    options: ContainerContext<'_>,
) -> Result<TranslatedContainer> {
    let inputs = gather_inputs(ctx, desired, env::sources(container)).await?;
    let mut translated = container::container_spec(desired, container, &inputs, options)?;
    anonymous_volumes::inherit(ctx, container.name(), options.image, &mut translated.spec).await?;
    if let Some(services) = &ctx.shared.deps.services {
        services
            .add_devices(&devices::shares(desired, container), &mut translated.spec)
            .await?;
    }
    if ctx
        .state
        .sandbox
        .as_ref()
        .is_some_and(|sandbox| sandbox.spec.resources.is_some())
    {
        translated.spec.cgroup_parent = Some(orc_host::container::sandbox::cgroup(options.sandbox));
    }
    Ok(translated)
}

/// Creates a container, replacing one that an interrupted start left under the same name.
async fn create_container(
    ctx: &OperationContext,
    name: &str,
    spec: &ContainerSpec,
) -> Result<String> {
    let host = &ctx.shared.deps.host;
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

/// Runs the `postStart` hooks, and stops the container if one fails.
async fn run_post_start(
    ctx: &OperationContext,
    desired: &DesiredPod,
    container: &PodContainer,
    attempt: &Attempt,
) -> Result<(), Failure> {
    let (shared, id) = (&ctx.shared, &attempt.id);
    let Err(error) = Hooks::post_start(desired, container).run(ctx, id).await else {
        return Ok(());
    };
    let (pod, reason) = (&desired.pod, "FailedPostStartHook");
    let message = format!("PostStartHook failed: {error}");
    shared.record_container_event(pod, container, true, reason, message);
    let inspected = shared.deps.host.inspect_container(id).await;
    let stopped = if desired.is_task() || inspected.is_ok_and(|found| !found.state.is_running()) {
        stop::kill(ctx, id).await
    } else {
        shared.record_container_event(pod, container, false, "Killing", reason);
        let until = shared.now().plus(desired.grace_period());
        stop::stop(ctx, container.name(), id, until, &[]).await
    };
    if let Err(error) = stopped {
        tracing::debug!(%error, "failed to stop the container after its postStart hook failed");
    }
    let failed = Err(error).context(|| "run the postStart hook");
    failed.map_err(Failure::with_reason("PostStartHookError"))
}
