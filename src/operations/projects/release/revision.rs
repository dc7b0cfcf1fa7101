//! Executes a deployment, and stores it in the project's record before and afterwards.

use orc_compose::plan::{Action, Operation};
use std::collections::BTreeSet;

use orc_base::{Error, Result};
use orc_compose::job::notice::{Notice, Report};
use orc_compose::load::files::member_override;
use orc_compose::plan::{Plan, Recreate, Up};
use orc_compose::record::judge::Trial;
use orc_compose::record::{Outcome, Record, Revision, Running};
use orc_compose::state::task_containers;
use orc_docker_api::sources::is_in_checkout;

use crate::context::ProjectContext;
use crate::files::manifest;
use crate::record;
use crate::release::failed_update::Undo;
use crate::release::state::RecordedState;
use crate::release::{startup, verdict};

/// The command's plan has succeeded. If its job then needs more, the next one must not force anything again.
#[derive(Clone)]
pub(crate) struct Released;

impl RecordedState {
    /// The user's project as a revision.
    pub(crate) fn describe(
        &self,
        context: &ProjectContext<'_>,
        plan: &Plan,
        by: &str,
    ) -> Result<Revision> {
        let mut intent =
            Revision::describe(context.project, &self.observed, context.world.now(), by)?;
        for (name, files) in manifest::describe(context.project, &context.local.digests, &plan.sent)
        {
            intent
                .services
                .entry(name)
                .and_modify(|service| service.files = files);
        }
        intent.commit.clone_from(&context.project.commit);
        Ok(intent)
    }

    /// Completes `intent`, and returns the services that `up` brings up to date.
    fn prepare(
        &self,
        context: &ProjectContext<'_>,
        up: &Up,
        intent: &mut Revision,
    ) -> Result<BTreeSet<String>> {
        intent.user.clone_from(&context.options.user);
        intent.is_watched = false;
        for (name, recorded) in &mut intent.services {
            let was_up = up.were_up.contains(name)
                || self.running.services.get(name).is_some_and(|old| old.is_up);
            let previous = (was_up, self.record.completed.contains(name));
            recorded.trial = context.project.service(name).and_then(|service| {
                Trial::new(context.project, service, previous, context.world.now())
            });
        }

        intent.author = context
            .world
            .tenant
            .as_ref()
            .map(|tenant| tenant.user.clone());
        intent.outcome = if up.start {
            Outcome::Succeeded
        } else {
            Outcome::Created
        };
        for (name, count) in &up.scale {
            intent
                .services
                .entry(name.clone())
                .and_modify(|service| service.replicas = Some(*count));
        }
        let mut deployed = context.target.scope(context.project, up)?;
        deployed.retain(|name| {
            up.recreate_of(name) != Recreate::Never
                || !self.running.services.contains_key(name)
                || up.scale.get(name) == Some(&0)
        });
        Ok(deployed)
    }

    /// Records a command that failed before it had a plan, so that a rollback does not undo the release before it.
    pub(crate) async fn reject(
        mut self,
        context: &ProjectContext<'_>,
        up: &Up,
        by: &str,
        error: Error,
    ) -> Error {
        if !self.record.revisions.is_empty()
            && let Ok(mut intent) = self.describe(context, &Plan::default(), by)
            && let Ok(deployed) = self.prepare(context, up, &mut intent)
            && self.record.begin(&intent, &deployed, &self.running).is_ok()
            && let Some(latest) = self.record.revisions.last_mut()
        {
            latest.outcome = Outcome::Failed;
            self.save(context).await;
        }
        error
    }

