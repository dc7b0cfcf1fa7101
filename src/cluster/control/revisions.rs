//! The history of a pod template in `ControllerRevision`s, which `kubectl rollout undo` reads.

use k8s_openapi::api::apps::v1::ControllerRevision;
use k8s_openapi::api::core::v1::PodTemplateSpec;
use orc_kube::selector::Labels;
use orc_swarm::keys::is_own;
use serde::Deserialize as _;
use serde_json::json;

use crate::cache::Cache;
use crate::control::claim::reference;
use crate::control::names;
use crate::object::Facts;
use crate::operation::{Action, Decision};
use crate::reference::Ref;

/// The label that says which template a pod or a revision has.
pub(crate) const HASH: &str = "controller-revision-hash";

/// The current template of a daemon set or stateful set.
pub(super) struct History<'w, T> {
    pub(super) me: &'w Ref,
    pub(super) owner: &'w T,
    pub(super) template: &'w PodTemplateSpec,
    pub(super) hash: &'w str,
    /// `revisionHistoryLimit`.
    pub(super) limit: Option<i32>,
}

impl<T: Facts> History<'_, T> {
    /// The name of the template's revision.
    pub(super) fn name(&self) -> String {
        format!("{}-{}", names::cut(&self.me.name, 240), self.hash)
    }

    /// Makes the template the newest revision, and deletes the oldest of those that are not in use.
    pub(super) fn keep(
        &self,
        cache: &Cache,
        is_used: impl Fn(&ControllerRevision) -> bool,
        decision: &mut Decision,
    ) {
        let revisions = cache.around::<ControllerRevision>(self.owner.uid(), &self.me.namespace);
        let revisions = revisions.filter_map(|one| cache.revisions.get(&one.namespace, &one.name));
        let mut own: Vec<&ControllerRevision> = revisions.map(|one| &**one).collect();
        let target = |revision: &ControllerRevision| {
            Ref::to::<ControllerRevision>(&self.me.namespace, revision.name())
        };
        // `kubectl delete --cascade=orphan` leaves it for the next set of this name.
        let name = self.name();
        if let Some(orphan) = own
            .iter()
            .find(|one| one.name() == name && one.controller().is_none())
        {
            let patch =
                json!({ "metadata": { "ownerReferences": [reference(self.me, self.owner)] } });
            return decision.push(
                Action::patch(target(orphan), *orphan, patch),
                "orphaned revision",
            );
        }
        own.retain(|revision| revision.is_governed_by(self.owner.uid()));
        own.sort_by_key(|revision| revision.revision);
        // A stateful set refers to its revisions by name; for a daemon set any copy will do.
        let is_current = |revision: &ControllerRevision| {
            revision
                .labels()
                .get(HASH)
                .is_some_and(|hash| hash == self.hash)
                || self.me.kind.name == "DaemonSet"
                    && template(revision).as_ref() == Some(self.template)
        };
        let newest = own.last().map_or(0, |revision| revision.revision);
        match own.iter().rfind(|revision| is_current(revision)) {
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
        own.retain(|revision| !is_current(revision) && !is_used(revision));
        for revision in &own[..own.len().saturating_sub(limit)] {
            let cause = format!("revision history limit is {limit}");
            decision.push(Action::delete(target(revision), *revision), cause);
        }
    }

    fn create(&self, number: i64) -> Action {
        let name = self.name();
        let target = Ref::to::<ControllerRevision>(&self.me.namespace, &name);
        let mut template = json!(self.template);
        template["$patch"] = json!("replace");
        let meta = self.template.metadata.clone().unwrap_or_default();
        let mut labels = meta.labels.unwrap_or_default();
        labels.insert(HASH.to_owned(), self.hash.to_owned());
        let own = self.owner.annotations().iter();
        let inherited: Labels = own
            .filter(|(key, _)| !is_own(key))
            .map(|(key, value)| (key.clone(), value.clone()))
            .collect();
        let object = json!({
            "apiVersion": "apps/v1",
            "kind": "ControllerRevision",
            "metadata": {
                "name": name,
                "namespace": self.me.namespace,
                "labels": labels,
                "annotations": inherited,
                "ownerReferences": [reference(self.me, self.owner)],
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
