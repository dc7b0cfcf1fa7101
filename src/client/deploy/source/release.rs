//! Releases a commit, and returns to the last good release if that fails. The caller holds the project's lock throughout.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use orc_base::units::format_duration;
use orc_base::{Error, Result};
use orc_compose::job::reply::Reply;
use orc_compose::job::request::{Change, Command, PushStep, Query};
use orc_compose::load::files;
use orc_compose::load::files::LocalFiles;
use orc_compose::model::Project;
use orc_compose::model::service::Service;
use orc_compose::plan::{BuildPolicy, Up};
use orc_compose::record::{Location, Record, Revision, Running, paths};
use orc_compose::state::observe::Observed;
use orc_docker_api::sources::{Action, Deployed, Report, Request, Run, Status, is_in_checkout};
use orc_terminal::{escape, out};

use crate::context::ProjectContext;
use crate::from_docker::hint;
use crate::source::checkout::{Checkout, allow_flags};
use crate::source::{digest, hazards};
use crate::submit::screen::Screen;
use crate::submit::{Submission, unexpected_reply};

pub struct Release<'a, F> {
    /// Its project has only a name.
    pub context: &'a ProjectContext<'a>,
    pub checkout: &'a Checkout<'a>,
    /// Puts a commit's files in the checkout.
    pub switch: F,
}

/// The project when the run began.
struct Before {
    record: Record,
    running: Running,
    observed: Observed,
}

/// How far a release got.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Phase {
    Load,
    Build,
    Deploy,
}

pub(super) fn log_error(error: &Error) {
    out::note(&format!("error: {}", escape::text(&error.to_string())));
}

/// Nobody can confirm a release with other settings.
pub(super) fn check_environment(project: &Project, record: &Record) -> Result<()> {
    let own = project.selected.as_ref().map(|own| &own.name);
    let other = record
        .environment
        .as_ref()
        .filter(|last| last.protected && record.location.is_some() && own != Some(&last.name));
    Error::all(other.map(|last| {
        Error::denied(format!(
            "project {} is a protected environment: add its Git source with `--env-name {}`",
            project.name, last.name
        ))
    }))
}

/// A release that did not happen must not decide what the next one finds under a tag.
async fn restore_tags(context: &ProjectContext<'_>, before: &Before) {
    let services = before
        .record
        .good()
        .take(1)
        .flat_map(|good| good.services.values());
    for name in services.map(|service| &service.image) {
        if let Some(old) = before.observed.image(name)
            && context
                .host
                .inspect_image(name)
                .await
                .is_ok_and(|now| now.id != old.id)
            && let Err(error) = context.host.tag_image(&old.id, name).await
        {
            out::warning(&format!("the tag {name} was not restored: {error}"));
        }
    }
}

/// A file such as `.keep` only holds a directory in Git.
fn has_visible_files(directory: &Path) -> bool {
    let entries = std::fs::read_dir(directory).into_iter().flatten().flatten();
    entries
        .into_iter()
        .any(|entry| !entry.file_name().as_encoded_bytes().starts_with(b"."))
}

fn runs_exactly(revision: &Revision, running: &Running) -> bool {
    let unchanged = revision.unchanged_services(running);
    let expected = revision
        .services
        .iter()
        .filter(|(_, service)| service.fingerprint.is_some());
    running
        .services
        .keys()
        .chain(expected.map(|(name, _)| name))
        .all(|name| unchanged.contains(name))
}

