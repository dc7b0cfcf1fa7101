//! Updates: the containers of a service take the places of others, lot after lot.
//!
//! `rolling.rs` reads the course out of the file; here it becomes steps. Each replica has to prove
//! itself before the next lot begins; what happens when one does not is said in the step (`FailurePolicy`) and
//! carried out by `converge.rs`.

use std::collections::BTreeMap;

use orc_base::Result;
use orc_host::container::Container;
use orc_host::ingress::replacement;

use crate::lower;
use crate::model::service::Service;
use crate::plan::compare::{self, is_up};
use crate::plan::fate::Fate;
use crate::plan::planner::{Planner, replica};
use crate::plan::removal::Removal;
use crate::plan::rolling::{self, Course};
use crate::plan::{Action, FailurePolicy};
use crate::state::config_hash;
use crate::state::labels;
use crate::state::observe::label;

/// An update that is under way: replicas are replaced lot after lot.
pub(super) struct Update {
    course: Course,
    total: usize,
    replaced: usize,
    /// The digest of what it replaces.
    was: Option<String>,
    /// The steps after which the lot may begin.
    pub(super) before: Vec<usize>,
    /// The steps after which the lot is done.
    lot: Vec<usize>,
    /// In a canary update: the steps that create the replacements, by the ID of the replaced container.
    prepared: BTreeMap<String, usize>,
    /// The step after which the canary has passed.
    pub(super) passed: Option<usize>,
}

