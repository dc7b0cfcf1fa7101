//! Finds what a backup would lack although every mount has an item.

use orc_base::{Kind, Result};
use orc_host::backup::Manifest;
use orc_host::container::Mount;
use orc_host::swarm::{Node, NodeState};
use orc_host::volume::snapshot::Source;

use crate::inventory::identity::is_data;
use crate::inventory::project::ProjectState;

/// The secrets and configs of deployed services that have no content.
pub(super) async fn secrets(state: &ProjectState<'_>) -> Result<Vec<String>> {
    let (project, mut missing) = (state.project, Vec::new());
    for service in state
        .specs
        .keys()
        .filter(|name| !project.undeployed.contains(*name))
    {
        for section in ["secrets", "configs"] {
            let references = project.compose["services"][service][section].as_array();
            for reference in references.into_iter().flatten() {
                let key = reference["source"].as_str().unwrap_or_default();
                let source = &project.compose[section][key];
                let file = source["file"]
                    .as_str()
                    .filter(|file| !project.files.contains_key(*file));
                let is_missing = match file.and_then(|file| project.paths.get(file)) {
                    Some(path) => state.locate(path).await?.is_none(),
                    None => {
                        source["environment"].is_string()
                            || source["external"] == true
                                && project.author.is_none()
                                && !project.external.contains_key(&format!("{section}.{key}"))
                    }
                };
                missing.extend(is_missing.then(|| {
                    format!(
                        "{section}.{key} is not copied, because its file or variable was not found"
                    )
                }));
            }
        }
    }
    Ok(missing)
}

/// The project's read-only paths that the host's containers mount, but that are gone.
pub(super) fn read_only_paths(state: &ProjectState<'_>) -> Vec<String> {
    let project = state.project;
    let is_gone = |(service, at): &(String, String)| {
        let mut mounts = state
            .specs
            .get(service)
            .into_iter()
            .flat_map(|spec| &spec.mounts);
        mounts.any(|mount| matches!(mount, Mount::Bind { source, target, .. } if target == at && !source.exists()))
    };
    let gone = project
        .paths
        .iter()
        .filter(|(_, path)| !project.cluster && !path.writable && path.mounts.iter().any(is_gone));
    gone.map(|(relative, _)| {
        format!(
            "{relative} no longer exists: if the project's directory has moved, run `orc up` in the new one"
        )
    })
    .collect()
}

/// Removes the items that their node cannot deliver, so that the others are saved.
pub(crate) async fn drop_unreachable(
    state: &ProjectState<'_>,
    manifest: &mut Manifest,
) -> Result<()> {
    let membership = &state.daemon.membership;
    let nodes = if state.project.cluster {
        membership.nodes().await?
    } else {
        Vec::new()
    };
    for item in std::mem::take(&mut manifest.items) {
        let is_ready = |node: &Node| node.name == item.node && node.state == NodeState::Ready;
        let reason = if !item.node.is_empty() && !nodes.iter().any(is_ready) {
            format!("its node {} is down", item.node)
        } else if let Some(Source::Image { name, .. }) = item.source()
            && membership
                .node_daemon(&item.node)
                .await?
                .inspect_image(&name)
                .await
                .is_err_and(|error| error.kind() == Kind::NotFound)
        {
            "no available node has it".to_owned()
        } else {
            manifest.items.push(item);
            continue;
        };
        manifest
            .missing
            .push(format!("{} is not copied, because {reason}", item.title()));
    }
    if !state.project.hooks.is_empty()
        && !manifest
            .items
            .iter()
            .any(|item| is_data(&manifest.scope, item))
    {
        manifest.missing.push(
            "no data is copied, and so nothing that the hooks write: give them a volume".to_owned(),
        );
    }
    Ok(())
}
