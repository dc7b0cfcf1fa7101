//! Gathers the inputs for planning `up` on a cluster, and cleans up after the deployment.

use std::collections::BTreeSet;

use orc_base::Result;
use orc_compose::job::notice::Report;
use orc_compose::job::request::Resolve;
use orc_compose::model::Project;
use orc_compose::plan::{self, Action, Goal, Plan, PullPolicy, Recreate, Up};
use orc_compose::stack::job::Job;
use orc_compose::stack::model::{Semantics, Stack};
use orc_compose::stack::service::restarts_by_default;
use orc_compose::stack::sidecars::with_sidecars;
use orc_compose::stack::steps::started_spec;
use orc_compose::stack::writers::is_same_but_for_order;
use orc_compose::stack::{objects, release};
use orc_compose::state::deployed::Deployed;
use orc_compose::state::observe::Observed;
use orc_host::container::{Mount, RestartPolicy};
use orc_host::swarm::ServiceSpec;
use orc_host::volume::project_files::copy_tag;
use orc_kube::kinds::NODE;
use orc_kube::{ListOptions, Scope};
use orc_notation::reference;

use crate::context::ProjectContext;
use crate::data::{inventory, policy, survey, writers};
use crate::files;
use crate::scoped::check::without_builds;
use crate::stack::deployment::{self, DeployRequest};
use crate::stack::{anonymous, check, images, platforms, routes, volumes};

/// Plans the pulls and builds. They run on this manager, so a bad image fails before any task stops.
pub(crate) async fn plan_images(
    context: &ProjectContext<'_>,
    up: &Up,
    observed: &Observed,
) -> Result<Plan> {
    let project = context.project;
    let mut up = up.clone();
    if !up.no_deps {
        up.services = with_sidecars(project, &up.services)?.into_iter().collect();
    }
    if context.world.is_scoped() {
        return plan::images(
            &without_builds(project, &up)?,
            observed,
            &up,
            &BTreeSet::new(),
        );
    }
    let mut pulled = project
        .services
        .values()
        .filter(|item| item.build.is_none())
        .filter_map(|item| item.image.as_ref());
    let mut available = BTreeSet::new();
    if pulled.any(|image| observed.image(image).is_none()) && context.has_cluster().await? {
        // If the nodes' images cannot be listed, skip pulling only the deployed images: the registry may have
        // a different image under that name.
        let listed = node_images(context).await;
        let is_unknown = listed.is_err();
        available = listed.unwrap_or_default();
        // Other nodes know a deployed image only by its ID.
        for service in context.deployed().await?.services {
            if is_unknown || available.contains(&service.spec.task.container.image) {
                let name = service.spec.labels.get(orc_host::swarm::STACK_IMAGE);
                available.extend(name.map(|name| reference::normalize(name)));
            }
        }
    }
    let plan = |project: &Project| plan::images(project, observed, &up, &available);
    platforms::plan_for_nodes(context, observed, plan).await
}

async fn node_images(context: &ProjectContext<'_>) -> Result<BTreeSet<String>> {
    let nodes = context
        .world
        .platform
        .objects()
        .await?
        .list(&Scope::all(&NODE), &ListOptions::default())
        .await?;
    let images = nodes
        .items
        .iter()
        .flat_map(|node| node.list(&["status", "images"]));
    let names = images
        .filter_map(|image| image["names"].as_array())
        .flatten();
    Ok(names
        .filter_map(|name| name.as_str().map(reference::normalize))
        .collect())
}

/// Whether a step runs an executable on the client's host.
pub(crate) fn runs_provider(action: &Action) -> bool {
    matches!(
        action,
        Action::RunProvider { .. } | Action::PrepareModel { .. }
    )
}

