//! Builds and reads the Secret that holds a service's registry credentials.
//!
//! The service's pods name the pull Secret `SERVICE.registry`. It is stored in `kube-system`, as
//! `orc-login.NAMESPACE.SERVICE.registry`, so that nodes can read it and the namespace's editors cannot.

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use orc_base::Result;
use orc_host::image::Credentials;
use orc_kube::{LabelSelector, ListOptions, Object, Objects, Scope, Target, kinds};
use serde_json::{Value, json};

use crate::identity::Identity;
use crate::keys::PART_OF;

/// The label value and name suffix of these Secrets.
const REGISTRY: &str = "registry";
const STORE_NAMESPACE: &str = "kube-system";
const STORE_PREFIX: &str = "orc-login.";
/// The key for Docker Hub, the default registry, in Docker's `config.json`.
const DOCKER_HUB: &str = "https://index.docker.io/v1/";

/// The name of a service's pull Secret.
pub fn secret_name(identity: &Identity) -> String {
    format!("{}.{REGISTRY}", identity.key.name)
}

/// Where the pull Secret that the pods of `namespace` call `name` is stored, if that is the name of a service's.
pub fn stored(namespace: &str, name: &str) -> Option<Target> {
    name.strip_suffix(REGISTRY)?.strip_suffix('.')?;
    Some(store_target(namespace, name))
}

fn store_target(namespace: &str, name: &str) -> Target {
    let name = format!("{STORE_PREFIX}{namespace}.{name}");
    Target::new(&kinds::SECRET, STORE_NAMESPACE, &name)
}

/// The inverse of [`stored`].
pub fn pull_name<'n>(namespace: &str, name: &'n str) -> Option<(&'n str, &'n str)> {
    let rest = name.strip_prefix(STORE_PREFIX)?.split_once('.');
    rest.filter(|_| namespace == STORE_NAMESPACE)
}

/// The namespace of the pods that use a Secret, and their name for it.
pub fn used_as(secret: &Object) -> (&str, &str) {
    pull_name(secret.namespace(), secret.name()).unwrap_or((secret.namespace(), secret.name()))
}

/// The Secrets of all services, including those that an earlier release has stored in a service's namespace.
pub async fn list(objects: &dyn Objects) -> orc_kube::Result<Vec<Object>> {
    let options = ListOptions {
        labels: LabelSelector::parse(&format!("{PART_OF}={REGISTRY}"))?,
        ..ListOptions::default()
    };
    let all = objects.list(&Scope::all(&kinds::SECRET), &options).await?;
    Ok(all.items)
}

/// Those that the services of `namespace` use.
pub async fn list_for(objects: &dyn Objects, namespace: &str) -> orc_kube::Result<Vec<Object>> {
    let mut all = list(objects).await?;
    all.retain(|secret| used_as(secret).0 == namespace);
    Ok(all)
}

/// The Secret to store for the pull Secret `name` of `namespace`, without data.
pub fn empty_secret(namespace: &str, name: &str) -> Object {
    let target = store_target(namespace, name);
    let mut object = Object::new("v1", target.kind.kind, &target.namespace, &target.name);
    object.set(&["metadata", "labels", PART_OF], REGISTRY);
    object.set(&["type"], "kubernetes.io/dockerconfigjson");
    object
}

pub fn pull_secret(identity: &Identity, image: &str, credentials: &Credentials) -> Result<Object> {
    let mut object = empty_secret(&identity.key.namespace, &secret_name(identity));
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
