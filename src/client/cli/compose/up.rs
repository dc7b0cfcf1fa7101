//! `compose up` and `compose create`: converge a project to its Compose files.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use clap::{Args, ValueEnum};
use orc_base::{Context, Error, Kind, Result};
use orc_commands::build::delegate;
use orc_commands::exit::{Failure, OK, Outcome};
use orc_compose::job::request::{Change, Command, Query, Replay};
use orc_compose::model::Project;
use orc_compose::plan::{BuildPolicy, PullPolicy, Recreate, Up as UpOptions};
use orc_compose::record::Location;
use orc_deploy::attach::follow::ServiceSelection;
use orc_deploy::attach::foreground;
use orc_deploy::commands::{self, AttachOptions};
use orc_deploy::connection::Connection as _;
use orc_deploy::from_docker;
use orc_deploy::protection::takeover::Takeover;
use orc_deploy::scoped::check::require_socket;
use orc_deploy::watch::backend::{RebuildOptions, always_build_watched};
use orc_deploy::watch::runner::Watch;
use orc_deploy::worktree::data::{copy_from_main, forget_missing_files};
use orc_deploy::worktree::owner;
use orc_docker_api::Client;
use orc_notation::flags::{service, time};
use orc_terminal::color::Ansi;
use orc_terminal::out;
use orc_terminal::status::is_truthy;

use crate::project::ProjectFlags;
use crate::session::Session;
use crate::source::checkout;

const IGNORE_ORPHANS: &str = "COMPOSE_IGNORE_ORPHANS";

/// Image pull policies.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Pull {
    /// Always pull
    Always,
    /// Pull if the image is not present locally
    #[value(alias = "if_not_present")]
    Missing,
    /// Never pull
    Never,
    /// Build instead of pulling
    Build,
}

impl From<Pull> for PullPolicy {
    fn from(pull: Pull) -> Self {
        match pull {
            Pull::Always => Self::Always,
            Pull::Missing => Self::Missing,
            Pull::Never | Pull::Build => Self::Never,
        }
    }
}

/// Flags shared by `up`, `create` and `plan`.
#[derive(Debug, Clone, Default, Args)]
pub(crate) struct ConvergeFlags {
    /// Recreate containers even if nothing changed
    #[arg(long, conflicts_with = "no_recreate")]
    force_recreate: bool,
    /// Do not recreate existing containers, even if something changed
    #[arg(long)]
    no_recreate: bool,
    /// Remove containers of services that are not defined in the Compose file
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true", hide_possible_values = true)]
    remove_orphans: Option<bool>,
    /// Image pull policy
    #[arg(long, value_enum, value_name = "WHEN")]
    pull: Option<Pull>,
    /// Suppress pull progress output
    #[arg(long)]
    quiet_pull: bool,
    /// Set the number of containers for a service
    #[arg(long, value_name = "SERVICE=NUMBER")]
    scale: Vec<String>,
    /// Build images even if they exist
    #[arg(long, conflicts_with = "no_build")]
    build: bool,
    /// Do not build images, even if they are missing
    #[arg(long)]
    no_build: bool,
    /// Suppress build progress output
    #[arg(long)]
    quiet_build: bool,
    /// Start services even if they would not find the data that they had, as when its node is down
    #[arg(long)]
    allow_empty_volumes: bool,
    /// In a linked Git worktree, run a separate copy of the project; later commands there find it without this flag
    #[arg(long)]
    pub(super) worktree: bool,
    /// Answer yes to all prompts
    #[arg(short = 'y', long, alias = "y")]
    pub(super) yes: bool,
}

