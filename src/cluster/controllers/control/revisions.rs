//! Stores the history of a pod template in `ControllerRevision`s, which `kubectl rollout undo` reads.

use k8s_openapi::api::apps::v1::ControllerRevision;
use k8s_openapi::api::core::v1::PodTemplateSpec;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use orc_kube::selector::Labels;
use orc_reconcile::cache::Cache;
use orc_reconcile::names;
use orc_reconcile::object::ResourceExt;
use orc_reconcile::operation::{Action, Decision};
use orc_reconcile::reference::Ref;
use orc_reconcile::templates::REVISION_HASH;
use orc_swarm::keys::is_orc_annotation;
use serde::Deserialize as _;
use serde_json::json;

use crate::control::ownership::{claim_objects, controller_reference};

/// The label with the hash of a StatefulSet's revision.
const STATEFUL_SET_HASH: &str = "controller.kubernetes.io/hash";

/// The revision history of a DaemonSet or StatefulSet, with its current template.
pub(super) struct RevisionHistory<'w, T> {
    pub(super) object_ref: &'w Ref,
    pub(super) owner: &'w T,
    pub(super) selector: &'w LabelSelector,
    pub(super) template: &'w PodTemplateSpec,
    pub(super) hash: &'w str,
    /// `revisionHistoryLimit`.
    pub(super) limit: Option<i32>,
}

impl<T: ResourceExt> RevisionHistory<'_, T> {
    /// The name of the template's revision.
    pub(super) fn name(&self) -> String {
        format!(
            "{}-{}",
            names::truncate(&self.object_ref.name, 240),
            self.hash
        )
    }

    /// Makes the template the newest revision, and deletes the oldest of those that are not in use.
    pub(super) fn sync(
        &self,
        cache: &Cache,
        is_used: impl Fn(&ControllerRevision) -> bool,
        decision: &mut Decision,
    ) {
        let revisions = cache
            .owned_or_orphans::<ControllerRevision>(self.owner.uid(), &self.object_ref.namespace);
        let revisions = revisions
            .filter_map(|candidate| cache.revisions.get(&candidate.namespace, &candidate.name));
        let (orphans, owned): (Vec<_>, Vec<_>) =
            revisions.partition(|revision| revision.controller().is_none());
        // `kubectl delete --cascade=orphan` leaves the history behind, for the next set to adopt.
        if !claim_objects(
            self.object_ref,
            self.owner,
            self.selector,
            orphans.into_iter(),
            decision,
        )
        .is_empty()
        {
            return;
        }
        let mut owned: Vec<&ControllerRevision> =
            owned.into_iter().map(|revision| &**revision).collect();
        let target = |revision: &ControllerRevision| {
            Ref::new::<ControllerRevision>(&self.object_ref.namespace, revision.name())
        };
        owned.retain(|revision| revision.is_controlled_by(self.owner.uid()));
        owned.sort_by_key(|revision| revision.revision);
        // A StatefulSet refers to its revisions by name. For a DaemonSet, any revision with an equal template
        // will do.
        let is_current = |revision: &ControllerRevision| {
            revision
                .labels()
                .get(REVISION_HASH)
                .is_some_and(|hash| hash == self.hash)
                || self.is_daemon_set() && template(revision).as_ref() == Some(self.template)
        };
        let newest = owned.last().map_or(0, |revision| revision.revision);
        match owned.iter().rfind(|revision| is_current(revision)) {
            None => decision.push(self.create(newest + 1), "new template"),
            Some(current) if current.revision < newest => {
                let patch = json!({ "revision": newest + 1 });
                decision.push(
                    Action::patch(target(current), *current, patch),
                    "rolled back to this revision",
                );
            }
            Some(_) => {}
        }
        let limit = usize::try_from(self.limit.unwrap_or(10)).unwrap_or(usize::MAX);
        owned.retain(|revision| !is_current(revision));
        let unused = Vec::from_iter(owned.iter().copied().filter(|revision| !is_used(revision)));
        // The old revisions that are in use count towards the limit of a DaemonSet only.
        let counted = if self.is_daemon_set() {
            &owned
        } else {
            &unused
        };
        for revision in unused.iter().take(counted.len().saturating_sub(limit)) {
            let cause = format!("revision history limit is {limit}");
            decision.push(Action::delete(target(revision), *revision), cause);
        }
    }

    fn is_daemon_set(&self) -> bool {
        self.object_ref.kind.name == "DaemonSet"
    }

    fn create(&self, number: i64) -> Action {
        let name = self.name();
        let target = Ref::new::<ControllerRevision>(&self.object_ref.namespace, &name);
        let mut template = json!(self.template);
        template["$patch"] = json!("replace");
        let meta = self.template.metadata.clone().unwrap_or_default();
        let mut labels = meta.labels.unwrap_or_default();
        labels.insert(REVISION_HASH.to_owned(), self.hash.to_owned());
        if !self.is_daemon_set() {
            labels.insert(STATEFUL_SET_HASH.to_owned(), self.hash.to_owned());
        }
        let annotations = self.owner.annotations().iter();
        let inherited: Labels = annotations
            .filter(|(key, _)| !is_orc_annotation(key))
            .map(|(key, value)| (key.clone(), value.clone()))
            .collect();
        let object = json!({
            "apiVersion": "apps/v1",
            "kind": "ControllerRevision",
            "metadata": {
                "name": name,
                "namespace": self.object_ref.namespace,
                "labels": labels,
                "annotations": inherited,
                "ownerReferences": [controller_reference(self.object_ref, self.owner)],
            },
            "data": { "spec": { "template": template } },
            "revision": number,
        });
        Action::Create { target, object }
    }
}

/// The template that a revision records.
pub(super) fn template(revision: &ControllerRevision) -> Option<PodTemplateSpec> {
    PodTemplateSpec::deserialize(revision.data.as_ref()?.0.pointer("/spec/template")?).ok()
}
