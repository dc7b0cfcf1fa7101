//! The steps of `up`, `run`, `watch` and `down` that concern project files.

use std::borrow::Cow;

use orc_base::{Kind, Result, os};
use orc_compose::model::Project;
use orc_compose::model::develop::WatchAction;
use orc_compose::plan::Up;
use orc_compose::watch::rule::Rule;
use orc_host::project_files::Attach;
use orc_host::swarm::LocalState;
use orc_ui::out;

use crate::execute::Work;
use crate::files::cleanup::move_here;
use crate::files::plan::prepare;
use crate::files::server::{Options, Server};
use crate::files::transfer::Placement;
use crate::files::{grants, mounts, names};
use crate::location::Location;

/// The project as one host runs it, and the warnings. Unless this is a dry run, its files are sent.
pub(crate) async fn on_host<'p>(
    work: &Work<'p>,
    wanted: &Up,
) -> Result<(Cow<'p, Project>, Vec<String>)> {
    let (session, dry_run) = (work.session, work.options.dry_run);
    if work.project.relative_binds.is_empty() && !grants::exist(work.project) {
        return Ok((Cow::Borrowed(work.project), Vec::new()));
    }
    if !dry_run && !wanted.allow_empty_volumes {
        fetch_from_cluster(work).await?;
    }
    let mut project = work.project.clone();
    let transfer = prepare(session, &mut project, wanted, Location::Host).await?;
    if !dry_run {
        transfer.upload(session).await?;
        transfer.place(session).await?;
    }
    Ok((Cow::Owned(project), transfer.warnings))
}

/// After `down` on the cluster, the current data of a written path may be on another node.
async fn fetch_from_cluster(work: &Work<'_>) -> Result<()> {
    if mounts::written_roots(work.project, [].into()).is_empty()
        || !matches!(work.session.membership().await?.state().await?, LocalState::Active(own) if own.is_manager)
    {
        return Ok(());
    }
    match Server::observe(work.session, work.project, Options::CLUSTER).await {
        Ok(server) if server.services.is_empty() => return move_here(&server, work.project).await,
        Ok(_) => {}
        Err(error) => out::warning(&format!(
            "cannot look for the project's directories on other nodes: {error}"
        )),
    }
    Ok(())
}

/// Records where tasks of an earlier release write project directories, before those tasks are removed.
pub(crate) async fn record_locations(work: &Work<'_>) -> Result<()> {
    let roots = mounts::written_roots(work.project, [].into());
    if roots.is_empty() || work.options.dry_run || work.session.is_scoped() {
        return Ok(());
    }
    let server = Server::observe(work.session, work.project, Options::CLUSTER).await?;
    for root in roots.into_iter().filter(|root| !root.is_file()) {
        let name = names::volume(work.project, &root);
        let nodes = Vec::from_iter(server.binding_nodes(&root));
        let ([node], None) = (&nodes[..], server.holder(&name)) else {
            continue;
        };
        match server.inspect(node, &root, false).await {
            Ok(state) if state.kind.has_content() => {
                let attach = Attach {
                    path: Some(root),
                    ..Attach::default()
                };
                let volume = Placement {
                    name,
                    node: node.clone(),
                    attach,
                    ..Placement::default()
                };
                volume.create(&*server.membership, true).await?;
            }
            Err(error) if error.kind() != Kind::Unsupported || !node.is_empty() => {
                out::warning(&format!(
                    "the data of {} stays on node {}",
                    root.display(),
                    server.name(node)
                ));
            }
            _ => {}
        }
    }
    Ok(())
}

/// Rules that update the services whose read-only files are copies, where one host shows changes at once.
pub(crate) async fn watch_rules(work: &Work<'_>, wanted: &Up) -> Result<Vec<Rule>> {
    let (project, mut rules) = (work.project, Vec::new());
    let mut sent = project.clone();
    let transfer = prepare(work.session, &mut sent, wanted, work.target.location()).await?;
    for service in wanted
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
                ignore: source.hidden.iter().map(os::slashed).collect(),
                include: Vec::new(),
                context: None,
                plans: Vec::new(),
            }));
        }
    }
    Ok(rules)
}
