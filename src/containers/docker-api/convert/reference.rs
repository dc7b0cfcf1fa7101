//! Resolves a service's references to secrets, configs and networks.
//!
//! Docker clients refer to secrets and configs by both name and ID, and to networks by either. Internally,
//! secrets and configs are referenced by name and overlay networks by ID. Predefined networks are referenced
//! by name, because their IDs differ between nodes.

use orc_base::{Error, Result};
use orc_host::network::Network;
use orc_host::swarm::find;
use serde_json::{Value, json};

use crate::convert::unsupported::printable;
use crate::wire::service::{Service, ServiceSpec, Task, TaskNetwork, TaskSpec};

pub(crate) type IdAndName = (String, String);

/// The objects that a service can refer to.
#[derive(Debug, Default)]
pub(crate) struct References {
    pub(crate) secrets: Vec<IdAndName>,
    pub(crate) configs: Vec<IdAndName>,
    /// Overlay networks.
    pub(crate) networks: Vec<IdAndName>,
    /// The full objects of `networks`.
    pub(crate) overlays: Vec<Network>,
    /// The networks that exist on every node, with their IDs on this node.
    pub(crate) predefined: Vec<IdAndName>,
}

pub(crate) fn has_references(spec: &ServiceSpec) -> bool {
    !spec.networks.is_empty() || task_has_references(&spec.task_template)
}

pub(crate) fn task_has_references(spec: &TaskSpec) -> bool {
    let container = spec.container_spec.as_ref();
    !spec.networks.is_empty()
        || container
            .is_some_and(|container| !container.secrets.is_empty() || !container.configs.is_empty())
}

fn id_and_name((id, name): &IdAndName) -> (&str, &str) {
    (id, name)
}

impl References {
    /// Replaces the client's references with the internal ones. Fails if a referenced object does not exist.
    pub(crate) fn resolve(&self, spec: &mut ServiceSpec) -> Result<()> {
        for attachment in spec
            .networks
            .iter_mut()
            .chain(&mut spec.task_template.networks)
        {
            attachment.target = self.resolve_network(&attachment.target)?;
        }
        let Some(container) = &mut spec.task_template.container_spec else {
            return Ok(());
        };
        for reference in &mut container.secrets {
            let (id, name) = (&reference.secret_id, &reference.secret_name);
            reference.secret_name = resolve_name("secret", &self.secrets, id, name)?;
        }
        for reference in &mut container.configs {
            let (id, name) = (&reference.config_id, &reference.config_name);
            reference.config_name = resolve_name("config", &self.configs, id, name)?;
        }
        Ok(())
    }

    /// Defers checking the names of secrets and configs to the cluster, because a namespace may hold a copy
    /// of one that it cannot list.
    pub(crate) fn assume_secrets_and_configs_exist(&mut self, spec: &ServiceSpec) {
        let Some(container) = &spec.task_template.container_spec else {
            return;
        };
        let assume = |known: &mut Vec<IdAndName>, name: &String| {
            if known.iter().all(|(_, other)| other != name) {
                known.push((name.clone(), name.clone()));
            }
        };
        for secret in &container.secrets {
            assume(&mut self.secrets, &secret.secret_name);
        }
        for config in &container.configs {
            assume(&mut self.configs, &config.config_name);
        }
    }

    fn resolve_network(&self, wanted: &str) -> Result<String> {
        // Search both lists at once, so that an overlay's name takes precedence over the ID prefix of a
        // predefined network.
        let predefined = self.predefined.iter().map(|entry| (entry, &entry.1));
        let overlays = self.networks.iter().map(|entry| (entry, &entry.0));
        let all: Vec<_> = predefined.chain(overlays).collect();
        find(&all, wanted, |(entry, _)| id_and_name(entry))
            .map(|(_, reference)| (*reference).clone())
            .ok_or_else(|| Error::not_found(format!("network {} not found", printable(wanted))))
    }

    fn replace_name_with_id(&self, network: &mut String) {
        let mut all = self.predefined.iter().chain(&self.networks);
        if let Some((id, _)) = all.find(|(_, name)| name == network) {
            network.clone_from(id);
        }
    }

    /// Fills in the IDs in a service's current spec, previous spec and virtual IPs.
    pub(crate) fn complete_service(&self, service: &mut Service) {
        for spec in std::iter::once(&mut service.spec).chain(&mut service.previous_spec) {
            self.fill_ids(&mut spec.task_template);
        }
        for address in &mut service.endpoint.virtual_ips {
            self.replace_name_with_id(&mut address.network_id);
        }
    }

    /// Fills in the IDs in a task's spec, and lists its single address on each of its overlay networks.
    pub(crate) fn complete_task(&self, task: &mut Task) {
        self.fill_ids(&mut task.spec);
        let Some(TaskNetwork { addresses, .. }) = task.networks_attachments.first() else {
            return;
        };
        let requested = task.spec.networks.iter();
        let overlays = requested.filter_map(|attachment| {
            self.overlays
                .iter()
                .find(|overlay| overlay.id == attachment.target)
        });
        let attach = |overlay| TaskNetwork {
            network: task_network(overlay),
            addresses: addresses.clone(),
        };
        let attachments: Vec<TaskNetwork> = overlays.map(attach).collect();
        if !attachments.is_empty() {
            task.networks_attachments = attachments;
        }
    }

