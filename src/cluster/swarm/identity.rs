//! The identity of a service: the names, ID and selector that stay the same across updates.

use orc_base::Result;
use orc_host::swarm::{STACK, ServiceSpec};
use orc_kube::Object;
use orc_kube::annotation::or_warn;
use orc_kube::selector::Labels;

use crate::id;
use crate::keys::{ID, ITERATION, NAME, SERVICE};
use crate::names::{self, NamespacedName, label};

/// The part of an object name that every suffix leaves intact.
pub const JOB_STEM_LEN: usize = 50;

/// The names that tie a service to its Kubernetes objects and pods.
#[derive(Debug, Clone, PartialEq)]
pub struct Identity {
    /// The Docker service name.
    pub name: String,
    /// The Docker service ID.
    pub id: String,
    /// The namespace and base name of its Kubernetes objects.
    pub key: NamespacedName,
    /// The name of the container in its pods.
    pub container: String,
    /// The labels that select its pods.
    pub selector: Labels,
    /// The number of times that its job has been rerun.
    pub iteration: u64,
    /// The name of the image pull secret.
    pub pull_secret: Option<String>,
}

impl Identity {
    /// Creates the identity of a new service. Fails with `Invalid` if its name cannot be mapped to a
    /// Kubernetes name.
    pub fn new(spec: &ServiceSpec, id: String) -> Result<Self> {
        let key = NamespacedName::from_docker_name(&spec.name, &spec.labels)?;
        Ok(Self {
            name: spec.name.clone(),
            id,
            container: key.name.clone(),
            selector: [(SERVICE.to_owned(), names::service_label(&spec.name))].into(),
            iteration: 0,
            pull_secret: None,
            key,
        })
    }

    /// Derives the identity of an existing workload, whether or not orc created it.
    pub fn from_workload(workload: &Object) -> Self {
        let name = names::service_name(workload);
        let containers = workload.list(&["spec", "template", "spec", "containers"]);
        let container = containers.first().and_then(|item| item["name"].as_str());
        let secrets = workload.list(&["spec", "template", "spec", "imagePullSecrets"]);
        let pull_secret = secrets.first().and_then(|item| item["name"].as_str());
        let labelled_key = match workload.label(SERVICE) {
            // Unlike a Job's name, the container's has no suffix.
            Some(_) if workload.annotation(NAME).is_some() => {
                container.map(|name| NamespacedName {
                    namespace: workload.namespace().to_owned(),
                    name: name.to_owned(),
                })
            }
            Some(_) => NamespacedName::from_docker_name(&name, &labels_of(workload)).ok(),
            None => None,
        };
        let labelled_key = labelled_key.filter(|key| key.namespace == workload.namespace());

        Self {
            id: service_id(workload),
            container: container.unwrap_or_default().to_owned(),
            selector: match workload.at(&["spec", "selector", "matchLabels"]) {
                Some(labels) if workload.kind() != "Job" => {
                    serde_json::from_value(labels.clone()).unwrap_or_default()
                }
                _ => [(SERVICE.to_owned(), names::service_label(&name))].into(),
            },
            iteration: or_warn(ITERATION.get(workload)).unwrap_or(0),
            pull_secret: pull_secret.map(str::to_owned),
            key: labelled_key.unwrap_or_else(|| NamespacedName {
                namespace: workload.namespace().to_owned(),
                name: label(workload.name()),
            }),
            name,
        }
    }

    /// Switches a new service to its [`names::hashed`] name.
    pub fn use_hashed_name(&mut self, spec: &ServiceSpec) {
        self.key.name = names::hashed(short_name(spec));
        self.container.clone_from(&self.key.name);
    }

    /// Whether its objects need the annotation [`NAME`], because their label or their name has a hash.
    pub fn is_hashed(&self, spec: &ServiceSpec) -> bool {
        names::service_label(&self.name) != self.name
            || self.key.name == names::hashed(short_name(spec))
    }

    /// Each rerun of a job gets a new name, with the iteration as a suffix.
    pub fn workload_name(&self, is_job: bool) -> String {
        match self.iteration {
            iteration if is_job && iteration > 0 => {
                let stem: String = self.key.name.chars().take(JOB_STEM_LEN).collect();
                format!("{}-{iteration}", stem.trim_end_matches('-'))
            }
            _ => self.key.name.clone(),
        }
    }
}

/// The Docker service ID of a workload. A copy in another namespace gets its own ID.
pub fn service_id(workload: &Object) -> String {
    let stored = workload
        .annotation(ID)
        .filter(|_| !names::is_copy(workload))
        .map(str::to_owned);
    stored.unwrap_or_else(|| id::from_uid(workload.uid()))
}

fn labels_of(object: &Object) -> std::collections::BTreeMap<String, String> {
    let labels = object.labels().into_iter();
    labels
        .map(|(key, value)| (key.to_owned(), value.to_owned()))
        .collect()
}

/// A service's name within its stack.
pub fn short_name(spec: &ServiceSpec) -> &str {
    spec.labels
        .get(STACK)
        .map_or(&spec.name, |stack| names::short_name(&spec.name, stack))
}
