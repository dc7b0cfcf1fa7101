//! A StatefulSet's claims: creates them, and sets their owners as `persistentVolumeClaimRetentionPolicy` asks.

use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use orc_reconcile::object::ResourceExt;
use orc_reconcile::operation::{Action, Decision, EventSpec};
use orc_reconcile::reference::Ref;
use serde_json::{Value, json};

use super::StatefulSetState;
use crate::control::ownership::controller_reference;
use crate::control::workload::record;

impl StatefulSetState<'_> {
    /// The claim templates, each with the name of its claim for an ordinal.
    pub(super) fn claims(
        &self,
        ordinal: i32,
    ) -> impl Iterator<Item = (&PersistentVolumeClaim, Ref)> {
        let templates = self.spec.volume_claim_templates.iter().flatten();
        templates.map(move |template| {
            let name = format!("{}-{}-{ordinal}", template.name(), self.set_ref.name);
            (
                template,
                Ref::new::<PersistentVolumeClaim>(&self.set_ref.namespace, &name),
            )
        })
    }

    /// Creates the missing claims of an ordinal. Returns false while a claim of an earlier pod is still to be
    /// deleted.
    pub(super) fn create_claims(&self, ordinal: i32, decision: &mut Decision) -> bool {
        let (set, pod) = (&self.set_ref.name, self.pod_name(ordinal));
        let mut usable = true;
        for (template, target) in self.claims(ordinal) {
            if let Some(claim) = self.cache.claims.get(&target.namespace, &target.name) {
                usable &= self.pods.contains_key(&ordinal) || self.may_reuse(claim, &pod, decision);
                continue;
            }
            let mut labels = template.labels().clone();
            labels.extend(self.spec.selector.match_labels.clone().unwrap_or_default());
            let object = json!({
                "apiVersion": "v1",
                "kind": "PersistentVolumeClaim",
                "metadata": {
                    "name": target.name,
                    "namespace": target.namespace,
                    "labels": labels,
                    "annotations": template.annotations(),
                    "finalizers": template.meta().finalizers.clone().unwrap_or_default(),
                    "ownerReferences": Vec::from_iter(self.claim_owner(ordinal)),
                },
                "spec": template.spec,
            });
            let message = format!(
                "Create Claim {} Pod {pod} in StatefulSet {set} success",
                target.name
            );
            let event = EventSpec::normal(self.set_ref, self.set, "SuccessfulCreate", message);
            decision.push_with_event(Action::Create { target, object }, "claim is missing", event);
        }
        usable
    }

    /// Whether a new pod may use this claim. Events say why not, or that the retention policy does not apply.
    fn may_reuse(&self, claim: &PersistentVolumeClaim, pod: &str, decision: &mut Decision) -> bool {
        let (set, name) = (&self.set_ref.name, claim.name());
        let mut warn = |reason: &str, message: String| {
            record(
                EventSpec::warning(self.set_ref, self.set, reason, message),
                decision,
            );
        };
        if claim.is_terminating() {
            let message = format!(
                "Create Pod {pod} in StatefulSet {set} failed error: pvc {name} is being deleted"
            );
            warn("FailedCreate", message);
            return false;
        }
        let Some(owner) = claim
            .controller()
            .filter(|owner| owner.uid != self.set.uid())
        else {
            return true;
        };
        if owner.kind == "Pod" && owner.name == pod {
            return false;
        }
        let policies = self.spec.persistent_volume_claim_retention_policy.iter();
        let mut actions = policies.flat_map(|policy| [&policy.when_deleted, &policy.when_scaled]);
        if actions.any(deletes) {
            let message = format!(
                "PersistentVolumeClaim {name} has another controller, so the retention policy does not apply to it"
            );
            warn("ConflictingController", message);
        }
        true
    }

    /// The owner reference for an ordinal's claims under `persistentVolumeClaimRetentionPolicy`.
    fn claim_owner(&self, ordinal: i32) -> Option<Value> {
        let policy = self
            .spec
            .persistent_volume_claim_retention_policy
            .as_ref()?;
        match self.pods.get(&ordinal) {
            Some(pod) if !self.ordinals.contains(&ordinal) && deletes(&policy.when_scaled) => Some(
                controller_reference(&Ref::new::<Pod>(pod.namespace(), pod.name()), *pod),
            ),
            _ => {
                deletes(&policy.when_deleted).then(|| controller_reference(self.set_ref, self.set))
            }
        }
    }

    /// Updates the claims' owner references. This must precede any pod deletion, so that the garbage
    /// collector finds the claims.
    pub(super) fn apply_retention(&self, decision: &mut Decision) {
        for claim in self.cache.claims.in_namespace(&self.set_ref.namespace) {
            let ordinal = claim
                .name()
                .rsplit('-')
                .next()
                .and_then(|digits| digits.parse().ok());
            let Some((ordinal, (_, target))) = ordinal.and_then(|ordinal| {
                Some((
                    ordinal,
                    self.claims(ordinal)
                        .find(|(_, target)| target.name == claim.name())?,
                ))
            }) else {
                continue;
            };
            let pod = self.pods.get(&ordinal).map(|pod| pod.uid());
            let is_ours = |uid: &str| uid == self.set.uid() || Some(uid) == pod;
            let is_foreign = claim.controller().is_some_and(|owner| !is_ours(&owner.uid));
            let desired = self.claim_owner(ordinal).filter(|_| !is_foreign);
            let entries = claim.meta().owner_references.iter().flatten();
            let (ours, others): (Vec<&OwnerReference>, Vec<_>) =
                entries.partition(|entry| is_ours(&entry.uid));
            let is_current = match (&ours[..], &desired) {
                ([], None) => true,
                // Without a pod, the claim may hold the data of an earlier set, and must not become deletable.
                (_, Some(_)) if pod.is_none() => true,
                ([entry], Some(desired)) => {
                    desired["uid"] == entry.uid && entry.controller == Some(true)
                }
                _ => false,
            };
            if is_current || claim.is_terminating() {
                continue;
            }
            let owners: Vec<Value> = others
                .iter()
                .map(|entry| json!(entry))
                .chain(desired)
                .collect();
            let patch = json!({ "metadata": { "ownerReferences": owners } });
            decision.push(
                Action::patch(target, &**claim, patch),
                "claim retention policy",
            );
        }
    }
}

fn deletes(policy: &Option<String>) -> bool {
    policy.as_deref() == Some("Delete")
}