    /// Executes `plan`. A failed update is rolled back if the Compose file asks for that.
    pub(crate) async fn execute(
        mut self,
        context: &ProjectContext<'_>,
        up: &Up,
        plan: &Plan,
        mut intent: Revision,
        verb: &str,
    ) -> Result<()> {
        let is_whole = up.services.is_empty() && context.revision.is_none();
        context.warn_all(
            &context
                .world
                .job
                .new_warnings(&mut self.record.warned, is_whole),
        );
        if context.options.dry_run {
            return context.execute(plan, verb).await;
        }
        // If the client has failed to get an image, that fails the revision below.
        let _ = context.need_images(plan, verb);
        context.world.job.check_inputs()?;
        let deployed = self.prepare(context, up, &mut intent)?;
        self.record.member = context.options.member.clone().or(self.record.member.take());
        let environment = context
            .project
            .selected
            .clone()
            .or(self.record.environment.clone());
        // A release that fails must not end a protection.
        self.record.environment = self
            .record
            .environment
            .take()
            .filter(|last| last.protected)
            .or(environment.clone());
        // Only a source can replay its revisions, which it knows by their directory. An undo needs the one before the
        // restore.
        self.record.keeps_latest = up.is_restore
            || !is_in_checkout(&intent.working_dir)
                && self
                    .record
                    .revisions
                    .last()
                    .is_some_and(|latest| is_in_checkout(&latest.working_dir));
        let awaits_startup = up.wait
            && up.start
            && verb == "up"
            && !up.swarm_semantics
            && !context.project.as_docker;
        let (before, earlier) = (
            self.running.clone(),
            (up.awaits_verdict || awaits_startup).then(|| self.clone()),
        );
        // A revision that failed on its certificate or its backup settings can succeed without starting anything. One that lacks a hook cannot.
        let services = || context.project.services.values();
        if (context.is_from_source() || services().any(|service| service.route.is_some()))
            && services().all(|service| service.post_start.is_empty())
            && let Some(latest) = self.record.revisions.last_mut()
        {
            latest.incomplete = false;
        }
        if plan.is_empty() {
            context.execute(plan, verb).await?;
        } else {
            let mut staying = before.clone();
            let removals = plan
                .operations()
                .iter()
                .filter(|step| step.action.verb() == "remove");
            for name in removals
                .filter_map(|step| step.service.as_ref())
                .filter(|name| context.project.service(name).is_none())
            {
                staying.services.remove(name);
            }
            self.record.begin(&intent, &deployed, &staying)?;
            self.record.mark_incomplete(plan.has_interim_specs);
            self.record.resumes = Box::pin(crate::resume::is_possible(context, up, plan)).await;
            if self.record.resumes {
                self.record.location.get_or_insert(context.location());
            }
            self.save(context).await;
            let outcome = context.execute_for_outcome(plan, verb).await;
            if let Err(failure) = outcome.result {
                self.record.mark_incomplete(outcome.misses_hooks);
                return Err(Box::pin(self.fail(
                    context,
                    (up, plan),
                    &deployed,
                    &outcome.rollbacks,
                    failure,
                ))
                .await);
            }
            context.turn.set_stage(Some(Released));
            if !self.observe_again(context).await {
                return Ok(());
            }
            crate::data::paths::identify(context, &mut self.record.data, &deployed).await;
        }
        self.record.carry_trials(
            &mut intent,
            &deployed,
            (&before, &self.running),
            context.world.now(),
        );
        intent.is_watched = up.start && !up.awaits_verdict && intent.on_trial_since().is_some();
        if let Some(mut earlier) = earlier
            && let Err(failure) = context
                .turn
                .expiry
                .cancel_on_expiry(Box::pin(async {
                    if up.awaits_verdict {
                        verdict::wait(context, &intent).await
                    } else {
                        startup::wait(context, up, plan, &intent, (&before, &self.running)).await
                    }
                }))
                .await?
        {
            // With the trials as they have begun.
            self.record
                .revisions
                .pop_if(|latest| latest.outcome == Outcome::Unfinished);
            self.record.begin(&intent, &deployed, &self.running)?;
            earlier.take_record(self);
            return Err(Box::pin(earlier.fail(context, (up, plan), &deployed, &[], failure)).await);
        }
        self.record.environment = environment;
        self.find_images(context, &deployed).await;
        self.record
            .succeed(&intent, &deployed, (&before, &self.running), &self.observed)?;
        self.remember_good_paths();
        self.save(context).await;
        // `watch` has `--prune` for this.
        if verb != "watch" {
            context
                .target
                .remove_old_builds(context, &self.record, &self.observed.images)
                .await;
        }
        Ok(())
    }

