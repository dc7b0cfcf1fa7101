//! Decides whether the volume of a writable directory gets the client's changes.
//!
//! A sent directory is data once something on the server has written to it, except for its code: the files that Git
//! tracks. Each version arrives in a volume of its own, from which the node updates the one that services mount, and which a
//! rollback returns to.

use std::collections::BTreeMap;
use std::path::Path;

use orc_base::{Error, Kind, Result};
use orc_host::container::Mount;
use orc_host::volume::project_files::{
    DirectoryUpdate, SENT_VERSION_LABEL, SentDirectory, code_version,
};

use crate::files::plan::Planner;
use crate::files::transfer::Placement;
use crate::files::{mounts, names};

impl Planner<'_> {
    /// Adds the update to `planned`, and returns the state after it. `None` for a directory that was data from the start.
    pub(super) async fn plan_directory(
        &mut self,
        root: &Path,
        planned: &mut Placement,
    ) -> Result<Option<SentDirectory>> {
        let (project, tree) = (self.project, self.source(root));
        let is_update = !self.up.rollback && !self.up.is_restore;
        let stat = project.paths.stat(root);
        let (is_replaceable, has_code) =
            (is_update && stat.is_replaceable, is_update && stat.has_code);
        if planned.seed.is_some() {
            if !is_replaceable {
                return Ok(None);
            }
            planned.version = project.paths.fingerprint(&tree)?;
            return Ok(Some(SentDirectory {
                first: planned.version.clone(),
                version: planned.version.clone(),
                ..SentDirectory::default()
            }));
        }
        let files = self.server.membership.project_files(&planned.node).await?;
        let inspect = async |name: &str, compare| match files.sent_directory(name, compare).await {
            Err(error) if error.kind() == Kind::NotFound => Ok(None),
            found => found,
        };
        let Some(mut sent) = inspect(&planned.name, false).await? else {
            return Ok(None);
        };
        let mut mounted = self.recorded.iter().filter(|_| !self.up.is_restore);
        let recorded =
            mounted.find_map(|(path, version)| path.starts_with(root).then_some(version));
        let scope = self.up.scope(project)?;
        let mut users = mounts::services_mounting(project, root).into_iter();
        let is_deployed = users.any(|user| scope.contains(&user.name));
        let shown = || names::with_location(project, root);
        // A service with data must not go on with old code, so what hides the new code is an error.
        let needs_code = is_deployed && is_update && code_version(&sent.version).is_some();
        if let Some(error) = stat.git_error.as_ref().filter(|_| needs_code)
            && inspect(&planned.name, true)
                .await?
                .is_some_and(|it| it.is_data)
        {
            return Err(Error::conflict(format!(
                "{} has data on the server, so only a Git checkout can update its code: {error}; deploy from one, or run `git init` here to leave the code as it is",
                shown()
            )));
        }
        let local = match (has_code || is_replaceable && !sent.is_data)
            .then(|| project.paths.fingerprint(&tree))
        {
            Some(Err(error)) if needs_code => return Err(error),
            local => local.and_then(Result::ok),
        };
        let Some(wanted) = recorded.cloned().or(local) else {
            sent.is_data |= !self.up.rollback;
            return Ok(Some(sent));
        };
        // A stand-in for the fingerprint is no reason to read the server's copy.
        if wanted != sent.version && project.paths.missing().is_empty() && is_deployed {
            let compared = inspect(&planned.name, true).await?;
            sent.is_data = compared.is_none_or(|compared| compared.is_data);
            let from = names::versioned_volume(project, root, &wanted);
            let has_copy = inspect(&from, false).await?.is_some();
            let has_new_code =
                code_version(&wanted).is_some_and(|new| Some(new) != code_version(&sent.version));
            if (!sent.is_data || has_new_code) && (has_copy || recorded.is_none()) {
                planned.attach.update = Some(DirectoryUpdate {
                    from,
                    keep_as: names::versioned_volume(project, root, &sent.version),
                    is_rollback: self.up.rollback,
                });
                planned.seed = (!has_copy).then(|| tree.clone());
                planned.version.clone_from(&wanted);
                sent.version = wanted;
            } else if has_new_code {
                return Err(Error::conflict(format!(
                    "{} cannot be rolled back, because its node no longer has that version: check out its commit, and run `orc up`",
                    shown()
                )));
            } else if recorded.is_some() {
                let reason = if sent.is_data {
                    "it has been written to"
                } else {
                    "its node no longer has that version"
                };
                let warning = format!("{} is not rolled back, because {reason}", shown());
                self.transfer.warnings.push(warning);
            }
        }
        if !sent.is_data || has_code {
            self.transfer.directories.push(tree);
        }
        Ok(Some(sent))
    }

    /// The labels of a cluster's mounts of `volume`, which replace the tasks when its version changes.
    pub(super) fn mount_labels(
        &self,
        volume: &str,
        sent: Option<&SentDirectory>,
    ) -> BTreeMap<String, String> {
        // Its node may be down, or a failover may have lost its label.
        let deployed = self.server.deployed_mounts().find_map(|mount| match mount {
            Mount::Volume { name, labels, .. } if name == volume => labels.get(SENT_VERSION_LABEL),
            _ => None,
        });
        let version = sent.map(|sent| &sent.version).or(deployed);
        BTreeMap::from_iter(version.map(|version| (SENT_VERSION_LABEL.into(), version.clone())))
    }
}
