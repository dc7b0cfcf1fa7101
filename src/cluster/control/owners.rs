//! Owners: what belongs to a deleted object goes after it, before it, or stays, as its deletion asked.
//!
//! ```text
//! owner gone ───────────────────────────▶ dependent deleted      (background)
//! owner waits with `foregroundDeletion` ─▶ dependents deleted ─▶ finalizer taken ─▶ owner gone
//! owner waits with `orphan` ─────────────▶ references taken ───▶ finalizer taken ─▶ owner gone
//! ```
//!
//! An owner that was not seen may only not have been seen yet: a deletion says which owners must be gone,
//! and whoever carries it out asks for them first. Owners of unknown kinds keep what is theirs.

use std::collections::BTreeSet;
use std::sync::Arc;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use orc_base::Time;
use serde_json::json;

use crate::cache::{Cache, Change, Seen};
use crate::control::Controller;
use crate::object::Facts;
use crate::operation::{Action, Decision, Dependents, Guard};
use crate::reference::Ref;

const FOREGROUND: &str = "foregroundDeletion";
const ORPHAN: &str = "orphan";

/// The rule.
#[derive(Debug, Default)]
pub struct Owners;

impl Controller for Owners {
    fn name(&self) -> &'static str {
        "generic-garbage-collector"
    }

    fn concerns(&self, cache: &Cache, change: &Change) -> Vec<Ref> {
        let mut found = vec![change.target.clone()];
        let left = |seen: &Arc<Seen>| seen.is_leaving();
        let ends =
            change.after.as_ref().is_none_or(left) || change.before.as_ref().is_some_and(left);
        for seen in change.both() {
            if ends {
                found.extend(cache.dependents(seen.uid()).cloned());
            }
            let owners = seen.meta.owner_references.iter().flatten();
            let owners = owners.filter_map(|owner| cache.of_uid(&owner.uid));
            found.extend(owners.filter(|owner| waits(cache, owner)).cloned());
        }
        found.sort();
        found.dedup();
        found
    }

    fn decide(&self, cache: &Cache, me: &Ref, _: Time) -> Decision {
        let mut decision = Decision::default();
        let Some(seen) = cache.seen(me) else {
            return decision;
        };
        if !seen.is_leaving() {
            follow_owners(cache, me, seen, &mut decision);
        } else if seen.has_finalizer(ORPHAN) {
            orphan(cache, me, seen, &mut decision);
        } else if seen.has_finalizer(FOREGROUND) {
            go_last(cache, me, seen, &mut decision);
        }
        decision
    }
}

fn waits(cache: &Cache, target: &Ref) -> bool {
    let seen = cache.seen(target);
    seen.is_some_and(|seen| {
        seen.is_leaving() && (seen.has_finalizer(FOREGROUND) || seen.has_finalizer(ORPHAN))
    })
}

/// What an owner is to what names it.
enum Standing {
    Solid,
    Gone(Ref),
    WaitsForMe,
}

fn standing(cache: &Cache, me: &Ref, owner: &OwnerReference) -> Standing {
    let Some((kind, namespaced)) = cache.kind(&owner.api_version, &owner.kind) else {
        return Standing::Solid;
    };
    if namespaced && me.namespace.is_empty() {
        return Standing::Solid;
    }
    let namespace = if namespaced {
        me.namespace.clone()
    } else {
        String::new()
    };
    let name = owner.name.clone();
    match cache.owner_of(owner, &me.namespace) {
        None => Standing::Gone(Ref {
            kind,
            namespace,
            name,
        }),
        Some(target) => {
            let seen = cache.seen(target);
            let waits = seen.is_some_and(|s| s.is_leaving() && s.has_finalizer(FOREGROUND));
            if waits {
                Standing::WaitsForMe
            } else {
                Standing::Solid
            }
        }
    }
}