    /// The failure is recorded before [`or_undo`](crate::release::failed_update::or_undo) runs the `rollbacks`,
    /// whose containers are not those of the failed revision.
    async fn fail(
        mut self,
        context: &ProjectContext<'_>,
        (up, plan): (&Up, &Plan),
        deployed: &BTreeSet<String>,
        rollbacks: &[(String, Option<String>)],
        mut failure: Error,
    ) -> Error {
        let before = self.clone();
        if self.observe_again(context).await {
            self.record
                .fail(Outcome::Failed, &self.running, &self.observed);
            self.save(context).await;
        }
        if rollbacks.is_empty()
            && plan.rolls_back_for.is_none()
            && context.revision.is_none()
            && !context.is_from_source()
        {
            let is_down = |name: &&String| {
                let (old, new) = (
                    before.running.services.get(*name),
                    self.running.services.get(*name),
                );
                context
                    .project
                    .service(name)
                    .is_some_and(|service| service.route.is_some())
                    && old.is_some_and(|old| old.is_up && !old.is_failing)
                    && new.is_some_and(|new| {
                        new.is_uniform
                            && !new.is_ready
                            && before.running.fingerprint(name) != Some(&new.fingerprint)
                    })
            };
            let services = Vec::from_iter(deployed.iter().filter(is_down).cloned());
            let has_replaced = before.running.services.iter().any(|(name, old)| {
                self.running
                    .fingerprint(name)
                    .is_some_and(|new| *new != old.fingerprint)
            });
            if up.wait && has_replaced && !up.awaits_verdict || !services.is_empty() {
                failure = with_way_back(context, &self.record, failure);
            }
            if !services.is_empty() {
                context.notice(Notice::RoutesAreDown(services));
            }
        }
        let mut rollbacks = rollbacks.to_vec();
        // A version that stays must not have the routes of the one that has failed to replace it.
        for (name, old) in &before.running.services {
            let digest = |state: &Self| {
                state
                    .observed
                    .routes
                    .get(name)
                    .map(|routes| routes.digest.clone())
            };
            let is_replaced = |step: &Operation| {
                step.service.as_ref() == Some(name)
                    && matches!(step.action, Action::CreateContainer { .. })
            };
            let stays = self
                .observed
                .containers
                .iter()
                .any(|now| now.id == old.container.id && now.state.is_active());
            if stays
                && digest(&before) != digest(&self)
                && plan.operations().iter().any(is_replaced)
                && rollbacks.iter().all(|(other, _)| other != name)
            {
                rollbacks.push((
                    name.clone(),
                    old.container
                        .labels
                        .get(orc_compose::state::labels::CONFIG_HASH)
                        .cloned(),
                ));
            }
        }
        let undo = Undo::new(before, self, plan, deployed, &rollbacks, failure.clone());
        context.turn.set_stage(Some(undo));
        failure
    }

    /// Only its node knows the image ID of a task. It is asked once for each version.
    async fn find_images(&mut self, context: &ProjectContext<'_>, services: &BTreeSet<String>) {
        let mut unknown = Vec::new();
        let running = self.running.clone();
        for (name, found) in
            self.running.services.iter_mut().filter(|(name, found)| {
                services.contains(*name) && found.container.image_id.is_empty()
            })
        {
            let known = self
                .record
                .version_of(name, &running)
                .map(|version| &version.services[name].image_id);
            match known.filter(|id| !id.is_empty()) {
                Some(id) => found.container.image_id.clone_from(id),
                None => unknown.push(&mut found.container),
            }
        }
        let reported = unknown
            .iter()
            .map(|container| (*container).clone())
            .collect();
        for (container, inspected) in unknown
            .into_iter()
            .zip(task_containers::inspect_all(&*context.world.host, reported).await)
        {
            container.image_id = inspected.image_id;
        }
    }
}

/// Fails if the project was deployed with the override file of a group member, which it now lacks.
pub(crate) fn check_member(context: &ProjectContext<'_>, record: &Record) -> Result<()> {
    let project = context.project;
    let (Some(member), Some(first), false) = (
        &record.member,
        project.files.first(),
        context.options.is_in_group,
    ) else {
        return Ok(());
    };
    let file = member_override(first, member);
    if project.files.contains(&file) || !project.paths.is_file(&file) {
        return Ok(());
    }
    Err(Error::conflict(format!(
        "project {} was deployed here as member {member} of a group: use that member's context, or pass all files with `-f`, including {}",
        project.name,
        file.display()
    )))
}

/// Adds the command that undoes the failed revision, if there is one to return to.
pub(super) fn with_way_back(
    context: &ProjectContext<'_>,
    record: &Record,
    failure: Error,
) -> Error {
    let (Ok(target), false) = (record.rollback_target(), context.project.as_docker) else {
        return failure;
    };
    let number = target.number;
    let text = format!("{failure}\n`orc rollback` returns to revision {number}");
    Error::new(failure.kind(), text)
}

/// Its containers may be ready, which would otherwise make it `recovered`.
pub(crate) fn mark_failed(revision: &mut Revision) {
    (revision.outcome, revision.incomplete) = (Outcome::Failed, true);
}

/// Changes the latest revision if it `is_own`, and returns its number.
pub(crate) async fn amend(
    context: &ProjectContext<'_>,
    is_own: impl Fn(&Revision) -> bool,
    change: impl FnOnce(&mut Revision),
) -> Option<u64> {
    let mut record = record::read(context).await.ok()?;
    let latest = record
        .revisions
        .last_mut()
        .filter(|latest| is_own(latest))?;
    let number = latest.number;
    change(latest);
    if let Err(error) = record::write(context, &mut record, &Running::default(), false).await {
        context.warn(&format!(
            "the status of revision {number} was not saved: {error}"
        ));
    }
    Some(number)
}
