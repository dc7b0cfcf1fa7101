//! Decides whether each replica of a service is kept, started, replaced, created or removed.
//!
//! It is pure and independent of the rest of the plan, so that these rules are in one place: which of two
//! containers with the same replica number is kept, which are removed on scale-down, and how new replicas are
//! numbered.

use crate::plan::WaitCondition;
use orc_host::container::Container;
use orc_host::ingress::replacement::final_name;
use std::collections::BTreeSet;

use crate::plan::compare::{is_up, meets_condition, needs_start};
use crate::state::observe::number;

/// The cause for removing one of two containers with the same replica number.
const DUPLICATE: &str = "duplicate replica";
/// The cause for removing a replacement left by an interrupted canary update.
pub(super) const UNFINISHED_CANARY: &str = "unfinished canary";

/// The decision for one replica.
#[derive(Debug)]
pub(super) enum ReplicaAction<'a> {
    /// The container is up to date.
    Keep(&'a Container),
    /// The container is up to date but not running.
    Start(&'a Container),
    /// The container is recreated, for the given cause.
    Replace(&'a Container, &'static str),
    /// A new container is created with this replica number.
    Create(u64),
}

/// The decisions for all containers of a service.
#[derive(Debug, Default)]
pub(super) struct ReplicaPlan<'a> {
    /// One entry per desired replica.
    pub(super) replicas: Vec<ReplicaAction<'a>>,
    /// The containers to remove, each with its cause.
    pub(super) surplus: Vec<(&'a Container, &'static str)>,
}

/// An existing container, and the reason to recreate it, if any.
pub(super) type Existing<'a> = (&'a Container, Option<&'static str>);

/// `is_complete` identifies the stopped containers that need not be started.
pub(super) fn plan_replicas<'a>(
    existing: Vec<Existing<'a>>,
    desired: usize,
    is_complete: &dyn Fn(&Container) -> bool,
) -> ReplicaPlan<'a> {
    let mut surplus = Vec::new();
    let mut kept = remove_duplicates(existing, &mut surplus);
    if kept.len() > desired {
        // Remove outdated containers first, then those with the highest numbers.
        kept.sort_by_key(|(container, cause)| (cause.is_some(), number(container)));
        let extra = kept.split_off(desired);
        surplus.extend(
            extra
                .iter()
                .map(|(container, _)| (*container, "too many replicas")),
        );
        kept.sort_by_key(|(container, _)| number(container));
    }
    let numbers = kept.iter().map(|(container, _)| number(container));
    let highest = numbers.filter(|number| *number != u64::MAX).max();
    let free_numbers = highest.unwrap_or(0) + 1..u64::MAX;
    let missing = desired.saturating_sub(kept.len());
    let replicas = kept
        .into_iter()
        .map(|(container, cause)| match cause {
            Some(cause) => ReplicaAction::Replace(container, cause),
            None if !needs_start(container) || is_complete(container) => {
                ReplicaAction::Keep(container)
            }
            None => ReplicaAction::Start(container),
        })
        .chain(free_numbers.take(missing).map(ReplicaAction::Create))
        .collect();
    ReplicaPlan { replicas, surplus }
}

/// An interrupted update can leave two containers with the same number. Prefers one that serves to a replacement that
/// does not yet, then the up-to-date one, then the running one, then the original.
fn remove_duplicates<'a>(
    mut existing: Vec<Existing<'a>>,
    surplus: &mut Vec<(&'a Container, &'static str)>,
) -> Vec<Existing<'a>> {
    let serves = |container: &Container| {
        is_up(container) && meets_condition(container, WaitCondition::Ready)
    };
    let served = BTreeSet::from_iter(
        existing
            .iter()
            .filter(|(container, _)| serves(container))
            .map(|(container, _)| number(container)),
    );
    existing.sort_by_key(|(container, cause)| {
        (
            number(container),
            served.contains(&number(container)) && !serves(container),
            cause.is_some(),
            !is_up(container),
            final_name(&container.name) != container.name,
        )
    });
    let mut kept: Vec<Existing<'a>> = Vec::with_capacity(existing.len());
    for (container, cause) in existing {
        let is_duplicate = kept.last().is_some_and(|(last, _)| {
            number(last) == number(container) && number(container) != u64::MAX
        });
        match is_duplicate {
            true => surplus.push((container, DUPLICATE)),
            false => kept.push((container, cause)),
        }
    }
    kept
}
