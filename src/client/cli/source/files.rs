//! The files of `--with-file`, and how they follow the deployments from a checkout.

use std::collections::BTreeMap;
use std::path::Path;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use orc_base::{Kind, Result, os};
use orc_commands::input;
use orc_compose::model::Project;
use orc_deploy::connection::Connection as _;
use orc_terminal::{escape, out};

use crate::session::Session;

pub(super) const MAX_FILE_BYTES: u64 = 256 << 10;

/// The path as a source stores it, which is relative.
pub(super) fn stored_path(path: &str) -> String {
    let (path, here) = (Path::new(path), std::env::current_dir().unwrap_or_default());
    os::to_slash(path.strip_prefix(here).unwrap_or(path))
}

/// The content, as a source stores it.
pub(super) fn read(path: &str) -> Result<String> {
    Ok(BASE64_STANDARD.encode(input::read(path, MAX_FILE_BYTES)?))
}

/// Gives the project's Git source the uncommitted files that `up` has just deployed, so that the next commit does not
/// undo them. Only an `up` that updates every service has done so. A failure is only a warning, because the deployment
/// has succeeded.
pub(crate) async fn follow_checkout(session: &Session, project: &Project, is_whole: bool) {
    let mut directories = project.working_dir.ancestors();
    if session.endpoint.kubeconfig().is_some() || !directories.any(|at| at.join(".git").exists()) {
        return;
    }
    match update(session, project, is_whole).await {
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

async fn update(session: &Session, project: &Project, is_whole: bool) -> Result<Vec<String>> {
    let (sources, name) = (session.sources().await?, project.name.parse()?);
    let settings = match sources.inspect(&name).await {
        Err(error) if error.kind() == Kind::NotFound => return Ok(Vec::new()),
        found => found?.settings,
    };
    // Another environment has other values at the same paths.
    if settings.env_name != session.endpoint.client.env_name {
        return Ok(Vec::new());
    }
    let mut files = BTreeMap::new();
    for path in settings.followed_files {
        let local = project.working_dir.join(&path);
        if local.is_file() {
            files.insert(path, read(&local.to_string_lossy())?);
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
    sources.update_files(&name, files).await
}
