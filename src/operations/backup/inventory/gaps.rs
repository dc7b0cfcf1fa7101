//! Finds what a backup would lack although every mount has an item.

use orc_base::Result;
use orc_host::container::Mount;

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
                    None => source["environment"].is_string(),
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
            "{relative} no longer exists: if the project's directory has moved, run `orc up` there"
        )
    })
    .collect()
}
