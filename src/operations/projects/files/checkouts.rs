//! Decides which checkout's copy of a writable path a project uses, when it last ran from another one.

use std::path::{Path, PathBuf};

use orc_base::{Error, Result};
use orc_compose::model::Project;
use orc_compose::plan::Up;
use orc_compose::record::data::OVERRIDE_HINT;
use orc_host::volume::project_files::PathKind;

use crate::files::names::with_location;
use crate::files::server::ServerState;

/// Whether the user deploys a directory of their own on the server.
pub(super) fn is_chosen(server: &ServerState, project: &Project, up: &Up) -> bool {
    server.is_local && !project.remote.is_cached && !up.rollback
}

/// Returns `root` or `previous`, and a warning if one of the two is left out. A local change replaces what `is_config`.
/// `deployed` is the identity that `previous` had when its services started.
pub(super) async fn choose(
    server: &ServerState,
    project: &Project,
    up: &Up,
    (root, previous): (&Path, PathBuf),
    deployed: Option<(u64, u64)>,
    is_config: bool,
) -> Result<(PathBuf, Option<String>)> {
    let (name, old) = (with_location(project, root), previous.display());
    let is_users_choice = is_chosen(server, project, up);
    let (before, now) = tokio::try_join!(
        server.inspect("", &previous, false),
        server.inspect("", root, false)
    )?;
    if up.is_restore && before.kind != PathKind::Missing {
        return Ok((previous, None));
    }
    // A container that restarts after its directory has moved creates an empty one.
    let is_moved =
        before.kind == PathKind::Empty && deployed.is_some_and(|known| known != before.identity);
    let kind = if is_moved {
        PathKind::Missing
    } else {
        before.kind
    };
    // A rollback's directory may have an older copy.
    let may_be_renamed = !up.rollback || deployed.is_none_or(|known| known == now.identity);
    let warning = match kind {
        _ if before.kind.has_content() && before.identity == now.identity => None,
        PathKind::Empty | PathKind::Special => None,
        // The project's directory was renamed.
        PathKind::Missing
            if is_config
                || may_be_renamed
                    && now.kind.has_content()
                    && (!server.is_local || project.paths.stat(root).has_visible_files) =>
        {
            None
        }
        PathKind::Missing
            if is_users_choice
                || up.allow_empty_volumes
                || may_be_renamed && server.is_local && project.paths.exists(root) =>
        {
            Some(format!("{name} was {old}, which no longer exists"))
        }
        PathKind::Missing => {
            return Err(Error::conflict(format!(
                "{name} has its data in {old}, which no longer exists on the server: run the command in the directory that has it now, {OVERRIDE_HINT}"
            )));
        }
        _ if is_config && up.rollback => Some(format!(
            "{name} returns to {}, and what services wrote to it since is left behind in {old}",
            root.display()
        )),
        // As in Compose. A cluster is deployed from fresh checkouts, whose data directories are empty.
        _ if is_config
            || is_users_choice
                && (!server.options.cluster || project.paths.stat(root).has_visible_files) =>
        {
            Some(format!(
                "{name} is now that of this checkout, and its data is left behind in {old}"
            ))
        }
        _ => {
            let warning = format!(
                "{name} is writable, so its data stays in {old} and the copy in this checkout is not used"
            );
            return Ok((previous, Some(warning)));
        }
    };
    Ok((root.to_owned(), warning))
}
