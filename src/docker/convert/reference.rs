//! What services refer to: secrets and configs, which Docker's clients name by both name and id, and
//! networks, which they name by either.
//!
//! Inside, secrets and configs go by their names and overlay networks by their ids; the networks that
//! every machine has go by their names, as their ids differ between machines.

use orc_base::{Error, Result};
use orc_host::network::Network;
use orc_host::swarm::find;
use serde_json::{Value, json};

use crate::convert::unsupported::printable;
use crate::wire::service::{Service, ServiceSpec, Task, TaskNetwork, TaskSpec};

/// Something that has an id and a name.
pub(crate) type Named = (String, String);

/// All that can be referred to.
#[derive(Debug, Default)]
pub(crate) struct References {
    pub(crate) secrets: Vec<Named>,
    pub(crate) configs: Vec<Named>,
    /// Overlay networks.
    pub(crate) networks: Vec<Named>,
    /// The same in full.
    pub(crate) overlays: Vec<Network>,
    /// The networks that every machine has, as they are here.
    pub(crate) predefined: Vec<Named>,
}

/// Whether a service refers to anything.
pub(crate) fn refers(spec: &ServiceSpec) -> bool {
    !spec.networks.is_empty() || task_refers(&spec.task_template)
}

/// Whether a task refers to anything.
pub(crate) fn task_refers(spec: &TaskSpec) -> bool {
    let container = spec.container_spec.as_ref();
    !spec.networks.is_empty()
        || container.is_some_and(|found| !found.secrets.is_empty() || !found.configs.is_empty())
}

fn named((id, name): &Named) -> (&str, &str) {
    (id, name)
}

impl References {
    /// Puts what is meant inside in place of what a client wrote. What is not there is an error.
    pub(crate) fn resolve(&self, spec: &mut ServiceSpec) -> Result<()> {
        for place in spec
            .networks
            .iter_mut()
            .chain(&mut spec.task_template.networks)
        {
            place.target = self.network(&place.target)?;
        }
        let Some(container) = &mut spec.task_template.container_spec else {
            return Ok(());
        };
        for reference in &mut container.secrets {
            let (id, name) = (&reference.secret_id, &reference.secret_name);
            reference.secret_name = source("secret", &self.secrets, id, name)?;
        }
        for reference in &mut container.configs {
            let (id, name) = (&reference.config_id, &reference.config_name);
            reference.config_name = source("config", &self.configs, id, name)?;
        }
        Ok(())
    }

