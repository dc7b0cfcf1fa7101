//! The environment of a container.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::core::v1::EnvVar;
use orc_base::{Error, Result};
use orc_kube::names;

use crate::agent::lower::expand::expand;
use crate::agent::lower::fields;
use crate::agent::lower::given::{Data, Given, Sort};
use crate::agent::unit::{DesiredPod, Unit};

/// Variables by name.
pub(crate) type Variables = BTreeMap<String, String>;

/// The config maps and secrets that a container's environment names.
pub(crate) fn sources(unit: &Unit) -> BTreeSet<(Sort, String)> {
    let container = &unit.container;
    let whole = container.env_from.iter().flatten().flat_map(|from| {
        let map = from.config_map_ref.as_ref();
        let secret = from.secret_ref.as_ref();
        [
            map.map(|map| (Sort::ConfigMap, map.name.clone())),
            secret.map(|secret| (Sort::Secret, secret.name.clone())),
        ]
    });
    let from = container.env.iter().flatten();
    let from = from.filter_map(|variable| variable.value_from.as_ref());
    let keys = from.flat_map(|from| {
        let map = from.config_map_key_ref.as_ref();
        let secret = from.secret_key_ref.as_ref();
        [
            map.map(|map| (Sort::ConfigMap, map.name.clone())),
            secret.map(|secret| (Sort::Secret, secret.name.clone())),
        ]
    });
    whole.chain(keys).flatten().collect()
}

/// The variables of a container: those of services, under those of whole config maps and secrets, under its
/// own.
pub(crate) fn variables(wish: &DesiredPod, unit: &Unit, given: &Given) -> Result<Variables> {
    let mut variables = Variables::new();
    for from in unit.container.env_from.iter().flatten() {
        let prefix = from.prefix.as_deref().unwrap_or_default();
        if let Some(map) = &from.config_map_ref {
            let optional = map.optional == Some(true);
            take(
                given.data(Sort::ConfigMap, &map.name, optional)?,
                prefix,
                &mut variables,
            );
        }
        if let Some(secret) = &from.secret_ref {
            let optional = secret.optional == Some(true);
            take(
                given.data(Sort::Secret, &secret.name, optional)?,
                prefix,
                &mut variables,
            );
        }
    }
    for variable in unit.container.env.iter().flatten() {
        let value = match &variable.value {
            Some(text) if !text.is_empty() => {
                let known = |name: &str| {
                    let own = variables.get(name).or_else(|| given.links.get(name));
                    own.map(String::as_str)
                };
                Some(expand(text, known))
            }
            _ => found(wish, unit, variable, given)?,
        };
        if let Some(value) = value {
            variables.insert(variable.name.clone(), value);
        }
    }
    for (name, value) in given.links.iter().filter(|_| !unit.is_compose) {
        variables
            .entry(name.clone())
            .or_insert_with(|| value.clone());
    }
    Ok(variables)
}

/// All of a config map or secret. Keys that are no names are left out, as the kubelet does, and so is what is no
/// text: `binaryData` is for files.
fn take(data: Option<&Data>, prefix: &str, variables: &mut Variables) {
    for (key, value) in data.into_iter().flat_map(|data| &data.0) {
        let name = format!("{prefix}{key}");
        let text = std::str::from_utf8(value).ok();
        let text = text.filter(|text| !text.contains('\0'));
        if let Some(text) = text.filter(|_| names::environment(&name).is_empty()) {
            variables.insert(name, text.to_owned());
        }
    }
}

/// A value from elsewhere; nothing when it may be missing and is.
fn found(
    wish: &DesiredPod,
    unit: &Unit,
    variable: &EnvVar,
    given: &Given,
) -> Result<Option<String>> {
    let Some(from) = &variable.value_from else {
        return Ok(Some(String::new()));
    };
    if let Some(field) = &from.field_ref {
        return fields::field(wish, given, &field.field_path).map(Some);
    }
    if let Some(selector) = &from.resource_field_ref {
        let container = match selector.container_name.as_deref().unwrap_or_default() {
            "" => Some(&unit.container),
            name => wish
                .units
                .iter()
                .find(|unit| unit.name() == name)
                .map(|unit| &unit.container),
        };
        let container = container.ok_or_else(|| {
            Error::invalid(format!(
                "environment variable {}: no such container",
                variable.name
            ))
        })?;
        return fields::resource(container, selector, given).map(Some);
    }
    let (sort, name, key, optional) = match (&from.config_map_key_ref, &from.secret_key_ref) {
        (Some(map), _) => (Sort::ConfigMap, &map.name, &map.key, map.optional),
        (None, Some(secret)) => (Sort::Secret, &secret.name, &secret.key, secret.optional),
        (None, None) => {
            return Err(Error::unsupported(format!(
                "environment variable {}: unsupported source: use fieldRef, resourceFieldRef, configMapKeyRef or secretKeyRef",
                variable.name
            )));
        }
    };
    let value = given.value(wish, sort, name, key, optional == Some(true))?;
    Ok(value.map(|value| String::from_utf8_lossy(value).into_owned()))
}