/// Plans one round of providers, after the services that they depend on.
pub(crate) async fn plan_providers(
    context: &ProjectContext<'_>,
    up: &Up,
    observed: &Observed,
) -> Result<Plan> {
    let round = plan::plan(context.project, observed, &Goal::RunProviders(up.clone()))?;
    let containers = round
        .operations()
        .iter()
        .filter(|step| step.action.container().is_some());
    let services: Vec<String> = containers.filter_map(|step| step.service.clone()).collect();
    let providers = round.filter(runs_provider);
    if services.is_empty() || providers.is_empty() {
        return Ok(providers);
    }
    let needed = Up {
        services,
        wait: true,
        ..Up::default()
    };
    Ok(plan(context, &needed, observed).await?.then(providers))
}

/// Plans `up`. Unless this is a dry run, the images and volumes are prepared first.
pub(crate) async fn plan(
    context: &ProjectContext<'_>,
    up: &Up,
    observed: &Observed,
) -> Result<Plan> {
    let (project, stack, deployed) = prepare(context, up, observed, None).await?;
    let plan = release::plan(&project, &stack, &deployed, up)?;

    if !context.options.dry_run && !context.world.is_scoped() && !plan.is_empty() {
        super::prefetch::images(context, &stack.services, &deployed).await?;
    }
    Ok(plan)
}

/// Returns the selected part of the project, its stack, and the deployed state. `job` replaces its service.
pub(crate) async fn prepare(
    context: &ProjectContext<'_>,
    up: &Up,
    observed: &Observed,
    job: Option<&Job>,
) -> Result<(Project, Stack, Deployed)> {
    let dry_run = context.options.dry_run;
    if !up.refreshed {
        context
            .execute(&plan_images(context, up, observed).await?, "up")
            .await?;
    }
    let scope = up.scope(context.project)?;
    let data = inventory::read(context, observed).await?;
    let warnings = survey::check(context, up, &data, observed).await?;
    let mut sent = context.project.clone();
    let ties = files::ties::add(context, &mut sent, up, &data, job).await?;
    let transfer = files::prepare(context.world, &mut sent, up, &data, context.location()).await?;
    let replaced = policy::apply(context, up, &transfer.findings)?;
    images::pin_mounts(&*context.world.host, &mut sent).await?;
    let sent = select_services(&sent, up)?;
    let project = select_services(context.project, up)?;
    let (context, deployed) = (&context.with_project(&project), context.deployed().await?);
    let request = DeployRequest {
        semantics: Semantics::Compose,
        resolve: if up.pull == Some(PullPolicy::Always) {
            Resolve::Always
        } else {
            Resolve::Never
        },
        registry_auth: None,
        allow_empty_volumes: up.allow_empty_volumes,
        drop_pins: up.recreate == Recreate::Force,
    };
    let mut stack =
        deployment::desired_stack(&context.with_project(&sent), &request, &deployed.services)
            .await?;
    keep_earlier_restarts(context, &mut stack, &deployed).await;
    // The others say how a cluster differs from a host.
    let is_fault = |text: &String| project.findings.iter().any(|finding| finding.text == *text);
    stack
        .warnings
        .extract_if(.., |text| !is_fault(text))
        .for_each(|text| context.world.warn_once(text));
    stack.warnings.extend(
        transfer
            .warnings
            .iter()
            .cloned()
            .chain(replaced)
            .chain(warnings),
    );
    stack.sent.clone_from(&transfer.sent);
    if up.no_deps {
        let is_selected = |name: &str| scope.contains(deployed.key(name));
        stack.services.retain(|spec| {
            is_selected(&spec.name)
                || spec
                    .task
                    .sidecars
                    .iter()
                    .any(|item| is_selected(&item.name))
        });
    }
    if let Some(job) = job {
        job.replace_service(&mut stack, context.project)?;
    }
    if !dry_run {
        transfer.upload(context.world).await?;
        context.world.ensure_cluster().await?;
    }
    if context.has_cluster().await? {
        objects::resolve(&mut stack, &*context.services().await?, !dry_run).await?;
    }
    if up.recreate != Recreate::Force {
        keep_unchanged(context, &request, &mut stack, &deployed).await?;
    }
    anonymous::assign_all(
        context,
        up,
        &mut stack,
        &deployed,
        &observed.inherited_volumes,
        &data.anonymous,
    )
    .await?;
    ties.finish(context.world, &mut stack, &deployed, up);
    let usages = writers::on_cluster(context, up, &stack.services, &deployed, &transfer);
    stack.usages = Box::pin(usages).await?;
    check::check_surroundings(context, up, &stack, &deployed).await?;
    if !dry_run {
        // What the planner refuses must not leave a volume moved or pointed at another checkout.
        if job.is_none() {
            release::plan(&project, &stack, &deployed, up)?;
        }
        transfer.create_volumes(context.world).await?;
        let is_handed_over = |spec: &ServiceSpec| {
            observed.inherited_volumes.contains_key(&spec.name)
                && deployed.service(&spec.name).is_none()
        };
        if stack.services.iter().any(is_handed_over) && !up.allow_empty_volumes {
            let local_name = context.world.active_node().await?.name;
            volumes::relocate(
                context.world,
                &stack.services,
                &observed.inherited_volumes,
                &local_name,
            )
            .await?;
        }
        volumes::reserve_for_disabled(context, &stack.services).await;
        deployment::provision(context, &request, &mut stack).await?;
    }
    Ok((project, stack, deployed))
}

