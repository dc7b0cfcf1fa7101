//! What is known of a pod after something was done for it, or seen of it.
//!
//! Changes [`Known`] and nothing else.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::core::v1::ContainerStatus;
use orc_base::{Error, Time};
use orc_host::container::Exit;

use crate::agent::attempt::{Attempt, Health, Life};
use crate::agent::execute::outcome::{Failure, Outcome};
use crate::agent::known::{Busy, Known, Lane, Wait};
use crate::agent::life::operation::Operation;
use crate::agent::marks::Mark;
use crate::agent::probe::track::Probes;
use crate::agent::restart::{self, Next};
use crate::agent::unit::DesiredPod;
use crate::object::Facts as _;

/// How long images wait after a failure, first and at most, as the kubelet has it.
const IMAGES: (Duration, Duration) = (Duration::from_secs(10), Duration::from_secs(300));
/// How long everything else does.
const OTHERS: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(30));

impl Known {
    /// An operation begins.
    pub(crate) fn begin(&mut self, operation: &Operation) {
        let busy = match operation {
            Operation::Stop {
                until, again, id, ..
            } => {
                if *again {
                    self.memory.replaced.insert(id.clone());
                }
                Busy::Ends(*until)
            }
            Operation::Start { unit, .. } => {
                let mut units = self.wish().into_iter().flat_map(|wish| &wish.units);
                let unit = units.find(|one| one.name() == unit);
                if let Some(last) = unit.and_then(|unit| self.reusable(unit)).cloned() {
                    self.memory.previous_runs.insert(last.id.clone(), last);
                }
                Busy::Works
            }
            _ => Busy::Works,
        };
        self.memory.busy.insert(operation.place(), busy);
    }

    /// An operation has ended; without an outcome, when it was for nothing.
    pub(crate) fn learn(&mut self, operation: &Operation, outcome: Option<Outcome>, now: Time) {
        let place = operation.place();
        self.memory.busy.remove(&place);
        let failure = match (outcome, operation) {
            (None, _) => None,
            (Some(Outcome::Sandbox(made)), _) => {
                made.map(|sandbox| self.sandbox = Some(sandbox)).err()
            }
            (Some(Outcome::Projected(done)), _) => {
                self.volumes = true;
                done.map(|done| self.memory.furnished = Some(Arc::new(done)))
                    .err()
            }
            (Some(Outcome::Released(Ok(()))), _) => {
                self.sandbox = None;
                None
            }
            (Some(Outcome::Image(found)), Operation::Fetch { unit }) => found
                .map(|image| drop(self.memory.images.insert(unit.clone(), image)))
                .err(),
            (Some(Outcome::Started { attempt, result }), Operation::Start { unit, .. }) => {
                self.memory.images.remove(unit);
                // What was made tells by itself how it ended, and when it is its time again.
                match attempt {
                    Some(attempt) => {
                        if result.is_err() {
                            self.memory.failed_starts.insert(attempt.id.clone());
                        }
                        self.memory.replaced.remove(&attempt.id);
                        self.see(attempt, now);
                        None
                    }
                    None => result.err(),
                }
            }
            (Some(Outcome::Resized(result)), Operation::Resize { id, resources, .. }) => {
                if let (Ok(()), Some(attempt)) = (&result, self.attempts.get_mut(id)) {
                    attempt.resources.clone_from(resources);
                }
                result.err().map(Failure::because("ResizeError"))
            }
            (Some(Outcome::Removed(Ok(()))), Operation::Remove { id, .. }) => {
                self.forget(id);
                None
            }
            (Some(Outcome::Cleared(Ok(()))), _) => {
                self.sandbox = None;
                self.attempts.clear();
                self.volumes = false;
                None
            }
            (Some(Outcome::Deleted(Ok(_))), _) => {
                self.memory.deleted = true;
                None
            }
            (
                Some(
                    Outcome::Stopped(result)
                    | Outcome::Removed(result)
                    | Outcome::Released(result)
                    | Outcome::Cleared(result),
                ),
                _,
            ) => result.err().map(Failure::because("FailedKillPod")),
            (Some(Outcome::Deleted(Err(error))), _) => Some(Failure {
                reason: "FailedDelete",
                error,
            }),
            (Some(Outcome::Broken), _) => Some(Failure {
                reason: "InternalError",
                error: Error::internal("internal error in orc: see the node's log"),
            }),
            (Some(_), _) => None,
        };
        match failure {
            Some(failure) => self.wait(place, &failure, now),
            None => drop(self.memory.waits.remove(&place)),
        }
    }

