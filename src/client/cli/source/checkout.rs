//! A deployment from a checkout to a project that has a Git source.

use std::collections::BTreeMap;
use std::path::Path;

use orc_base::{Kind, Result};
use orc_compose::model::Project;
use orc_compose::plan::{BuildPolicy, Up};
use orc_deploy::connection::Connection as _;
use orc_deploy::context::ProjectContext;
use orc_deploy::protection::environment::ask;
use orc_docker_api::sources::{Deployed, Source};
use orc_terminal::{escape, out};
use tokio::process::Command;

use crate::session::Session;
use crate::source::files;

/// Returns the project's Git source, if it has one. Like `git push`, a checkout must contain the commit that runs. The
/// source moves the project's image tags, so `up` builds unless they are known to be of the checkout's commit.
pub(crate) async fn take_over(
    session: &Session,
    context: &ProjectContext<'_>,
    up: &mut Up,
) -> Result<Option<Source>> {
    let Some(source) = find(session, context.project).await else {
        return Ok(None);
    };
    let deployed = match &source.deployed {
        Some(Deployed { commit, .. }) => {
            Some((commit, compare(&context.project.working_dir, commit).await))
        }
        None => None,
    };
    if !matches!(deployed, Some((_, Relation::Same))) && up.build == BuildPolicy::Missing {
        up.build = BuildPolicy::Always;
    }
    if let Some((commit, Relation::Lacks)) = deployed
        && !context.yes
    {
        let text = format!(
            "project {} runs commit {commit:.12} of its Git source, and this command undoes it (`git pull` adds it to this checkout)",
            source.project
        );
        if context.options.dry_run {
            out::warning(&text);
        } else {
            ask(&text).await?;
        }
    }
    Ok(Some(source))
}

/// A source that cannot be read must not prevent a deployment by hand.
async fn find(session: &Session, project: &Project) -> Option<Source> {
    let mut directories = project.working_dir.ancestors();
    if project.as_docker
        || session.endpoint.kubeconfig().is_some()
        || !directories.any(|at| at.join(".git").exists())
    {
        return None;
    }
    let found = async {
        let name = project.name.parse()?;
        session.sources().await?.inspect(&name).await
    };
    match found.await {
        Err(error) if error.kind() != Kind::NotFound => {
            out::warning(&format!("cannot read the project's Git source: {error}"));
            None
        }
        found => found.ok(),
    }
}

/// How the `HEAD` of a checkout relates to a commit.
enum Relation {
    Same,
    Contains,
    Lacks,
}

async fn compare(directory: &Path, commit: &str) -> Relation {
    let mut git = Command::new("git");
    git.arg("-C").arg(directory);
    git.args(["rev-list", "--count", "--left-right", "--end-of-options"]);
    // It prints nothing for a commit that has not been fetched.
    let output = git.arg(format!("{commit}...HEAD")).output().await;
    let counts = output.map(|output| output.stdout).unwrap_or_default();
    match counts.trim_ascii() {
        b"0\t0" => Relation::Same,
        [b'0', ..] => Relation::Contains,
        _ => Relation::Lacks,
    }
}

/// Gives the source the uncommitted files that `up` has just deployed, so that the next commit does not undo them. Only
/// an `up` that updates every service has done so. A failure is only a warning, because the deployment has succeeded.
pub(crate) async fn share_files(
    session: &Session,
    project: &Project,
    source: Source,
    is_whole: bool,
) {
    match update(session, project, source, is_whole).await {
        Ok(paths) => {
            for path in paths {
                let path = escape::line(&path);
                out::note(&format!("The Git source now adds this version of {path}"));
            }
        }
        Err(error) => out::warning(&format!(
            "the Git source may still have older copies of the files of `--with-file`: {error}"
        )),
    }
}

async fn update(
    session: &Session,
    project: &Project,
    Source { settings, .. }: Source,
    is_whole: bool,
) -> Result<Vec<String>> {
    // Another environment has other values at the same paths.
    if settings.env_name != session.endpoint.client.env_name {
        return Ok(Vec::new());
    }
    let mut files = BTreeMap::new();
    for path in settings.followed_files {
        let local = project.working_dir.join(&path);
        if local.is_file() {
            files.insert(path, files::read(&local.to_string_lossy())?);
        }
    }
    if files.is_empty() {
        return Ok(Vec::new());
    }
    if !is_whole {
        out::note(
            "The Git source keeps its copies of the files of `--with-file`: this `up` may not have deployed them",
        );
        return Ok(Vec::new());
    }
    let (sources, name) = (session.sources().await?, project.name.parse()?);
    sources.update_files(&name, files).await
}
