//! `compose push`: pushes the images of services that have both `build` and `image`.

use clap::Args;
use orc_commands::exit::{OK, Outcome};
use orc_deploy::images::transfer::{images_to_push, push, report_not_pushed};
use orc_terminal::out;
use orc_terminal::progress::Mode;

use crate::project::ProjectFlags;
use crate::session::Session;

/// Push the images that the project builds
#[derive(Debug, Args)]
pub(crate) struct Push {
    /// Continue if an image cannot be pushed
    #[arg(long)]
    ignore_push_failures: bool,
    /// Also push the images of dependencies
    #[arg(long)]
    include_deps: bool,
    /// Suppress progress output
    #[arg(short, long)]
    quiet: bool,
    /// Limit to these services
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
}

impl Push {
    /// Images that the project does not build are skipped.
    pub(crate) async fn run(self, session: &Session, mut flags: ProjectFlags) -> Outcome {
        if self.quiet {
            flags.progress = Mode::Quiet;
        }
        let project = flags.load(&self.services)?;
        project.check_publishable("push")?;
        let mut selected = project.select(&self.services)?;
        if self.include_deps {
            selected = project.with_dependencies(&selected);
        }
        let (images, options) = (images_to_push(&project, &selected), flags.run_options());
        report_not_pushed(options, &project, &selected);
        if options.prints_steps() {
            for (image, service) in &images {
                out::line(&format!("push {image}  ({service})"));
            }
            if options.progress != Mode::Json {
                return Ok(OK);
            }
        }
        let names: Vec<String> = images.into_keys().collect();
        let results = push(&session.host().await?, options, &names).await;
        for result in results {
            match result {
                Err(error) if self.ignore_push_failures => out::warning(&error.to_string()),
                other => other?,
            }
        }
        Ok(OK)
    }
}
