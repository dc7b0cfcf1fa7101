//! The images and volumes that the cluster's objects refer to: its part of [`orc_host::storage::in_use`].
//!
//! Pod templates count like pods, so it makes no difference whether a workload is running, waiting, idle,
//! suspended or scaled to zero.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::core::v1::Pod;
use orc_base::{Error, Result};
use orc_host::container::Mount;
use orc_host::storage::in_use::{KEPT_REVISIONS, References};
use orc_host::swarm::{KEEPS_LAYERS, STACK};
use orc_host::volume::project_files::{is_cluster_image, mounted_image};
use orc_kube::annotation::or_warn;
use orc_kube::kinds::{
    CONTROLLER_REVISION, CRON_JOB, DAEMON_SET, DEPLOYMENT, JOB, NODE, PERSISTENT_VOLUME, POD,
    REPLICA_SET, REPLICATION_CONTROLLER, STATEFUL_SET,
};
use orc_kube::volume_keys::LOCAL_PROVISIONER;
use orc_kube::{Object, ObjectKind, Objects};
use orc_reconcile::object::ResourceExt as _;
use orc_reconcile::templates::REVISION;
use orc_reconcile::volume::mounts::SLOT_VARIABLE;
use orc_reconcile::volume::record::{RETAINED, VolumeRecord};
use orc_reconcile::{informer, slots};
use orc_swarm::extras::{Extras, expand, is_template, variables};
use orc_swarm::keys::{APPLIED, EXTRAS, KEPT_LAYERS, LAYERS_NODE, PREVIOUS};
use orc_swarm_api::applied::Applied;
use orc_swarm_api::projects;
use orc_swarm_api::read::list;
use serde_json::Value;

const TEMPLATE: &[&str] = &["spec", "template"];
/// Every kind that has a pod template, and its path.
const TEMPLATES: &[(&ObjectKind, &[&str])] = &[
    (&DEPLOYMENT, TEMPLATE),
    (&REPLICA_SET, TEMPLATE),
    (&REPLICATION_CONTROLLER, TEMPLATE),
    (&STATEFUL_SET, TEMPLATE),
    (&DAEMON_SET, TEMPLATE),
    (&JOB, TEMPLATE),
    (&CRON_JOB, &["spec", "jobTemplate", "spec", "template"]),
    (&CONTROLLER_REVISION, &["data", "spec", "template"]),
];
/// The maximum number of digits in a slot number.
const SLOT_DIGITS: usize = 6;

