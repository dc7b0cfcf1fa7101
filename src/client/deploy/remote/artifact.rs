//! Fetches a project that was published as an OCI artifact, and unpacks it into a directory.
//!
//! The daemon pulls it, using its mirrors and certificates and the user's credentials. The media types and
//! annotations are docker compose's (`internal/oci`, `pkg/remote/oci.go`). The Compose layers are merged in
//! order, later ones overriding earlier ones. Layers used by `extends`, and `env_file` layers, are written
//! under their own names. If such a name is not a plain file name, the whole artifact is rejected
//! (CVE-2025-62725).

use std::collections::BTreeMap;
use std::io::Write;
use std::path::{Path, PathBuf};

use orc_base::{Context, Error, Result, os};
use orc_compose::load::remote::Fetched;
use orc_host::Host;
use orc_host::image::registry::Artifact;
use orc_notation::digest::Digest;
use orc_notation::reference::Reference;

use crate::remote::cache::Cache;

/// The artifact type.
pub const ARTIFACT_TYPE: &str = "application/vnd.docker.compose.project";
/// The config media type of an OCI 1.0 manifest, which has no artifact type.
pub const LEGACY_CONFIG_TYPE: &str = "application/vnd.docker.compose.config.empty.v1+json";
/// The media type of a Compose file layer.
pub const COMPOSE_FILE_TYPE: &str = "application/vnd.docker.compose.file+yaml";
/// The media type of an `env_file` layer.
pub const ENV_FILE_TYPE: &str = "application/vnd.docker.compose.envfile";
/// The annotation that holds a Compose file's name.
pub const FILE_ANNOTATION: &str = "com.docker.compose.file";
/// The annotation that holds an `env_file`'s name.
pub const ENV_FILE_ANNOTATION: &str = "com.docker.compose.envfile";
/// The annotation that holds the version of the publishing tool.
pub const VERSION_ANNOTATION: &str = "com.docker.compose.version";
/// The annotation that marks a file used by `extends`.
const EXTENDS_ANNOTATION: &str = "com.docker.compose.extends";

/// The file into which all other Compose layers are concatenated.
const MAIN_FILE: &str = "compose.yaml";
const MAX_NAME_BYTES: usize = 255;

/// Returns the cached copy of what `name` currently resolves to, and pulls it if needed. A cached digest
/// reference needs no registry access.
pub async fn fetch(host: &dyn Host, cache: &Cache, name: &str) -> Result<Fetched> {
    let reference = Reference::parse(name)?;
    let digest = match reference.digest() {
        Some(digest) => digest.clone(),
        None => Digest::parse(&host.resolve_image(name, None).await?.digest)?,
    };
    let version = digest.to_string();
    let root = match cache.find(&version) {
        Some(root) => root,
        None => {
            let pinned = reference.with_digest(digest).to_string();
            let pulled = host.pull_artifact(&pinned, ARTIFACT_TYPE, None).await?;
            let files = files(&pulled.artifact).context(|| format!("oci://{name}"))?;
            let staging = cache.staging_dir()?;
            for (name, text) in &files {
                write(staging.path(), name, text)?;
            }
            cache.commit(&staging, &version)?
        }
    };
    Ok(Fetched {
        file: root.join(MAIN_FILE),
        root,
        version,
    })
}

fn write(directory: &Path, name: &str, text: &str) -> Result<()> {
    let path: PathBuf = directory.join(name);
    let file = os::private_file_options().create_new(true).open(&path);
    let written = file.and_then(|mut file| file.write_all(text.as_bytes()));
    written.context(|| format!("write {}", path.display()))
}

/// The files of an artifact, by name.
fn files(artifact: &Artifact) -> Result<BTreeMap<String, String>> {
    let config = artifact.config_type.as_deref().unwrap_or_default();
    let is_project = match artifact.media_type.as_str() {
        "" => config == LEGACY_CONFIG_TYPE,
        media_type => media_type == ARTIFACT_TYPE,
    };
    if !is_project {
        let actual_type = [artifact.media_type.as_str(), config]
            .into_iter()
            .find(|text| !text.is_empty());
        return Err(Error::invalid(format!(
            "not a Compose project: the artifact type is `{}`",
            actual_type.unwrap_or("unknown")
        )));
    }
    let mut main = String::new();
    let mut files = BTreeMap::new();
    for layer in &artifact.layers {
        let named = |annotation: &str| {
            let name = layer.annotations.get(annotation).map(String::as_str);
            check_file_name(name.unwrap_or_default(), annotation).map(str::to_owned)
        };
        let name = match layer.media_type.as_str() {
            COMPOSE_FILE_TYPE if layer.annotations.contains_key(EXTENDS_ANNOTATION) => {
                named(FILE_ANNOTATION)?
            }
            COMPOSE_FILE_TYPE => {
                if !main.is_empty() {
                    main.push_str("\n---\n");
                }
                main.push_str(&layer.text);
                continue;
            }
            ENV_FILE_TYPE => named(ENV_FILE_ANNOTATION)?,
            _ => continue,
        };
        if let Some(other) = files.insert(name.clone(), layer.text.clone())
            && other != layer.text
        {
            return Err(Error::invalid(format!(
                "the artifact contains `{name}` twice"
            )));
        }
    }
    if main.is_empty() {
        return Err(Error::invalid("the artifact contains no Compose file"));
    }
    match files.insert(MAIN_FILE.to_owned(), main) {
        None => Ok(files),
        Some(_) => Err(Error::invalid(format!(
            "the artifact contains `{MAIN_FILE}` twice"
        ))),
    }
}