impl<'a> Planner<'a> {
    /// The course of the update when containers of the service are replaced and the file gives one.
    pub(super) fn update(
        &mut self,
        service: &'a Service,
        fates: &[Fate<'_>],
    ) -> Result<Option<Update>> {
        let replaced = || {
            fates.iter().filter_map(|fate| match fate {
                Fate::Replace(old, _) => Some(*old),
                _ => None,
            })
        };
        let total = replaced().count();
        if total == 0 || !self.options.start || service.schedule.is_some() {
            return Ok(None);
        }
        let image = self.observed.image_of(self.project, service);
        let course = rolling::course(service, image, total, self.options.back)?;
        let Some(mut course) = course else {
            return Ok(None);
        };
        if replaced().any(|old| self.resources.interrupts(old)) {
            self.plan.warn(format!(
                "service {}: all replicas are recreated at once because a network or volume it uses is recreated",
                service.name
            ));
            return Ok(None);
        }
        let replicas = self.replicas.get(&service.name).copied().unwrap_or(1);
        if course.start_first
            && let Some(why) = rolling::obstacle(self.project, service, replicas, course.at_once)
        {
            self.plan.warn(format!(
                "service {}: stopping the old container before starting the new one, although {}: {why}",
                service.name,
                if course.canary { "its route asks for a canary" } else { "`order` is start-first" }
            ));
            course.start_first = false;
        }
        let was = replaced()
            .filter_map(|old| label(old, labels::CONFIG_HASH))
            .find(|hash| !config_hash::matches(service, self.observed, hash))
            .map(str::to_owned);
        Ok(Some(Update {
            course,
            total,
            replaced: 0,
            was,
            before: Vec::new(),
            lot: Vec::new(),
            prepared: BTreeMap::new(),
            passed: None,
        }))
    }

    /// Creates all replacements of a canary update before the first one starts, and orders the replicas so that
    /// the new version runs nowhere else before it has passed. See [`replacement`].
    pub(super) fn prepare_canary(
        &mut self,
        service: &'a Service,
        fates: &mut [Fate<'_>],
        pull: Option<usize>,
        update: &mut Update,
    ) -> Result<()> {
        if !(update.course.canary && update.course.start_first) {
            return Ok(());
        }
        fates.sort_by_key(|fate| match fate {
            Fate::Keep(_) | Fate::Start(_) => 0,
            Fate::Replace(old, _) if is_up(old) => 1,
            Fate::Replace(..) | Fate::Create(_) => 2,
        });
        let has_hooks = !(service.pre_start.is_empty()
            && service.post_start.is_empty()
            && service.pre_stop.is_empty());
        let mode = if has_hooks {
            replacement::ATTENDED
        } else {
            replacement::RESUMABLE
        };
        for fate in fates {
            if let Fate::Replace(old, cause) = fate
                && is_up(old)
            {
                let step = self.make_beside(service, old, cause, pull.as_slice())?;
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
    fn make_beside(
        &mut self,
        service: &'a Service,
        old: &Container,
        cause: &str,
        before: &[usize],
    ) -> Result<usize> {
        let number = replica(old);
        let name = compare::name_beside(
            &old.id,
            &lower::container_name(self.project, service, number),
        );
        let mut after = self.resources.of(service);
        after.extend(before);
        // An earlier canary must not count as a part of the stable version.
        let existing = self.observed.of_service(&service.name);
        after.extend(
            existing
                .iter()
                .filter(|one| replacement::is_pending(one))
                .filter_map(|one| self.gone.get(&one.name)),
        );
        self.make(service, number, &name, Some(old), after, cause)
    }

    /// Replaces one container as a part of an update.
    pub(super) fn renew(
        &mut self,
        service: &'a Service,
        old: &Container,
        cause: &'static str,
        pull: Option<usize>,
        update: &mut Update,
    ) -> Result<String> {
        if update.lot.len() == update.course.at_once {
            update.before = std::mem::take(&mut update.lot);
            if let Some(time) = update.course.delay {
                let pause = Action::Pause { time };
                let cause = format!("update of {}", service.name);
                let before = std::mem::take(&mut update.before);
                let step = self.plan.add(Some(&service.name), pause, cause, before);
                update.before.push(step);
            }
        }
        update.replaced += 1;
        let (name, done) = match update.course.start_first && is_up(old) {
            true => self.relieve(service, old, cause, pull, update)?,
            false => {
                let before = [&update.before, update.passed.as_slice()].concat();
                let (name, started) = self.replace(service, old, cause, pull, &before)?;
                let proof = self.prove(service, &name, update, None, started);
                (name, proof)
            }
        };
        update.lot.push(done);
        if !update.prepared.is_empty() {
            update.passed.get_or_insert(done);
        }
        Ok(name)
    }

    /// Starts the new container under another name, and lets it take the old one's place when it has
    /// proved itself. The second is the last step.
    fn relieve(
        &mut self,
        service: &'a Service,
        old: &Container,
        cause: &'static str,
        pull: Option<usize>,
        update: &Update,
    ) -> Result<(String, usize)> {
        let number = replica(old);
        let name = lower::container_name(self.project, service, number);
        let beside = compare::name_beside(&old.id, &name);
        let (made, after) = if let Some(made) = update.prepared.get(&old.id) {
            (
                *made,
                update
                    .prepared
                    .values()
                    .chain(&update.before)
                    .copied()
                    .collect(),
            )
        } else {
            let before = [&update.before, pull.as_slice()].concat();
            let made = self.make_beside(service, old, cause, &before)?;
            (made, vec![made])
        };
        let started = self.start(service, number, &beside, cause, &after)?;
        let proof = self.prove(
            service,
            &beside,
            update,
            Some(&old.name),
            started.unwrap_or(made),
        );
        let removal = Removal {
            cause,
            timeout: self.options.timeout,
            volumes: self.options.renew_anonymous_volumes,
        };
        let removed = self.discard(old, &removal, &[proof]);
        let renamed = self.rename(service, beside, &name, vec![removed]);
        self.renewed.insert(service.name.clone());
        Ok((name, renamed))
    }

    /// Adds the step that waits until a container of an update works.
    pub(super) fn prove(
        &mut self,
        service: &Service,
        name: &str,
        update: &Update,
        beside: Option<&str>,
        started: usize,
    ) -> usize {
        let action = Action::Prove {
            name: name.to_owned(),
            steady: update.course.steady,
            canary: update.course.canary,
            trial: FailurePolicy {
                allowed_failures: update.course.allowed_failures,
                on_failure: update.course.on_failure,
                beside: beside.map(str::to_owned),
                was: update.was.clone(),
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
