//! What a pod needs that is to run: a sandbox, images, and its containers in their order.

use std::time::Duration;

use orc_base::Time;
use orc_host::sandbox::Sandbox;

use crate::agent::attempt::{Attempt, Health};
use crate::agent::known::{Busy, Known, Lane};
use crate::agent::life::operation::{Decision, Operation};
use crate::agent::life::outcome::{self, deadline};
use crate::agent::life::resize;
use crate::agent::lower::volumes;
use crate::agent::probe::track::Purpose;
use crate::agent::restart::Next;
use crate::agent::unit::{DesiredPod, Role, Unit, seconds_of};

/// Attempts at a unit that are kept: the last one, and the one before for its log.
const KEPT: usize = 2;

/// What a pod that goes on needs next.
pub(crate) fn on(known: &Known, wish: &DesiredPod, now: Time, decision: &mut Decision) {
    if let Some(end) = deadline(wish) {
        decision.look_again(end);
    }
    for unit in &wish.units {
        fetch(known, wish, unit, now, decision);
    }
    let furnished = furnish(known, wish, now, decision);
    let Some(sandbox) = &known.sandbox else {
        return make_sandbox(known, now, decision);
    };
    for unit in &wish.units {
        if let Some(attempt) = known.running(unit) {
            watch_over(known, wish, unit, attempt, now, decision);
        }
        tidy(known, unit, decision);
    }
    if !furnished {
        return;
    }
    if initialise(known, wish, sandbox, now, decision) {
        let due = wish.of(Role::Main).filter(|unit| is_due(known, wish, unit));
        for unit in due {
            if !begin(known, wish, unit, now, decision) {
                break;
            }
        }
    }
    for unit in wish.of(Role::Ephemeral) {
        begin(known, wish, unit, now, decision);
    }
}

fn make_sandbox(known: &Known, now: Time, decision: &mut Decision) {
    if known.is_busy(&Lane::Sandbox) {
        return;
    }
    match known.waits(&Lane::Sandbox, now) {
        Some(until) => decision.look_again(until),
        None => decision.push(Operation::MakeSandbox, "the pod has no sandbox"),
    }
}

/// Makes the volumes, and looks after them from time to time; whether all are there.
fn furnish(known: &Known, wish: &DesiredPod, now: Time, decision: &mut Decision) -> bool {
    let mut used = volumes::used(wish).peekable();
    if used.peek().is_none() {
        return true;
    }
    let done = known.memory.furnished.as_deref();
    let whole = done.is_some_and(|done| used.all(|volume| done.volumes.contains(&volume.name)));
    let next = done.and_then(|done| done.next);
    let (due, cause) = match (whole, next) {
        (false, _) => (now, "volumes are not set up"),
        (true, Some(next)) => (next, "volume contents may have changed"),
        (true, None) => return true,
    };
    if known.is_busy(&Lane::Volumes) {
        return whole;
    }
    match known
        .waits(&Lane::Volumes, now)
        .or((due > now).then_some(due))
    {
        Some(later) => decision.look_again(later),
        None => decision.push(Operation::Furnish, cause),
    }
    whole
}

/// What comes next for a unit; initialisation counts for the sandbox it was made in only.
fn next(known: &Known, wish: &DesiredPod, unit: &Unit) -> Next {
    let next = outcome::next(known, wish, unit);
    let here = known.sandbox.as_ref().map(|sandbox| sandbox.id.as_str());
    match known.last(unit.name()) {
        Some(last)
            if unit.role == Role::Init
                && next == Next::Over { well: true }
                && here.is_some_and(|here| here != last.sandbox)
                && !main_began(known, wish) =>
        {
            Next::Start {
                at: Time::EPOCH,
                number: last.mark.number + 1,
                wait: Duration::ZERO,
            }
        }
        _ => next,
    }
}

/// Whether a main container was started in this sandbox, so that initialisation is behind it.
fn main_began(known: &Known, wish: &DesiredPod) -> bool {
    let here = known.sandbox.as_ref().map(|sandbox| sandbox.id.as_str());
    let mut attempts = wish
        .of(Role::Main)
        .filter_map(|unit| known.last(unit.name()));
    attempts.any(|last| Some(last.sandbox.as_str()) == here)
}

/// Brings the image of what is to start here.
fn fetch(known: &Known, wish: &DesiredPod, unit: &Unit, now: Time, decision: &mut Decision) {
    let Next::Start { at, .. } = next(known, wish, unit) else {
        return;
    };
    let place = Lane::Image(unit.name().to_owned());
    if at > now || known.memory.images.contains_key(unit.name()) || known.is_busy(&place) {
        return;
    }
    match known.waits(&place, now) {
        Some(until) => decision.look_again(until),
        None => {
            let unit = unit.name().to_owned();
            decision.push(Operation::Fetch { unit }, "needed to start the container");
        }
    }
}

/// Whether all that comes before the main containers is done.
fn initialise(
    known: &Known,
    wish: &DesiredPod,
    sandbox: &Sandbox,
    now: Time,
    decision: &mut Decision,
) -> bool {
    if main_began(known, wish) {
        for unit in wish.of(Role::Sidecar) {
            begin(known, wish, unit, now, decision);
        }
        return true;
    }
    for unit in wish.first() {
        begin(known, wish, unit, now, decision);
        let last = known.last(unit.name());
        let last = last.filter(|last| last.sandbox == sandbox.id);
        let done = last.is_some_and(|last| match unit.role {
            Role::Sidecar => has_started(known, unit, last),
            _ => last.exit().is_some_and(|exit| exit.code == 0),
        });
        if !done {
            return false;
        }
    }
    true
}

