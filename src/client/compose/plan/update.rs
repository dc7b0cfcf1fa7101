//! Plans rolling updates, in which the containers of a service are replaced in batches.
//!
//! `rolling.rs` resolves the strategy, and this module turns it into steps. Every replica must pass
//! monitoring before the next batch starts. The monitor step carries a `FailurePolicy`, which `converge.rs`
//! applies.

use std::collections::BTreeMap;

use orc_base::Result;
use orc_host::container::Container;
use orc_host::ingress::replacement;

use crate::lower;
use crate::model::service::Service;
use crate::plan::compare::{self, is_up};
use crate::plan::planner::{Planner, replica_number};
use crate::plan::removal::RemovalOptions;
use crate::plan::replicas::ReplicaAction;
use crate::plan::rolling::{self, UpdateStrategy};
use crate::plan::{Action, FailurePolicy};
use crate::state::config_hash;
use crate::state::labels;
use crate::state::observe::label;

/// The state of a rolling update while it is being planned.
pub(super) struct RollingUpdate {
    strategy: UpdateStrategy,
    total: usize,
    replaced: usize,
    /// The config hash of the containers being replaced.
    previous_hash: Option<String>,
    /// The steps that the current batch waits for.
    pub(super) before: Vec<usize>,
    /// The last step of each replica in the current batch.
    batch: Vec<usize>,
    /// In a canary update: the steps that create the replacements, by the ID of the replaced container.
    prepared: BTreeMap<String, usize>,
    /// The step after which the canary has passed.
    pub(super) canary_passed: Option<usize>,
}