impl ConvergeFlags {
    /// Converts the flags to `up` options, leaving all others at their defaults.
    pub(crate) fn up_options(
        &self,
        flags: &ProjectFlags,
        services: &[String],
    ) -> Result<UpOptions> {
        Ok(UpOptions {
            services: services.to_vec(),
            scale: parse_scales(&self.scale)?,
            recreate: match (self.force_recreate, self.no_recreate) {
                (true, _) => Recreate::Force,
                (false, true) => Recreate::Never,
                (false, false) => Recreate::Diverged,
            },
            recreate_dependencies: match self.no_recreate {
                true => Recreate::Never,
                false => Recreate::Diverged,
            },
            remove_orphans: flags.removes_orphans(self.remove_orphans),
            rerun_completed: flags.as_docker(),
            all_resources: flags.all_resources,
            allow_empty_volumes: self.allow_empty_volumes,
            pull: self.pull.map(Into::into),
            build: build_policy(self.build, self.no_build, self.pull),
            ..UpOptions::default()
        })
    }
}

/// `--build`, `--no-build` and `--pull build`.
pub(crate) fn build_policy(build: bool, no_build: bool, pull: Option<Pull>) -> BuildPolicy {
    if no_build {
        BuildPolicy::Never
    } else if build || pull == Some(Pull::Build) {
        BuildPolicy::Always
    } else {
        BuildPolicy::Missing
    }
}

/// `--wait-timeout`, where 0 means no limit.
pub(crate) fn wait_timeout(seconds: Option<u64>) -> Option<Duration> {
    seconds
        .filter(|seconds| *seconds > 0)
        .map(Duration::from_secs)
}

/// Parses `--scale SERVICE=NUMBER`.
pub(crate) fn parse_scales(texts: &[String]) -> Result<BTreeMap<String, u64>> {
    let scales = texts.iter().map(|text| service::scale(text));
    scales
        .map(|scale| scale.map(|(name, number)| (name.to_owned(), number)))
        .collect()
}

/// Create the project's containers without starting them
#[derive(Debug, Args)]
pub(crate) struct Create {
    #[command(flatten)]
    converge: ConvergeFlags,
    /// Limit to these services and their dependencies
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
}

impl Create {
    pub(crate) async fn run(self, session: &Session, mut flags: ProjectFlags) -> Outcome {
        let yes = self.converge.yes;
        flags.creates_copy = self.converge.worktree;
        let project = flags
            .load_with_consent(session, &self.services, yes)
            .await?;
        flags.set_quiet(self.converge.quiet_pull, self.converge.quiet_build);
        let mut request = self.converge.up_options(&flags, &self.services)?;
        request.start = false;
        // Compose's `create` ignores COMPOSE_REMOVE_ORPHANS.
        request.remove_orphans &= !flags.as_docker() || self.converge.remove_orphans.is_some();
        let mut context = flags.open_for_release(session, &project).await?;
        context.yes = yes;
        owner::confirm_takeover(&context).await?;
        checkout::take_over(session, &context, &mut request).await?;
        context
            .submit(Change::Apply(request, Command::Create))
            .await?;
        Ok(OK)
    }
}

/// Create and start the project
#[derive(Debug, Clone, Default, Args)]
#[command(after_help = "Examples:\n  \
    orc up                       run in the foreground; Ctrl-C stops the project\n  \
    orc up -d --wait             run in the background; return once all services are healthy\n  \
    orc up -d --worktree         run a separate copy in a linked Git worktree\n  \
    orc up -d --cluster          move the project and its data to the cluster\n  \
    orc up -d --from-docker      move the project and its data from Docker to orc\n  \
    orc up -d --scale web=3 web  run three containers of one service")]
