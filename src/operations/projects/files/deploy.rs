//! The steps of `up`, `run`, `watch` and `down` that concern project files.

use std::borrow::Cow;
use std::path::Path;

use orc_base::Result;
use orc_compose::job::notice::Report;
use orc_compose::model::Project;
use orc_compose::plan::{self, Goal, Up};
use orc_compose::record::Location;
use orc_compose::record::paths::mounted_files;
use orc_compose::state::names::service;
use orc_compose::state::observe::Observed;
use orc_compose::state::stale_mounts;
use orc_host::swarm::LocalState;
use orc_host::volume::project_files::AttachRequest;

use crate::context::ProjectContext;
use crate::data::{inventory, policy, survey, writers};
use crate::files::cleanup::move_to_local_node;
use crate::files::plan::prepare;
use crate::files::server::{Options, ServerState};
use crate::files::transfer::{Placement, Transfer};
use crate::files::{manifest, mounts, names, secrets};
use crate::release::state::RecordedState;

/// Rewrites the project for a single host and returns it with any warnings. Sends its files unless this is a
/// dry run.
pub(crate) async fn prepare_for_host<'p>(
    context: &ProjectContext<'p>,
    up: &Up,
    observed: &Observed,
    is_one_off: bool,
) -> Result<(Cow<'p, Project>, Transfer)> {
    let data = inventory::read(context, observed).await?;

    let mut warnings = survey::check(context, up, &data, observed).await?;
    let (world, dry_run) = (context.world, context.options.dry_run);
    if context.project.relative_binds.is_empty() && !secrets::has_files(context.project) {
        let mut transfer = Transfer {
            warnings,
            ..Transfer::default()
        };
        transfer.usages = writers::on_host(context, observed, &transfer).await?;
        return Ok((Cow::Borrowed(context.project), transfer));
    }
    if !dry_run && !up.allow_empty_volumes {
        fetch_from_cluster(context).await?;
    }
    let mut project = context.project.clone();
    let mut transfer = prepare(world, &mut project, up, &data, Location::Host).await?;
    warnings.extend(policy::apply(context, up, &transfer.findings)?);
    transfer.warnings.append(&mut warnings);
    if !is_one_off {
        let inspect = async |path: &Path| crate::data::paths::inspect(context, "", path).await;
        let stale = stale_mounts::find(context.project, &observed.containers, inspect).await;
        let scope = up.scope(context.project)?;
        for (container, text) in stale {
            transfer.stale_mounts.insert(container.name.clone());
            if scope.contains(service(container))
                && context.revision.is_none()
                && !up.is_restore
                && !transfer.warnings.contains(&text)
            {
                transfer.warnings.push(text);
            }
        }
    }
    transfer.usages =
        writers::on_host(&context.with_project(&project), observed, &transfer).await?;
    if !dry_run {
        // What the planner refuses must not leave a volume behind, or pointed at another checkout.
        if !is_one_off && !transfer.volumes.is_empty() {
            plan::plan(
                &project,
                &transfer.complete(observed),
                &Goal::Up(up.clone()),
            )?;
        }
        transfer.upload(world).await?;
        transfer.create_volumes(world).await?;
    }
    Ok((Cow::Owned(project), transfer))
}

/// After `down` on the cluster, the current data of a writable bind mount may be on another node.
async fn fetch_from_cluster(context: &ProjectContext<'_>) -> Result<()> {
    if mounts::writable_roots(context.project, [].into()).is_empty()
        || !matches!(context.world.membership.state().await?, LocalState::Active(local_node) if local_node.is_manager)
    {
        return Ok(());
    }
    match ServerState::observe(context.world, context.project, Options::CLUSTER).await {
        Ok(server) if server.services.is_empty() => {
            return move_to_local_node(context, &server).await;
        }
        Ok(_) => {}
        Err(error) => context.warn(&format!(
            "cannot look for the project's directories on other nodes: {error}"
        )),
    }
    Ok(())
}

/// Records where tasks of an earlier release write project directories, before those tasks are removed.
pub(crate) async fn record_locations(context: &ProjectContext<'_>) -> Result<()> {
    let roots = mounts::writable_roots(context.project, [].into());
    if roots.is_empty() || context.options.dry_run || context.world.is_scoped() {
        return Ok(());
    }
    let server = ServerState::observe(context.world, context.project, Options::CLUSTER).await?;
    for root in roots
        .into_iter()
        .filter(|root| !context.project.paths.is_file(root))
    {
        let name = names::volume(context.project, &root);
        let nodes = Vec::from_iter(server.binding_nodes(&root));
        let ([node], None) = (&nodes[..], server.volume_node(&name)) else {
            continue;
        };
        match server.inspect(node, &root, false).await {
            Ok(state) if state.kind.has_content() => {
                let attach = AttachRequest {
                    path: Some(root),
                    ..AttachRequest::default()
                };
                let volume = Placement {
                    name,
                    node: node.clone(),
                    attach,
                    ..Placement::default()
                };
                volume.create(context.world, true).await?;
            }
            Err(_) => {
                context.warn(&format!(
                    "the data of {} stays on node {}",
                    root.display(),
                    server.node_name(node)
                ));
            }
            Ok(_) => {}
        }
    }
    Ok(())
}

/// On a local host, `start` and `restart` pick up an edited file. With a copy, they do not.
pub(crate) async fn warn_about_unsent_changes(
    context: &ProjectContext<'_>,
    goal: &Goal,
    observed: &Observed,
) {
    let project = context.project;
    let named = match goal {
        _ if project.relative_binds.is_empty() && project.configs.is_empty() => return,
        _ if orc_docker_api::sources::is_in_checkout(&project.working_dir) => return,
        Goal::Start(options) => &options.services,
        Goal::Restart(options) => &options.services,
        _ => return,
    };
    let Ok(state) = RecordedState::open(context, observed.clone()).await else {
        return;
    };
    for (name, files) in manifest::describe(project, &context.local.digests, &Default::default()) {
        let version = state
            .record
            .version_of(&name, &state.running)
            .filter(|_| named.is_empty() || named.contains(&name));
        for (target, path) in mounted_files(project, &project.services[&name]) {
            let old = version.and_then(|version| version.services[&name].files.get(&target));
            if old
                .zip(files.get(&target))
                .is_some_and(|(old, new)| old.sent.is_some() && old.digest != new.digest)
            {
                context.warn(&format!(
                    "service {name} keeps the deployed copy of {}, which has changed here: run `orc up` to send it",
                    names::relative_path(project, path)
                ));
            }
        }
    }
}

/// What `up` would send, without sending it.
pub(crate) async fn preview(context: &ProjectContext<'_>, up: &Up) -> Result<Transfer> {
    let data = inventory::read(context, &context.observe().await?).await?;
    prepare(
        context.world,
        &mut context.project.clone(),
        up,
        &data,
        context.location(),
    )
    .await
}
