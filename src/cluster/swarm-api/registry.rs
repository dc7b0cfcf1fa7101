//! Builds the image pull Secret that holds a service's registry credentials. Performs no I/O.

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use orc_base::Result;
use orc_host::image::Credentials;
use orc_kube::{Object, kinds};
use serde_json::{Value, json};

use orc_swarm::identity::Identity;
use orc_swarm::keys::PART_OF;

/// The label value and name suffix of these Secrets.
const REGISTRY: &str = "registry";
/// The key for Docker Hub, the default registry, in Docker's `config.json`.
const DOCKER_HUB: &str = "https://index.docker.io/v1/";

/// The name of a service's pull Secret.
pub(crate) fn secret_name(identity: &Identity) -> String {
    format!("{}.{REGISTRY}", identity.key.name)
}

pub(crate) fn pull_secret(
    identity: &Identity,
    image: &str,
    credentials: &Credentials,
) -> Result<Object> {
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
