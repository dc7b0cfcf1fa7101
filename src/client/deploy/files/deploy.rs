//! The steps of `up`, `run`, `watch` and `down` that concern project files.

use std::borrow::Cow;

use orc_base::{Result, os};
use orc_compose::model::Project;
use orc_compose::model::develop::WatchAction;
use orc_compose::plan::{self, Goal, Up};
use orc_compose::state::observe::Observed;
use orc_compose::watch::rule::Rule;
use orc_host::swarm::LocalState;
use orc_host::volume::project_files::AttachRequest;
use orc_terminal::out;

use crate::data::{guard, inventory, writers};
use crate::deploy::execute::ProjectContext;
use crate::deploy::state::RecordedState;
use crate::files::cleanup::move_to_local_node;
use crate::files::plan::prepare;
use crate::files::server::{Options, ServerState};
use crate::files::transfer::{Placement, Transfer};
use crate::files::{manifest, mounts, names, secrets};
use crate::target::location::Location;

/// Rewrites the project for a single host and returns it with any warnings. Sends its files unless this is a
/// dry run.
pub(crate) async fn prepare_for_host<'p>(
    context: &ProjectContext<'p>,
    up: &Up,
    observed: &Observed,
    is_one_off: bool,
) -> Result<(Cow<'p, Project>, Transfer)> {
    let data = inventory::read(context, observed).await?;
    guard::check_new_volumes(context, up, observed).await?;
    let mut warnings = guard::check(context, up, &data, observed).await?;
    let (connection, dry_run) = (context.connection, context.options.dry_run);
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
    let mut transfer = prepare(connection, &mut project, up, &data, Location::Host).await?;
    transfer.warnings.append(&mut warnings);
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
        transfer.upload(connection).await?;
        transfer.create_volumes(connection).await?;
    }
    Ok((Cow::Owned(project), transfer))
}

/// After `down` on the cluster, the current data of a writable bind mount may be on another node.
async fn fetch_from_cluster(context: &ProjectContext<'_>) -> Result<()> {
    if mounts::writable_roots(context.project, [].into()).is_empty()
        || !matches!(context.connection.membership().await?.state().await?, LocalState::Active(local_node) if local_node.is_manager)
    {
        return Ok(());
    }
    match ServerState::observe(context.connection, context.project, Options::CLUSTER).await {
        Ok(server) if server.services.is_empty() => {
            return move_to_local_node(&server, context.project).await;
        }
        Ok(_) => {}
        Err(error) => out::warning(&format!(
            "cannot look for the project's directories on other nodes: {error}"
        )),
    }
    Ok(())
}

/// Records where tasks of an earlier release write project directories, before those tasks are removed.
pub(crate) async fn record_locations(context: &ProjectContext<'_>) -> Result<()> {
    let roots = mounts::writable_roots(context.project, [].into());
    if roots.is_empty() || context.options.dry_run || context.connection.is_scoped() {
        return Ok(());
    }
    let server =
        ServerState::observe(context.connection, context.project, Options::CLUSTER).await?;
    for root in roots.into_iter().filter(|root| !root.is_file()) {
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
                volume.create(&*server.membership, true).await?;
            }
            Err(_) => {
                out::warning(&format!(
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
    for (name, files) in manifest::describe(project, &Default::default()) {
        let version = state
            .record
            .version_of(&name, &state.running)
            .filter(|_| named.is_empty() || named.contains(&name));
        for (target, path) in manifest::sources(project, &project.services[&name]) {
            let old = version.and_then(|version| version.services[&name].files.get(&target));
            if old
                .zip(files.get(&target))
                .is_some_and(|(old, new)| old.sent.is_some() && old.digest != new.digest)
            {
                out::warning(&format!(
                    "service {name} keeps the deployed copy of {}, which has changed here: run `orc up` to send it",
                    names::relative_path(project, path)
                ));
            }
        }
    }
}

/// Watch rules that redeploy a service when a read-only file that was sent as a copy changes. A real bind
/// mount would show the change immediately.
pub(crate) async fn watch_rules(context: &ProjectContext<'_>, up: &Up) -> Result<Vec<Rule>> {
    let (project, mut rules) = (context.project, Vec::new());
    let mut sent = project.clone();
    let data = inventory::read(context, &context.observe().await?).await?;
    let transfer = prepare(
        context.connection,
        &mut sent,
        up,
        &data,
        context.target.location(),
    )
    .await?;
    for service in up
        .scope(project)?
        .iter()
        .filter_map(|name| project.services.get(name))
    {
        for (path, _) in mounts::binds(project, service).filter(|(_, mount)| mount.read_only) {
            let path = os::canonicalize(path).unwrap_or_default();
            let source = transfer.images.values().find(|source| source.path == path);
            rules.extend(source.map(|source| Rule {
                service: service.name.clone(),
                path,
                action: WatchAction::Rebuild,
                target: None,
                exec: None,
                initial_sync: false,
                ignore: source.hidden.iter().map(os::to_slash).collect(),
                include: Vec::new(),
                context: None,
                definition_files: Vec::new(),
                key_files: Default::default(),
            }));
        }
    }
    Ok(rules)
}
