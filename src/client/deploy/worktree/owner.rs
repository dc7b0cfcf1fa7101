//! Keeps a command in one worktree from changing, unasked, the project that another worktree of the repository runs.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use orc_base::Result;
use orc_compose::load::files::LocalFiles;
use orc_compose::model::Project;
use orc_compose::state::labels;
use orc_compose::worktree::checkout::Checkout;
use orc_terminal::out;

use crate::context::ProjectContext;
use crate::protection::environment::ask;
use crate::select;
use crate::worktree::repository;

const WAY_OUT: &str = "`orc up --worktree` runs a separate copy in a linked worktree";

/// The project's worktree, if the repository has several.
fn among_several(project: &Project) -> Option<Checkout> {
    let directory = Some(&project.working_dir).filter(|directory| directory.is_absolute())?;
    Checkout::containing(&LocalFiles, directory)
        .filter(|checkout| repository::linked(checkout).next().is_some())
}

/// The directories from which the project was deployed, the latest first. Another client leaves only labels.
async fn directories(context: &ProjectContext<'_>) -> Result<Vec<PathBuf>> {
    let revisions = context.record().await?.revisions;
    let mut all = Vec::from_iter(revisions.into_iter().rev().map(|one| one.working_dir));
    if all.is_empty() {
        let containers = context.containers(&[]).await?;
        let labelled = containers
            .iter()
            .filter_map(|one| one.labels.get(labels::WORKING_DIR));
        all.extend(labelled.map(PathBuf::from));
    }
    Ok(all)
}

/// The root of the other worktree that has `directory`.
fn sibling(own: &Checkout, directory: &Path) -> Option<PathBuf> {
    let other = Checkout::containing(&LocalFiles, directory).filter(|_| directory.is_dir())?;
    (other.repository == own.repository && other.root != own.root).then_some(other.root)
}

async fn confirm(
    context: &ProjectContext<'_>,
    name: &str,
    root: &Path,
    effect: &str,
    asks: bool,
) -> Result<()> {
    let text = format!(
        "project {name} runs from the worktree {}, and this command {effect} ({WAY_OUT})",
        root.display()
    );
    if context.yes {
        Ok(())
    } else if asks && !context.options.dry_run {
        ask(&text).await
    } else {
        out::warning(&text);
        Ok(())
    }
}

/// For a command that deploys the project's files.
pub async fn confirm_takeover(context: &ProjectContext<'_>) -> Result<()> {
    confirm_change(context, "replaces its containers").await
}

/// `effect` continues "this command". Without files, the user has selected the project by its name.
pub async fn confirm_change(context: &ProjectContext<'_>, effect: &str) -> Result<()> {
    let project = context.project;
    let Some(own) = among_several(project).filter(|_| !project.files.is_empty()) else {
        return Ok(());
    };
    // A build opens the host, and a move the target that the project is not on yet.
    let located = select::locate(context.connection, project, None).await?;
    let context = &ProjectContext {
        location: located.target,
        ..context.clone()
    };
    // The command itself reports a damaged record, and rebuilds it.
    let latest = directories(context)
        .await
        .unwrap_or_default()
        .into_iter()
        .next();
    let Some(root) = latest.and_then(|directory| sibling(&own, &directory)) else {
        return Ok(());
    };
    if !context.containers(&[]).await?.is_empty() {
        // A deployment to another machine is meant to replace what runs, and scripts for Docker cannot answer.
        let asks = !project.as_docker && !context.connection.is_remote().await?;
        confirm(context, &project.name, &root, effect, asks).await
    } else if own.linked.is_some() && !context.volumes().await?.is_empty() {
        confirm(context, &project.name, &root, "shares its volumes", false).await
    } else {
        Ok(())
    }
}

/// For `down -v`. A volume with a `name` is also shared by projects with different names.
pub async fn confirm_removal(context: &ProjectContext<'_>) -> Result<()> {
    let project = context.project;
    // A team's script has the same `-p` in every worktree.
    let is_guarded = |own: &Checkout| own.linked.is_some() || !project.files.is_empty();
    let Some(own) = among_several(project).filter(is_guarded) else {
        return Ok(());
    };
    let mut volumes = context.volumes().await?;
    for declared in project.volumes.values().filter(|volume| !volume.external) {
        volumes.extend(context.host.inspect_volume(&declared.name).await.ok());
    }
    let names = volumes
        .iter()
        .map(|volume| volume.labels.get(labels::PROJECT));
    let mut names = BTreeSet::from_iter(names.map(|name| name.unwrap_or(&project.name)));
    if !context.containers(&[]).await?.is_empty() {
        names.insert(&project.name);
    }
    // An `up` in a linked worktree does not make the data its own.
    let depth = if own.linked.is_some() { usize::MAX } else { 1 };
    for name in names {
        let mut user = Project::default();
        user.name.clone_from(name);
        let all = match directories(&context.with_project(&user)).await {
            Err(_) if context.yes || context.options.dry_run => continue,
            Err(error) => {
                let text = format!("cannot tell which worktree has the volumes of project {name}");
                ask(&format!("{text} ({error})")).await?;
                continue;
            }
            Ok(all) => all,
        };
        if let Some(root) = all.iter().take(depth).find_map(|one| sibling(&own, one)) {
            confirm(context, name, &root, "deletes its volumes", true).await?;
        }
    }
    Ok(())
}

/// After a failed `up`: a clash over a port, a name or a route is usually one with another worktree.
pub fn suggest_copy(project: &Project) {
    let is_linked = || among_several(project).is_some_and(|own| own.linked.is_some());
    if project.worktree.is_none() && !project.as_docker && is_linked() {
        out::note(
            "If another checkout of this project is in the way, `orc up --worktree` runs a separate copy",
        );
    }
}