/// The images and volumes that `node` must keep.
pub async fn read(objects: &dyn Objects, node: &str) -> Result<References> {
    let (mut collector, mut stacks) = (Collector::default(), BTreeSet::new());
    let (mut owners, mut stopped) = (BTreeSet::new(), Collector::default());
    for (kind, path) in TEMPLATES {
        for workload in without_old_revisions(list(objects, kind).await?) {
            collector.add_pod(&workload, workload.get(path), node);
            if workload.label(KEEPS_LAYERS).is_some() {
                stopped.add_pod(&workload, workload.get(path), node);
            }
            // The newest revision comes first.
            if workload
                .controller()
                .is_some_and(|owner| owners.insert(owner.uid))
            {
                let kept = or_warn(KEPT_LAYERS.get(&workload)).unwrap_or_default();
                for (slot, _) in kept.into_iter().filter(|(_, holder)| holder == node) {
                    let name = slots::layers_name(workload.namespace(), workload.uid(), slot);
                    collector.references.layers.insert(name);
                }
            }
            for key in [APPLIED, PREVIOUS] {
                let applied = Applied::from_annotation(&workload, key).unwrap_or_else(|error| {
                    collector.add_unreadable(workload.annotation(key), &error);
                    stacks.extend(workload.label(STACK).map(str::to_owned));
                    None
                });
                let Some(applied) = applied else { continue };
                stacks.extend(applied.spec.labels.get(STACK).cloned());
                for object in &applied.objects {
                    collector.add_pod(&workload, &object["spec"]["template"], node);
                }
            }
        }
    }
    for pod in list(objects, &POD).await? {
        collector.add_pod(&pod, &pod.clone().into_value(), node);
        if pod.annotation(LAYERS_NODE) == Some(node) {
            collector
                .references
                .layers
                .extend(slots::pod_layers(&pod.to()?));
        }
    }
    let cache = informer::read(objects, &[&NODE, &PERSISTENT_VOLUME]).await?;
    if cache
        .nodes
        .get("", node)
        .is_some_and(|node| node.annotations().contains_key(RETAINED))
    {
        return Err(Error::unavailable(format!(
            "node {node} has not reported its volumes since the restore: try again shortly"
        )));
    }
    let Collector {
        mut references,
        templates,
        is_incomplete,
    } = collector;
    references.stopped_volumes = stopped.references.volumes;
    for volume in cache.volumes.all() {
        // Bound or not, the reclaim policy decides when the data is deleted.
        let source = volume.spec.as_ref().and_then(|spec| spec.csi.as_ref());
        let local = source.filter(|csi| csi.driver == LOCAL_PROVISIONER);
        references
            .volumes
            .extend(local.map(|csi| csi.volume_handle.clone()));
    }
    let on_node = BTreeSet::from_iter(
        VolumeRecord::all(&cache)
            .filter(|copy| copy.node == node)
            .map(|copy| copy.volume),
    );
    let names = expansions(&templates, &on_node, node);
    references.volumes.extend(
        names
            .into_iter()
            .filter(|name| on_node.contains(name.as_str())),
    );
    let held = VolumeRecord::all(&cache).filter(|copy| {
        is_incomplete
            || copy.is_moving()
            || copy.node == node && !copy.annotation(RETAINED).is_empty()
    });
    references
        .volumes
        .extend(held.map(|copy| copy.volume.to_owned()));
    for name in projects::histories(objects).await? {
        if let Some(project) = name.strip_suffix(".handover") {
            references.add_handover(&projects::history(objects, &name).await?);
            stacks.insert(project.to_owned());
        }
    }
    for project in stacks {
        references.add_history(&projects::history(objects, &project).await?);
    }
    Ok(references)
}

/// The images that a pod runs or mounts.
pub(crate) fn pod_images(pod: &Object) -> impl Iterator<Item = String> + use<> {
    let mut collector = Collector::default();
    collector.add_pod(pod, &pod.clone().into_value(), "");
    collector.references.images.into_iter()
}

/// Keeps the newest [`KEPT_REVISIONS`] of each workload, and all objects that are not a revision of one.
fn without_old_revisions(mut objects: Vec<Object>) -> Vec<Object> {
    let revision = |object: &Object| match object.kind() {
        "ReplicaSet" => object.annotation(REVISION)?.parse().ok(),
        _ => object.number(&["revision"]),
    };
    objects.sort_by_cached_key(|object| Reverse(revision(object)));
    let mut counts: BTreeMap<String, usize> = BTreeMap::new();
    objects.retain(|object| {
        revision(object)
            .and(object.controller())
            .is_none_or(|owner| {
                let count = counts.entry(owner.uid).or_default();
                *count += 1;
                *count <= KEPT_REVISIONS
            })
    });
    objects
}

/// Volume names that depend on the slot or the node, with the variables of their service.
type Templates = BTreeSet<(String, variables::Variables)>;

#[derive(Default)]
struct Collector {
    references: References,
    templates: Templates,
    /// Some object has unknown mounts, so all named volumes are kept.
    is_incomplete: bool,
}

impl Collector {
    /// Keeps what an unreadable annotation may refer to. An error would also stop the image collection on all nodes.
    fn add_unreadable(&mut self, text: Option<&str>, error: &Error) {
        tracing::warn!("keeping all named volumes: {error}");
        self.is_incomplete = true;
        let strings = text.unwrap_or_default().split(['"', '\\']);
        self.references.images.extend(
            strings
                .filter(|name| is_cluster_image(name))
                .map(str::to_owned),
        );
    }