impl<F: AsyncFn(&str) -> Result<()>> Release<'_, F> {
    /// Fails only if the run should be repeated.
    pub async fn run(&self, run: &Run) -> Result<Report> {
        let (context, request) = (self.context, &run.request);
        let Reply::Record(record) = context.submit(Change::Reconcile).await? else {
            return Err(unexpected_reply());
        };
        let observed = context.observe().await?;
        let before = Before {
            record: *record,
            running: context.running(&observed).await?,
            observed,
        };
        let mut phase = Phase::Load;
        let attempt = async {
            match &run.commit {
                Some(commit) => self.deploy(commit, request, &before, &mut phase).await,
                None => {
                    self.replay(
                        before.record.find(request.revision.unwrap_or_default())?,
                        request,
                        &mut phase,
                    )
                    .await
                }
            }
        };
        let result = self.within_timeout(Box::pin(attempt)).await;
        let is_good = result.as_ref().is_ok_and(|report| report.status.is_good());
        // Without the lock, the run is repeated, and the tags may be those of another release.
        if !is_good {
            context.submit(Change::Lock { anywhere: true }).await?;
            restore_tags(context, &before).await;
        }
        let error = match result {
            Ok(report) => return Ok(report),

            Err(error) => error,
        };
        log_error(&error);
        let after = before.record.revisions.last().map(|last| last.number);
        context
            .submit(Change::Push(PushStep::Fail { after }))
            .await?;
        let failure = match phase {
            Phase::Load => "is invalid",
            Phase::Build => "failed to build or pull",
            Phase::Deploy => "failed to deploy",
        };
        let state = match before.record.good().next() {
            // An earlier attempt may have been interrupted half way.
            Some(good)
                if request.action != Action::Rollback
                    && (phase == Phase::Deploy
                        || run.attempts > 1 && !runs_exactly(good, &before.running)) =>
            {
                self.restore(good).await
            }
            _ if phase == Phase::Deploy => "may run in part".into(),
            _ => "nothing was changed".into(),
        };
        Ok(Report::failed(format!(
            "{failure}, and {state}: see `orc source logs {}`",
            context.project.name
        )))
    }

    pub(super) async fn within_timeout<T>(
        &self,
        work: impl Future<Output = Result<T>>,
    ) -> Result<T> {
        let limit = self.checkout.job.source.settings.timeout();
        let Ok(result) = tokio::time::timeout(limit, work).await else {
            let (context, change) = (self.context, Change::Lock { anywhere: true });
            Submission::new(context, change, Screen::new(context))
                .await?
                .interrupt()
                .await?;
            return Err(Error::timeout(format!(
                "the deployment did not end within the Git source's timeout of {}",
                format_duration(limit)
            )));
        };
        result
    }

    async fn load(&self, commit: &str) -> Result<Project> {
        (self.switch)(commit).await?;
        let loaded = self.checkout.load(commit)?;
        out::warnings(&loaded.warnings);
        Ok(loaded.project)
    }

    async fn deploy(
        &self,
        commit: &str,
        request: &Request,
        before: &Before,
        phase: &mut Phase,
    ) -> Result<Report> {
        if let Some(wanted) = request
            .commit
            .as_ref()
            .filter(|own| !commit.starts_with(*own))
        {
            let message = format!("is now the branch's commit, so {wanted} was not deployed");
            return Ok(Report::new(Status::Skipped, message));
        }
        // A confirmation covers only the commit that asked for it.
        let allow_empty_volumes = request.allow_empty_volumes
            && (request.commit.is_some()
                || self.checkout.job.source.last_result().is_none_or(|last| {
                    last.status != Status::Blocked || last.commit.as_deref() == Some(commit)
                }));
        out::note(&format!("Deploying commit {commit}"));
        let project = self.load(commit).await?;
        let (mut context, name) = (self.context.with_project(&project), &project.name);
        let blocked = |message: String| {
            out::note(&format!("The commit {}", escape::line(&message)));
            Ok(Report::new(Status::Blocked, message))
        };
        let missing = self.checkout.missing_grants(&context, &LocalFiles).await?;
        if !missing.is_empty() {
            return blocked(format!(
                "needs more access to the host: grant it with `orc source sync {name} {}`",
                allow_flags(&missing)
            ));
        }
        check_environment(&project, &before.record)?;
        let digest = digest::of(self.checkout, &project)?;
        let moves = request.cluster && context.location == Location::Host;
        let report = |status, revision, verb: &str| Report {
            deployed: Some(Deployed {
                commit: commit.to_owned(),
                revision,
                digest: digest.clone(),
            }),
            ..Report::new(status, format!("{verb} revision {revision}"))
        };
        if !moves && self.is_unchanged(&project, &digest, request, before) == Some(true) {
            let Reply::Revision(revision) = context
                .submit(Change::Push(PushStep::Repeat(commit.to_owned())))
                .await?
            else {
                return Err(unexpected_reply());
            };
            return Ok(report(
                Status::Unchanged,
                revision.unwrap_or_default(),
                "changes nothing in",
            ));
        }
        let mut options = Up {
            build: BuildPolicy::Always,
            wait: true,
            awaits_verdict: true,
            remove_orphans: true,
            allow_empty_volumes,
            ..Up::default()
        };
        let in_docker = Box::pin(hint::find(&context, &options)).await;
        if let Err(error) = in_docker.check_writer() {
            return blocked(format!("would share its data: {error}"));
        } else if let Some(found) = in_docker.data() {
            return blocked(format!(
                "would start without the data that Docker has ({found}): run `orc up --from-docker` first, or `orc source sync {name} --allow-empty-volumes --commit {commit:.12}`"
            ));
        }
        let unsent = self.unsent_changes(&context, &options, commit).await?;
        if let Some(path) = unsent.first().filter(|_| !allow_empty_volumes) {
            return blocked(format!(
                "changes {path}, which is data on the server, so the change would not arrive: if services only read it, add `:ro`; then confirm with `orc source sync {name} --allow-empty-volumes --commit {commit:.12}`"
            ));
        }
        *phase = Phase::Build;

        // A handover builds for the cluster's nodes.
        if !moves
            && let Reply::Remaining(remaining) = context
                .submit(Change::Push(PushStep::Refresh(options.clone())))
                .await?
        {
            options = Up {
                build: BuildPolicy::Missing,
                ..*remaining
            };
        }
        // Whoever pushes or syncs does not read the warnings of `up` in time.
        let (data, _) = context.survey().await?;
        let Reply::Hazards(mut hazards) = context
            .submit(Change::Query(Query::Hazards(options.clone())))
            .await?
        else {
            return Err(unexpected_reply());
        };
        hazards.extend(hazards::replaced_files(&project, &data));
        if !hazards.is_empty() && !allow_empty_volumes {
            out::warnings(&hazards);
            return blocked(format!(
                "would leave data behind: see `orc source logs {name}`, and confirm with `orc source sync {name} --allow-empty-volumes --commit {commit:.12}`"
            ));
        }
        if moves {
            (context.location, context.is_target_chosen) = (Location::Cluster, true);
        }
        *phase = Phase::Deploy;
        context.submit(Change::Apply(options, Command::Up)).await?;
        Ok(report(
            Status::Succeeded,
            latest(&context).await?,
            "runs as",
        ))
    }

    /// The directories of `commit` that differ from those of the deployed one, although they are data.
    async fn unsent_changes(
        &self,
        context: &ProjectContext<'_>,
        options: &Up,
        commit: &str,
    ) -> Result<Vec<String>> {
        let Some(deployed) = self
            .checkout
            .job
            .source
            .deployed
            .as_ref()
            .filter(|deployed| deployed.commit != commit)
        else {
            return Ok(Vec::new());
        };
        let (project, (data, _)) = (context.project, context.survey().await?);
        let mounted = data
            .mounts
            .iter()
            .filter(|mount| !mount.service.is_empty())
            .filter_map(|mount| mount.path_in(project));
        let mut directories = BTreeSet::from_iter(mounted);
        directories.retain(|path| {
            let mut binds = project
                .services
                .values()
                .flat_map(|service| paths::binds(project, service));
            let is_writable = binds.any(|(source, mount)| source == path && !mount.read_only);
            is_writable
                && self.checkout.check_file(path).is_ok()
                && path.is_dir()
                && has_visible_files(path)
        });
        if directories.is_empty() {
            return Ok(Vec::new());
        }
        let fingerprints = async |commit| {
            (self.switch)(commit).await?;
            let fingerprint = |path: &PathBuf| {
                self.checkout
                    .check_file(path)
                    .and_then(|()| digest::fingerprint(path.clone()))
                    .ok()
            };
            Ok::<_, Error>(Vec::from_iter(directories.iter().map(fingerprint)))
        };
        let (old, new) = (
            fingerprints(&deployed.commit).await.unwrap_or_default(),
            fingerprints(commit).await?,
        );
        // This puts the source's own files back.
        self.checkout.load(commit)?;
        let changed = directories
            .iter()
            .zip(new)
            .enumerate()
            .filter(|(index, (_, new))| old.get(*index) != Some(new));
        let mut changed = Vec::from_iter(changed.map(|(_, (path, _))| path));
        if !changed.is_empty() {
            let query = Change::Query(Query::SentFiles(options.clone()));
            let Reply::SentFiles(sent) = context.submit(query).await? else {
                return Err(unexpected_reply());
            };
            changed.retain(|path| sent.iter().all(|tree| tree.is_layer || tree.path != **path));
        }
        let relative = |path: &PathBuf| files::relative(&project.working_dir, path);
        Ok(changed.into_iter().map(relative).collect())
    }

    /// Whether these inputs already run. Without its cache, a build would give another image.
    fn is_unchanged(
        &self,
        project: &Project,
        digest: &str,
        request: &Request,
        state: &Before,
    ) -> Option<bool> {
        let deployed = self
            .checkout
            .job
            .source
            .deployed
            .as_ref()
            .filter(|deployed| deployed.digest == digest)?;
        let (own, good) = (
            state.record.find(deployed.revision).ok()?,
            state.record.good().next()?,
        );
        let is_intact = state.running.services.iter().all(|(name, found)| {
            let serves = |service| project.must_keep_running(service, false);
            (found.is_up || found.is_ready && !project.service(name).is_some_and(serves))
                && !found.is_failing
                && own
                    .services
                    .get(name)
                    .is_some_and(|service| service.replicas == Some(found.replicas))
        });
        let pulls = project.services.values().any(Service::pulls_again);
        let is_same = is_in_checkout(&good.working_dir)
            && (project.selected.is_none() || project.selected == state.record.environment)
            && good.changes(Some(own)).is_empty()
            && runs_exactly(good, &state.running);
        Some(is_same && (request.action == Action::Push || is_intact && !pulls))
    }
}

pub(super) async fn latest(context: &ProjectContext<'_>) -> Result<u64> {
    Ok(context
        .record()
        .await?
        .good()
        .next()
        .map_or(0, |good| good.number))
}
