//! `orc compose clone` and `orc kube clone`.

use std::path::PathBuf;

use clap::Args;
use orc_base::{Error, Result, os};
use orc_commands::exit::{OK, Outcome, or_interrupted};
use orc_commands::input;
use orc_commands::remote::context::DEFAULT;
use orc_compose::load::files::join;
use orc_compose::load::{self, LoadOptions};
use orc_compose::model::Project;
use orc_compose::record::Location;
use orc_deploy::backup::namespace::{NamespaceRestore, Purpose};
use orc_deploy::backup::restore::Restore;
use orc_deploy::backup::{clone, environment, session};
use orc_deploy::connection::Connection as _;
use orc_deploy::protection::environment::{confirm, confirm_replacement};
use orc_deploy::protection::settings;
use orc_deploy::select;
use orc_host::backup::{Origin, Scope};
use orc_host::ingress::settings::PositiveDuration;
use orc_host::volume::snapshot::FREEZE_TIMEOUT;
use orc_terminal::{escape, out};

use crate::project::ProjectFlags;
use crate::selection_flags;
use crate::session::Session;

const REPLACES: &str = "replaces its data with a clone";

#[derive(Debug, Args)]
struct CloneFlags {
    /// Create the clone on the daemon of this context; the data passes through this client
    #[arg(long, value_name = "CONTEXT")]
    to_context: Option<String>,
    /// Maximum time to freeze the original's containers for the snapshot [default: 30s]
    #[arg(long, value_name = "DURATION")]
    freeze_timeout: Option<PositiveDuration>,
}

impl CloneFlags {
    fn target(&self, source: &Session) -> Session {
        let mut endpoint = source.endpoint.clone();
        if self.to_context.is_some() {
            (endpoint.host, endpoint.client.context) = (None, self.to_context.clone());
        }
        Session::new(endpoint)
    }

    async fn snapshot(
        &self,
        source: &Session,
        target: &Session,
        scope: Scope,
    ) -> Result<session::Session> {
        let origin = Origin::Live {
            scope,
            freeze_timeout: self.freeze_timeout.map_or(FREEZE_TIMEOUT, |time| time.0),
            host_paths: true,
            left_out: Vec::new(),
        };
        let is_elsewhere = self.to_context.is_some() || source.address()? != target.address()?;
        let receiver = is_elsewhere.then_some(target.backups().await?);
        session::Session::open(source.backups().await?, origin, receiver).await
    }
}

/// Fails if `directory` has anything but an earlier clone of this name.
pub(super) fn prepare(
    target: &Session,
    flags: &ProjectFlags,
    name: &str,
    directory: PathBuf,
    force: bool,
) -> Result<Restore> {
    let host = target.address()?;
    let restore = Restore {
        directory,
        files: Vec::new(),
        location: flags.location(),
        force,
        clone_id: Some(format!("{name} {host}\n")),
        withheld: None,
        journal: None,
        keeps_replaced: true,
        start: true,
        verifies_within: None,
        origin: None,
        own: None,
        options: flags.run_options(),
    };
    restore.check_directory().map(|()| restore)
}

/// Prints how the clone differs, and returns [`Restore::withheld`].
pub(super) fn rewrite(
    source: &mut session::Session,
    name: &str,
    allows_outbound: bool,
) -> Result<Option<String>> {
    let (mut notes, withheld) = clone::rewrite(&mut source.manifest, name)?;
    if !allows_outbound {
        clone::seal(&mut source.manifest);
        notes.push(
            "services cannot connect to the outside; `--allow-outbound` lets them".to_owned(),
        );
    }
    for note in notes {
        out::note(&escape::line(&format!("In the clone, {note}")));
    }
    Ok(withheld)
}

/// Fails if a restored `copy` would write to what its original has on this daemon.
pub(super) async fn check_separate(
    session: &Session,
    subject: &str,
    source: &session::Session,
    copy: &Restore,
) -> Result<()> {
    let mut original = Project::default();
    original.name = subject.replacen(&Scope::project_subject(""), "", 1);
    let original = select::open(session, copy.options, &original, None).await?;
    clone::check_separate(&source.manifest, &copy.directory, &original.data().await?)
}

/// Copy a running project with its data
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
    orc compose clone staging\n  \
    orc --env-name production compose clone dev\n  \
    orc --context prod compose clone --to-context default shop-copy\n\n\
    An environment keeps its own code and settings. Any other clone has those of the original, but\n\
    gets none of its ports or host names, has no way out, and its schedules and backups are disabled.")]
pub(crate) struct CloneProject {
    #[command(flatten)]
    flags: CloneFlags,
    /// Directory for the clone's Compose file and files [default: NAME beside the project directory]
    #[arg(long, value_name = "DIR")]
    directory: Option<PathBuf>,
    /// Let the clone's services connect to the outside, with the original's secrets
    #[arg(long)]
    allow_outbound: bool,
    /// Replace an earlier clone; its data is kept in volumes named NAME.replaced-TIME
    #[arg(long)]
    force: bool,
    /// Do not ask before changing the data of a protected environment
    #[arg(short, long)]
    yes: bool,
    /// Project name of the clone, or an environment that gets the data
    name: String,
}