    /// Adds a pod or a pod template, which is part of `owner`.
    fn add_pod(&mut self, owner: &Object, pod: &Value, node: &str) {
        let items = |field: &str| pod["spec"][field].as_array().into_iter().flatten();
        let containers = ["initContainers", "containers", "ephemeralContainers"]
            .into_iter()
            .flat_map(items);
        let mounted = items("volumes").map(|volume| &volume["image"]["reference"]);
        let images = containers
            .map(|container| &container["image"])
            .chain(mounted);
        let mut images = Vec::from_iter(images.filter_map(Value::as_str).map(str::to_owned));
        let extras = pod["metadata"]["annotations"][EXTRAS].as_str();
        let extras = Extras::KEY.parse(extras).unwrap_or_else(|error| {
            let title = format!("{} {}/{}", owner.kind(), owner.namespace(), owner.name());
            self.add_unreadable(extras, &error.within(title));
            None
        });
        let extras = extras.unwrap_or_default();
        for mount in extras
            .sidecars
            .iter()
            .chain([&extras])
            .flat_map(|container_extras| &container_extras.container.mounts)
        {
            images.extend(mounted_image(mount).map(str::to_owned));
            let Mount::Volume { name, .. } = mount else {
                continue;
            };
            if is_template(name) {
                self.templates
                    .insert((name.clone(), extras.variables.clone()));
            } else {
                self.references.volumes.insert(name.clone());
            }
        }
        if pod["spec"]["nodeName"] == node {
            self.references.scheduled_images.extend(images.clone());
        }
        self.references.images.extend(images);
    }
}

/// The names that templates can have on a node with these volumes. A service may have had any number of
/// replicas, so every number that occurs in a volume's name or in the template is tried as the slot.
fn expansions(templates: &Templates, volumes: &BTreeSet<&str>, node: &str) -> BTreeSet<String> {
    let mut names = BTreeSet::new();
    for (template, service_variables) in templates {
        let mut variables = variables::for_task(&Pod::default(), node);
        variables.extend(service_variables.clone());
        let prefix = template.split("{{").next().unwrap_or_default();
        let texts = volumes
            .iter()
            .filter_map(|volume| volume.strip_prefix(prefix));
        for slot in BTreeSet::from_iter(
            texts
                .chain([template.as_str(), "0"])
                .flat_map(slot_candidates),
        ) {
            variables.insert(SLOT_VARIABLE.into(), slot.into());
            names.extend(expand(template, &variables).ok());
        }
    }
    names
}

/// The substrings that could be a slot.
fn slot_candidates(text: &str) -> impl Iterator<Item = &str> {
    let parts = (0..text.len())
        .flat_map(move |at| (1..=SLOT_DIGITS).filter_map(move |length| text.get(at..at + length)));
    parts.filter(|part| part.bytes().all(|byte| byte.is_ascii_digit()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn template_expands_to_exactly_its_slots() {
        let volumes = [
            "data-1",
            "data-2048",
            "data-old",
            "pg157",
            "n1-logs",
            "n2-logs",
            "adopted",
        ]
        .into();
        for (template, expected) in [
            ("data-{{.Task.Slot}}", "data-1 data-2048"),
            ("pg15{{.Task.Slot}}", "pg157"),
            ("{{.Node.Hostname}}-logs", "n1-logs"),
            ("data-{{.Task.ID}}", ""),
            (
                r#"{{if eq .Task.Slot "9"}}adopted{{else}}pg{{.Task.Slot}}{{end}}"#,
                "adopted pg157",
            ),
        ] {
            let mut names = expansions(
                &[(template.to_owned(), BTreeMap::new())].into(),
                &volumes,
                "n1",
            );
            names.retain(|name| volumes.contains(name.as_str()));
            assert_eq!(Vec::from_iter(names).join(" "), expected, "{template}");
        }
    }
}