/// Goes when no owner is left; forgets those that are gone when another stays.
fn follow_owners(cache: &Cache, me: &Ref, seen: &Seen, decision: &mut Decision) {
    let owners: Vec<&OwnerReference> = seen.meta.owner_references.iter().flatten().collect();
    let mut solid = Vec::new();
    let mut gone = Vec::new();
    let mut waiting = false;
    for owner in &owners {
        match standing(cache, me, owner) {
            Standing::Solid => solid.push(*owner),
            Standing::Gone(target) => gone.push((target, owner.uid.clone())),
            Standing::WaitsForMe => waiting = true,
        }
    }
    if owners.is_empty() || solid.len() == owners.len() {
        return;
    }
    if !solid.is_empty() {
        let patch = json!({ "metadata": { "ownerReferences": solid } });
        // Which may be wrong of an owner that was not seen yet: that one is asked for, too.
        let action = Action::Patch {
            target: me.clone(),
            part: crate::operation::Part::Spec,
            guard: Guard::unchanged(seen),
            patch,
        };
        if gone.is_empty() || waiting {
            decision.push(action, "another owner remains");
        } else {
            decision.push(
                Action::Unless {
                    gone,
                    action: Box::new(action),
                },
                "another owner remains",
            );
        }
        return;
    }
    let foreground = waiting
        && cache
            .dependents(seen.uid())
            .any(|dependent| blocks(cache, dependent, seen));
    let cause = match (&gone[..], waiting) {
        (_, true) => "owner is waiting for its dependents to be deleted".to_owned(),
        ([(owner, _)], _) => format!("owner {owner} was deleted"),
        _ => "all owners were deleted".to_owned(),
    };
    let action = Action::Delete {
        disruption: None,
        target: me.clone(),
        guard: Guard::same(seen),
        grace_s: None,
        dependents: if foreground {
            Dependents::Foreground
        } else {
            Dependents::Background
        },
        gone,
    };
    decision.push(action, cause);
}

/// Takes the references to an owner that leaves its dependents behind, then its finalizer.
fn orphan(cache: &Cache, me: &Ref, seen: &Seen, decision: &mut Decision) {
    for target in cache.dependents(seen.uid()) {
        let Some(dependent) = cache.seen(target) else {
            continue;
        };
        let owners = dependent.meta.owner_references.iter().flatten();
        let others: Vec<_> = owners.filter(|owner| owner.uid != seen.uid()).collect();
        let others = (!others.is_empty()).then_some(others);
        let patch = json!({ "metadata": { "ownerReferences": others } });
        decision.push(
            Action::patch(target.clone(), &**dependent, patch),
            format!("orphaned by {me}"),
        );
    }
    if decision.operations.is_empty() {
        take_finalizer(me, seen, ORPHAN, "no dependents remain", decision);
    }
}

/// Waits for the dependents that hold it back.
fn go_last(cache: &Cache, me: &Ref, seen: &Seen, decision: &mut Decision) {
    let blocking = cache
        .dependents(seen.uid())
        .filter(|dependent| blocks(cache, dependent, seen));
    let holds = |dependent: &&Ref| !in_circle(cache, dependent, me);
    if blocking.filter(holds).count() == 0 {
        take_finalizer(
            me,
            seen,
            FOREGROUND,
            "no blocking dependents remain",
            decision,
        );
    }
}

/// Whether the foreground deletion of `owner` waits for `dependent`.
fn blocks(cache: &Cache, dependent: &Ref, owner: &Seen) -> bool {
    let seen = cache.seen(dependent);
    let owners = seen
        .into_iter()
        .flat_map(|seen| seen.meta.owner_references.iter().flatten());
    let mut owners = owners.filter(|reference| reference.uid == owner.uid());
    owners.any(|reference| reference.block_owner_deletion == Some(true))
}

/// Whether `from` itself waits, however far round, for `me`: two that wait for each other never end.
fn in_circle(cache: &Cache, from: &Ref, me: &Ref) -> bool {
    let mut met: BTreeSet<&Ref> = BTreeSet::new();
    let mut open = vec![from];
    while let Some(next) = open.pop() {
        if next == me {
            return true;
        }
        let Some(seen) = cache.seen(next) else {
            continue;
        };
        if met.insert(next) && seen.is_leaving() && seen.has_finalizer(FOREGROUND) {
            let dependents = cache.dependents(seen.uid());
            open.extend(dependents.filter(|dependent| blocks(cache, dependent, seen)));
        }
    }
    false
}

fn take_finalizer(me: &Ref, seen: &Seen, name: &str, cause: &str, decision: &mut Decision) {
    let finalizers = seen.meta.finalizers.iter().flatten();
    let rest: Vec<_> = finalizers.filter(|other| *other != name).collect();
    let patch = json!({ "metadata": { "finalizers": rest } });
    decision.push(Action::patch(me.clone(), seen, patch), cause);
}