pub(crate) struct Up {
    /// Run in the background
    #[arg(short, long)]
    detach: bool,
    /// Wait for services to be running or healthy; implies -d
    #[arg(long)]
    wait: bool,
    /// Maximum time in seconds to wait for services to be running or healthy
    #[arg(long, value_name = "SECONDS")]
    wait_timeout: Option<u64>,
    /// Do not start dependencies
    #[arg(long)]
    no_deps: bool,
    /// Create containers without starting them
    #[arg(long)]
    no_start: bool,
    /// Seconds to wait for a container to stop before killing it
    #[arg(short, long, value_name = "SECONDS", allow_negative_numbers = true)]
    timeout: Option<i64>,
    /// Recreate the dependencies of the given services, even if nothing changed
    #[arg(long, conflicts_with = "no_recreate")]
    always_recreate_deps: bool,
    /// Recreate containers with new anonymous volumes
    #[arg(short = 'V', long)]
    renew_anon_volumes: bool,
    /// After the loss of a server, continue on the standby copies; works without a quorum, and on a worker
    #[arg(long)]
    failover: bool,
    /// Move the project from Docker to orc, with its images and volumes [default address: that of the docker command]
    #[arg(long, value_name = "ADDRESS", require_equals = true, conflicts_with_all = ["failover", "renew_anon_volumes", "abort_on_container_exit", "abort_on_container_failure", "exit_code_from"])]
    from_docker: Option<Option<String>>,
    /// Start the copy of a worktree from a snapshot of the main checkout's data
    #[arg(long, conflicts_with_all = ["failover", "from_docker", "renew_anon_volumes"])]
    copy_data: bool,
    /// Build on the daemon of this context, and send only the missing layers
    #[arg(long, value_name = "CONTEXT", conflicts_with = "no_build", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    build_on: Option<String>,
    /// Show timestamps
    #[arg(long)]
    timestamps: bool,
    /// Do not prefix log lines with the container name
    #[arg(long)]
    no_log_prefix: bool,
    /// Disable colored output
    #[arg(long)]
    no_color: bool,
    /// Stop all containers if any container exits
    #[arg(long)]
    abort_on_container_exit: bool,
    /// Stop all containers if any container fails
    #[arg(long)]
    abort_on_container_failure: bool,
    /// Exit with this service's exit code; implies --abort-on-container-exit
    #[arg(long, value_name = "SERVICE")]
    exit_code_from: Option<String>,
    /// Only show logs from these services
    #[arg(long, value_name = "SERVICE")]
    attach: Vec<String>,
    /// Do not show logs from these services
    #[arg(long, value_name = "SERVICE")]
    no_attach: Vec<String>,
    /// Also show logs from dependencies
    #[arg(long)]
    attach_dependencies: bool,
    /// Watch files for changes, as configured in `develop.watch`
    #[arg(short, long)]
    watch: bool,
    /// Enable keyboard shortcuts: d to detach, w to toggle watch; on by default in a terminal
    #[arg(long, env = "COMPOSE_MENU", hide_env = true, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true", value_parser = clap::builder::BoolishValueParser::new())]
    menu: Option<bool>,
    #[command(flatten)]
    converge: ConvergeFlags,
    /// Limit to these services and their dependencies
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
}

impl Up {
    /// Whether the exit of a container can stop the project.
    fn aborts(&self) -> bool {
        self.abort_on_container_exit
            || self.abort_on_container_failure
            || self.exit_code_from.is_some()
    }

    fn validate(&self, flags: &ProjectFlags) -> Result<()> {
        let aborts = self.aborts();
        let needs_foreground = aborts || self.watch || !self.attach.is_empty();
        if (self.detach || self.wait) && needs_foreground {
            return Err(Error::invalid(
                "`-d` and `--wait` cannot be combined with `--attach`, `--watch`, `--exit-code-from` or `--abort-on-…`, which require running in the foreground",
            ));
        }
        if self.watch && aborts && !flags.as_docker() {
            return Err(Error::invalid(
                "`--watch` cannot be combined with `--exit-code-from` or `--abort-on-…`: watch recreates containers, so their exit must not stop the project",
            ));
        }
        let (converge, dependencies) = (&self.converge, self.attach_dependencies);
        flags.check_conflicts(&[
            (
                self.detach && dependencies,
                "--detach",
                "--attach-dependencies",
            ),
            (self.wait && dependencies, "--wait", "--attach-dependencies"),
            (
                !self.attach.is_empty() && dependencies,
                "--attach",
                "--attach-dependencies",
            ),
            (
                self.abort_on_container_exit && self.abort_on_container_failure,
                "--abort-on-container-exit",
                "--abort-on-container-failure",
            ),
            (
                converge.no_recreate && self.renew_anon_volumes,
                "--no-recreate",
                "--renew-anon-volumes",
            ),
            (converge.no_build && self.watch, "--no-build", "--watch"),
        ])
    }

