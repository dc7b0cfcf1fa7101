//! Keeps a panic in one controller, or in the scheduler, from the others. They share only the cache, which they
//! cannot modify.

use std::collections::VecDeque;
use std::time::Duration;

use k8s_openapi::api::core::v1::Pod;
use orc_base::Time;
use orc_base::duty::Duty;
use orc_reconcile::cache::{Cache, Change};
use orc_reconcile::reference::{Kind, Ref};

use crate::control::Controller;
use crate::driver::scheduling::SchedulingQueue;

const MAX_RETRY_DELAY: Duration = Duration::from_secs(5);

pub(super) struct SupervisedController {
    pub(super) controller: Box<dyn Controller>,
    pub(super) duty: Duty,
    /// The changes for which [`Controller::affected`] panicked, at most one for each object.
    missed: VecDeque<Change>,
    /// When the first missed change is due.
    pub(super) retry_at: Option<Time>,
}

impl SupervisedController {
    pub(super) fn new(controller: Box<dyn Controller>) -> Self {
        Self {
            duty: Duty::new(controller.name(), MAX_RETRY_DELAY),
            controller,
            missed: VecDeque::new(),
            retry_at: None,
        }
    }

    pub(super) fn name(&self) -> &'static str {
        self.controller.name()
    }

    pub(super) fn affected(&mut self, cache: &Cache, change: &Change, now: Time) -> Vec<Ref> {
        let result = self.duty.call(|| self.controller.affected(cache, change));
        result.unwrap_or_else(|delay| {
            self.retry_at.get_or_insert(now.plus(delay));
            if self
                .missed
                .iter()
                .all(|missed| missed.target != change.target)
            {
                self.missed.push_back(change.clone());
            }
            Vec::new()
        })
    }

    /// The objects that the missed changes affect, up to the next panic.
    pub(super) fn catch_up(&mut self, cache: &Cache, now: Time) -> Vec<Ref> {
        let mut affected = Vec::new();
        self.retry_at.take_if(|at| *at <= now);
        while self.retry_at.is_none()
            && let Some(mut change) = self.missed.pop_front()
        {
            change.after = cache.metadata(&change.target).cloned();
            affected.extend(self.affected(cache, &change, now));
        }
        affected
    }
}

/// Unlike a controller, the scheduler has state. A panic discards it, and it is rebuilt from the cache.
pub(super) struct SupervisedScheduler {
    pub(super) queue: SchedulingQueue,
    pub(super) duty: Duty,
    seed: u64,
    restart_at: Option<Time>,
}

impl SupervisedScheduler {
    pub(super) fn new(seed: u64) -> Self {
        Self {
            queue: SchedulingQueue::new(seed),
            duty: Duty::new("scheduler", MAX_RETRY_DELAY),
            seed,
            restart_at: None,
        }
    }

    /// `None` after a panic, and until the restart.
    pub(super) fn call<T>(
        &mut self,
        now: Time,
        step: impl FnOnce(&mut SchedulingQueue) -> T,
    ) -> Option<T> {
        if self.restart_at.is_some() {
            return None;
        }
        let result = self.duty.call(|| step(&mut self.queue));
        self.restart_at = result.as_ref().err().map(|delay| now.plus(*delay));
        result.ok()
    }

    pub(super) fn record_panic(&mut self, now: Time) {
        self.restart_at = Some(now.plus(self.duty.record_panic()));
    }

    pub(super) fn restart_if_due(&mut self, cache: &Cache, now: Time) {
        if self.restart_at.take_if(|at| *at <= now).is_none() {
            return;
        }
        self.queue = SchedulingQueue::new(self.seed);
        let mut objects = Vec::from_iter(cache.all());
        objects.sort_by_key(|(target, _)| target.kind == Kind::of::<Pod>());
        for (target, metadata) in objects {
            let change = Change {
                target: target.clone(),
                before: None,
                after: Some(metadata.clone()),
            };
            self.call(now, |queue| queue.on_change(cache, &change, now));
        }
    }

    pub(super) fn next_due(&self) -> Option<Time> {
        self.restart_at.or_else(|| self.queue.next_due())
    }
}
