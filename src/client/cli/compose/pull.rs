//! `compose pull`: pulls the images of a project.

use clap::Args;
use orc_base::Result;
use orc_commands::exit::{OK, Outcome};
use orc_compose::events::{ResourceEvent, Status};
use orc_compose::model::Project;
use orc_compose::plan::{self, Goal};
use orc_deploy::images::transfer::{pull_all, report_skipped};
use orc_deploy::submit::run_client_steps;
use orc_terminal::out;
use orc_terminal::progress::Mode;

use crate::compose::up::Pull as PullFlag;
use crate::project::ProjectFlags;
use crate::session::Session;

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
    policy: Option<PullFlag>,
    /// Suppress progress output
    #[arg(short, long)]
    quiet: bool,
    // Flags of docker-compose 1, which have no effect in Compose either.
    #[arg(long, hide = true)]
    parallel: bool,
    #[arg(long, hide = true)]
    no_parallel: bool,
    /// Limit to these services
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
}

impl Pull {
    pub(crate) async fn run(self, session: &Session, mut flags: ProjectFlags) -> Outcome {
        if self.quiet {
            flags.progress = Mode::Quiet;
        }
        let project = flags.load(&self.services)?;
        let services = self.services(&project, &flags)?;
        if services.is_empty() {
            return Ok(OK);
        }
        let context = flags.open_host_target(session, &project).await?;
        let goal = Goal::Pull(plan::Pull {
            services,
            include_deps: false,
            policy: self.policy.map(Into::into),
        });
        let plan = orc_deploy::commands::plan_images(&context, &goal).await?;
        report_skipped(context.options, &plan);
        match self.ignore_pull_failures && !context.options.prints_steps() {
            false => drop(run_client_steps(&*context.host, context.options, plan, "pull").await?),
            true => {
                let failed = pull_all(&context, &plan).await;
                failed
                    .iter()
                    .for_each(|error| out::warning(&error.to_string()));
            }
        }
        Ok(OK)
    }

    /// The services to pull, including dependencies with `--include-deps`.
    fn services(&self, project: &Project, flags: &ProjectFlags) -> Result<Vec<String>> {
        let mut selected = project.select(&self.services)?;
        if self.include_deps {
            selected = project.with_dependencies(&selected);
        }
        let display = flags.run_options().display("pull");
        let all = project.services.values().chain(project.disabled.values());
        for service in all.filter(|service| self.ignore_buildable && service.build.is_some()) {
            if selected.remove(&service.name) {
                let (id, reason) = match &service.image {
                    Some(image) => (format!("Image {image}"), "Image can be built"),
                    None => (service.name.clone(), "No image to be pulled"),
                };
                display
                    .report(&ResourceEvent::new(id, Status::Done, "Skipped").with_details(reason));
            }
        }
        Ok(selected.into_iter().collect())
    }
}
