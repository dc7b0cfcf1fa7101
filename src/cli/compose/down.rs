//! `down`: nothing of the project is left.

use clap::{Args, ValueEnum};
use orc_client::exit::{OK, Outcome};
use orc_compose::plan::{Down as Wanted, Goal, RemoveImages};
use orc_project::stack::images::forget;
use orc_project::stack::removal::{down, until_gone};
use orc_project::stack::volumes;
use orc_spec::flags::time;
use orc_ui::progress::Progress;

use crate::cli::project::ProjectFlags;
use crate::cli::session::Session;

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
    /// Also remove volumes
    #[arg(short, long, alias = "volume")]
    volumes: bool,
    /// Seconds to wait for a container to stop before killing it
    #[arg(short, long, value_name = "SECONDS", allow_negative_numbers = true)]
    timeout: Option<i64>,
    /// Also remove images
    #[arg(long, value_enum, value_name = "WHICH")]
    rmi: Option<Images>,
    /// Also remove one-off containers, and those of services that are not defined in the Compose file
    #[arg(long)]
    remove_orphans: bool,
    /// Remove the project from the cluster; with -v, also remove its volumes on all nodes
    #[arg(long)]
    cluster: bool,
    /// Limit to these services
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
}

impl Down {
    /// Works by name alone when the files are gone.
    pub(crate) async fn run(self, session: &Session, flags: ProjectFlags) -> Outcome {
        let project = if self.cluster {
            flags.load_or_name(&self.services)?
        } else {
            flags.load_existing(&self.services)?
        };
        let mut removed = Ok(());
        if self.cluster && !flags.dry_run {
            let membership = session.membership().await?;
            let services = membership.services().await?;
            let display = Progress::new(flags.progress, flags.ansi, "down");
            let ended = down(&project.name, &self.services, &*services, &display).await;
            display.finish();
            ended?;
            if self.volumes || self.rmi.is_some() {
                until_gone(&project.name, &*session.host().await?).await?;
            }
            if self.rmi.is_some() {
                forget(&*session.host().await?, &project, &[]).await?;
            }
            if self.volumes && self.services.is_empty() {
                removed = volumes::remove(&*membership, &project).await;
            }
        }
        let work = flags.work(session, &project).await?;
        let wanted = Wanted {
            services: self.services,
            volumes: self.volumes,
            all_resources: flags.all_resources,
            images: self.rmi.map(|which| match which {
                Images::Local => RemoveImages::Local,
                Images::All => RemoveImages::All,
            }),
            remove_orphans: flags.removes_orphans(self.remove_orphans),
            timeout: time::timeout(self.timeout),
        };
        let _lock = work.lock(session).await?;
        work.reach(&Goal::Down(wanted), "down").await?;
        removed?;
        Ok(OK)
    }
}