    /// Checks the services that flags name. Compose ignores unknown ones in `--no-attach`.
    fn check_services(&self, project: &Project, request: &UpOptions) -> Result<()> {
        let hidden = self.no_attach.iter().filter(|_| !project.as_docker);
        let followed = || self.attach.iter().chain(&self.exit_code_from);
        if let Some(name) = followed()
            .chain(hidden)
            .find(|name| project.service(name).is_none())
        {
            return Err(project.no_such_service(name));
        }
        let scope = request.scope(project)?;
        match followed().find(|name| project.as_docker && !scope.contains(*name)) {
            Some(name) => Err(Error::invalid(format!(
                "cannot attach to services not included in up: {name}"
            ))),
            None => Ok(()),
        }
    }

    fn up_options(&self, flags: &ProjectFlags) -> Result<UpOptions> {
        let base = self
            .converge
            .up_options(flags, &self.services)?
            .renewing_volumes(self.renew_anon_volumes);
        Ok(UpOptions {
            no_deps: self.no_deps,
            start: !self.no_start,
            wait: self.wait,
            wait_timeout: wait_timeout(self.wait_timeout),
            timeout: time::timeout(self.timeout),
            rerun_completed: self.aborts() || base.rerun_completed,
            recreate_dependencies: match self.always_recreate_deps {
                true => Recreate::Force,
                false => base.recreate_dependencies,
            },
            ..base
        })
    }