    /// Leaves the names of secrets and configs to the cluster: a namespace may have a copy of one that it cannot list.
    pub(crate) fn assume_sources(&mut self, spec: &ServiceSpec) {
        let Some(container) = &spec.task_template.container_spec else {
            return;
        };
        let assume = |known: &mut Vec<Named>, name: &String| {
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

    fn network(&self, wanted: &str) -> Result<String> {
        // One search, so that an overlay's name goes before the ID prefix of a predefined network.
        let predefined = self.predefined.iter().map(|one| (one, &one.1));
        let overlays = self.networks.iter().map(|one| (one, &one.0));
        let all: Vec<_> = predefined.chain(overlays).collect();
        find(&all, wanted, |(one, _)| named(one))
            .map(|(_, inside)| (*inside).clone())
            .ok_or_else(|| Error::not_found(format!("network {} not found", printable(wanted))))
    }

    /// Replaces the name of a network with its id.
    fn identify(&self, network: &mut String) {
        let mut all = self.predefined.iter().chain(&self.networks);
        if let Some((id, _)) = all.find(|(_, name)| name == network) {
            network.clone_from(id);
        }
    }

    /// Completes both specs of a service, and its virtual IPs.
    pub(crate) fn complete_service(&self, service: &mut Service) {
        for spec in std::iter::once(&mut service.spec).chain(&mut service.previous_spec) {
            self.complete(&mut spec.task_template);
        }
        for address in &mut service.endpoint.virtual_ips {
            self.identify(&mut address.network_id);
        }
    }

    /// Completes the spec of a task, and lists its one address on each of its overlay networks.
    pub(crate) fn complete_task(&self, task: &mut Task) {
        self.complete(&mut task.spec);
        let Some(TaskNetwork { addresses, .. }) = task.networks_attachments.first() else {
            return;
        };
        let places = task.spec.networks.iter();
        let overlays =
            places.filter_map(|place| self.overlays.iter().find(|one| one.id == place.target));
        let attach = |overlay| TaskNetwork {
            network: task_network(overlay),
            addresses: addresses.clone(),
        };
        let attachments: Vec<TaskNetwork> = overlays.map(attach).collect();
        if !attachments.is_empty() {
            task.networks_attachments = attachments;
        }
    }

    /// Adds the ids that Docker's clients look at. What is gone has none.
    pub(crate) fn complete(&self, spec: &mut TaskSpec) {
        for place in &mut spec.networks {
            self.identify(&mut place.target);
        }
        let id_of = |things: &[Named], wanted: &str| {
            let found = things.iter().find(|(_, name)| name == wanted);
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

/// An overlay network in the form that tasks have.
fn task_network(network: &Network) -> Value {
    let spec = &network.spec;
    let driver = json!({"Name": spec.driver});
    let mut shown = json!({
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
            shown["Spec"][member] = true.into();
        }
    }
    shown
}

/// The name of a secret or config. An id says which one is meant; orc's own client says only the name.
fn source(kind: &str, things: &[Named], id: &str, name: &str) -> Result<String> {
    let wanted = if id.is_empty() { name } else { id };
    let found = find(things, wanted, named).map(|(_, name)| name.clone());
    found.ok_or_else(|| {
        let shown = if name.is_empty() { id } else { name };
        Error::invalid(format!("{kind} {} not found", printable(shown)))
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
    fn names_and_ids_find_things() {
        let networks = references().networks;
        let found = |wanted| find(&networks, wanted, named).map(|(_, name)| name.as_str());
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
    fn a_name_goes_before_an_id_prefix() {
        let mut references = references();
        assert_eq!(references.network("h").unwrap(), "host");
        references.networks.push(("xyz".into(), "h".into()));
        assert_eq!(references.network("h").unwrap(), "xyz");
    }

    #[test]
    fn references_are_resolved_and_completed() {
        let text = r#"{"TaskTemplate":{"Networks":[{"Target":"front"},{"Target":"h0"}],"ContainerSpec":{
            "Secrets":[{"SecretID":"s1","SecretName":"pw"},{"SecretName":"key"}],
            "Configs":[{"ConfigID":"c1","ConfigName":""}]}}}"#;
        let mut spec: ServiceSpec = serde_json::from_str(text).unwrap();
        assert!(refers(&spec) && !refers(&ServiceSpec::default()));
        references().resolve(&mut spec).unwrap();
        let task = &mut spec.task_template;
        let targets = |task: &TaskSpec| {
            let targets = task.networks.iter().map(|place| place.target.clone());
            targets.collect::<Vec<_>>()
        };
        assert_eq!(targets(task), ["abc", "host"]);
        references().complete(task);
        assert_eq!(targets(task), ["abc", "h0"]);
        let container = task.container_spec.as_ref().unwrap();
        assert_eq!(container.secrets[1].secret_id, "s2");
        assert_eq!(container.configs[0].config_name, "conf");
    }

    #[test]
    fn what_is_not_there_is_told() {
        for (text, told) in [
            (r#"{"Networks":[{"Target":"nope"}]}"#, "network nope"),
            (
                r#"{"TaskTemplate":{"ContainerSpec":{"Secrets":[{"SecretID":"s9","SecretName":"pw"}]}}}"#,
                "secret pw",
            ),
        ] {
            let mut spec: ServiceSpec = serde_json::from_str(text).unwrap();
            let error = references().resolve(&mut spec).unwrap_err();
            assert!(error.to_string().contains(told), "{error}");
        }
    }
}
