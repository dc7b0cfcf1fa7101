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
use crate::worktree::repository;

const WAY_OUT: &str = "`orc up --worktree` runs a separate copy in a linked worktree";

/// The project's worktree, if the repository has several.
fn among_several(project: &Project) -> Option<Checkout> {
    let directory = Some(&project.working_dir).filter(|directory| directory.is_absolute())?;
    Checkout::containing(&LocalFiles, directory)
        .filter(|checkout| repository::linked(checkout).next().is_some())
}

/// The other worktree from which the project was last deployed. Another client leaves only labels.
async fn owner(context: &ProjectContext<'_>, own: &Checkout) -> Result<Option<PathBuf>> {
    // The command itself reports a damaged record.
    let record = context.record().await.unwrap_or_default();
    let directory = match record.revisions.last() {
        Some(latest) => Some(latest.working_dir.clone()),
        None => {
            let containers = context.containers(&[]).await?;
            let mut labelled = containers.iter();
            labelled.find_map(|one| one.labels.get(labels::WORKING_DIR).map(PathBuf::from))
        }
    };
    let other = directory.filter(|directory| directory.is_dir());
    let other = other.and_then(|directory| Checkout::containing(&LocalFiles, &directory));
    let other = other.filter(|other| other.repository == own.repository && other.root != own.root);
    Ok(other.map(|other| other.root))
}

/// A deployment to another machine is meant to replace what runs, and scripts for Docker cannot answer.
async fn confirm(
    context: &ProjectContext<'_>,
    name: &str,
    root: &Path,
    effect: &str,
) -> Result<()> {
    let text = format!(
        "project {name} runs from the worktree {}, and this command {effect} ({WAY_OUT})",
        root.display()
    );
    if context.yes {
        Ok(())
    } else if context.options.dry_run
        || context.project.as_docker
        || context.connection.is_remote().await?
    {
        out::warning(&text);
        Ok(())
    } else {
        ask(&text).await
    }
}

/// For a command that deploys the project's files.
pub async fn confirm_takeover(context: &ProjectContext<'_>) -> Result<()> {
    confirm_change(context, "takes over its containers").await
}

/// `effect` continues "this command". Without files, the user has selected the project by its name.
pub async fn confirm_change(context: &ProjectContext<'_>, effect: &str) -> Result<()> {
    if !context.project.files.is_empty()
        && let Some(own) = among_several(context.project)
        && let Some(root) = owner(context, &own).await?
        && !context.containers(&[]).await?.is_empty()
    {
        return confirm(context, &context.project.name, &root, effect).await;
    }
    Ok(())
}

/// For `down -v`. A volume with a `name` is also shared by projects with different names.
pub async fn confirm_removal(context: &ProjectContext<'_>) -> Result<()> {
    let project = context.project;
    let Some(own) = among_several(project).filter(|_| !project.files.is_empty()) else {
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
    for name in names {
        let mut user = Project::default();
        user.name.clone_from(name);
        if let Some(root) = owner(&context.with_project(&user), &own).await? {
            confirm(context, name, &root, "deletes its volumes").await?;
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
