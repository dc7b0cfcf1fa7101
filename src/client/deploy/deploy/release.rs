//! Executes a deployment, and stores it in the project's record before and afterwards.

use std::collections::BTreeSet;
use std::path::Path;

use orc_base::{Error, Result};
use orc_compose::load::files::member_override;
use orc_compose::plan::{Plan, Recreate, Up};
use orc_compose::record::{Location, Outcome, Record, Revision, Running};
use orc_compose::stack::sidecars::with_sidecars;
use orc_compose::state::task_containers;
use orc_docker_api::sources::is_in_checkout;

use crate::deploy::execute::ProjectContext;
use crate::deploy::failed_update::{roll_back_failed, roll_back_release};
use crate::deploy::state::RecordedState;
use crate::deploy::{old_builds, record};
use crate::files::manifest;

impl RecordedState {
    /// The user's project as a revision.
    pub(crate) fn describe(
        &self,
        context: &ProjectContext<'_>,
        plan: &Plan,
        by: &str,
    ) -> Result<Revision> {
        let mut intent = Revision::describe(
            context.project,
            &self.observed,
            context.connection.now(),
            by,
        )?;
        for (name, files) in manifest::describe(context.project, &plan.sent) {
            intent
                .services
                .entry(name)
                .and_modify(|service| service.files = files);
        }
        intent.commit = context
            .project
            .commit
            .clone()
            .or_else(|| git_commit(&context.project.working_dir));
        Ok(intent)
    }