    /// In the foreground, exits with 130 after Ctrl-C.
    pub(crate) async fn run(mut self, session: &Session, mut flags: ProjectFlags) -> Outcome {
        if session.member.is_some() {
            // The next member needs the verdict. A member that missed a release must not pass on its old image.
            self.wait |= !self.no_start;
            self.converge.build |= session.endpoint.kubeconfig().is_none();
        }
        self.validate(&flags)?;
        let yes = self.converge.yes;
        flags.creates_copy = self.converge.worktree;
        if self.failover
            && let Some(recorded) = Box::pin(deployed_project(session, &flags)).await
        {
            return Box::pin(self.fail_over(session, &recorded, flags)).await;
        }
        let mut project = match flags.load_with_consent(session, &self.services, yes).await {
            Ok(project) => project,
            Err(error) => {
                // The error in the files is the one to report.
                let _ = flags.record_rejection(session).await;
                return Err(error.into());
            }
        };
        if project.services.is_empty() && !flags.all_resources {
            let text = "no service selected: name one, or enable a profile with `--profile`";
            return Err(Error::invalid(text).into());
        }
        if let Some(member) = &session.member {
            out::warnings(&member.repeated_schedules(&project));
        }
        let watch = self.start_watch(&mut project, &flags)?;
        flags.set_quiet(self.converge.quiet_pull, self.converge.quiet_build);
        let mut request = self.up_options(&flags)?;
        self.check_services(&project, &request)?;
        let ignores_orphans = project
            .environment
            .get(IGNORE_ORPHANS)
            .is_some_and(|value| is_truthy(value));
        flags.check_conflicts(&[(
            ignores_orphans && request.remove_orphans,
            IGNORE_ORPHANS,
            "--remove-orphans",
        )])?;
        if self.copy_data {
            let context = flags.open_for_release(session, &project).await?;
            let copied = Box::pin(copy_from_main(&context, flags.base_load_options(&[])?)).await;
            if copied.is_err() && flags.creates_copy {
                // The error of the copying is the one to report.
                let _ = orc_deploy::worktree::settings::forget_if_empty(&context).await;
            }
            copied?;
            drop(context);
            forget_missing_files(&mut project);
        }
        let options = foreground::Options {
            ansi: if self.no_color {
                Ansi::Never
            } else {
                flags.ansi
            },
            no_log_prefix: self.no_log_prefix,
            timestamps: self.timestamps,
            menu: self
                .menu
                .or(flags.settings.get_bool("COMPOSE_MENU"))
                .unwrap_or(true),
            abort_on_container_exit: self.abort_on_container_exit,
            abort_on_container_failure: self.abort_on_container_failure,
            exit_code_from: self.exit_code_from.clone(),
            timeout: time::timeout(self.timeout),
        };
        let attachment = AttachOptions {
            options,
            services: self.foreground_services(&project)?,
            watch,
            rebuilds: self.rebuild_options(),
            loader: &super::watch::Reload(session, &flags.clone(), &self.services),
            select: &|project| self.foreground_services(project),
        };
        let detached = self.detach || self.wait || self.no_start;
        // Compose's dry run ends where it would attach, before anything starts.
        let ends_early = flags.dry_run && flags.as_docker() && !detached;
        request.start &= !ends_early;
        if self.failover {
            self.take_over(session, &project, &mut flags).await?;
        }
        let mut context = flags.open_for_release(session, &project).await?;
        context.yes = yes;
        owner::confirm_takeover(&context).await?;
        let source = checkout::take_over(session, &context, &mut request).await?;
        let suggest_copy = |failure: &Failure| {
            let kind = failure.error.as_ref().map(Error::kind);
            if kind == Some(Kind::Conflict) {
                owner::suggest_copy(&project);
            }
        };
        if let Some(name) = &self.build_on {
            let client = building_on(session, name).await;
            context.host = Arc::new(client.context(|| format!("build on context {name}"))?);
        }
        out::warnings(&orc_deploy::old_code::kept_images(&context, &request).await);
        if let Some(address) = &self.from_docker {
            if session.member.is_some() {
                return Err(
                    Error::invalid("`--from-docker` needs a single context, not a group").into(),
                );
            }
            context
                .submit(Change::Query(Query::ConfirmRelease(request.clone())))
                .await?;
            let docker = crate::dockerd::connect(address.as_deref()).await?;
            let code = Box::pin(from_docker::take_over(&context, &docker, &mut request)).await?;
            if detached || flags.dry_run {
                return Ok(code);
            }
        }
        context.copy_group_images(&request).await?;
        if !detached && !flags.dry_run {
            let outcome = commands::up_attached(&context, request, attachment).await;
            return outcome.inspect_err(suggest_copy);
        }
        context
            .submit_interruptible(Change::Apply(request, Command::Up))
            .await
            .inspect_err(suggest_copy)?;
        if let Some(source) = source.filter(|_| !flags.dry_run) {
            let is_whole = self.services.is_empty() && !self.converge.no_recreate;
            checkout::share_files(session, &project, source, is_whole).await;
        }
        if ends_early {
            out::line(
                "end of 'compose up' output, interactive run is not supported in dry-run mode",
            );
        }
        Ok(OK)
    }

    /// Brings back what ran, and reads no checkout.
    async fn fail_over(
        &self,
        session: &Session,
        recorded: &Project,
        mut flags: ProjectFlags,
    ) -> Outcome {
        self.take_over(session, recorded, &mut flags).await?;
        let mut named = Project::default();
        named.name.clone_from(&recorded.name);
        let UpOptions {
            wait,
            wait_timeout,
            timeout,
            allow_empty_volumes,
            ..
        } = self.up_options(&flags)?;
        let options = UpOptions {
            wait,
            wait_timeout,
            timeout,
            allow_empty_volumes,
            ..UpOptions::default()
        };
        let context = flags.open_for_release(session, &named).await?;
        context
            .submit_interruptible(Change::Replay(Replay::Failover, options))
            .await
            .map(|_| OK)
    }

