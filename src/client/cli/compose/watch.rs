//! `compose watch`: starts the project and applies file changes to its containers.
//!
//! Watching starts before anything is built or started, so no change is missed. Ctrl-C stops watching and
//! leaves the containers running.

use async_trait::async_trait;
use clap::Args;
use orc_base::{Error, Result};
use orc_commands::exit::{OK, Outcome};
use orc_compose::load::consulted::Consulted;
use orc_compose::model::Project;
use orc_compose::plan::{Recreate, Up};
use orc_deploy::commands;
use orc_deploy::watch::backend::{RebuildOptions, always_build_watched};
use orc_deploy::watch::reload::Loader;
use orc_deploy::watch::runner::{Watch as WatchRunner, print_status, watch_rules};
use orc_terminal::{escape, out};

use crate::project::ProjectFlags;
use crate::session::Session;

/// Start the project and watch its files for changes, as configured in `develop.watch`
#[derive(Debug, Clone, Args)]
#[command(after_help = "Examples:\n  \
    orc compose watch             watch until Ctrl-C; the containers keep running\n  \
    orc compose watch --no-up     watch a project that is already running\n  \
    orc compose --dry-run watch   show what would be watched")]
pub(crate) struct Watch {
    /// Do not build and start the project first
    #[arg(long)]
    no_up: bool,
    /// Remove images left dangling by a rebuild
    #[arg(long, num_args = 0..=1, require_equals = true, default_value_t = true, default_missing_value = "true", action = clap::ArgAction::Set)]
    prune: bool,
    /// Suppress build progress output
    #[arg(long)]
    quiet: bool,
    /// Limit to these services and their dependencies
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
}

impl Watch {
    /// Exits with 130 after Ctrl-C.
    pub(crate) async fn run(self, session: &Session, flags: ProjectFlags) -> Outcome {
        let mut project = flags
            .load_with_consent(session, &self.services, false)
            .await?;
        if flags.dry_run {
            for rule in watch_rules(&project, &self.services)? {
                out::line(&escape::line(&rule.to_string()));
            }
            return Ok(OK);
        }
        let watch = WatchRunner::start(&project, &self.services)?;
        always_build_watched(&mut project);
        let up = Up {
            services: self.services.clone(),
            recreate_dependencies: if project.as_docker {
                Recreate::Never
            } else {
                Recreate::Diverged
            },
            ..Up::default()
        };
        let context = flags.open_for_change(session, &project).await?;
        orc_deploy::worktree::owner::confirm_takeover(&context).await?;
        let (loader, rebuilds) = (
            Reload(session, &flags, &self.services),
            self.rebuild_options(),
        );
        let outcome = commands::watch(&context, up, self.no_up, watch, rebuilds, &loader).await;
        print_status(project.as_docker, "Watch disabled");
        outcome
    }

    fn rebuild_options(&self) -> RebuildOptions {
        RebuildOptions {
            prune: self.prune,
            quiet: self.quiet,
        }
    }
}

/// Loads a watched project with the given services again.
pub(super) struct Reload<'a>(pub &'a Session, pub &'a ProjectFlags, pub &'a [String]);

#[async_trait(?Send)]
impl Loader for Reload<'_> {
    async fn load(&self) -> Result<Project> {
        let Self(session, flags, services) = self;
        let stdin = flags.file.iter().find(|file| file.as_os_str() == "-");
        if let Some(path) = stdin.cloned().or(self.files().pipe()) {
            return Err(Error::invalid(format!(
                "`{}` is a pipe, which cannot be read again: start the command again to apply the edit",
                path.display()
            )));
        }
        flags.load_with_consent(session, services, false).await
    }

    fn files(&self) -> &Consulted {
        &self.1.consulted
    }
}
