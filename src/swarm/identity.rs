//! Who a service is in the cluster: what its objects keep through all changes.

use orc_base::Result;
use orc_host::swarm::ServiceSpec;
use orc_kube::Object;
use orc_kube::selector::Labels;

use crate::id;
use crate::keys::{ID, ITERATION, SERVICE};
use crate::names::{self, NamespacedName, label};

/// A service's place, and how its pods are known.
#[derive(Debug, Clone, PartialEq)]
pub struct Identity {
    /// What Docker's users call it.
    pub name: String,
    /// Its id.
    pub id: String,
    /// Its namespace, and the name under which it is found.
    pub place: NamespacedName,
    /// The name of the container in its pods.
    pub container: String,
    /// The labels of its pods that tell them from others.
    pub selector: Labels,
    /// How often its job was begun anew.
    pub iteration: u64,
    /// The secret with which its image is fetched.
    pub registry: Option<String>,
}

impl Identity {
    /// That of a service to be made. `Invalid` when nothing can have its name.
    pub fn new(spec: &ServiceSpec, id: String) -> Result<Self> {
        let place = NamespacedName::of(&spec.name, &spec.labels)?;
        Ok(Self {
            name: spec.name.clone(),
            id,
            container: place.name.clone(),
            selector: [(SERVICE.to_owned(), spec.name.clone())].into(),
            iteration: 0,
            registry: None,
            place,
        })
    }

    /// That of a workload, whoever made it.
    pub fn of(workload: &Object) -> Self {
        let name = names::of_workload(workload);
        let containers = workload.list(&["spec", "template", "spec", "containers"]);
        let container = containers.first().and_then(|one| one["name"].as_str());
        let secrets = workload.list(&["spec", "template", "spec", "imagePullSecrets"]);
        let registry = secrets.first().and_then(|one| one["name"].as_str());
        let own = match workload.label(SERVICE) {
            Some(_) => NamespacedName::of(&name, &labels_of(workload)).ok(),
            None => None,
        };
        let own = own.filter(|place| place.namespace == workload.namespace());
        let iteration = workload.annotation(ITERATION);
        Self {
            id: id_of(workload),
            container: container.unwrap_or_default().to_owned(),
            selector: match workload.at(&["spec", "selector", "matchLabels"]) {
                Some(labels) if workload.kind() != "Job" => {
                    serde_json::from_value(labels.clone()).unwrap_or_default()
                }
                _ => [(SERVICE.to_owned(), name.clone())].into(),
            },
            iteration: iteration.and_then(|text| text.parse().ok()).unwrap_or(0),
            registry: registry.map(str::to_owned),
            place: own.unwrap_or_else(|| NamespacedName {
                namespace: workload.namespace().to_owned(),
                name: label(workload.name()),
            }),
            name,
        }
    }

    /// What its workload is called: a job's next run has another name than the last one.
    pub fn workload(&self, is_job: bool) -> String {
        match self.iteration {
            count if is_job && count > 0 => {
                let own: String = self.place.name.chars().take(50).collect();
                format!("{}-{count}", own.trim_end_matches('-'))
            }
            _ => self.place.name.clone(),
        }
    }
}

/// The id of the service that a workload runs.
pub fn id_of(workload: &Object) -> String {
    let own = workload
        .annotation(ID)
        .filter(|_| !names::is_copy(workload))
        .map(str::to_owned);
    own.unwrap_or_else(|| id::of(workload.uid()))
}

fn labels_of(object: &Object) -> std::collections::BTreeMap<String, String> {
    let labels = object.labels().into_iter();
    labels
        .map(|(key, value)| (key.to_owned(), value.to_owned()))
        .collect()
}
