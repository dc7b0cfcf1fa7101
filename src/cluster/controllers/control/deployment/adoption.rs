//! Avoids a rollout when a new template only gives names to the anonymous volumes that the pods already have.

use k8s_openapi::api::apps::v1::ReplicaSet;
use k8s_openapi::api::core::v1::{Pod, PodTemplateSpec};
use orc_host::container::Mount;
use orc_host::swarm::slot_volumes::{SlotVolumes, origin};
use orc_reconcile::cache::Cache;
use orc_reconcile::object::ResourceExt;
use orc_reconcile::operation::{Action, Operation};
use orc_reconcile::reference::Ref;
use orc_reconcile::{pods, slots};
use orc_swarm::extras::Extras;
use orc_swarm::keys::EXTRAS;
use serde_json::json;

use crate::control::deployment::sets::{Rollout, normalized};

/// Patches the running ReplicaSet and its pods to the Deployment's template, if that changes no container.
pub(super) fn update_in_place(cache: &Cache, rollout: &Rollout<'_>) -> Option<Operation> {
    let template = &rollout.spec.template;
    let text = template
        .metadata
        .as_ref()?
        .annotations
        .as_ref()?
        .get(EXTRAS)?;
    let mut running = rollout.old.iter().filter(|set| {
        set.spec
            .as_ref()
            .is_some_and(|spec| spec.replicas != Some(0))
    });
    let (None, Some(set), None) = (rollout.new, running.next(), running.next()) else {
        return None;
    };
    let (before, after) = (
        SplitTemplate::new(set.spec.as_ref()?.template.as_ref()?)?,
        SplitTemplate::new(template)?,
    );
    let added = after
        .anonymous
        .iter()
        .filter(|mount| !before.anonymous.contains(mount));
    let added: Vec<SlotVolumes> = added.map(SlotVolumes::from_mount).collect::<Option<_>>()?;
    let is_preserved = |old: &Mount| {
        after
            .anonymous
            .iter()
            .any(|new| new == old || is_named_version(old, new))
    };
    let owned = cache.owned_or_orphan_pods(set.uid(), set.namespace());
    let owned =
        Vec::from_iter(owned.filter(|pod| pod.is_controlled_by(set.uid()) && pods::is_active(pod)));
    let is_adopted = |pod: &Pod| {
        added.iter().all(|volumes| {
            volumes
                .adopted
                .contains_key(&slots::pod_slot(pod).to_string())
        })
    };
    if added.is_empty()
        || before.rest != after.rest
        || !before.anonymous.iter().all(is_preserved)
        || !owned.iter().all(|pod| is_adopted(pod))
    {
        return None;
    }
    let patch = json!({ "metadata": { "annotations": { EXTRAS: text } } });
    let target = Ref::new::<ReplicaSet>(set.namespace(), set.name());
    let mut actions = vec![Action::patch(
        target,
        &***set,
        json!({ "spec": { "template": patch } }),
    )];
    for pod in owned {
        actions.push(Action::patch(
            Ref::new::<Pod>(pod.namespace(), pod.name()),
            &**pod,
            patch.clone(),
        ));
    }
    Some(Operation {
        actions,
        cause: "its pods already have these volumes".into(),
        event: None,
    })
}

fn is_named_version(old: &Mount, new: &Mount) -> bool {
    let mut named = old.clone();
    if let (
        Mount::Volume { name, labels, .. },
        Mount::Volume {
            name: new_name,
            labels: added,
            ..
        },
    ) = (&mut named, new)
        && name.is_empty()
    {
        name.clone_from(new_name);
        labels.clone_from(added);
    }
    named == *new
}

/// A template, split into its anonymous volumes and everything else.
struct SplitTemplate {
    anonymous: Vec<Mount>,
    rest: (serde_json::Value, Vec<Extras>),
}

impl SplitTemplate {
    fn new(template: &PodTemplateSpec) -> Option<Self> {
        let mut template = template.clone();
        let annotations = template.metadata.as_mut()?.annotations.as_mut()?;
        let mut main = Extras::from_annotations(annotations).ok()??;
        annotations.remove(EXTRAS);
        let mut containers = std::mem::take(&mut main.sidecars);
        containers.push(main);
        let mut anonymous = Vec::new();
        for extras in &mut containers {
            anonymous.extend(
                extras
                    .container
                    .mounts
                    .extract_if(.., |mount| origin(mount).is_some()),
            );
            // Template variables are added along with the first templated volume name, so they are not
            // compared.
            extras.variables.clear();
        }
        Some(Self {
            anonymous,
            rest: (normalized(Some(&template)), containers),
        })
    }
}