/// Rejects any name that could escape the directory that it is joined to.
fn check_file_name<'a>(name: &'a str, annotation: &str) -> Result<&'a str> {
    let is_forbidden = |c: char| c.is_control() || matches!(c, '/' | '\\');
    let is_invalid = name.is_empty()
        || name.len() > MAX_NAME_BYTES
        || matches!(name, "." | "..")
        || name.contains(is_forbidden)
        || os::file_name(name.as_bytes()).is_none();
    match is_invalid {
        false => Ok(name),
        true => {
            let shown: String = name
                .chars()
                .take(80)
                .flat_map(char::escape_default)
                .collect();
            Err(Error::denied(format!(
                "annotation `{annotation}` is `{shown}`, which is not a plain file name: the artifact may be malicious"
            )))
        }
    }
}

#[cfg(test)]
mod tests {
    use orc_host::image::registry::ArtifactLayer;

    use super::*;

    fn layer(media_type: &str, text: &str, annotations: &[(&str, &str)]) -> ArtifactLayer {
        ArtifactLayer {
            media_type: media_type.into(),
            text: text.into(),
            annotations: annotations
                .iter()
                .map(|(key, value)| ((*key).to_owned(), (*value).to_owned()))
                .collect(),
        }
    }

    fn project(layers: Vec<ArtifactLayer>) -> Artifact {
        Artifact {
            media_type: ARTIFACT_TYPE.into(),
            config_type: None,
            layers,
            annotations: BTreeMap::new(),
        }
    }

    #[test]
    fn assembles_files_like_docker_compose() {
        let artifact = project(vec![
            layer(
                COMPOSE_FILE_TYPE,
                "services: {a: {image: x}}",
                &[(FILE_ANNOTATION, "compose.yaml")],
            ),
            layer(
                COMPOSE_FILE_TYPE,
                "base",
                &[(FILE_ANNOTATION, "12.yaml"), (EXTENDS_ANNOTATION, "true")],
            ),
            layer("application/vnd.oci.empty.v1+json", "{}", &[]),
            layer(ENV_FILE_TYPE, "A=1", &[(ENV_FILE_ANNOTATION, "34.env")]),
            layer(
                COMPOSE_FILE_TYPE,
                "services: {}",
                &[(FILE_ANNOTATION, "image-digests.yaml")],
            ),
            layer(ENV_FILE_TYPE, "A=1", &[(ENV_FILE_ANNOTATION, "34.env")]),
        ]);
        let found: Vec<_> = files(&artifact).unwrap().into_iter().collect();
        let expected = [
            ("12.yaml", "base"),
            ("34.env", "A=1"),
            (
                "compose.yaml",
                "services: {a: {image: x}}\n---\nservices: {}",
            ),
        ];
        let expected = expected.map(|(name, text)| (name.to_owned(), text.to_owned()));
        assert_eq!(found, expected);
    }

    #[test]
    fn accepts_only_compose_artifacts() {
        let file = || vec![layer(COMPOSE_FILE_TYPE, "services: {}", &[])];
        let old = Artifact {
            media_type: String::new(),
            config_type: Some(LEGACY_CONFIG_TYPE.into()),
            ..project(file())
        };
        assert!(files(&old).is_ok());
        let image = Artifact {
            media_type: String::new(),
            config_type: Some("application/vnd.oci.image.config.v1+json".into()),
            ..project(file())
        };
        let error = files(&image).unwrap_err().to_string();
        assert!(
            error
                .contains("not a Compose project: the artifact type is `application/vnd.oci.image")
        );
        assert!(
            files(&project(Vec::new())).is_err(),
            "an artifact without files must be rejected"
        );
    }

    #[test]
    fn rejects_unsafe_and_duplicate_names() {
        let long = "x".repeat(256);
        for name in [
            "../x",
            "/etc/cron.d/x",
            "a/b",
            "..",
            ".",
            "",
            "a\\b",
            "a\0b",
            "\u{1b}[2J",
            &long,
        ] {
            for (media_type, annotation) in [
                (COMPOSE_FILE_TYPE, FILE_ANNOTATION),
                (ENV_FILE_TYPE, ENV_FILE_ANNOTATION),
            ] {
                let artifact = project(vec![
                    layer(COMPOSE_FILE_TYPE, "services: {}", &[]),
                    layer(
                        media_type,
                        "x",
                        &[(annotation, name), (EXTENDS_ANNOTATION, "true")],
                    ),
                ]);
                assert!(files(&artifact).is_err(), "{name:?}");
            }
        }
        for (name, text) in [("compose.yaml", "x"), ("a.env", "y")] {
            let artifact = project(vec![
                layer(COMPOSE_FILE_TYPE, "services: {}", &[]),
                layer(ENV_FILE_TYPE, "x", &[(ENV_FILE_ANNOTATION, "a.env")]),
                layer(ENV_FILE_TYPE, text, &[(ENV_FILE_ANNOTATION, name)]),
            ]);
            assert!(
                files(&artifact).is_err(),
                "duplicate {name} must be rejected"
            );
        }
        let unnamed = project(vec![
            layer(COMPOSE_FILE_TYPE, "a", &[]),
            layer(ENV_FILE_TYPE, "x", &[]),
        ]);
        assert!(files(&unnamed).is_err());
    }
}