    /// Something failed and is tried again later, each time a little later.
    fn wait(&mut self, place: Lane, failure: &Failure, now: Time) {
        let before = self.memory.waits.get(&place);
        let failures = before.map_or(0, |wait| wait.failures) + 1;
        let (first, most) = match place {
            Lane::Image(_) => IMAGES,
            _ => OTHERS,
        };
        let pause = (first * 2_u32.saturating_pow(failures - 1)).min(most);
        let error = &failure.error;
        let (reason, message) = match (&place, failures) {
            // Said once as it is; from then on it is known, and tried again.
            (Lane::Image(_), 2..) if failure.reason == "ErrImagePull" => (
                "ImagePullBackOff",
                format!("Back-off pulling image: {error}"),
            ),
            _ => (failure.reason, error.to_string()),
        };
        let wait = Wait {
            reason: reason.to_owned(),
            message,
            failures,
            until: now.plus(pause),
        };
        self.memory.waits.insert(place, wait);
    }

    /// The machine shows a container.
    pub(crate) fn see(&mut self, mut attempt: Attempt, now: Time) {
        // The labels of a container describe its first run.
        if let Some(known) = self.attempts.get(&attempt.id)
            && known.mark.number > attempt.mark.number
        {
            attempt.mark = known.mark.clone();
        }
        // The restart delay counts from the exit, which a wrong clock may have dated.
        if let Life::Ended(exit) = &mut attempt.life
            && exit.finished_at.is_far_ahead_of(now)
        {
            let known = self.attempts.get(&attempt.id).and_then(Attempt::exit);
            exit.finished_at = known.map_or(now, |known| known.finished_at.min(now));
        }
        let began = self.attempts.get(&attempt.id).and_then(Attempt::began);
        let is_restarted = began.is_some() && began < attempt.began();
        if let Life::Runs { since } = attempt.life
            && (is_restarted || !self.memory.probes.contains_key(&attempt.id))
            && let Some(wish) = self.wish().cloned()
            && let Some(unit) = wish
                .units
                .iter()
                .find(|one| one.name() == attempt.mark.unit)
        {
            let before = told(&wish, &attempt.id).filter(|_| !is_restarted && !unit.is_compose);
            let probes = Probes::begin(&unit.container, since, before, now);
            self.memory.probes.insert(attempt.id.clone(), probes);
        }
        if !attempt.runs() {
            self.memory.probes.remove(&attempt.id);
        }
        self.attempts.insert(attempt.id.clone(), attempt);
    }

    /// A container was removed. If it had finished for good, its result is kept so that it does not run again.
    pub(crate) fn lose(&mut self, id: &str) {
        let is_final = self.wish().is_some_and(|wish| {
            wish.units.iter().any(|unit| {
                let last = self.last(unit.name()).filter(|last| last.id == id);
                last.is_some()
                    && matches!(
                        restart::next(unit, wish.policy(), last, false),
                        Next::Over { .. }
                    )
            })
        });
        match self.attempts.get_mut(id) {
            Some(attempt) if is_final => attempt.sandbox.clear(),
            _ => self.forget(id),
        }
    }

    /// A container is gone from the machine.
    pub(crate) fn forget(&mut self, id: &str) {
        self.attempts.remove(id);
        self.memory.probes.remove(id);
        self.memory.replaced.remove(id);
        self.memory.previous_runs.remove(id);
        self.memory.failed_starts.remove(id);
    }

    /// The cluster wants something else than before, or says something for the first time.
    pub(crate) fn want(&mut self, wish: &DesiredPod, now: Time) {
        let own = |wish: &DesiredPod| (wish.pod.labels().clone(), wish.pod.annotations().clone());
        let changed = self.wish().is_some_and(|before| own(before) != own(wish));
        if let Some(furnished) = self.memory.furnished.as_mut().filter(|_| changed) {
            // Files may tell of it, and somebody may do it only to have them looked at.
            let furnished = Arc::make_mut(furnished);
            furnished.next = furnished.next.map(|_| now);
        }
        if let Some(grace) = wish.leaves_within() {
            let until = now.plus(grace);
            match &mut self.memory.end {
                None => self.memory.end = Some((grace, until)),
                Some((before, end)) if grace < *before => {
                    *before = grace;
                    *end = until.min(*end);
                }
                Some(_) => {}
            }
        }
    }

