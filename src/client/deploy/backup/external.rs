//! Brings back the external secrets and configs of a restored project.

use base64::prelude::{BASE64_STANDARD, Engine as _};
use orc_base::{Error, Result};
use orc_compose::record::definition::PRIVATE_DIR;
use orc_host::backup::ProjectDefinition;
use orc_host::container::Content;
use orc_host::swarm::{Services, SourceKind, SourceSpec};
use orc_terminal::{escape, out};
use serde_json::json;

/// Makes them files of the project, since a single host has no others.
pub(super) fn make_own(definition: &mut ProjectDefinition) {
    for (name, file) in std::mem::take(&mut definition.external) {
        if let Some((section, key)) = name.split_once('.') {
            let path = format!("{PRIVATE_DIR}/{section}/{key}");
            definition.compose[section][key] = json!({ "file": path });
            definition.files.insert(path, file);
        }
    }
}

/// Those that exist stay as they are.
pub(super) async fn create_missing(
    cluster: &dyn Services,
    definition: &ProjectDefinition,
) -> Result<()> {
    for (kind, section) in [
        (SourceKind::Secret, "secrets"),
        (SourceKind::Config, "configs"),
    ] {
        for (key, source) in definition.compose[section]
            .as_object()
            .into_iter()
            .flatten()
        {
            let name = source["name"].as_str().unwrap_or(key);
            if let Some(file) = definition.external.get(&format!("{section}.{key}"))
                && cluster
                    .list_sources(kind)
                    .await?
                    .iter()
                    .all(|found| found.spec.name != name)
            {
                let data = BASE64_STANDARD
                    .decode(&file.base64)
                    .map_err(|error| Error::invalid(error.to_string()))?;
                cluster
                    .create_source(
                        kind,
                        &SourceSpec {
                            name: name.to_owned(),
                            data: Content(data),
                            ..SourceSpec::default()
                        },
                    )
                    .await?;
                out::note(&escape::line(&format!(
                    "Created {name}, which the project has in its external {section}"
                )));
            }
        }
    }
    Ok(())
}
