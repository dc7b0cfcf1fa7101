//! `compose down`: stops and removes a project.

use clap::{Args, ValueEnum};
use orc_commands::exit::{OK, Outcome};
use orc_compose::job::request::Change;
use orc_compose::plan::{Down as DownOptions, RemoveImages};
use orc_deploy::worktree::owner;
use orc_notation::flags::time;

use crate::project::ProjectFlags;
use crate::session::Session;

/// Which images to remove.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Images {
    /// Images with no custom name in the Compose file
    Local,
    /// All images used by the services
    All,
}

/// Stop and remove the project
#[derive(Debug, Clone, Args)]
#[command(after_help = "Examples:\n  \
    orc down        remove containers and networks\n  \
    orc down -v     also remove volumes")]
pub(crate) struct Down {
    /// Also remove volumes; on a cluster, this requires --cluster
    #[arg(short, long, alias = "volume")]
    volumes: bool,
    /// Seconds to wait for a container to stop before killing it
    #[arg(short, long, value_name = "SECONDS", allow_negative_numbers = true)]
    timeout: Option<i64>,
    /// Also remove images
    #[arg(long, value_enum, value_name = "WHICH")]
    rmi: Option<Images>,
    /// Also remove one-off containers, and those of services that are not defined in the Compose file
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true", hide_possible_values = true)]
    remove_orphans: Option<bool>,
    /// Do not ask before changing a protected environment, or the project of another Git worktree
    #[arg(short, long)]
    yes: bool,
    /// Limit to these services
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
}

impl Down {
    /// Falls back to the project name if the Compose files are missing.
    pub(crate) async fn run(self, session: &Session, flags: ProjectFlags) -> Outcome {
        // Only the Compose file identifies a cluster's external volumes, so an invalid file is an error here.
        let project = if flags.cluster && self.volumes {
            flags.load_or_name(&self.services)?
        } else {
            flags.load_existing(&self.services)?
        };
        if let Some(error) = &project.undecrypted
            && self.volumes
            && (flags.cluster || flags.project_name.is_none())
        {
            return Err(error
                .clone()
                .within("cannot tell which volumes the project has")
                .into());
        }
        let mut context = flags.open_for_change(session, &project).await?;
        context.yes = self.yes;
        if self.volumes {
            owner::confirm_removal(&context).await?;
        } else {
            owner::confirm_change(&context, "removes its containers").await?;
        }
        let options = DownOptions {
            services: self.services,
            volumes: self.volumes,
            all_resources: flags.all_resources,
            images: self.rmi.map(|scope| match scope {
                Images::Local => RemoveImages::Local,
                Images::All => RemoveImages::All,
            }),
            remove_orphans: flags.removes_orphans(self.remove_orphans),
            timeout: time::timeout(self.timeout),
        };
        super::lifecycle::warn_if_unknown(&context, "remove").await;
        context.submit(Change::Down(options)).await?;
        Ok(OK)
    }
}