/// Disables all but the selected services, their dependencies and their sidecars, and applies `--scale`.
fn select_services(project: &Project, up: &Up) -> Result<Project> {
    let needed = with_sidecars(project, &up.services)?;
    let mut project = project.clone();
    for (name, count) in &up.scale {
        let missing = project.no_such_service(name);
        let service = project.services.get_mut(name).ok_or(missing)?;
        service.scale = None;
        service.deploy.get_or_insert_default().replicas = Some(*count);
    }
    let all = std::mem::take(&mut project.services)
        .into_iter()
        .chain(std::mem::take(&mut project.disabled));
    (project.services, project.disabled) = all.partition(|(name, _)| needed.contains(name));
    Ok(project)
}

/// Keeps a service that an earlier release deployed as it is while its definition and image are unchanged, so
/// that an upgrade restarts nothing. Services that use `$$` or project files are redeployed, because those
/// releases handled them incorrectly.
async fn keep_unchanged(
    context: &ProjectContext<'_>,
    request: &DeployRequest,
    stack: &mut Stack,
    deployed: &Deployed,
) -> Result<()> {
    if deployed.workloads().all(|item| item.spec.is_compose()) {
        return Ok(());
    }
    let request = DeployRequest {
        semantics: Semantics::Swarm,
        ..request.clone()
    };
    let mut preview = context.clone();
    preview.options.dry_run = true;
    let Ok(mut earlier) = deployment::desired_stack(&preview, &request, &deployed.services).await
    else {
        return Ok(());
    };
    objects::resolve(&mut earlier, &*context.services().await?, false).await?;
    for mut spec in earlier.services {
        let desired = stack
            .services
            .iter_mut()
            .find(|item| item.name == spec.name);
        let (Some(desired), Some(running)) = (desired, deployed.service(&spec.name)) else {
            continue;
        };
        spec.task.force_update = running.spec.task.force_update;
        anonymous::keep_adopted(&*context.world.host, &mut spec, deployed, running).await?;
        let rescaled = ServiceSpec {
            mode: spec.mode,
            ..started_spec(&running.spec)
        };
        if !is_same_but_for_order(&rescaled, &spec) || was_converted_incorrectly(&spec, desired) {
            continue;
        }
        let image = context
            .world
            .host
            .inspect_image(&spec.task.container.image)
            .await
            .ok();
        let containers = context
            .view()
            .containers(&[deployed.key(&spec.name).to_owned()])
            .await?;
        let mut is_outdated = false;
        for container in containers.iter().filter(|item| !item.image_id.is_empty()) {
            // Each node may have had its own image of that name from the start, which is not a change.
            if let Some(image) = image
                .as_ref()
                .filter(|image| image.id != container.image_id)
            {
                // Nor is it a change if the leader has replicated that image to this node.
                let old = context.world.host.inspect_image(&container.image_id).await;
                is_outdated |= image.created > Some(container.created)
                    || old.is_ok_and(|old| !old.tags.contains(&copy_tag(&old.id)));
            }
        }
        if !is_outdated {
            *desired = spec;
        }
    }
    Ok(())
}

