//! All that is known of one pod: what is wanted, what the machine shows, and what is remembered.
//!
//! Wishes and the machine are the truth. What is remembered may be lost at any time; then failures are tried
//! again at once and probes begin anew.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use orc_base::Time;
use orc_host::image::Image;
use orc_host::sandbox::Sandbox;

use crate::agent::attempt::Attempt;
use crate::agent::probe::track::Probes;
use crate::agent::projected::Projected;
use crate::agent::unit::{DesiredPod, Unit};

/// What the cluster wants of a pod.
#[derive(Debug, Clone, Default)]
pub(crate) enum Wanted {
    /// Nobody has said anything yet: what runs goes on.
    #[default]
    Unknown,
    /// This.
    Pod(Arc<DesiredPod>),
    /// Nothing: it is gone from the cluster.
    Gone {
        /// When that was seen.
        since: Time,
        /// Its deletion was observed. Otherwise the managers may have lost it, as with an older backup.
        is_deleted: bool,
    },
}

/// All that is known of one pod.
#[derive(Debug, Clone, Default)]
pub(crate) struct Known {
    /// What is wanted.
    pub(crate) wanted: Wanted,
    /// Its sandbox on the machine.
    pub(crate) sandbox: Option<Sandbox>,
    /// Its containers on the machine, by their ids.
    pub(crate) attempts: BTreeMap<String, Attempt>,
    /// Whether volumes were made for it.
    pub(crate) volumes: bool,
    /// What nobody else keeps.
    pub(crate) memory: Memory,
}

/// What is worked at: one thing at a time in each place.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Lane {
    /// The sandbox, and the removal of everything.
    Sandbox,
    /// The volumes.
    Volumes,
    /// The image of a unit.
    Image(String),
    /// The container of a unit.
    Unit(String),
    /// A look at a container: its id, and which probe.
    Probe(String, crate::agent::probe::track::Purpose),
    /// What an attempt that nobody needs left, or one that has to end at once.
    Rest(String),
    /// The pod's object.
    Object,
}

/// Why something waits, and until when.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Wait {
    /// In one word: `ErrImagePull`.
    pub(crate) reason: String,
    /// In words.
    pub(crate) message: String,
    /// How often in a row it failed.
    pub(crate) failures: u32,
    /// When it is tried again.
    pub(crate) until: Time,
}

/// What is under way in a place.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Busy {
    /// It is being made or looked at.
    Works,
    /// It is asked to end, and killed at this time.
    Ends(Time),
}

/// What nobody else keeps.
#[derive(Debug, Clone, Default)]
pub(crate) struct Memory {
    /// What is under way.
    pub(crate) busy: BTreeMap<Lane, Busy>,
    /// What failed and is tried again.
    pub(crate) waits: BTreeMap<Lane, Wait>,
    /// The images that the next attempts are made of, by unit.
    pub(crate) images: BTreeMap<String, Arc<Image>>,
    /// What was put into the volumes.
    pub(crate) furnished: Option<Arc<Projected>>,
    /// What the probes found, by container.
    pub(crate) probes: BTreeMap<String, Probes>,
    /// Containers that were ended because of a probe or a new image: they start again however they ended.
    pub(crate) replaced: BTreeSet<String>,
    /// The run before the current one of each container that was restarted in place.
    pub(crate) previous_runs: BTreeMap<String, Attempt>,
    /// Containers whose start or start hook failed. They are not restarted in place.
    pub(crate) failed_starts: BTreeSet<String>,
    /// When the pod's deletion has to be over, and what it was given for that.
    pub(crate) end: Option<(Duration, Time)>,
    /// Whether the cluster knows all that there is to tell.
    pub(crate) told: bool,
    /// Whether the object was deleted for good, and only others keep it.
    pub(crate) deleted: bool,
}

impl Known {
    /// The pod, if one is wanted.
    pub(crate) fn wish(&self) -> Option<&Arc<DesiredPod>> {
        match &self.wanted {
            Wanted::Pod(wish) => Some(wish),
            Wanted::Unknown | Wanted::Gone { .. } => None,
        }
    }

    /// The attempts at a unit, the oldest first.
    pub(crate) fn attempts_at(&self, unit: &str) -> Vec<&Attempt> {
        let all = self.attempts.values();
        let mut own: Vec<_> = all.filter(|one| one.mark.unit == unit).collect();
        own.sort_by_key(|attempt| attempt.mark.number);
        own
    }

    /// The last attempt at a unit.
    pub(crate) fn last(&self, unit: &str) -> Option<&Attempt> {
        let all = self.attempts.values();
        all.filter(|one| one.mark.unit == unit)
            .max_by_key(|attempt| attempt.mark.number)
    }

    /// The last attempt at a unit, if it runs.
    pub(crate) fn running(&self, unit: &Unit) -> Option<&Attempt> {
        self.last(unit.name()).filter(|attempt| attempt.runs())
    }

    /// The exited container that the next run of a unit reuses, with its writable layer.
    pub(crate) fn reusable(&self, unit: &Unit) -> Option<&Attempt> {
        let (last, sandbox) = (self.last(unit.name())?, self.sandbox.as_ref()?);
        let is_intact =
            last.exit()?.started_at.is_some() && !self.memory.failed_starts.contains(&last.id);
        let is_current = last.sandbox == sandbox.id && last.mark.image == unit.image();
        (unit.is_compose && is_intact && is_current).then_some(last)
    }

    /// Whether nothing of it is on the machine.
    pub(crate) fn is_clear(&self) -> bool {
        self.sandbox.is_none() && self.attempts.is_empty() && !self.volumes
    }

    /// Whether something is under way in a place.
    pub(crate) fn is_busy(&self, place: &Lane) -> bool {
        self.memory.busy.contains_key(place)
    }

    /// Until when a place waits after a failure, if it does.
    pub(crate) fn waits(&self, place: &Lane, now: Time) -> Option<Time> {
        let wait = self.memory.waits.get(place)?;
        (wait.until > now).then_some(wait.until)
    }
}
