//! How a pod ends: main containers first, what runs beside them after, then all that it had.

use std::time::Duration;

use orc_base::Time;

use crate::agent::attempt::Attempt;
use crate::agent::known::{Busy, Known, Lane};
use crate::agent::life::operation::{Decision, Operation};
use crate::agent::unit::{DesiredPod, Role};
use crate::object::Facts;

/// How long the containers of a pod may take that is gone from the cluster: someone did not want to wait.
const FORCED: Duration = Duration::from_secs(2);

/// The pod has ended: what runs beside its main containers ends too. All stays to be looked at.
pub(crate) fn rest(known: &Known, wish: &DesiredPod, now: Time, decision: &mut Decision) {
    let ended = stop(known, Some(wish), now.plus(wish.grace()), now, decision);
    if !ended || known.sandbox.is_none() || known.is_busy(&Lane::Sandbox) {
        return;
    }
    // Its address and its ports are free for others.
    match known.waits(&Lane::Sandbox, now) {
        Some(until) => decision.look_again(until),
        None => decision.push(Operation::Release, "all containers have exited"),
    }
}

/// The pod is being deleted.
pub(crate) fn leave(known: &Known, wish: &DesiredPod, now: Time, decision: &mut Decision) {
    let until = known.memory.end.map_or(now, |(_, until)| until);
    if !stop(known, Some(wish), until, now, decision) {
        return;
    }
    // Who waits for the end with a finalizer wants to know how it ended.
    let awaited = wish.pod.meta().finalizers.iter().flatten().count() > 0;
    if awaited && !known.memory.told {
        return;
    }
    if !clear(known, now, decision) || known.memory.deleted || known.is_busy(&Lane::Object) {
        return;
    }
    match known.waits(&Lane::Object, now) {
        Some(until) => decision.look_again(until),
        None => decision.push(Operation::Delete, "the pod's resources are cleaned up"),
    }
}

/// The pod is gone from the cluster.
pub(crate) fn vanished(known: &Known, since: Time, now: Time, decision: &mut Decision) {
    if stop(known, None, since.plus(FORCED), now, decision) {
        decision.over = clear(known, now, decision);
    }
}

/// Ends all that runs until a time; whether nothing does.
fn stop(
    known: &Known,
    wish: Option<&DesiredPod>,
    until: Time,
    now: Time,
    decision: &mut Decision,
) -> bool {
    let running: Vec<&Attempt> = known.attempts.values().filter(|one| one.runs()).collect();
    let rank = |attempt: &Attempt| {
        let mut sidecars = wish.into_iter().flat_map(|wish| wish.of(Role::Sidecar));
        sidecars.position(|unit| unit.name() == attempt.mark.unit)
    };
    // The last sidecar that was started ends first, and all of them after those they are for.
    let turn = match running.iter().any(|attempt| rank(attempt).is_none()) {
        true => None,
        false => running.iter().filter_map(|attempt| rank(attempt)).max(),
    };
    for attempt in running.iter().filter(|attempt| rank(attempt) == turn) {
        stop_one(known, attempt, until, now, decision);
    }
    let works = |place: &Lane| matches!(place, Lane::Unit(_) | Lane::Rest(_));
    running.is_empty() && !known.memory.busy.keys().any(works)
}

fn stop_one(known: &Known, attempt: &Attempt, until: Time, now: Time, decision: &mut Decision) {
    let (unit, id) = (attempt.mark.unit.clone(), attempt.id.clone());
    let place = Lane::Unit(unit.clone());
    let Some(busy) = known.memory.busy.get(&place) else {
        return match known.waits(&place, now) {
            Some(later) => decision.look_again(later),
            None => {
                let stop = Operation::Stop {
                    unit,
                    id,
                    until,
                    again: false,
                };
                decision.push(stop, "the pod is terminating");
            }
        };
    };
    // It is asked to end, or a hook of its start is still under way.
    let late = match busy {
        Busy::Ends(killed) => until < *killed,
        Busy::Works => true,
    };
    let kill = Operation::Kill { unit, id };
    if late && until > now {
        decision.look_again(until);
    } else if late && !known.is_busy(&kill.place()) {
        decision.push(kill, "grace period expired");
    }
}

/// Takes away all that the pod had on the machine; whether nothing is left.
fn clear(known: &Known, now: Time, decision: &mut Decision) -> bool {
    if known.is_busy(&Lane::Sandbox) {
        return false;
    }
    if known.is_clear() {
        return true;
    }
    match known.waits(&Lane::Sandbox, now) {
        Some(until) => decision.look_again(until),
        None => decision.push(Operation::Clear, "all containers have exited"),
    }
    false
}
