//! Publishes a project to a registry as an OCI artifact, for `docker compose -f oci://…`.

use std::collections::BTreeMap;

use orc_base::{Kind, Result};
use orc_compose::output::publish::Publication;
use orc_host::Host;
use orc_host::registry::{Artifact, ArtifactLayer};

use crate::remote::artifact::{
    ENV_FILE, ENV_FILE_NAME, FILE, FILE_NAME, OLD_CONFIG, PROJECT, VERSION,
};

/// Pushes `published` and returns its digest. `legacy` selects the OCI 1.0 or 1.1 manifest; by default
/// 1.1 is tried first.
pub async fn send(
    host: &dyn Host,
    repository: &str,
    published: &Publication,
    legacy: Option<bool>,
) -> Result<String> {
    let send = async |legacy: bool| {
        let artifact = artifact(published, legacy.then_some(OLD_CONFIG));
        host.push_artifact(repository, &artifact, None).await
    };
    match send(legacy == Some(true)).await {
        // Older registries reject the manifest.
        Err(error) if legacy.is_none() && error.kind() == Kind::Invalid => send(true).await,
        other => other,
    }
}

fn artifact(published: &Publication, config_type: Option<&str>) -> Artifact {
    let annotated = |key: &str, value: &str| {
        let version = env!("CARGO_PKG_VERSION");
        BTreeMap::from([
            (key.to_owned(), value.to_owned()),
            (VERSION.to_owned(), format!("orc-{version}")),
        ])
    };
    let file = ArtifactLayer {
        media_type: FILE.into(),
        text: published.document.clone(),
        annotations: annotated(FILE_NAME, "compose.yaml"),
    };
    let env_files = published
        .env_files
        .iter()
        .map(|(name, text)| ArtifactLayer {
            media_type: ENV_FILE.into(),
            text: text.clone(),
            annotations: annotated(ENV_FILE_NAME, name),
        });
    Artifact {
        media_type: PROJECT.into(),
        config_type: config_type.map(str::to_owned),
        layers: std::iter::once(file).chain(env_files).collect(),
        annotations: BTreeMap::new(),
    }
}
