//! What to do next for a pod.

use orc_base::Time;

use crate::agent::known::{Known, Wanted};
use crate::agent::life::operation::Decision;
use crate::agent::life::outcome::{Outcome, outcome};
use crate::agent::life::{end, go};

/// Decides from all that is known, and remembers nothing.
pub(crate) fn decide(known: &Known, now: Time) -> Decision {
    let mut decision = Decision::default();
    match &known.wanted {
        Wanted::Unknown => {}
        Wanted::Gone { since, .. } => end::vanished(known, *since, now, &mut decision),
        Wanted::Pod(wish) if wish.leaves_within().is_some() => {
            end::leave(known, wish, now, &mut decision);
        }
        Wanted::Pod(wish) => match outcome(known, wish, now) {
            Outcome::Goes => go::on(known, wish, now, &mut decision),
            _ => end::rest(known, wish, now, &mut decision),
        },
    }
    decision
}
