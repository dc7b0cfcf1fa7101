//! Runs a project's providers and models before a command, unless it is interrupted.

use orc_compose::model::Project;
use orc_compose::plan::Up;
use orc_project::providers::provide;

use crate::cli::failure::{Failure, OK, or_interrupted};
use crate::cli::project::ProjectFlags;
use crate::cli::session::Session;

/// The project with all that its providers and models give. A dry run asks none.
pub(crate) async fn provided(
    session: &Session,
    flags: &ProjectFlags,
    mut project: Project,
    wanted: &Up,
    verb: &str,
) -> std::result::Result<Project, Failure> {
    let mut all = project.services.values().chain(project.disabled.values());
    if flags.dry_run || !all.any(|one| one.provider.is_some() || !one.models.is_empty()) {
        return Ok(project);
    }
    let host = session.host().await?;
    or_interrupted(async {
        provide(&host, flags.run_options(), &mut project, wanted, verb).await?;
        Ok(OK)
    })
    .await?;
    Ok(project)
}
