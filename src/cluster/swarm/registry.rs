//! Builds and reads the image pull Secret that holds a service's registry credentials.

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use orc_base::Result;
use orc_host::image::Credentials;
use orc_kube::{Object, kinds};
use serde_json::{Value, json};

use crate::identity::Identity;
use crate::keys::PART_OF;

/// The label value and name suffix of these Secrets.
const REGISTRY: &str = "registry";
/// The key for Docker Hub, the default registry, in Docker's `config.json`.
const DOCKER_HUB: &str = "https://index.docker.io/v1/";

/// The name of a service's pull Secret.
pub fn secret_name(identity: &Identity) -> String {
    format!("{}.{REGISTRY}", identity.key.name)
}

pub fn pull_secret(identity: &Identity, image: &str, credentials: &Credentials) -> Result<Object> {
    let kind = &kinds::SECRET;
    let api = kind.api_version();
    let mut object = Object::new(
        &api,
        kind.kind,
        &identity.key.namespace,
        &secret_name(identity),
    );
    object.set(&["metadata", "labels", PART_OF], REGISTRY);
    object.set(&["type"], "kubernetes.io/dockerconfigjson");
    let Credentials {
        username,
        password,
        identity_token,
        registry_token,
    } = credentials;
    let mut entry = json!({
        "username": username,
        "password": password,
        "auth": BASE64_STANDARD.encode(format!("{username}:{password}")),
    });
    if !identity_token.is_empty() {
        entry["identitytoken"] = identity_token.as_str().into();
    }
    if !registry_token.is_empty() {
        entry["registrytoken"] = registry_token.as_str().into();
    }
    let docker_config = json!({ "auths": { registry_host(image): entry } });
    let data = BASE64_STANDARD.encode(serde_json::to_vec(&docker_config)?);
    object.set(&["data", ".dockerconfigjson"], Value::from(data));
    Ok(object)
}

/// The registry and the credentials of a Secret that [`pull_secret`] has built.
pub fn login(secret: &Object) -> Option<(String, Credentials)> {
    secret.label(PART_OF).filter(|part| *part == REGISTRY)?;
    let data = BASE64_STANDARD.decode(secret.text(&["data", ".dockerconfigjson"]));
    let docker_config: Value = serde_json::from_slice(&data.ok()?).ok()?;
    let (registry, entry) = docker_config["auths"].as_object()?.iter().next()?;
    let text = |key: &str| entry[key].as_str().unwrap_or_default().to_owned();
    let credentials = Credentials {
        username: text("username"),
        password: text("password"),
        identity_token: text("identitytoken"),
        registry_token: text("registrytoken"),
    };
    Some((registry.clone(), credentials))
}

/// The registry of an image reference: its first component, if that looks like a host.
fn registry_host(image: &str) -> &str {
    match image.split_once('/') {
        Some((first, _)) if first.contains(['.', ':']) || first == "localhost" => first,
        _ => DOCKER_HUB,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn extracts_registry_from_image_reference() {
        for (image, expected) in [
            ("nginx", DOCKER_HUB),
            ("library/nginx:1", DOCKER_HUB),
            ("example.com/web", "example.com"),
            ("localhost/web", "localhost"),
            ("localhost:5000/a/web@sha256:0", "localhost:5000"),
        ] {
            assert_eq!(registry_host(image), expected);
        }
    }
}