    /// Fills in the IDs that Docker clients read. A deleted object gets no ID.
    pub(crate) fn fill_ids(&self, spec: &mut TaskSpec) {
        for attachment in &mut spec.networks {
            self.replace_name_with_id(&mut attachment.target);
        }
        let id_of = |objects: &[IdAndName], wanted: &str| {
            let found = objects.iter().find(|(_, name)| name == wanted);
            found.map(|(id, _)| id.clone()).unwrap_or_default()
        };
        if let Some(container) = &mut spec.container_spec {
            for reference in &mut container.secrets {
                reference.secret_id = id_of(&self.secrets, &reference.secret_name);
            }
            for reference in &mut container.configs {
                reference.config_id = id_of(&self.configs, &reference.config_name);
            }
        }
    }
}

/// An overlay network as it appears in a task's `NetworksAttachments`.
fn task_network(network: &Network) -> Value {
    let spec = &network.spec;
    let driver = json!({"Name": spec.driver});
    let mut json = json!({
        "ID": network.id,
        "Version": {},
        "CreatedAt": network.created.to_string(),
        "UpdatedAt": network.created.to_string(),
        "Spec": {"Name": spec.name, "Labels": spec.labels, "DriverConfiguration": driver, "Scope": "swarm"},
        "DriverState": driver,
        "IPAMOptions": {"Driver": {"Name": "default"}},
    });
    for (member, is_set) in [("Attachable", spec.attachable), ("Internal", spec.internal)] {
        if is_set {
            json["Spec"][member] = true.into();
        }
    }
    json
}

/// Returns the name of the referenced secret or config. The ID takes precedence if present; orc's own client
/// sends only the name.
fn resolve_name(kind: &str, objects: &[IdAndName], id: &str, name: &str) -> Result<String> {
    let wanted = if id.is_empty() { name } else { id };
    let found = find(objects, wanted, id_and_name).map(|(_, name)| name.clone());
    found.ok_or_else(|| {
        let label = if name.is_empty() { id } else { name };
        Error::invalid(format!("{kind} {} not found", printable(label)))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn references() -> References {
        let pair = |id: &str, name: &str| (id.to_owned(), name.to_owned());
        References {
            secrets: vec![pair("s1", "pw"), pair("s2", "key")],
            configs: vec![pair("c1", "conf")],
            networks: vec![pair("abc", "front"), pair("abd", "back")],
            overlays: Vec::new(),
            predefined: vec![pair("h0", "host")],
        }
    }

    #[test]
    fn lookup_by_name_or_id() {
        let networks = references().networks;
        let found = |wanted| find(&networks, wanted, id_and_name).map(|(_, name)| name.as_str());
        for (wanted, expected) in [
            ("front", Some("front")),
            ("abd", Some("back")),
            ("abc", Some("front")),
            ("ab", None),
            ("", None),
            ("x", None),
        ] {
            assert_eq!(found(wanted), expected, "{wanted}");
        }
    }

    #[test]
    fn name_takes_precedence_over_id_prefix() {
        let mut references = references();
        assert_eq!(references.resolve_network("h").unwrap(), "host");
        references.networks.push(("xyz".into(), "h".into()));
        assert_eq!(references.resolve_network("h").unwrap(), "xyz");
    }

    #[test]
    fn references_are_resolved_and_completed() {
        let text = r#"{"TaskTemplate":{"Networks":[{"Target":"front"},{"Target":"h0"}],"ContainerSpec":{
            "Secrets":[{"SecretID":"s1","SecretName":"pw"},{"SecretName":"key"}],
            "Configs":[{"ConfigID":"c1","ConfigName":""}]}}}"#;
        let mut spec: ServiceSpec = serde_json::from_str(text).unwrap();
        assert!(has_references(&spec) && !has_references(&ServiceSpec::default()));
        references().resolve(&mut spec).unwrap();
        let task = &mut spec.task_template;
        let targets = |task: &TaskSpec| {
            let targets = task
                .networks
                .iter()
                .map(|attachment| attachment.target.clone());
            targets.collect::<Vec<_>>()
        };
        assert_eq!(targets(task), ["abc", "host"]);
        references().fill_ids(task);
        assert_eq!(targets(task), ["abc", "h0"]);
        let container = task.container_spec.as_ref().unwrap();
        assert_eq!(container.secrets[1].secret_id, "s2");
        assert_eq!(container.configs[0].config_name, "conf");
    }

    #[test]
    fn missing_reference_is_an_error() {
        for (text, expected) in [
            (r#"{"Networks":[{"Target":"nope"}]}"#, "network nope"),
            (
                r#"{"TaskTemplate":{"ContainerSpec":{"Secrets":[{"SecretID":"s9","SecretName":"pw"}]}}}"#,
                "secret pw",
            ),
        ] {
            let mut spec: ServiceSpec = serde_json::from_str(text).unwrap();
            let error = references().resolve(&mut spec).unwrap_err();
            assert!(error.to_string().contains(expected), "{error}");
        }
    }
}
