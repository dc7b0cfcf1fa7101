//! Takes the definition in a backup from the project's record, so that it is what ran, whoever deployed it.

mod contents;
pub(crate) mod editor;
mod supplement;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use orc_compose::record::secrets;
use orc_host::container::MAX_GIVEN_FILE;
use std::sync::Arc;

use orc_base::Result;
use orc_compose::model::Project;
use orc_compose::record::Running;
use orc_compose::record::definition::describe;
use orc_compose::record::judge::Evidence;
use orc_compose::state::deployed::Deployed;
use orc_compose::state::observe::{Observed, observe};
use orc_host::backup::ProjectDefinition;
use orc_records::Daemon;

use crate::release::contents::Stored;

/// Returns the definition and what it lacks. Without a usable record, that is the one which the client has `supplied`.
pub(crate) async fn definition(
    daemon: &Arc<Daemon>,
    supplied: &ProjectDefinition,
) -> Result<(ProjectDefinition, Vec<String>)> {
    let (name, mut stored, mut observed) =
        (&supplied.name, Stored::new(supplied), Observed::default());
    let running = if supplied.cluster {
        let cluster = daemon.membership.services().await?;
        let deployed = Deployed::read(&*cluster, name).await?;
        let running = Running::on_cluster(&deployed, &cluster.list_networks().await?)?;
        stored.read_cluster(daemon, deployed).await?;
        running
    } else {
        observed = observe(&*daemon.host, name).await?;
        Running::on_host(&observed)
    };
    // The inventory reports a record that cannot be read.
    let mut record = daemon
        .project_record(name, supplied.cluster)
        .await
        .unwrap_or_default();
    let derive = async {
        let mut named = Project::default();
        named.name.clone_from(name);
        let evidence = Evidence {
            running: &running,
            routes: &Default::default(),
            now: daemon.clock.now(),
        };
        record.reconcile(&named, evidence, &observed)?;
        // Only a Windows client can interpret its paths.
        let Some(release) = record
            .current(&running)?
            .filter(|release| release.working_dir.has_root() || release.author.is_some())
        else {
            return Ok((supplied.clone(), Vec::new()));
        };
        stored.is_for_editor = release.author.is_some();
        for (name, saved) in &release.services {
            if saved.fingerprint.as_ref() != running.fingerprint(name)
                && record
                    .version_of(name, &running)
                    .is_some_and(|version| !version.outcome.is_good())
            {
                stored.revert(name);
            }
        }
        let project = release.definition(name)?;
        stored.values = contents::values(daemon, supplied, &release).await?;
        for (name, path) in secrets::live_files(&project, &running) {
            if let (Some(value), Ok(content)) = (
                stored.values.get_mut(&name),
                orc_base::fs::read_limited(path, MAX_GIVEN_FILE as u64),
            ) {
                value.base64 = BASE64_STANDARD.encode(content);
            }
        }
        let mut derived = describe(&project, supplied.cluster, &stored)?;
        // A restore deploys from a temporary directory, and leaves the data where it is.
        for path in derived
            .paths
            .values_mut()
            .filter(|path| path.writable && !path.path.exists())
        {
            path.path = record
                .data
                .path_of(&project, &path.path)
                .unwrap_or(path.path.clone());
        }
        for (name, service) in &project.services {
            if let Some(count) = release
                .services
                .get(name)
                .and_then(|recorded| recorded.replicas)
                .filter(|count| *count != service.replicas())
            {
                let written = &mut derived.compose["services"][name];
                written["scale"] = count.into();
                if let Some(replicas) = written.pointer_mut("/deploy/replicas") {
                    *replicas = count.into();
                }
            }
        }
        derived.author.clone_from(&release.author);
        // Orphans that were stopped, and tools such as a seed job, must not run after a restore.
        for (name, service) in &project.services {
            let is_tool = !service.profiles.is_empty()
                && service
                    .restart
                    .as_deref()
                    .is_none_or(|policy| policy == "no")
                && record.completed.contains(name);
            let is_orphan = !supplied.images.contains_key(name)
                && release
                    .services
                    .get(name)
                    .is_some_and(|found| found.stopped);
            if (is_tool || is_orphan)
                && !running.services.get(name).is_some_and(|found| found.is_up)
            {
                derived.undeployed.insert(name.clone());
            }
        }
        let missing = if derived.author.is_some() {
            editor::restrict(&mut derived, &stored)
        } else {
            Vec::new()
        };
        supplement::add(&mut derived, supplied);
        derived.external = contents::external(daemon, &derived).await?;
        Ok((derived, missing))
    };
    Ok(derive.await.unwrap_or_else(|error: orc_base::Error| {
        (
            supplied.clone(),
            vec![format!(
                "the definition may not be the deployed one: {error}"
            )],
        )
    }))
}
