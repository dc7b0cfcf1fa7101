//! `watch`: the project runs, and what changes in its files reaches its containers.
//!
//! Files are watched from before anything is built or started, so nothing is missed meanwhile. Ctrl-C
//! ends the watching; the containers go on.

use clap::Args;
use orc_client::exit::{OK, Outcome};
use orc_compose::plan::Up as Wanted;
use orc_project::target::commands;
use orc_project::watch::runner::{Watch as Watched, rules_of, say};
use orc_project::watch::stage::{Rebuilds, build_each_time};
use orc_ui::{escape, out};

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
    /// Ends with 130 after Ctrl-C.
    pub(crate) async fn run(self, session: &Session, flags: ProjectFlags) -> Outcome {
        let mut project = flags.load_to_make(session, &self.services, false).await?;
        if flags.dry_run {
            for rule in rules_of(&project, &self.services)? {
                out::line(&escape::line(&rule.to_string()));
            }
            return Ok(OK);
        }
        let watch = Watched::begin(&project, &self.services)?;
        build_each_time(&mut project);
        let up = Wanted {
            services: self.services.clone(),
            ..Wanted::default()
        };
        let work = flags.work(session, &project).await?;
        let ended = commands::watch(
            &work,
            flags.location(),
            up,
            self.no_up,
            watch,
            self.rebuilds(),
        )
        .await;
        say("Watch disabled");
        ended
    }

    fn rebuilds(&self) -> Rebuilds {
        Rebuilds {
            prune: self.prune,
            quiet: self.quiet,
        }
    }
}
