//! The settings of a task for which a pod has no field: the annotation `orc.dev/extras`.
//!
//! Lowering moves all that it can from a [`ContainerSpec`] to the pod, and stores the rest here. The node agent
//! builds the container and the sandbox from the pod, and then applies the extras.
//!
//! They can grant access to the host, through mounts and devices for example. Pod Security admission therefore
//! rejects every container option that it does not know to be harmless.

pub mod compose;
mod options;
mod render;
mod template;
pub mod variables;

use std::collections::{BTreeMap, BTreeSet};

use orc_base::{Error, Result};
use orc_host::container::isolation::UserNamespace;
use orc_host::container::sandbox::SandboxSpec;
use orc_host::container::{ContainerSpec, Mount, RestartTiming};
use orc_host::swarm::Hooks;
use orc_kube::annotation::Key;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::extras::compose::ComposeTask;
pub(crate) use crate::extras::options::non_default_fields;
pub use crate::extras::render::{Payloads, render};
pub use crate::extras::template::{escape, expand, expand_partial, is_template};
use crate::extras::variables::Variables;
use crate::keys::{EXTRAS, TASK_LABEL_PREFIX};

/// The settings of a pod's containers and sandbox that the pod spec cannot express.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Extras {
    /// The container's name in the pod.
    #[serde(rename = "of")]
    pub container_name: String,
    /// Its options. Only those that differ from their defaults are stored.
    #[serde(with = "options", skip_serializing_if = "is_default")]
    pub container: ContainerSpec,
    /// The UID and GID of each secret and config file, by path.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub owners: BTreeMap<String, (u32, u32)>,
    /// The paths of the secrets and configs that are templates.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub templates: BTreeSet<String>,
    /// The service's template variables, if a template that is rendered on the node may need them.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub variables: Variables,
    /// The sandbox's hostname, if it is not valid in a pod spec.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hostname: Option<String>,
    /// The sandbox's domain name, unless it is part of `hostname`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub domain: Option<String>,
    /// Present if the task behaves like a Compose container on one host.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub compose: Option<ComposeTask>,
    /// Host entries that resolve to the node itself (`host-gateway`).
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub extra_hosts: Vec<(String, String)>,
    /// The sandbox's networks, and whether each is internal.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub networks: BTreeMap<String, bool>,
    /// The smallest MTU option of those networks.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub path_mtu: Option<u32>,
    /// The timing of container restarts.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[serde(rename = "pace")]
    pub restart_timing: Option<RestartTiming>,
    /// Lifecycle hooks in addition to those in the pod spec.
    #[serde(skip_serializing_if = "is_default")]
    pub hooks: Hooks,
    /// For a sidecar, the name of the service that Docker clients see.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub service: Option<String>,
    /// The containers that start before this one, and whether each must be healthy.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    #[serde(rename = "after")]
    pub depends_on: BTreeMap<String, bool>,
    /// The extras of the pod's other containers.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[serde(rename = "beside")]
    pub sidecars: Vec<Extras>,
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

impl Extras {
    pub const KEY: Key<Self> = Key::json(EXTRAS);

    /// Builds the extras from the fields that lowering left in `rest`. Fails with `Unsupported` for a field
    /// that tasks cannot have.
    pub fn from_remainder(container: &str, mut rest: ContainerSpec) -> Result<Self> {
        let mut options = ContainerSpec::default();
        options::move_options(&mut rest, &mut options);
        if let Some(field) = non_default_fields(&rest)?.keys().next() {
            let field = field.replace('_', " ");
            return Err(Error::unsupported(format!(
                "`{field}` is not supported for cluster tasks: remove it"
            )));
        }
        Ok(Self {
            container_name: container.to_owned(),
            container: options,
            ..Self::default()
        })
    }

    /// Whether there are no settings, so that the annotation can be omitted.
    pub fn is_empty(&self) -> bool {
        let empty = Self {
            container_name: self.container_name.clone(),
            ..Self::default()
        };
        *self == empty
    }

    /// The extras of the named container, or `None` if it has none.
    pub fn for_container(&self, container: &str) -> Option<&Self> {
        let mut all = std::iter::once(self).chain(&self.sidecars);
        all.find(|extras| extras.container_name == container)
    }

    /// Parses the pod's annotation. Returns `None` if it is absent.
    pub fn from_annotations<S: AsRef<str>>(
        annotations: &BTreeMap<String, S>,
    ) -> Result<Option<Self>> {
        Self::KEY.parse(annotations.get(EXTRAS).map(AsRef::as_ref))
    }