/// Whether the containers that one waits for are as far as they have to be.
fn is_due(known: &Known, wish: &DesiredPod, unit: &Unit) -> bool {
    unit.after.iter().all(|(name, healthy)| {
        let mut others = wish.of(Role::Main);
        let other = others.find(|other| other.name() == name);
        let last = other.and_then(|other| Some((other, known.last(name)?)));
        last.is_some_and(|(other, last)| !healthy || has_started(known, other, last))
    })
}

/// Whether a container has started: its hook is done and its startup probe has succeeded.
pub(crate) fn has_started(known: &Known, unit: &Unit, attempt: &Attempt) -> bool {
    let place = Lane::Unit(unit.name().to_owned());
    let probes = known.memory.probes.get(&attempt.id);
    attempt.runs()
        && attempt.health == Health::Passing
        && !known.is_busy(&place)
        && probes.is_some_and(|probes| probes.started)
}

/// Starts a container when it is its time. Whether those after it may begin.
fn begin(
    known: &Known,
    wish: &DesiredPod,
    unit: &Unit,
    now: Time,
    decision: &mut Decision,
) -> bool {
    let name = unit.name().to_owned();
    let place = Lane::Unit(name.clone());
    if let Some(busy) = known.memory.busy.get(&place) {
        return *busy != Busy::Works;
    }
    let Next::Start { at, number, wait } = next(known, wish, unit) else {
        return true;
    };
    let waits = (at > now).then_some(at);
    if let Some(until) = waits.or_else(|| known.waits(&place, now)) {
        decision.look_again(until);
        return true;
    }
    if !known.memory.images.contains_key(&name) {
        // Those after it go on when its image cannot be had for now.
        return known.waits(&Lane::Image(name), now).is_some();
    }
    let cause = match known.last(&name).and_then(Attempt::exit) {
        Some(exit) => format!("exited with code {}", exit.code),
        None => "next in start order".to_owned(),
    };
    let unit = name;
    decision.push(Operation::Start { unit, number, wait }, cause);
    false
}

/// Looks at a running container when it is time, and ends it when it has to begin anew.
fn watch_over(
    known: &Known,
    wish: &DesiredPod,
    unit: &Unit,
    attempt: &Attempt,
    now: Time,
    decision: &mut Decision,
) {
    let place = Lane::Unit(unit.name().to_owned());
    if known.is_busy(&place) {
        return;
    }
    if let Some(until) = known.waits(&place, now) {
        return decision.look_again(until);
    }
    let probes = known.memory.probes.get(&attempt.id);
    let failed = probes.and_then(|probes| probes.failed);
    let replaced = attempt.mark.image != unit.image() && unit.role != Role::Ephemeral;
    let resize = resize::pending(wish, unit, attempt);
    let is_unhealthy = matches!(attempt.health, Health::Failing { restarts: true, .. });
    if failed.is_some()
        || is_unhealthy
        || replaced
        || resize.as_ref().is_some_and(|resize| resize.restarts)
    {
        let probe = failed.and_then(|purpose| purpose.of(&unit.container));
        let own = probe.and_then(|probe| probe.termination_grace_period_seconds);
        let grace = own.map_or(wish.grace(), seconds_of);
        let stop = Operation::Stop {
            unit: unit.name().to_owned(),
            id: attempt.id.clone(),
            until: now.plus(grace),
            again: true,
        };
        let cause = match failed {
            Some(purpose) => format!("{} probe failed", purpose.name().to_lowercase()),
            None if is_unhealthy => "health check failed".to_owned(),
            None if replaced => "image changed".to_owned(),
            None => "resources changed".to_owned(),
        };
        return decision.push(stop, cause);
    }
    if let Some(resize) = resize {
        let resize = Operation::Resize {
            unit: unit.name().to_owned(),
            id: attempt.id.clone(),
            resources: resize.resources.into(),
        };
        match known.waits(&resize.place(), now) {
            Some(until) => decision.look_again(until),
            None if known.is_busy(&resize.place()) => {}
            None => decision.push(resize, "resources changed"),
        }
    }
    let Some(probes) = probes else { return };
    for purpose in Purpose::ALL {
        let Some(at) = probes.next(purpose, &unit.container) else {
            continue;
        };
        let probe = Operation::Probe {
            unit: unit.name().to_owned(),
            id: attempt.id.clone(),
            purpose,
        };
        match (at <= now, known.is_busy(&probe.place())) {
            (true, false) => decision.push(probe, "probe is due"),
            (true, true) => {}
            (false, _) => decision.look_again(at),
        }
    }
}

/// Removes attempts that nobody asks for any more.
fn tidy(known: &Known, unit: &Unit, decision: &mut Decision) {
    let attempts = known.attempts_at(unit.name());
    let old = attempts.len().saturating_sub(KEPT);
    for attempt in &attempts[..old] {
        let remove = Operation::Remove {
            unit: unit.name().to_owned(),
            number: attempt.mark.number,
            id: attempt.id.clone(),
        };
        if !known.is_busy(&remove.place()) {
            decision.push(remove, "superseded by newer containers");
        }
    }
}
