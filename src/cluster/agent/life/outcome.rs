//! Whether a pod goes on, and how it ended when not.
//!
//! Pure. The same answer decides what is done and what the cluster is told.

use orc_base::Time;

use crate::agent::known::Known;
use crate::agent::restart::{self, Next};
use crate::agent::unit::{DesiredPod, Role, Unit, seconds_of};

/// Whether a pod goes on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Outcome {
    /// Its containers run, or will.
    Goes,
    /// All of them did what they should.
    Succeeded,
    /// One of them failed and does not start again.
    Failed,
    /// It was active for longer than it may.
    TooLong,
    /// The cluster says so already.
    Told,
}

/// Whether a pod goes on.
pub(crate) fn outcome(known: &Known, wish: &DesiredPod, now: Time) -> Outcome {
    if matches!(wish.phase(), "Succeeded" | "Failed") {
        return Outcome::Told;
    }
    if deadline(wish).is_some_and(|end| end <= now) {
        return Outcome::TooLong;
    }
    let failed = |unit| matches!(next(known, wish, unit), Next::Over { well: false });
    if wish.of(Role::Init).any(failed) {
        return Outcome::Failed;
    }
    let mut well = true;
    for unit in wish.of(Role::Main) {
        match next(known, wish, unit) {
            Next::Over { well: own } => well &= own,
            Next::Goes | Next::Start { .. } => return Outcome::Goes,
        }
    }
    match well {
        true => Outcome::Succeeded,
        false => Outcome::Failed,
    }
}

/// When a pod has been active long enough, if that is limited.
pub(crate) fn deadline(wish: &DesiredPod) -> Option<Time> {
    let most = seconds_of(wish.spec().active_deadline_seconds?);
    Some(wish.started()?.plus(most))
}

/// What comes next for a unit.
pub(crate) fn next(known: &Known, wish: &DesiredPod, unit: &Unit) -> Next {
    let last = known.last(unit.name());
    let replaced = last.is_some_and(|last| known.memory.replaced.contains(&last.id));
    restart::next(unit, wish.policy(), last, replaced)
}
