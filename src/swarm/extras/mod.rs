//! What a task is asked that a pod has no words for: one annotation of the pod.
//!
//! Docker's containers can be told more than Kubernetes' can: volumes by their names, users and groups by
//! theirs, limits of processes, templates. Whoever makes a pod of a [`ContainerSpec`] says all it can in the
//! pod's own words, and what is left of the spec stands here as it is. The node's agent makes its container
//! and its sandbox of the pod's words and then adds the extras ([`Extras::add`], [`Extras::add_to_sandbox`]).
//!
//! Nothing here gives a power that a pod could not ask for in its own words.

pub mod compose;
mod render;
mod template;
pub mod variables;

use std::collections::{BTreeMap, BTreeSet};

use orc_base::{Context, Error, Result};
use orc_host::container::{ContainerSpec, RestartTiming};
use orc_host::sandbox::SandboxSpec;
use orc_host::swarm::Hooks;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::extras::compose::ComposeTask;
pub use crate::extras::render::{Payloads, render};
pub use crate::extras::template::{asks, escape, expand, expand_early};
use crate::extras::variables::Variables;
use crate::keys::{EXTRAS, OF_TASKS};

/// The fields of a [`ContainerSpec`] that may be left to the extras. Any other that the pod does not say
/// is refused when the pod is made.
const FIELDS: [&str; 28] = [
    "annotations",
    "anonymous_volumes",
    "api_socket",
    "cgroup",
    "command",
    "device_requests",
    "device_rules",
    "devices",
    "entrypoint",
    "env",
    "groups",
    "healthcheck",
    "init",
    "labels",
    "log",
    "mounts",
    "no_new_privileges",
    "oom_score_adj",
    "platform",
    "resources",
    "runtime",
    "seccomp_profile",
    "security_modules",
    "stop_signal",
    "system_mounts",
    "ulimits",
    "user",
    "userns",
];

/// What the containers of a pod, and its sandbox, are asked beside the pod's own words.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Extras {
    /// The container's name in the pod.
    pub of: String,
    /// Fields of its [`ContainerSpec`].
    #[serde(skip_serializing_if = "Map::is_empty")]
    pub container: Map<String, Value>,
    /// Who owns the files that it is given, by where they appear: user and group.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub owners: BTreeMap<String, (u32, u32)>,
    /// The paths of the secrets and configs that are templates.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub templates: BTreeSet<String>,
    /// The facts of the service, if a template that is rendered on the node may ask for them.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub variables: Variables,
    /// The sandbox's host name, when a pod cannot have it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hostname: Option<String>,
    /// The sandbox's domain name, unless it is part of `hostname`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub domain: Option<String>,
    /// Present if the task behaves like a Compose container on one host.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub compose: Option<ComposeTask>,
    /// Names of the node itself: `host-gateway`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub extra_hosts: Vec<(String, String)>,
    /// The networks that the sandbox is on, and whether they are internal.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub networks: BTreeMap<String, bool>,
    /// How the container is started again.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pace: Option<RestartTiming>,
    /// What runs in the container beside the hooks that the pod says.
    #[serde(skip_serializing_if = "is_nothing")]
    pub hooks: Hooks,
    /// Of a further container: the service that it is for Docker's users.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub service: Option<String>,
    /// The containers that are started before it, and whether they have to be healthy.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub after: BTreeMap<String, bool>,
    /// The same of further containers.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub beside: Vec<Extras>,
}

fn is_nothing(hooks: &Hooks) -> bool {
    *hooks == Hooks::default()
}

impl Extras {
    /// What is left of a container's spec. `Unsupported` names what no task can have.
    pub fn left_of(container: &str, rest: &ContainerSpec) -> Result<Self> {
        let left = non_default(rest)?;
        if let Some(field) = left.keys().find(|field| !FIELDS.contains(&field.as_str())) {
            let field = field.replace('_', " ");
            return Err(Error::unsupported(format!(
                "`{field}` is not supported for cluster tasks: remove it"
            )));
        }
        Ok(Self {
            of: container.to_owned(),
            container: left,
            ..Self::default()
        })
    }

    /// Whether the pod says all there is to say.
    pub fn is_empty(&self) -> bool {
        let nothing = Self {
            of: self.of.clone(),
            ..Self::default()
        };
        *self == nothing
    }

    /// What is said of a container; nothing for one that its pod says all of.
    pub fn about(&self, container: &str) -> Option<&Self> {
        let mut all = std::iter::once(self).chain(&self.beside);
        all.find(|one| one.of == container)
    }

    /// Reads the annotation of a pod; nothing when it has none.
    pub fn read<S: AsRef<str>>(annotations: &BTreeMap<String, S>) -> Result<Option<Self>> {
        let text = annotations.get(EXTRAS).map(AsRef::as_ref);
        let read = |text: &str| serde_json::from_str(text).context(|| format!("parse {EXTRAS}"));
        text.map(read).transpose()
    }

    /// As the annotation says it.
    pub fn to_text(&self) -> Result<String> {
        serde_json::to_string(self).map_err(Error::from)
    }

