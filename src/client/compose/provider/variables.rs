//! Computes the variables that a service receives from providers and models.
//!
//! They are not part of the config hash, which must match docker compose's. A separate container label holds
//! their digest, so that changes are still detected.

use std::collections::BTreeMap;

use crate::model::Project;
use crate::model::service::Service;
use crate::state::digest;

/// The warnings about the variables that the outputs of providers override.
pub fn warnings(project: &Project) -> Vec<String> {
    let services = project.services.values();
    services
        .flat_map(|service| override_warnings(project, service))
        .collect()
}

/// Returns the variables known so far for a service. Providers are applied in name order.
pub(crate) fn variables_for(project: &Project, service: &Service) -> BTreeMap<String, String> {
    let mut variables = BTreeMap::new();
    for name in providers_of(project, service) {
        let Some(exported) = project.provider_outputs.services.get(name) else {
            continue;
        };
        // As in docker compose, the prefix keeps hyphens.
        let prefix = name.to_uppercase();
        let prefixed = exported.prefixed.iter();
        variables.extend(prefixed.map(|(key, value)| (format!("{prefix}_{key}"), value.clone())));
        let raw = exported.raw.iter();
        variables.extend(raw.map(|(key, value)| (key.clone(), value.clone())));
    }
    for (key, options) in &service.models {
        let known = project.models.get(key);
        let (Some(model), Some(endpoint)) = (known, project.provider_outputs.endpoints.get(key))
        else {
            continue;
        };
        let options = options.clone().unwrap_or_default();
        let prefix = key.to_uppercase().replace('-', "_");
        let named =
            |name: Option<String>, suffix: &str| name.unwrap_or(format!("{prefix}_{suffix}"));
        variables.insert(named(options.model_var, "MODEL"), model.model.clone());
        variables.insert(named(options.endpoint_var, "URL"), endpoint.clone());
    }
    variables
}

/// Whether all providers and models of the service have returned their outputs.
pub(crate) fn all_resolved(project: &Project, service: &Service) -> bool {
    let provided = &project.provider_outputs;
    providers_of(project, service).all(|name| provided.services.contains_key(name))
        && service
            .models
            .keys()
            .all(|key| provided.endpoints.contains_key(key))
}

/// Returns the digest of the inputs that the config hash does not cover: secrets, configs and provider
/// variables. Empty if there are none.
pub(crate) fn inputs_digest(project: &Project, service: &Service) -> String {
    let variables = variables_for(project, service);
    match variables.is_empty() {
        true => service.inputs_digest.clone(),
        false => digest::sha256_hex(&format!("{} {variables:?}", service.inputs_digest)),
    }
}

/// Returns the dependencies of a service that have a provider.
pub(crate) fn providers_of<'a>(
    project: &'a Project,
    service: &'a Service,
) -> impl Iterator<Item = &'a str> {
    let depends_on = service.depends_on.keys().map(String::as_str);
    depends_on.filter(|name| {
        let other = project.service(name);
        other.is_some_and(|other| other.provider.is_some())
    })
}

/// Returns a warning for each provider variable that overrides one in the Compose file. Only unprefixed
/// variables can.
fn override_warnings(project: &Project, service: &Service) -> Vec<String> {
    let mut warnings = Vec::new();
    for name in providers_of(project, service) {
        let exported = project.provider_outputs.services.get(name);
        for (key, value) in exported.iter().flat_map(|exported| &exported.raw) {
            let declared = service.environment.get(key);
            if declared.is_some_and(|declared| declared.as_ref() != Some(value)) {
                warnings.push(format!(
                    "provider {name} overrides the value of {key} that service {} sets in the Compose file",
                    service.name
                ));
            }
        }
    }
    warnings
}