    /// Completes `intent`, and returns the services that `up` brings up to date.
    fn prepare(
        &self,
        context: &ProjectContext<'_>,
        up: &Up,
        intent: &mut Revision,
    ) -> Result<BTreeSet<String>> {
        intent.user = ["SUDO_USER", "USER", "USERNAME", "LOGNAME"]
            .into_iter()
            .find_map(|name| std::env::var(name).ok());
        intent.waited = up.wait;
        // The manager fills it in.
        intent.author = context.connection.is_scoped().then(String::new);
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
        let mut deployed = match context.target.location() {
            Location::Cluster if !up.no_deps => with_sidecars(context.project, &up.services)?,
            _ => up.scope(context.project)?,
        };
        deployed.retain(|name| {
            up.recreate_of(name) != Recreate::Never || !self.running.services.contains_key(name)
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
        if context.options.dry_run {
            return context.execute(plan, verb).await;
        }
        let deployed = self.prepare(context, up, &mut intent)?;
        self.record.member = context
            .connection
            .member_name()
            .or(self.record.member.take());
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
        // Only a source can replay its revisions, which it knows by their directory.
        self.record.keeps_latest = !is_in_checkout(&intent.working_dir)
            && self
                .record
                .revisions
                .last()
                .is_some_and(|latest| is_in_checkout(&latest.working_dir));
        let before = self.running.clone();
        // A revision that failed on its certificate or did not settle can succeed without starting anything. One that lacks a hook cannot.
        let services = || context.project.services.values();
        if (context.is_source_run || services().any(|service| service.route.is_some()))
            && services().all(|service| service.post_start.is_empty())
            && let Some(latest) = self.record.revisions.last_mut()
        {
            latest.incomplete = false;
        }
        if plan.is_empty() {
            context.options.display(verb).announce(plan);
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
            let settles = context.is_source_run && verb != "rollback";
            self.record
                .mark_incomplete(plan.has_interim_specs || settles);
            self.save(context).await;
            let mut outcome = context.execute_for_outcome(plan, verb).await;
            if settles && outcome.result.is_ok() {
                // An interrupted attempt may have created the containers.
                let attempts = self
                    .record
                    .revisions
                    .iter()
                    .rev()
                    .take_while(|revision| !revision.outcome.is_good());
                let began = attempts.last().unwrap_or(&intent).time;
                let was_up = |name: &str| before.services.get(name).is_some_and(|old| old.is_up);
                outcome.result =
                    Box::pin(crate::deploy::crash_loops::settle(context, began, was_up)).await;
            }
            if let Err(failure) = outcome.result {
                self.record.mark_incomplete(outcome.misses_hooks);
                return Err(Box::pin(self.fail(
                    context,
                    plan,
                    &deployed,
                    &outcome.rollbacks,
                    failure,
                ))
                .await);
            }
            if !self.observe_again(context).await {
                return Ok(());
            }
            crate::data::paths::identify(context, &mut self.record.data, &deployed).await;
        }
        self.record.environment = environment;
        self.find_images(context, &deployed).await;
        self.record
            .succeed(&intent, &deployed, (&before, &self.running), &self.observed)?;
        self.remember_good_paths();
        self.save(context).await;
        // `watch` has `--prune` for this.
        if verb != "watch" {
            old_builds::remove(context, &self.record, &self.observed.images).await;
        }
        Ok(())
    }

    /// The failure is recorded before the `rollbacks`, whose containers are not those of the failed revision.
    async fn fail(
        mut self,
        context: &ProjectContext<'_>,
        plan: &Plan,
        deployed: &BTreeSet<String>,
        rollbacks: &[(String, Option<String>)],
        failure: Error,
    ) -> Error {
        let before = self.clone();
        if self.observe_again(context).await {
            self.record
                .fail(Outcome::Failed, &self.running, &self.observed);
            self.save(context).await;
        }
        let (failure, restored) = match &plan.rolls_back_for {
            Some(_) => roll_back_release(context, (&before, &self), deployed, failure).await,
            None => roll_back_failed(context, &before, rollbacks, failure).await,
        };
        if !restored.is_empty() && self.observe_again(context).await {
            for (service, number) in restored {
                self.record
                    .restored(&service, number, &self.running, &self.observed);
            }
            self.save(context).await;
        }
        old_builds::remove(context, &self.record, &self.observed.images).await;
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
            .zip(task_containers::inspect_all(&*context.host, reported).await)
        {
            container.image_id = inspected.image_id;
        }
    }
}

/// Fails if the project was deployed with the override file of a group member, which it now lacks.
pub(crate) fn check_member(context: &ProjectContext<'_>, record: &Record) -> Result<()> {
    let project = context.project;
    let (Some(member), Some(first), None) = (
        &record.member,
        project.files.first(),
        context.connection.member(),
    ) else {
        return Ok(());
    };
    let file = member_override(first, member);
    if !file.is_file() || project.files.contains(&file) {
        return Ok(());
    }
    Err(Error::conflict(format!(
        "project {} was deployed here as member {member} of a group: use that member's context, or pass all files with `-f`, including {}",
        project.name,
        file.display()
    )))
}

/// Changes the outcome of the latest revision for an attached `up`, which no longer holds the lock. Returns the number of
/// that revision if it `is_own`.
pub(crate) async fn set_outcome(
    context: &ProjectContext<'_>,
    is_own: impl Fn(&Revision) -> bool,
    outcome: Outcome,
) -> Option<u64> {
    amend(context, is_own, |latest| latest.outcome = outcome).await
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
        orc_terminal::out::warning(&format!(
            "the status of revision {number} was not saved: {error}"
        ));
    }
    Some(number)
}

/// `None` outside a Git checkout, or without `git`.
fn git_commit(directory: &Path) -> Option<String> {
    let is_commit =
        |text: &&str| text.len() >= 40 && text.bytes().all(|byte| byte.is_ascii_hexdigit());
    // The cache names the copy of a repository after its commit.
    let mut cached = directory
        .iter()
        .filter_map(|name| name.to_str()?.strip_prefix("git-"));
    if let Some(commit) = cached.find(is_commit) {
        return Some(commit.to_owned());
    }
    directory
        .ancestors()
        .find(|parent| parent.join(".git").exists())?;
    let output = std::process::Command::new("git")
        .arg("-C")
        .arg(directory)
        .args(["rev-parse", "--verify", "HEAD"])
        .output()
        .ok()?;
    Some(str::from_utf8(&output.stdout).ok()?.trim())
        .filter(is_commit)
        .map(str::to_owned)
}
