//! The garbage collector: deletes or orphans the dependents of a deleted owner, according to the propagation
//! policy.
//!
//! ```text
//! owner gone ──────────────────────▶ dependent deleted (background)
//! owner has `foregroundDeletion` ──▶ dependents deleted ─▶ finalizer removed ─▶ owner gone
//! owner has `orphan` ──────────────▶ references removed ─▶ finalizer removed ─▶ owner gone
//! ```
//!
//! An owner may be missing from the cache only because the watch lags. So each deletion lists the owners that
//! must be gone, and the executor verifies that against the API first. Owners of unknown kinds keep their
//! dependents.

use std::collections::BTreeSet;
use std::sync::Arc;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use orc_base::Time;
use orc_reconcile::cache::{Cache, Change, Metadata};
use orc_reconcile::object::ResourceExt;
use orc_reconcile::operation::{Action, Decision, DeletionPropagation, EventSpec, Preconditions};
use orc_reconcile::reference::Ref;
use serde_json::json;

use crate::control::Controller;
use crate::control::notice::notice;

const FOREGROUND: &str = "foregroundDeletion";
const ORPHAN: &str = "orphan";

/// The owner-reference garbage collector.
#[derive(Debug, Default)]
pub struct GarbageCollector;

impl Controller for GarbageCollector {
    fn name(&self) -> &'static str {
        "generic-garbage-collector"
    }

    fn affected(&self, cache: &Cache, change: &Change) -> Vec<Ref> {
        let mut found = vec![change.target.clone()];
        let is_terminating = |metadata: &Arc<Metadata>| metadata.is_terminating();
        let is_deleting = change.after.as_ref().is_none_or(is_terminating)
            || change.before.as_ref().is_some_and(is_terminating);
        for metadata in change.states() {
            if is_deleting {
                found.extend(cache.dependents(metadata.uid()).cloned());
            }
            let owners = metadata.meta.owner_references.iter().flatten();
            let owners = owners.filter_map(|owner| cache.find_by_uid(&owner.uid));
            found.extend(
                owners
                    .filter(|owner| awaits_dependents(cache, owner))
                    .cloned(),
            );
        }
        found.sort();
        found.dedup();
        found
    }

    fn decide(&self, cache: &Cache, object_ref: &Ref, _: Time) -> Decision {
        let mut decision = Decision::default();
        let Some(metadata) = cache.metadata(object_ref) else {
            return decision;
        };
        if !metadata.is_terminating() {
            collect_dependent(cache, object_ref, metadata, &mut decision);
            let events = invalid_references(cache, object_ref, metadata);
            decision.operations.extend(events.map(notice));
        } else if metadata.has_finalizer(ORPHAN) {
            orphan_dependents(cache, object_ref, metadata, &mut decision);
        } else if metadata.has_finalizer(FOREGROUND) {
            finish_foreground_deletion(cache, object_ref, metadata, &mut decision);
        }
        decision
    }
}

fn awaits_dependents(cache: &Cache, target: &Ref) -> bool {
    let metadata = cache.metadata(target);
    metadata.is_some_and(|metadata| {
        metadata.is_terminating()
            && (metadata.has_finalizer(FOREGROUND) || metadata.has_finalizer(ORPHAN))
    })
}

/// The state of one owner of a dependent.
enum OwnerState {
    Live,
    Gone(Ref),
    DeletingDependents,
}

fn owner_state(cache: &Cache, object_ref: &Ref, owner: &OwnerReference) -> OwnerState {
    let Some((kind, namespaced)) = cache.kind(&owner.api_version, &owner.kind) else {
        return OwnerState::Live;
    };
    if namespaced && object_ref.namespace.is_empty() {
        return OwnerState::Live;
    }
    let namespace = if namespaced {
        object_ref.namespace.clone()
    } else {
        String::new()
    };
    let name = owner.name.clone();
    match cache.resolve_owner(owner, &object_ref.namespace) {
        None => OwnerState::Gone(Ref {
            kind,
            namespace,
            name,
        }),
        Some(target) => {
            let metadata = cache.metadata(target);
            let is_foreground =
                metadata.is_some_and(|s| s.is_terminating() && s.has_finalizer(FOREGROUND));
            if is_foreground {
                OwnerState::DeletingDependents
            } else {
                OwnerState::Live
            }
        }
    }
}