    /// Adds to what the agent made of the pod's words: lists grow, single values are replaced. A container that
    /// nothing is said of stays as it is. `facts` are what [`variables::of_task`] says.
    pub fn add(&self, name: &str, container: &mut ContainerSpec, facts: &Variables) -> Result<()> {
        let Some(own) = self.about(name) else {
            return Ok(());
        };
        let mut whole = Value::Object(fields(container)?);
        for (field, value) in &own.container {
            if FIELDS.contains(&field.as_str()) {
                merge(&mut whole[field], self.expanded(field, value, facts)?);
            }
        }
        *container = serde_json::from_value(whole)
            .context(|| format!("apply {EXTRAS} to container {name}"))?;
        Ok(())
    }

    /// All that a template of the task may ask for. As in Docker, the slot of a global task is its node's ID.
    pub fn facts(&self, of_task: &Variables) -> Variables {
        let mut all = self.variables.clone();
        all.extend(of_task.clone());
        if let (Some(slot), Some(node)) = (all.get_mut(".Task.Slot"), of_task.get(".Node.ID"))
            && slot == "0"
        {
            slot.clone_from(node);
        }
        all
    }

    /// Only these fields have templates: `{{.Name}}` in a log option or a user's label is not Swarm's.
    fn expanded(&self, field: &str, value: &Value, of_task: &Variables) -> Result<Value> {
        let mut facts = self.facts(of_task);
        let mut value = value.clone();
        match (field, &mut value) {
            _ if of_task.is_empty() => {}
            ("env", value) => *value = filled(value, &|text| expand(text, &facts))?,
            ("mounts", value) => {
                // Existing volumes of global services are named after slot 0.
                facts.extend(of_task.clone());
                *value = filled(value, &|text| expand(text, &facts))?;
            }
            ("labels", Value::Object(labels)) => {
                for (_, label) in labels
                    .iter_mut()
                    .filter(|(key, _)| key.starts_with(OF_TASKS))
                {
                    *label = filled(label, &|text| expand(text, &facts))?;
                }
            }
            _ => {}
        }
        Ok(value)
    }

    /// Adds to the sandbox that the agent made of the pod's words.
    pub fn add_to_sandbox(&self, sandbox: &mut SandboxSpec, facts: &Variables) -> Result<()> {
        if let Some(hostname) = &self.hostname {
            sandbox.hostname = expand(hostname, &self.facts(facts))?;
        }
        if let Some(domain) = &self.domain {
            sandbox.domain.clone_from(domain);
            sandbox
                .sysctls
                .insert("kernel.domainname".into(), domain.clone());
        }
        sandbox.extra_hosts.extend(self.extra_hosts.iter().cloned());
        // So the network namespace belongs to it too.
        sandbox.user_namespace |= self
            .container
            .get("userns")
            .is_some_and(|mode| mode == "auto");
        sandbox.segments.clone_from(&self.networks);
        // With `pid: service:app` the program of `app` has number 1, as on one machine.
        sandbox.shares_processes &= self.beside.is_empty();
        Ok(())
    }
}

/// The fields of a struct that differ from their defaults.
pub(crate) fn non_default<T: Serialize + Default>(spec: &T) -> Result<Map<String, Value>> {
    let (mut all, defaults) = (fields(spec)?, fields(&T::default())?);
    all.retain(|field, value| defaults.get(field) != Some(value));
    Ok(all)
}

fn fields(spec: &impl Serialize) -> Result<Map<String, Value>> {
    match serde_json::to_value(spec)? {
        Value::Object(fields) => Ok(fields),
        _ => Err(Error::internal("the container spec is not a JSON object")),
    }
}

/// Every text of a value with its templates filled in.
pub(crate) fn filled(value: &Value, fill: &dyn Fn(&str) -> Result<String>) -> Result<Value> {
    Ok(match value {
        Value::String(text) if asks(text) => fill(text)?.into(),
        Value::Array(items) => {
            let items = items.iter().map(|item| filled(item, fill));
            Value::Array(items.collect::<Result<_>>()?)
        }
        Value::Object(map) => {
            let fields = map.iter();
            let fields = fields.map(|(key, value)| Ok((key.clone(), filled(value, fill)?)));
            Value::Object(fields.collect::<Result<_>>()?)
        }
        other => other.clone(),
    })
}

fn merge(into: &mut Value, more: Value) {
    match (into, more) {
        (Value::Array(all), Value::Array(more)) => all.extend(more),
        (Value::Object(all), Value::Object(more)) => {
            for (key, value) in more {
                merge(all.entry(key).or_insert(Value::Null), value);
            }
        }
        // What is absent in the extras is left as it is.
        (_, Value::Null) => {}
        (into, more) => *into = more,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn extras_without_templates_keep_the_released_format() {
        let released = r#"{"of":"web","hostname":"web-{{.Task.Slot}}"}"#;
        let extras: Extras = serde_json::from_str(released).unwrap();
        assert_eq!(extras.to_text().unwrap(), released);
    }
}