    async fn take_over(
        &self,
        session: &Session,
        project: &Project,
        flags: &mut ProjectFlags,
    ) -> Result<()> {
        if flags.dry_run || flags.no_cluster || session.member.is_some() {
            return Err(Error::invalid(
                "`--failover` cannot be combined with `--dry-run`, `--no-cluster` or a context group",
            ));
        }
        flags.cluster = true;
        let client = session.client().await?;
        let takeover = Takeover {
            connection: session,
            health: &*client,
            options: flags.run_options(),
            project,
            yes: self.converge.yes,
            allow_empty_volumes: self.converge.allow_empty_volumes,
        };
        takeover.run().await
    }

    /// With `--watch`, starts watching files now, so that no change during startup is missed.
    fn start_watch(&self, project: &mut Project, flags: &ProjectFlags) -> Result<Option<Watch>> {
        if !self.watch {
            return Ok(None);
        }
        always_build_watched(project);
        let watch = (!flags.dry_run).then(|| Watch::start(project, &self.services));
        watch.transpose()
    }

    fn rebuild_options(&self) -> RebuildOptions {
        RebuildOptions {
            prune: true,
            quiet: self.converge.quiet_build,
        }
    }

    /// Determines which services are followed, which have their logs shown, and which are waited for.
    fn foreground_services(&self, project: &Project) -> Result<ServiceSelection> {
        let named: BTreeSet<String> = self.services.iter().cloned().collect();
        let followed = match (self.services.is_empty(), self.no_deps) {
            (true, _) => project.services.keys().cloned().collect(),
            (false, true) => named.clone(),
            (false, false) => project.with_dependencies(&project.select(&self.services)?),
        };
        let mut shown: BTreeSet<String> = match (self.attach.is_empty(), self.services.is_empty()) {
            (false, _) => self.attach.iter().cloned().collect(),
            (true, true) => followed.clone(),
            (true, false) if self.attach_dependencies => followed.clone(),
            (true, false) => named.clone(),
        };
        shown.retain(|service| {
            let requested = self.attach.contains(service);
            let attach_disabled = project
                .service(service)
                .is_some_and(|service| service.attach == Some(false));
            !self.no_attach.contains(service) && (requested || !attach_disabled)
        });
        let candidates = [&named, &shown, &followed];
        let awaited = candidates.into_iter().find(|services| !services.is_empty());
        let awaited = awaited.into_iter().flatten().chain(&self.exit_code_from);
        Ok(ServiceSelection {
            awaited: Some(awaited.cloned().collect()),
            followed: Some(followed),
            shown: Some(shown),
        })
    }
}

/// A client of the session's daemon whose builds run on the context `name`.
async fn building_on(session: &Session, name: &str) -> Result<Client> {
    let mut endpoint = session.endpoint.clone();
    (endpoint.client.context, endpoint.host) = (Some(name.to_owned()), None);
    let builder = Session::new(endpoint);
    for daemon in [session, &builder] {
        require_socket(daemon, "`--build-on`")?;
    }
    Ok(delegate::building_on(
        &*session.client().await?,
        &*builder.client().await?,
    ))
}

/// The last good revision of the selected project, if this node has the record from its time on the cluster.
async fn deployed_project(session: &Session, flags: &ProjectFlags) -> Option<Project> {
    let (name, projects) = (
        flags.load_or_record(session).await.ok()?.name,
        session.projects().await.ok()?,
    );
    // Without a quorum, only the host's copy answers.
    let record = projects.record(&name, Location::Host).await.ok()?;
    let is_manager = orc_compose::state::target::is_manager(&*session.membership().await.ok()?)
        .await
        .ok()?;
    let good = record.good().next().filter(|good| {
        is_manager && record.location == Some(Location::Cluster) && good.author.is_none()
    })?;
    good.definition(&name).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn detach_conflicts_with_exit_code_from() {
        let up = Up {
            detach: true,
            exit_code_from: Some("web".into()),
            ..Up::default()
        };
        assert!(up.validate(&ProjectFlags::default()).is_err());
    }
}