/// Deletes the object if no owner is left. If one remains, removes the references to the others.
fn collect_dependent(
    cache: &Cache,
    object_ref: &Ref,
    metadata: &Metadata,
    decision: &mut Decision,
) {
    let owners: Vec<&OwnerReference> = metadata.meta.owner_references.iter().flatten().collect();
    let mut live = Vec::new();
    let mut gone = Vec::new();
    let mut waiting = false;
    for owner in &owners {
        match owner_state(cache, object_ref, owner) {
            OwnerState::Live => live.push(*owner),
            OwnerState::Gone(target) => gone.push((target, owner.uid.clone())),
            OwnerState::DeletingDependents => waiting = true,
        }
    }
    if owners.is_empty() || live.len() == owners.len() {
        return;
    }
    if !live.is_empty() {
        let patch = json!({ "metadata": { "ownerReferences": live } });
        // An owner may only be missing from the cache, so this patch also verifies that it is gone.
        let action = Action::Patch {
            target: object_ref.clone(),
            subresource: orc_reconcile::operation::PatchSubresource::Main,
            preconditions: Preconditions::unchanged(metadata),
            patch,
        };
        if gone.is_empty() {
            decision.push(action, "another owner remains");
        } else {
            decision.push(
                Action::IfOwnersAbsent {
                    owners: gone,
                    action: Box::new(action),
                },
                "another owner remains",
            );
        }
        return;
    }
    let foreground = waiting
        && cache
            .dependents(metadata.uid())
            .any(|dependent| blocks(cache, dependent, metadata));
    let cause = match (&gone[..], waiting) {
        (_, true) => "owner is waiting for its dependents to be deleted".to_owned(),
        ([(owner, _)], _) => format!("owner {owner} was deleted"),
        _ => "all owners were deleted".to_owned(),
    };
    let action = Action::Delete {
        disruption: None,
        target: object_ref.clone(),
        // It may have been orphaned or adopted since.
        preconditions: Preconditions::unchanged(metadata),
        grace_seconds: None,
        propagation: if foreground {
            DeletionPropagation::Foreground
        } else {
            DeletionPropagation::Background
        },
        absent_owners: gone,
    };
    decision.push(action, cause);
}

/// A warning for each owner that is in another namespace than its dependent.
fn invalid_references(
    cache: &Cache,
    object_ref: &Ref,
    metadata: &Metadata,
) -> impl Iterator<Item = EventSpec> {
    let owners = metadata.meta.owner_references.iter().flatten();
    owners
        .filter_map(|owner| cache.find_by_uid(&owner.uid))
        .filter(|owner| !owner.namespace.is_empty() && owner.namespace != object_ref.namespace)
        .map(move |owner| {
            let message = format!(
                "ownerRef {} {} does not exist in namespace {:?}",
                owner.kind.name, owner.name, object_ref.namespace
            );
            EventSpec::warning(object_ref, metadata, "OwnerRefInvalidNamespace", message)
        })
}

/// Removes the dependents' references to this owner, and then its `orphan` finalizer.
fn orphan_dependents(
    cache: &Cache,
    object_ref: &Ref,
    metadata: &Metadata,
    decision: &mut Decision,
) {
    for target in cache.dependents(metadata.uid()) {
        let Some(dependent) = cache.metadata(target) else {
            continue;
        };
        let owners = dependent.meta.owner_references.iter().flatten();
        let others: Vec<_> = owners.filter(|owner| owner.uid != metadata.uid()).collect();
        let others = (!others.is_empty()).then_some(others);
        let patch = json!({ "metadata": { "ownerReferences": others } });
        decision.push(
            Action::patch(target.clone(), &**dependent, patch),
            format!("orphaned by {object_ref}"),
        );
    }
    if decision.operations.is_empty() {
        remove_finalizer(
            object_ref,
            metadata,
            ORPHAN,
            "no dependents remain",
            decision,
        );
    }
}

/// Removes the `foregroundDeletion` finalizer once no blocking dependent is left.
fn finish_foreground_deletion(
    cache: &Cache,
    object_ref: &Ref,
    metadata: &Metadata,
    decision: &mut Decision,
) {
    let blocking = cache
        .dependents(metadata.uid())
        .filter(|dependent| blocks(cache, dependent, metadata));
    let is_acyclic = |dependent: &&Ref| !is_in_cycle(cache, dependent, object_ref);
    if blocking.filter(is_acyclic).count() == 0 {
        remove_finalizer(
            object_ref,
            metadata,
            FOREGROUND,
            "no blocking dependents remain",
            decision,
        );
    }
}

/// Whether the foreground deletion of `owner` waits for `dependent`.
fn blocks(cache: &Cache, dependent: &Ref, owner: &Metadata) -> bool {
    let metadata = cache.metadata(dependent);
    let owners = metadata
        .into_iter()
        .flat_map(|metadata| metadata.meta.owner_references.iter().flatten());
    let mut owners = owners.filter(|reference| reference.uid == owner.uid());
    owners.any(|reference| reference.block_owner_deletion == Some(true))
}

/// Whether `from` waits, directly or transitively, for `target`. Such a cycle would never finish.
fn is_in_cycle(cache: &Cache, from: &Ref, target: &Ref) -> bool {
    let mut visited: BTreeSet<&Ref> = BTreeSet::new();
    let mut stack = vec![from];
    while let Some(next) = stack.pop() {
        if next == target {
            return true;
        }
        let Some(metadata) = cache.metadata(next) else {
            continue;
        };
        if visited.insert(next) && metadata.is_terminating() && metadata.has_finalizer(FOREGROUND) {
            let dependents = cache.dependents(metadata.uid());
            stack.extend(dependents.filter(|dependent| blocks(cache, dependent, metadata)));
        }
    }
    false
}

fn remove_finalizer(
    object_ref: &Ref,
    metadata: &Metadata,
    name: &str,
    cause: &str,
    decision: &mut Decision,
) {
    let finalizers = metadata.meta.finalizers.iter().flatten();
    let rest: Vec<_> = finalizers.filter(|other| *other != name).collect();
    let patch = json!({ "metadata": { "finalizers": rest } });
    decision.push(Action::patch(object_ref.clone(), metadata, patch), cause);
}
