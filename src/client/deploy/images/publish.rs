//! Publishes a project to a registry as an OCI artifact, for `docker compose -f oci://…`.

use std::collections::BTreeMap;

use orc_base::{Kind, Result};
use orc_compose::output::publish::Publication;
use orc_host::Host;
use orc_host::image::registry::{Artifact, ArtifactLayer};

use crate::remote::artifact::{
    ARTIFACT_TYPE, COMPOSE_FILE_TYPE, ENV_FILE_ANNOTATION, ENV_FILE_TYPE, FILE_ANNOTATION,
    LEGACY_CONFIG_TYPE, VERSION_ANNOTATION,
};

/// Pushes `published` and returns its digest. `legacy` selects the OCI 1.0 or 1.1 manifest; by default
/// 1.1 is tried first.
pub async fn push(
    host: &dyn Host,
    repository: &str,
    published: &Publication,
    legacy: Option<bool>,
) -> Result<String> {
    let push_as = async |legacy: bool| {
        let artifact = artifact(published, legacy.then_some(LEGACY_CONFIG_TYPE));
        host.push_artifact(repository, &artifact, None).await
    };
    match push_as(legacy == Some(true)).await {
        // Older registries reject the manifest.
        Err(error) if legacy.is_none() && error.kind() == Kind::Invalid => push_as(true).await,
        other => other,
    }
}

fn artifact(published: &Publication, config_type: Option<&str>) -> Artifact {
    let annotated = |key: &str, value: &str| {
        let version = env!("CARGO_PKG_VERSION");
        BTreeMap::from([
            (key.to_owned(), value.to_owned()),
            (VERSION_ANNOTATION.to_owned(), format!("orc-{version}")),
        ])
    };
    let file = ArtifactLayer {
        media_type: COMPOSE_FILE_TYPE.into(),
        text: published.document.clone(),
        annotations: annotated(FILE_ANNOTATION, "compose.yaml"),
    };
    let env_files = published
        .env_files
        .iter()
        .map(|(name, text)| ArtifactLayer {
            media_type: ENV_FILE_TYPE.into(),
            text: text.clone(),
            annotations: annotated(ENV_FILE_ANNOTATION, name),
        });
    Artifact {
        media_type: ARTIFACT_TYPE.into(),
        config_type: config_type.map(str::to_owned),
        layers: std::iter::once(file).chain(env_files).collect(),
        annotations: BTreeMap::new(),
    }
}