    /// What containers said last, from before this agent began. Returns those that have ended since, of which
    /// only the machine knows that.
    pub(crate) fn recall(&mut self, wish: &DesiredPod) -> BTreeSet<String> {
        let ended = |attempt: &&Attempt| attempt.exit().is_some() && !attempt.is_lost();
        let ended = self.attempts.values().filter(ended);
        let mut unheard: BTreeSet<String> = ended.map(|attempt| attempt.id.clone()).collect();
        for seen in statuses(wish) {
            if let Some(attempt) = self.attempts.get_mut(bare(seen.container_id.as_deref())) {
                // Only the status counts restarts in place.
                attempt.mark.number = attempt.mark.number.max(seen.restart_count.unsigned_abs());
            }
            let states = [&seen.state, &seen.last_state];
            for ended in states
                .into_iter()
                .flatten()
                .filter_map(|one| one.terminated.as_ref())
            {
                let id = bare(ended.container_id.as_deref());
                unheard.remove(id);
                if let Some(attempt) = self.attempts.get_mut(id)
                    && attempt.message.is_none()
                {
                    attempt.message.clone_from(&ended.message);
                }
            }
        }
        unheard
    }

    /// Containers that the cluster knows of this pod and the machine does not any more: it was made anew, or
    /// someone removed them.
    pub(crate) fn miss(&mut self, wish: &DesiredPod, now: Time) {
        for seen in statuses(wish) {
            let id = bare(seen.container_id.as_deref());
            if id.is_empty() || self.last(&seen.name).is_some() {
                continue;
            }
            let ended = seen
                .state
                .as_ref()
                .and_then(|state| state.terminated.as_ref());
            let time = |time: Option<&_>| time.map(crate::object::from_kube);
            let exit = Exit {
                code: ended.map_or(137, |ended| ended.exit_code),
                error: ended.map_or_else(
                    || Some("The container could not be located on its node".to_owned()),
                    |ended| ended.message.clone(),
                ),
                oom_killed: false,
                started_at: time(ended.and_then(|ended| ended.started_at.as_ref())),
                finished_at: time(ended.and_then(|ended| ended.finished_at.as_ref()))
                    .unwrap_or(now),
            };
            let told = ended.map_or(Some("ContainerStatusUnknown"), |ended| {
                ended.reason.as_deref()
            });
            let attempt = Attempt {
                resources: Default::default(),
                id: id.to_owned(),
                mark: Mark {
                    unit: seen.name.clone(),
                    number: u32::try_from(seen.restart_count).unwrap_or(0),
                    wait: Duration::ZERO,
                    image: seen.image.clone(),
                },
                image_id: seen.image_id.clone(),
                sandbox: String::new(),
                life: Life::Ended(exit),
                message: None,
                told: told.map(str::to_owned),
                health: Health::Passing,
            };
            self.attempts.insert(id.to_owned(), attempt);
        }
    }
}

/// What the cluster knows of all containers of a pod.
fn statuses(wish: &DesiredPod) -> impl Iterator<Item = &ContainerStatus> {
    let status = wish.status();
    let lists = [
        &status.init_container_statuses,
        &status.container_statuses,
        &status.ephemeral_container_statuses,
    ];
    lists.into_iter().flatten().flatten()
}

/// A container's id without what the cluster writes before it.
fn bare(id: Option<&str>) -> &str {
    let id = id.unwrap_or_default();
    id.strip_prefix("orc://").unwrap_or(id)
}

/// Whether the cluster knows this very container as started and as ready.
fn told(wish: &DesiredPod, id: &str) -> Option<(bool, bool)> {
    let seen = statuses(wish).find(|seen| bare(seen.container_id.as_deref()) == id)?;
    let runs = seen.state.as_ref()?.running.is_some();
    runs.then_some((seen.started == Some(true), seen.ready))
}