impl CloneProject {
    pub(crate) async fn run(self, session: &Session, flags: ProjectFlags) -> Outcome {
        let (project, target, current) = (
            flags.load_or_name(&[])?,
            self.flags.target(session),
            input::current_dir()?,
        );
        if flags.dry_run {
            return Err(Error::unsupported("`clone` has no dry run").into());
        }
        if load::has_environment(&flags.base_load_options(&[])?, &self.name) {
            return Box::pin(self.fill_environment(session, flags, &project)).await;
        }
        let name = load::project_name(&LoadOptions {
            project_name: Some(self.name.clone()),
            working_dir: current.clone(),
            ..LoadOptions::default()
        })?;
        if name == project.name && self.flags.to_context.is_none() {
            return Err(Error::invalid("the clone needs another name than the project").into());
        }
        let directory = match &self.directory {
            Some(directory) => join(&current, &os::to_slash(directory)),
            None => project.working_dir.parent().unwrap_or(&current).join(&name),
        };
        let mut restore = prepare(&target, &flags, &name, directory, self.force)?;
        let mut copy = Project::default();
        copy.name.clone_from(&name);
        confirm(
            &select::open_at(&target, restore.options, &copy, Location::Host).await?,
            REPLACES,
            self.yes,
        )
        .await?;
        let original = select::open(session, flags.run_options(), &project, None).await?;
        let scope = settings::deployed_scope(&original).await?;
        let mut snapshot = self.flags.snapshot(session, &target, scope).await?;
        restore.withheld = rewrite(&mut snapshot, &name, self.allow_outbound)?;
        if original.host.info().await?.id == target.host().await?.info().await?.id {
            clone::check_separate(
                &snapshot.manifest,
                &restore.directory,
                &original.data().await?,
            )?;
        }
        let named = ProjectFlags {
            project_name: Some(name.clone()),
            ..ProjectFlags::default()
        };
        selection_flags::switch_to(&target.endpoint, &named);
        restore.run(&target, &snapshot).await?;
        out::line(&name);
        Ok(OK)
    }

    /// The daemon of the environment that gets the data. One without a context is where any other command would find it.
    fn environment_target(&self, session: &Session, flags: &ProjectFlags) -> Result<Session> {
        let mut endpoint = session.endpoint.clone();
        let context = load::environment(&flags.base_load_options(&[])?, &self.name)?.context;
        if self.flags.to_context.is_some() || context.is_some() {
            // Unless it selects the original, an address is that of the default context.
            if endpoint.client.context.is_none() || context.as_deref() != Some(DEFAULT) {
                endpoint.host = None;
            }
            endpoint.client.context = self.flags.to_context.clone().or(context.clone());
        } else if endpoint.client.is_context_implied {
            endpoint.client.context = None;
        }
        if let Some(context) = context {
            crate::environment::select_context(&mut endpoint, &self.name, &context)?;
        }
        Ok(Session::new(endpoint))
    }

    /// Gives an environment the data of `project`, and deploys it from its own files.
    async fn fill_environment(
        self,
        session: &Session,
        mut flags: ProjectFlags,
        project: &Project,
    ) -> Outcome {
        if self.directory.is_some() {
            return Err(
                Error::invalid("an environment has its own files: remove `--directory`").into(),
            );
        }
        // These describe the original.
        (flags.project_name, flags.env_file) = (None, Vec::new());
        flags.file.truncate(1);
        flags.env_name = Some(self.name.clone());
        let target = self.environment_target(session, &flags)?;
        flags.prepare(&target)?;
        let own = flags.load_with_consent(&target, &[], self.yes).await?;
        let original = select::open(session, flags.run_options(), project, None).await?;
        let copy = flags.open_for_change(&target, &own).await?;
        environment::check_separate(&original, &copy).await?;
        confirm_replacement(&copy, REPLACES, self.yes).await?;
        let scope = settings::deployed_scope(&original).await?;
        let mut snapshot = self.flags.snapshot(session, &target, scope).await?;
        environment::rewrite(&mut snapshot, &own)?;
        let restore = Restore {
            force: self.force,
            ..Restore::into_environment(&own, flags.location(), flags.run_options())
        };
        selection_flags::switch_to(&target.endpoint, &flags);
        restore.run(&target, &snapshot).await?;
        out::line(&own.name);
        Ok(OK)
    }
}

/// Copy a namespace with the data of its claims
#[derive(Debug, Args)]
#[command(
    after_help = "The clone has no Ingress, route, node port, host port or way out, and its Jobs and CronJobs are suspended."
)]
pub(crate) struct CloneNamespace {
    #[command(flatten)]
    flags: CloneFlags,
    /// Let the clone's pods connect to the outside, with the original's secrets
    #[arg(long)]
    allow_outbound: bool,
    /// Namespace to copy
    source: String,
    /// Name of the new namespace
    name: String,
}

impl CloneNamespace {
    pub(crate) async fn run(self, session: &Session) -> Outcome {
        if orc_base::name::dns_label(&self.name) != self.name {
            return Err(Error::invalid(format!(
                "invalid namespace name `{}`: use lowercase letters, digits and `-`",
                self.name
            ))
            .into());
        }
        or_interrupted(async {
            let target = self.flags.target(session);
            let snapshot = self
                .flags
                .snapshot(session, &target, Scope::Namespace(self.source.clone()))
                .await?;
            selection_flags::switch_to(&target.endpoint, &ProjectFlags::default());
            NamespaceRestore {
                namespace: &self.name,
                purpose: Purpose::Clone {
                    allows_outbound: self.allow_outbound,
                },
                keeps_replaced: false,
                force: false,
                journal: None,
            }
            .run(&target, &snapshot)
            .await?;
            out::line(&self.name);
            Ok(OK)
        })
        .await
    }
}