    pub fn to_annotation(&self) -> Result<String> {
        serde_json::to_string(self).map_err(Error::from)
    }

    /// Applies the extras to a container spec built from the pod: lists are extended and scalars are
    /// replaced. Does nothing if the container has no extras. `variables` comes from [`variables::for_task`].
    pub fn apply_to_container(
        &self,
        name: &str,
        container: &mut ContainerSpec,
        variables: &Variables,
    ) -> Result<()> {
        let Some(overrides) = self.for_container(name) else {
            return Ok(());
        };
        let mut overrides = overrides.container.clone();
        if !variables.is_empty() {
            self.expand_templates(&mut overrides, variables)?;
        }
        options::move_options(&mut overrides, container);
        Ok(())
    }

    /// Merges the service's and the task's template variables. As in Docker, the slot of a global task is its
    /// node's ID.
    pub fn template_variables(&self, task_variables: &Variables) -> Variables {
        let mut all = self.variables.clone();
        all.extend(task_variables.clone());
        if let (Some(slot), Some(node)) =
            (all.get_mut(".Task.Slot"), task_variables.get(".Node.ID"))
            && slot == "0"
        {
            slot.clone_from(node);
        }
        all
    }

    /// Only these fields have templates: `{{.Name}}` in a log option or a user's label is not a Swarm
    /// template.
    fn expand_templates(
        &self,
        container: &mut ContainerSpec,
        task_variables: &Variables,
    ) -> Result<()> {
        let mut variables = self.template_variables(task_variables);
        let labels = container
            .labels
            .iter_mut()
            .filter(|(key, _)| key.starts_with(TASK_LABEL_PREFIX));
        for text in labels.map(|(_, label)| label).chain(&mut container.env) {
            *text = expand(text, &variables)?;
        }
        // Existing volumes of global services are named after slot 0.
        variables.extend(task_variables.clone());
        expand_mounts(&mut container.mounts, &|text| expand(text, &variables))
    }

    /// Applies the extras to a sandbox spec built from the pod.
    pub fn apply_to_sandbox(&self, sandbox: &mut SandboxSpec, variables: &Variables) -> Result<()> {
        if let Some(hostname) = &self.hostname {
            sandbox.hostname = expand(hostname, &self.template_variables(variables))?;
        }
        if let Some(domain) = &self.domain {
            sandbox.domain.clone_from(domain);
            sandbox
                .sysctls
                .insert("kernel.domainname".into(), domain.clone());
        }
        sandbox.extra_hosts.extend(self.extra_hosts.iter().cloned());
        // The sandbox needs the user namespace too, so that it owns the network namespace.
        sandbox.user_namespace |= self.container.userns == UserNamespace::Auto;
        sandbox.segments.clone_from(&self.networks);
        sandbox.path_mtu = self.path_mtu;
        // With `pid: service:app`, the process of `app` must be PID 1, as on a single host.
        sandbox.shares_processes &= self.sidecars.is_empty();
        Ok(())
    }
}

/// Expands the templates in every string of the mounts.
pub(crate) fn expand_mounts(
    mounts: &mut Vec<Mount>,
    expand_text: &dyn Fn(&str) -> Result<String>,
) -> Result<()> {
    *mounts = serde_json::from_value(expand_value(&serde_json::to_value(&mounts)?, expand_text)?)?;
    Ok(())
}

fn expand_value(value: &Value, expand_text: &dyn Fn(&str) -> Result<String>) -> Result<Value> {
    Ok(match value {
        Value::String(text) if is_template(text) => expand_text(text)?.into(),
        Value::Array(items) => {
            let items = items.iter().map(|item| expand_value(item, expand_text));
            Value::Array(items.collect::<Result<_>>()?)
        }
        Value::Object(map) => {
            let fields = map.iter();
            let fields =
                fields.map(|(key, value)| Ok((key.clone(), expand_value(value, expand_text)?)));
            Value::Object(fields.collect::<Result<_>>()?)
        }
        other => other.clone(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn extras_without_templates_keep_the_released_format() {
        let released = r#"{"of":"web","hostname":"web-{{.Task.Slot}}"}"#;
        let extras: Extras = serde_json::from_str(released).unwrap();
        assert_eq!(extras.to_annotation().unwrap(), released);
    }
}
