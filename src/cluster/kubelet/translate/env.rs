//! Builds a container's environment from `env`, `envFrom` and service links.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{EnvVar, FileKeySelector};
use orc_base::{Error, Result};
use orc_kube::names;

use crate::desired::{DesiredPod, PodContainer};
use crate::translate::expand::expand;
use crate::translate::inputs::{PodInputs, References, SourceData, SourceKind};
use crate::translate::{downward_api, env_file};

/// Variables by name.
pub(crate) type Variables = BTreeMap<String, String>;

/// What a container refers to.
pub(crate) fn sources(pod_container: &PodContainer) -> References<'_> {
    let container = &pod_container.spec;
    let env_from = container.env_from.iter().flatten().flat_map(|from| {
        let map = from.config_map_ref.as_ref();
        let secret = from.secret_ref.as_ref();
        [
            map.map(|map| (SourceKind::ConfigMap, map.name.clone())),
            secret.map(|secret| (SourceKind::Secret, secret.name.clone())),
        ]
    });
    let from = container.env.iter().flatten();
    let from = from.filter_map(|variable| variable.value_from.as_ref());
    let keys = from.flat_map(|from| {
        let map = from.config_map_key_ref.as_ref();
        let secret = from.secret_key_ref.as_ref();
        [
            map.map(|map| (SourceKind::ConfigMap, map.name.clone())),
            secret.map(|secret| (SourceKind::Secret, secret.name.clone())),
        ]
    });
    References {
        sources: env_from.chain(keys).flatten().collect(),
        container: Some(pod_container),
    }
}

/// A container's `fileKeyRef`s.
pub(crate) fn file_keys(pod_container: &PodContainer) -> impl Iterator<Item = &FileKeySelector> {
    let variables = pod_container.spec.env.iter().flatten();
    variables.filter_map(|variable| variable.value_from.as_ref()?.file_key_ref.as_ref())
}

/// A container's environment. `env` overrides `envFrom`, which overrides the service variables.
pub(crate) fn variables(
    desired: &DesiredPod,
    pod_container: &PodContainer,
    inputs: &PodInputs,
) -> Result<Variables> {
    let mut variables = Variables::new();
    for from in pod_container.spec.env_from.iter().flatten() {
        let prefix = from.prefix.as_deref().unwrap_or_default();
        if let Some(map) = &from.config_map_ref {
            let optional = map.optional == Some(true);
            add_env_from(
                inputs.data(SourceKind::ConfigMap, &map.name, optional)?,
                prefix,
                &mut variables,
            );
        }
        if let Some(secret) = &from.secret_ref {
            let optional = secret.optional == Some(true);
            add_env_from(
                inputs.data(SourceKind::Secret, &secret.name, optional)?,
                prefix,
                &mut variables,
            );
        }
    }
    for variable in pod_container.spec.env.iter().flatten() {
        let value = match &variable.value {
            Some(text) if !text.is_empty() => {
                let lookup = |name: &str| {
                    let defined = variables
                        .get(name)
                        .or_else(|| inputs.service_links.get(name));
                    defined.map(String::as_str)
                };
                Some(expand(text, lookup))
            }
            _ => resolve_value_from(desired, pod_container, variable, inputs)?,
        };
        if let Some(value) = value {
            variables.insert(variable.name.clone(), value);
        }
    }
    for (name, value) in inputs
        .service_links
        .iter()
        .filter(|_| !pod_container.is_compose)
    {
        variables
            .entry(name.clone())
            .or_insert_with(|| value.clone());
    }
    Ok(variables)
}

/// Adds all keys of a ConfigMap or Secret, except those that are no valid name or whose value is not text.
fn add_env_from(data: Option<&SourceData>, prefix: &str, variables: &mut Variables) {
    for (key, value) in data.into_iter().flat_map(SourceData::variables) {
        let name = format!("{prefix}{key}");
        let text = std::str::from_utf8(value).ok();
        let text = text.filter(|text| !text.contains('\0'));
        if let Some(text) = text.filter(|_| names::env_name(&name).is_empty()) {
            variables.insert(name, text.to_owned());
        }
    }
}

/// Resolves `valueFrom`. `None` if an optional source is missing.
fn resolve_value_from(
    desired: &DesiredPod,
    pod_container: &PodContainer,
    variable: &EnvVar,
    inputs: &PodInputs,
) -> Result<Option<String>> {
    let Some(from) = &variable.value_from else {
        return Ok(Some(String::new()));
    };
    if let Some(field) = &from.field_ref {
        return downward_api::field(desired, inputs, &field.field_path).map(Some);
    }
    if let Some(selector) = &from.resource_field_ref {
        let container = match selector.container_name.as_deref().unwrap_or_default() {
            "" => Some(&pod_container.spec),
            name => desired
                .containers
                .iter()
                .find(|pod_container| pod_container.name() == name)
                .map(|pod_container| &pod_container.spec),
        };
        let container = container.ok_or_else(|| {
            Error::invalid(format!(
                "environment variable {}: no such container",
                variable.name
            ))
        })?;
        let pod = desired.spec().resources.as_ref();
        return downward_api::resource(container, pod, selector, inputs).map(Some);
    }
    if let Some(selector) = &from.file_key_ref {
        return file_value(selector, inputs);
    }
    let (kind, name, key, optional) = match (&from.config_map_key_ref, &from.secret_key_ref) {
        (Some(map), _) => (SourceKind::ConfigMap, &map.name, &map.key, map.optional),
        (None, Some(secret)) => (
            SourceKind::Secret,
            &secret.name,
            &secret.key,
            secret.optional,
        ),
        (None, None) => {
            return Err(Error::unsupported(format!(
                "environment variable {}: unsupported source: use fieldRef, resourceFieldRef, fileKeyRef, configMapKeyRef or secretKeyRef",
                variable.name
            )));
        }
    };
    let value = inputs.value(desired, kind, name, key, optional == Some(true))?;
    Ok(value.map(|value| String::from_utf8_lossy(value).into_owned()))
}

/// As in the kubelet, an empty value counts as missing.
fn file_value(selector: &FileKeySelector, inputs: &PodInputs) -> Result<Option<String>> {
    let (key, path) = (&selector.key, &selector.path);
    let text = inputs
        .env_files
        .get(&(selector.volume_name.clone(), path.clone()));
    let value = env_file::value(text.map_or("", String::as_str), key)
        .map_err(|error| error.within("couldn't parse env file"))?;
    if value.is_empty() && selector.optional != Some(true) {
        return Err(Error::not_found(format!(
            "environment variable key {key:?} not found in file {path:?}"
        )));
    }
    Ok((!value.is_empty()).then_some(value))
}
