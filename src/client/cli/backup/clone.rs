//! `orc compose clone` and `orc kube clone`.

use std::path::PathBuf;

use clap::Args;
use orc_base::{Error, Result, os};
use orc_commands::exit::{OK, Outcome, or_interrupted};
use orc_commands::input;
use orc_compose::load::files::join;
use orc_compose::load::{self, LoadOptions};
use orc_compose::model::Project;
use orc_deploy::backup::namespace::NamespaceRestore;
use orc_deploy::backup::restore::Restore;
use orc_deploy::backup::{clone, session};
use orc_deploy::connection::Connection as _;
use orc_deploy::data::inventory;
use orc_deploy::protection::settings;
use orc_deploy::target::select;
use orc_host::backup::{Origin, Scope};
use orc_host::ingress::settings::PositiveDuration;
use orc_host::volume::snapshot::FREEZE_TIMEOUT;
use orc_terminal::{escape, out};

use crate::project::ProjectFlags;
use crate::session::Session;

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
        };
        let receiver = Some(target.backups().await?).filter(|_| self.to_context.is_some());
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
        keeps_replaced: false,
        start: true,
        verifies_within: None,
        options: flags.run_options(),
    };
    restore.check_directory().map(|()| restore)
}

/// Prints how the clone differs, and returns [`Restore::withheld`].
pub(super) fn rewrite(source: &mut session::Session, name: &str) -> Result<Option<String>> {
    let (notes, withheld) = clone::rewrite(&mut source.manifest, name)?;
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
    clone::check_separate(
        &source.manifest,
        &copy.directory,
        &inventory::list(&original).await?,
    )
}

/// Copy a running project with its data
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
    orc compose clone staging\n  \
    orc --context prod compose clone --to-context default shop-copy\n\n\
    The clone takes over no port or host name, and its schedules and backups are disabled.")]
pub(crate) struct CloneProject {
    #[command(flatten)]
    flags: CloneFlags,
    /// Directory for the clone's Compose file and files [default: NAME beside the project directory]
    #[arg(long, value_name = "DIR")]
    directory: Option<PathBuf>,
    /// Replace an earlier clone and its data
    #[arg(long)]
    force: bool,
    /// Project name of the clone
    name: String,
}

impl CloneProject {
    pub(crate) async fn run(self, session: &Session, flags: ProjectFlags) -> Outcome {
        let (project, target, current) = (
            flags.load_or_name(&[])?,
            self.flags.target(session),
            input::current_dir()?,
        );
        let name = load::project_name(&LoadOptions {
            project_name: Some(self.name.clone()),
            working_dir: current.clone(),
            ..LoadOptions::default()
        })?;
        if flags.dry_run {
            return Err(Error::unsupported("`clone` has no dry run").into());
        }
        if name == project.name && self.flags.to_context.is_none() {
            return Err(Error::invalid("the clone needs another name than the project").into());
        }
        let directory = match &self.directory {
            Some(directory) => join(&current, &os::to_slash(directory)),
            None => project.working_dir.parent().unwrap_or(&current).join(&name),
        };
        let mut restore = prepare(&target, &flags, &name, directory, self.force)?;
        let original = select::open(session, flags.run_options(), &project, None).await?;
        let scope = settings::deployed_scope(&original).await?;
        let mut snapshot = self.flags.snapshot(session, &target, scope).await?;
        restore.withheld = rewrite(&mut snapshot, &name)?;
        if original.host.info().await?.id == target.host().await?.info().await?.id {
            clone::check_separate(
                &snapshot.manifest,
                &restore.directory,
                &inventory::list(&original).await?,
            )?;
        }
        restore.run(&target, &snapshot).await?;
        out::line(&name);
        Ok(OK)
    }
}

/// Copy a namespace with the data of its claims
#[derive(Debug, Args)]
#[command(
    after_help = "The clone has no Ingress, route, node port or host port, and its Jobs and CronJobs are suspended."
)]
pub(crate) struct CloneNamespace {
    #[command(flatten)]
    flags: CloneFlags,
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
            NamespaceRestore {
                namespace: &self.name,
                is_clone: true,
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
