//! Collects what the plan of `up` on a cluster depends on, and completes a release.

use std::collections::BTreeSet;

use orc_apply::{connect, kubeconfig};
use orc_base::Result;
use orc_compose::converge::Quiet;
use orc_compose::model::Project;
use orc_compose::plan::{self, Action, Goal, Plan, PullPolicy, Recreate, Up};
use orc_compose::stack::model::{Semantics, Stack};
use orc_compose::stack::plan::difference;
use orc_compose::stack::sidecars::with_company;
use orc_compose::stack::steps::started;
use orc_compose::stack::{deploy, release};
use orc_compose::state::deployed::Deployed;
use orc_compose::state::observe::Observed;
use orc_host::container::Mount;
use orc_host::project_files::copy_tag;
use orc_host::swarm::{LocalState, ServiceSpec};
use orc_kube::kinds::NODE;
use orc_kube::{ListOptions, Objects, Scope};
use orc_spec::reference;
use orc_ui::out;

use crate::execute::Work;
use crate::files;
use crate::scoped::check::without_builds;
use crate::stack::deployment::{self, DeployRequest};
use crate::stack::images::{self, Resolve};
use crate::stack::{anonymous, check, platforms, routes, volumes};

/// Whether the daemon is in a cluster.
pub(crate) async fn has_cluster(work: &Work<'_>) -> Result<bool> {
    Ok(!matches!(
        work.session.membership().await?.state().await?,
        LocalState::Inactive
    ))
}

/// What the cluster has of the project; nothing if there is no cluster yet.
pub(crate) async fn deployed(work: &Work<'_>) -> Result<Deployed> {
    let project = work.project.name.clone();
    if has_cluster(work).await? {
        Deployed::read(&*work.services().await?, &project).await
    } else {
        Ok(Deployed {
            project,
            ..Deployed::default()
        })
    }
}

/// Plans the pulls and builds. They run on this manager, so a wrong image fails before any task stops.
pub(crate) async fn plan_images(work: &Work<'_>, wanted: &Up, seen: &Observed) -> Result<Plan> {
    let project = work.project;
    let mut wanted = wanted.clone();
    if !wanted.no_deps {
        wanted.services = with_company(project, &wanted.services)?
            .into_iter()
            .collect();
    }
    if work.session.is_scoped() {
        return plan::images(
            &without_builds(project, &wanted)?,
            seen,
            &wanted,
            &BTreeSet::new(),
        );
    }
    let mut pulled = project
        .services
        .values()
        .filter(|one| one.build.is_none())
        .filter_map(|one| one.image.as_ref());
    let mut available = BTreeSet::new();
    if pulled.any(|image| seen.image(image).is_none()) && has_cluster(work).await? {
        // Without the list, only a deployed image is not pulled: a registry may have another of that name.
        let listed = images_of_nodes(work).await;
        let is_unknown = listed.is_err();
        available = listed.unwrap_or_default();
        // Other nodes have a deployed image only by its ID.
        for service in deployed(work).await?.services {
            if is_unknown || available.contains(&service.spec.task.container.image) {
                let name = service.spec.labels.get(orc_host::swarm::STACK_IMAGE);
                available.extend(name.map(|name| reference::normalize(name)));
            }
        }
    }
    let plan = |project: &Project| plan::images(project, seen, &wanted, &available);
    platforms::plan_for_nodes(work, seen, plan).await
}

