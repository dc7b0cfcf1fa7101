//! `pull` of a project.

use std::sync::Arc;

use clap::Args;
use orc_base::Result;
use orc_compose::model::Project;
use orc_compose::plan::{self, Action, Goal, Plan};

use crate::cli::compose::actions::{self, Task};
use crate::cli::compose::execute::Work;
use crate::cli::compose::up::Pull as When;
use crate::cli::failure::{OK, Outcome};
use crate::cli::project::ProjectFlags;
use crate::cli::session::Session;
use crate::ui::out;
use crate::ui::progress::{Mode, Progress};

/// Pull the project's images
#[derive(Debug, Args)]
pub(crate) struct Pull {
    /// Skip images that can be built
    #[arg(long)]
    ignore_buildable: bool,
    /// Continue and exit with 0 if some images cannot be pulled
    #[arg(long)]
    ignore_pull_failures: bool,
    /// Also pull the images of dependencies
    #[arg(long)]
    include_deps: bool,
    /// Image pull policy
    #[arg(long, value_enum, value_name = "WHEN")]
    policy: Option<When>,
    /// Suppress progress output
    #[arg(short, long)]
    quiet: bool,
    /// Limit to these services
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
}

impl Pull {
    /// See the flags.
    pub(crate) async fn run(self, session: &Session, mut flags: ProjectFlags) -> Outcome {
        if self.quiet {
            flags.progress = Mode::Quiet;
        }
        let project = flags.load(&self.services)?;
        let services = self.services(&project)?;
        if services.is_empty() {
            return Ok(OK);
        }
        let work = Work {
            flags: &flags,
            project: &project,
            host: session.host().await?,
        };
        let goal = Goal::Pull(plan::Pull {
            services,
            include_deps: false,
            policy: self.policy.map(Into::into),
        });
        let plan = work.plan(&goal).await?;
        match self.ignore_pull_failures && !flags.dry_run {
            false => work.carry_out(&plan, "pull").await?,
            true => {
                let failed = fetch_all(&work, &plan).await;
                failed
                    .iter()
                    .for_each(|error| out::warning(&error.to_string()));
            }
        }
        Ok(OK)
    }

    /// The services whose images are meant, and what they need when that is asked for.
    fn services(&self, project: &Project) -> Result<Vec<String>> {
        let mut selected = project.select(&self.services)?;
        if self.include_deps {
            selected = project.with_dependencies(&selected);
        }
        selected.retain(|name| {
            let buildable = project
                .service(name)
                .is_some_and(|service| service.build.is_some());
            !(self.ignore_buildable && buildable)
        });
        Ok(selected.into_iter().collect())
    }
}

/// Fetches every image of a plan, whatever becomes of the others. Returns what went wrong.
async fn fetch_all(work: &Work<'_>, plan: &Plan) -> Vec<orc_base::Error> {
    let display = &Progress::new(work.flags.progress, work.flags.ansi, "pull");
    let images = plan
        .operations()
        .iter()
        .filter_map(|operation| match &operation.action {
            Action::PullImage { image, platform } => Some((image, platform)),
            _ => None,
        });
    let deeds = images.enumerate().map(|(id, (image, platform))| {
        let subject = format!("Image {image}");
        let (host, told) = (Arc::clone(&work.host), subject.clone());
        let fetch = async move {
            let steps = host.pull_image(image, platform.as_deref(), None).await?;
            actions::follow(display, id, &told, steps).await
        };
        Task {
            subject,
            words: ("Pulling", "Pulled"),
            work: Box::pin(fetch),
        }
    });
    let done = actions::carry_out(display, work.flags.at_once(), deeds.collect()).await;
    done.into_iter().filter_map(Result::err).collect()
}