impl<'a> Planner<'a> {
    /// Begins a rolling update if containers of the service are replaced and it has an update strategy.
    pub(super) fn begin_update(
        &mut self,
        service: &'a Service,
        actions: &[ReplicaAction<'_>],
    ) -> Result<Option<RollingUpdate>> {
        let replaced = || {
            actions.iter().filter_map(|action| match action {
                ReplicaAction::Replace(old, _) => Some(*old),
                _ => None,
            })
        };
        let total = replaced().count();
        if total == 0 || !self.options.start || service.schedule.is_some() {
            return Ok(None);
        }
        let image = self.observed.image_of(self.project, service);
        let strategy = rolling::strategy(service, image, total, self.options.rollback)?;
        let Some(mut strategy) = strategy else {
            return Ok(None);
        };
        if replaced().any(|old| self.resources.interrupts(old)) {
            self.plan.warn(format!(
                "service {}: all replicas are recreated at once because a network or volume it uses is recreated",
                service.name ));
            (strategy.parallelism, strategy.start_first, strategy.canary) = (total, false, false);
        }
        let replicas = self.replicas.get(&service.name).copied().unwrap_or(1);
        if strategy.start_first
            && let Some(reason) =
                rolling::start_first_conflict(self.project, service, replicas, strategy.parallelism)
        {
            self.plan.warn(format!(
                "service {}: stopping the old container before starting the new one, although {}: {reason}",
                service.name,
                if strategy.canary { "its route asks for a canary" } else { "`order` is start-first" }
            ));
            strategy.start_first = false;
        }
        if strategy.start_first
            && replaced().any(is_up)
            && let Some(overlap) = self.decisions.overlaps.get(&service.name)
        {
            overlap.stop_first(self.project, service, self.options.rollback, &mut self.plan)?;
            strategy.start_first = false;
        }
        let previous_hash = replaced()
            .filter_map(|old| label(old, labels::CONFIG_HASH))
            .find(|hash| !config_hash::matches(service, self.observed, hash))
            .map(str::to_owned);
        Ok(Some(RollingUpdate {
            strategy,
            total,
            replaced: 0,
            previous_hash,
            before: Vec::new(),
            batch: Vec::new(),
            prepared: BTreeMap::new(),
            canary_passed: None,
        }))
    }

    /// Creates all replacements of a canary update before the first one starts, and orders the replicas so
    /// that the new version runs nowhere else until the canary has passed. See [`replacement`].
    pub(super) fn prepare_canary(
        &mut self,
        service: &'a Service,
        actions: &mut [ReplicaAction<'_>],
        pull: Option<usize>,
        update: &mut RollingUpdate,
    ) -> Result<()> {
        if !(update.strategy.canary && update.strategy.start_first) {
            return Ok(());
        }
        actions.sort_by_key(|action| match action {
            ReplicaAction::Keep(_) | ReplicaAction::Start(_) => 0,
            ReplicaAction::Replace(old, _) if is_up(old) => 1,
            ReplicaAction::Replace(..) | ReplicaAction::Create(_) => 2,
        });
        let has_hooks = !(service.pre_start.is_empty()
            && service.post_start.is_empty()
            && service.pre_stop.is_empty());
        let mode = if has_hooks {
            replacement::CLIENT_DRIVEN
        } else {
            replacement::RESUMABLE
        };
        for action in actions {
            if let ReplicaAction::Replace(old, cause) = action
                && is_up(old)
            {
                let step = self.create_replacement(service, old, cause, pull.as_slice())?;
                if let Action::CreateContainer { spec, .. } = &mut self.plan.operations[step].action
                {
                    spec.labels.insert(replacement::LABEL.into(), mode.into());
                }
                update.prepared.insert(old.id.clone(), step);
            }
        }
        Ok(())
    }

    /// Creates the replacement of `old` under its temporary name.
    fn create_replacement(
        &mut self,
        service: &'a Service,
        old: &Container,
        cause: &str,
        before: &[usize],
    ) -> Result<usize> {
        let number = replica_number(old);
        let name = compare::temporary_name(
            &old.id,
            &lower::container_name(self.project, service, number),
        );
        let mut after = self.resources.steps_for(service);
        after.extend(before);
        // An earlier canary must not count as part of the stable version.
        let existing = self.observed.service_containers(&service.name);
        after.extend(
            existing
                .iter()
                .filter(|container| replacement::is_pending(container))
                .filter_map(|container| self.removals.get(&container.name)),
        );
        self.add_create(service, number, &name, Some(old), after, cause)
    }

    /// Replaces one container as part of a rolling update.
    pub(super) fn replace_in_update(
        &mut self,
        service: &'a Service,
        old: &Container,
        cause: &'static str,
        pull: Option<usize>,
        update: &mut RollingUpdate,
    ) -> Result<String> {
        if update.batch.len() == update.strategy.parallelism {
            update.before = std::mem::take(&mut update.batch);
            if let Some(duration) = update.strategy.delay {
                let pause = Action::Pause { duration };
                let cause = format!("update of {}", service.name);
                let before = std::mem::take(&mut update.before);
                let step = self.plan.add(Some(&service.name), pause, cause, before);
                update.before.push(step);
            }
        }
        update.replaced += 1;
        let (name, last_step) = match update.strategy.start_first && is_up(old) {
            true => self.replace_start_first(service, old, cause, pull, update)?,
            false => {
                let before = [&update.before, update.canary_passed.as_slice()].concat();
                let (name, started) = self.replace(service, old, cause, pull, &before)?;
                let monitor_step = self.add_monitor(service, &name, update, None, started);
                (name, monitor_step)
            }
        };
        update.batch.push(last_step);
        if !update.prepared.is_empty() {
            update.canary_passed.get_or_insert(last_step);
        }
        Ok(name)
    }

    /// Starts the new container under a temporary name, and replaces the old one once it has passed
    /// monitoring. Returns the final name and the last step.
    fn replace_start_first(
        &mut self,
        service: &'a Service,
        old: &Container,
        cause: &'static str,
        pull: Option<usize>,
        update: &RollingUpdate,
    ) -> Result<(String, usize)> {
        let number = replica_number(old);
        let name = lower::container_name(self.project, service, number);
        let temporary = compare::temporary_name(&old.id, &name);
        let (created, after) = if let Some(created) = update.prepared.get(&old.id) {
            (
                *created,
                update
                    .prepared
                    .values()
                    .chain(&update.before)
                    .copied()
                    .collect(),
            )
        } else {
            let before = [&update.before, pull.as_slice()].concat();
            let created = self.create_replacement(service, old, cause, &before)?;
            (created, vec![created])
        };
        let started = self.start(service, number, &temporary, cause, &after)?;
        let monitor_step = self.add_monitor(
            service,
            &temporary,
            update,
            Some(&old.name),
            started.unwrap_or(created),
        );
        let removal = RemovalOptions {
            cause,
            timeout: self.options.timeout,
            volumes: self.options.renew_anonymous_volumes,
        };
        let removed = self.remove_with_volumes(old, &removal, &[monitor_step]);
        let renamed = self.rename(service, temporary, &name, vec![removed]);
        self.recreated.insert(service.name.clone());
        Ok((name, renamed))
    }

    /// Adds the step that monitors a container of the update.
    pub(super) fn add_monitor(
        &mut self,
        service: &Service,
        name: &str,
        update: &RollingUpdate,
        old_container: Option<&str>,
        started: usize,
    ) -> usize {
        let action = Action::Monitor {
            name: name.to_owned(),
            min_ready: update.strategy.min_ready,
            canary: update.strategy.canary,
            failure_policy: FailurePolicy {
                allowed_failures: update.strategy.allowed_failures,
                on_failure: update.strategy.on_failure,
                old_container: old_container.map(str::to_owned),
                previous_hash: update.previous_hash.clone(),
            },
        };
        let cause = match update.replaced {
            0 => format!("resuming update of {}", service.name),
            replaced => format!("update of {}, {replaced} of {}", service.name, update.total),
        };
        self.plan
            .add(Some(&service.name), action, cause, vec![started])
    }
}