async fn images_of_nodes(work: &Work<'_>) -> Result<BTreeSet<String>> {
    let membership = work.session.membership().await?;
    let found = connect::forwarded(connect::own(&*membership).await?, &*membership).await?;
    let nodes = connect::objects(&kubeconfig::access(&found.config, None)?)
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

/// Whether a step runs a program on the user's machine.
pub(crate) fn runs_provider(action: &Action) -> bool {
    matches!(
        action,
        Action::RunProvider { .. } | Action::PrepareModel { .. }
    )
}

/// Plans one round of providers, after the services that they depend on.
pub(crate) async fn plan_providers(work: &Work<'_>, wanted: &Up, seen: &Observed) -> Result<Plan> {
    let round = plan::plan(work.project, seen, &Goal::Provide(wanted.clone()))?;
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
    Ok(plan(work, &needed, seen).await?.then(providers))
}

/// Plans `up`. Unless this is a dry run, the images and volumes are prepared first.
pub(crate) async fn plan(work: &Work<'_>, wanted: &Up, seen: &Observed) -> Result<Plan> {
    let (project, stack, deployed) = prepare(work, wanted, seen, Ok).await?;
    release::plan(&project, &stack, &deployed, wanted)
}

/// The selected part of the project, its stack after `edit`, and what is deployed.
pub(crate) async fn prepare(
    work: &Work<'_>,
    wanted: &Up,
    seen: &Observed,
    edit: impl FnOnce(Stack) -> Result<Stack>,
) -> Result<(Project, Stack, Deployed)> {
    let dry_run = work.options.dry_run;
    if !wanted.refreshed {
        work.fetch_images(&plan_images(work, wanted, seen).await?, seen, "up")
            .await?;
    }
    let scope = wanted.scope(work.project)?;
    let mut sent = work.project.clone();
    let transfer = files::prepare(work.session, &mut sent, wanted, work.target.location()).await?;
    images::pin_mounts(&*work.host, &mut sent).await?;
    let sent = narrow(&sent, wanted)?;
    let project = narrow(work.project, wanted)?;
    let (work, deployed) = (&work.with(&project), deployed(work).await?);
    let request = DeployRequest {
        semantics: Semantics::Compose,
        resolve: if wanted.pull == Some(PullPolicy::Always) {
            Resolve::Always
        } else {
            Resolve::Never
        },
        registry_auth: None,
        allow_empty_volumes: wanted.allow_empty_volumes,
        drop_pins: wanted.recreate == Recreate::Force,
    };
    let mut stack = deployment::desired(&work.with(&sent), &request, &deployed.services).await?;
    stack.warnings.extend(transfer.warnings.iter().cloned());
    if wanted.no_deps {
        let is_selected = |name: &str| scope.contains(deployed.key(name));
        stack.services.retain(|spec| {
            is_selected(&spec.name) || spec.task.beside.iter().any(|one| is_selected(&one.name))
        });
    }
    let mut stack = edit(stack)?;
    if !dry_run {
        transfer.upload(work.session).await?;
        connect::ensure(&*work.session.membership().await?).await?;
    }
    if has_cluster(work).await? {
        deploy::resolve(&mut stack, &*work.services().await?, !dry_run).await?;
    }
    if wanted.recreate != Recreate::Force {
        keep_unchanged(work, &request, &mut stack, &deployed).await?;
    }
    if has_cluster(work).await? {
        check::node_versions(
            &project,
            &mut stack,
            &work.session.membership().await?.nodes().await?,
        )?;
    }
    anonymous::assign_all(work, wanted, &mut stack, &deployed, &seen.inherited).await?;
    if !dry_run {
        transfer.place(work.session).await?;
        let is_arriving = |spec: &ServiceSpec| {
            seen.inherited.contains_key(&spec.name) && deployed.service(&spec.name).is_none()
        };
        if stack.services.iter().any(is_arriving) && !wanted.allow_empty_volumes {
            let own = crate::location::own_node(work.session).await?.name;
            volumes::relocate(
                &*work.session.membership().await?,
                &stack.services,
                &seen.inherited,
                &own,
            )
            .await?;
        }
        deployment::provision(work, &request, &mut stack, &deployed.services).await?;
    }
    Ok((project, stack, deployed))
}

/// Disables all but the selected services, their dependencies and their sidecars, and applies `--scale`.
fn narrow(project: &Project, wanted: &Up) -> Result<Project> {
    let needed = with_company(project, &wanted.services)?;
    let mut project = project.clone();
    for (name, count) in &wanted.scale {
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

/// Leaves a service of an earlier release as it is while its definition and image are unchanged, so
/// that an upgrade restarts nothing. Those releases got `$$` and project files wrong.
async fn keep_unchanged(
    work: &Work<'_>,
    request: &DeployRequest,
    stack: &mut Stack,
    deployed: &Deployed,
) -> Result<()> {
    if deployed.workloads().all(|one| one.spec.is_compose()) {
        return Ok(());
    }
    let request = DeployRequest {
        semantics: Semantics::Swarm,
        ..request.clone()
    };
    let mut preview = work.clone();
    preview.options.dry_run = true;
    let Ok(mut earlier) = deployment::desired(&preview, &request, &deployed.services).await else {
        return Ok(());
    };
    deploy::resolve(&mut earlier, &*work.services().await?, false).await?;
    for mut spec in earlier.services {
        let wanted = stack.services.iter_mut().find(|one| one.name == spec.name);
        let (Some(wanted), Some(running)) = (wanted, deployed.service(&spec.name)) else {
            continue;
        };
        spec.task.force_update = running.spec.task.force_update;
        anonymous::keep_adopted(&*work.host, &mut spec, deployed, running).await?;
        let rescaled = ServiceSpec {
            mode: spec.mode,
            ..started(&running.spec)
        };
        if difference(&rescaled, &spec).is_some() || was_misread(&spec, wanted) {
            continue;
        }
        let image = work
            .host
            .inspect_image(&spec.task.container.image)
            .await
            .ok();
        let containers = work
            .target
            .containers(work, &[deployed.key(&spec.name).to_owned()])
            .await?;
        let mut is_outdated = false;
        for container in containers.iter().filter(|one| !one.image_id.is_empty()) {
            // Each node may have had its own image of that name from the start, which is not a change.
            if let Some(image) = image
                .as_ref()
                .filter(|image| image.id != container.image_id)
            {
                // Nor is it one if the leader has put a copy of that image here.
                let old = work.host.inspect_image(&container.image_id).await;
                is_outdated |= image.created > Some(container.created)
                    || old.is_ok_and(|old| !old.tags.contains(&copy_tag(&old.id)));
            }
        }
        if !is_outdated {
            *wanted = spec;
        }
    }
    Ok(())
}

fn was_misread(spec: &ServiceSpec, wanted: &ServiceSpec) -> bool {
    let stays = |mount: &Mount| {
        wanted
            .containers()
            .any(|task| task.container.mounts.contains(mount))
    };
    let mut mounts = spec.containers().flat_map(|task| &task.container.mounts);
    mounts.any(|mount| matches!(mount, Mount::Bind { .. }) && !stays(mount))
        || serde_json::to_string(&spec.task).is_ok_and(|text| text.contains("$$"))
}

/// Removes what a release made obsolete, and waits for its routes.
pub(crate) async fn finish(work: &Work<'_>, wanted: &Up) -> Result<()> {
    let (name, services) = (&work.project.name, work.services().await?);
    let cleaned = if wanted.remove_orphans {
        deploy::remove_unused(name, &*services, &Quiet).await
    } else {
        deploy::remove_old_versions(name, &*services).await
    };
    if let Err(error) = cleaned {
        out::warning(&format!(
            "cannot remove unused secrets and configs: {error}"
        ));
    }
    files::collect(work).await;
    if wanted.start {
        let (scope, deployed) = (wanted.scope(work.project)?, deployed(work).await?);
        let specs = || {
            deployed
                .workloads()
                .filter(|one| scope.contains(deployed.key(&one.spec.name)))
        };
        for service in specs() {
            if let Err(error) = anonymous::adopt(work, &deployed, service).await {
                out::warning(&format!(
                    "service {} would start with empty anonymous volumes after a drain or a node failure: {error}",
                    service.spec.name
                ));
            }
        }
        routes::wait(
            &*work.host,
            &Vec::from_iter(specs().map(|one| one.spec.clone())),
        )
        .await?;
        orc_client::ufw::warn(&*work.host, None).await;
    }
    Ok(())
}