fn was_converted_incorrectly(spec: &ServiceSpec, desired: &ServiceSpec) -> bool {
    let stays = |mount: &Mount| {
        desired
            .containers()
            .any(|task| task.container.mounts.contains(mount))
    };
    let mut mounts = spec.containers().flat_map(|task| &task.container.mounts);
    mounts.any(|mount| matches!(mount, Mount::Bind { .. }) && !stays(mount))
        || serde_json::to_string(&spec.task).is_ok_and(|text| text.contains("$$"))
}

/// Removes whatever the deployment made obsolete, and waits for its routes.
pub(crate) async fn finish(context: &ProjectContext<'_>, up: &Up) -> Result<()> {
    let (name, services) = (&context.project.name, context.services().await?);
    let unused = if up.remove_orphans {
        objects::plan_prune(name, &*services).await
    } else {
        objects::plan_old_versions(name, &*services).await
    };
    if let Err(error) = async { context.execute_silently(&unused?).await }.await {
        context.warn(&format!(
            "cannot remove unused secrets and configs: {error}"
        ));
    }
    files::collect_on_cluster(context, false).await;
    if up.start {
        let (scope, deployed) = (up.scope(context.project)?, context.deployed().await?);
        let specs = || {
            deployed
                .workloads()
                .filter(|item| scope.contains(deployed.key(&item.spec.name)))
        };
        for service in specs() {
            if let Err(error) = anonymous::adopt(context, &deployed, service).await {
                context.warn(&format!(
                    "service {} would start with empty anonymous volumes after a drain or a node failure: {error}",
                    service.spec.name
                ));
            }
        }
        let routed: Vec<&ServiceSpec> = specs()
            .filter(|item| routes::is_affected(&item.spec, item.previous.as_ref()))
            .map(|item| &item.spec)
            .collect();
        routes::wait(context, &routed, up.wait).await?;
    }
    Ok(())
}

/// Up to 0.4.0, a service without `restart` was restarted after a failure. That alone must not replace its tasks.
async fn keep_earlier_restarts(
    context: &ProjectContext<'_>,
    stack: &mut Stack,
    deployed: &Deployed,
) {
    let (earlier, mut record) = (RestartPolicy::OnFailure { max_retries: None }, None);
    for spec in &mut stack.services {
        let live = deployed.service(&spec.name).map(|live| &live.spec.task);
        let Some(live) = live.filter(|live| live.container.image == spec.task.container.image)
        else {
            continue;
        };
        let sidecars = spec
            .task
            .sidecars
            .iter_mut()
            .zip(&live.sidecars)
            .map(|(own, live)| (&own.name, &mut own.task.container, &live.task.container));
        for (name, own, live) in
            sidecars.chain([(&spec.name, &mut spec.task.container, &live.container)])
        {
            let service = context
                .project
                .service(deployed.key(name))
                .filter(|service| restarts_by_default(context.project, service));
            let Some(service) = service.filter(|_| live.restart == earlier) else {
                continue;
            };
            if record.is_none() {
                record = Some(crate::record::read(context).await.unwrap_or_default());
            }
            // Otherwise the file has just lost that policy.
            let last = record
                .as_ref()
                .and_then(|record| record.good().next()?.services.get(&service.name));
            if last.is_none_or(|last| last.hash == service.hash) {
                own.restart = earlier;
            }
        }
    }
}
