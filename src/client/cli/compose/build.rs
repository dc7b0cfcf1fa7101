//! `compose build`: builds the images of services that have a `build` section.

use std::path::PathBuf;

use clap::Args;
use orc_base::{Context, Result, units};
use orc_commands::build::shell;
use orc_commands::exit::{OK, Outcome};
use orc_commands::input;
use orc_compose::image_build::Overrides;
use orc_compose::plan::{Action, Build as BuildOptions, Goal};
use orc_deploy::images::bake;
use orc_deploy::submit::run_client_steps;
use orc_notation::flags::build as parse;
use orc_terminal::out;
use orc_terminal::progress::Mode;

use crate::build::builder_names::BuilderNames;
use crate::project::ProjectFlags;
use crate::session::Session;

/// Build the project's images
#[derive(Debug, Args)]
pub(crate) struct Build {
    /// Set a build argument, overriding the Compose file
    #[arg(long, value_name = "NAME=VALUE")]
    build_arg: Vec<String>,
    /// Do not use the build cache
    #[arg(long)]
    no_cache: bool,
    /// Always pull base images
    #[arg(long)]
    pull: bool,
    /// Push the images after building
    #[arg(long)]
    push: bool,
    /// Suppress progress output
    #[arg(short, long)]
    quiet: bool,
    /// Memory limit for each build step
    #[arg(short, long, value_name = "BYTES")]
    memory: Option<String>,
    /// SSH agent to expose to the build: default or ID=SOCKET
    #[arg(long, value_name = "AGENT", num_args = 0..=1, default_missing_value = "default")]
    ssh: Vec<String>,
    /// Also build the services' dependencies
    #[arg(long)]
    with_dependencies: bool,
    /// Check for errors and warnings without building
    #[arg(long)]
    check: bool,
    /// Open a shell in a RUN step that fails; builds one image at a time
    #[arg(long)]
    debug: bool,
    /// Print the equivalent `docker buildx bake` file without building
    #[arg(long)]
    print: bool,
    /// Answer yes to all prompts
    #[arg(short, long)]
    yes: bool,
    /// Type of progress output
    #[arg(long, hide = true, value_enum)]
    progress: Option<Mode>,
    // Flags of docker-compose 1, which have no effect in Compose either.
    #[arg(long, hide = true)]
    parallel: bool,
    #[arg(long, hide = true)]
    compress: bool,
    #[arg(long, hide = true)]
    force_rm: bool,
    #[arg(long, hide = true)]
    no_rm: bool,
    // Accepted for Docker compatibility, and ignored with a warning.
    #[arg(long, hide = true)]
    builder: Option<String>,
    #[arg(long, hide = true, num_args = 0..=1, default_missing_value = "")]
    provenance: Option<String>,
    #[arg(long, hide = true, num_args = 0..=1, default_missing_value = "")]
    sbom: Option<String>,
    /// Limit to these services
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
}

impl Build {
    pub(crate) async fn run(self, session: &Session, mut flags: ProjectFlags) -> Outcome {
        flags.progress = self.progress.unwrap_or(flags.progress);
        if self.quiet {
            flags.progress = Mode::Quiet;
        }
        BuilderNames::check_flag(&session.endpoint, self.builder.as_deref())?;
        self.warn_ignored();
        let project = match self.print {
            true => flags.load(&self.services)?,
            false => {
                flags
                    .load_with_consent(session, &self.services, self.yes)
                    .await?
            }
        };
        if self.push {
            project.check_publishable("build --push")?;
        }
        if self.print {
            let (services, overrides) = (&self.services, self.overrides()?);
            let file = bake::bake(&project, services, self.with_dependencies, &overrides)?;
            out::line(&serde_json::to_string_pretty(&file).context(|| "serialize the bake file")?);
            return Ok(OK);
        }
        let debug = shell::request(self.debug, flags.as_docker());
        let goal = Goal::Build(BuildOptions {
            services: self.services.clone(),
            with_dependencies: self.with_dependencies,
            overrides: Overrides {
                debug,
                ..self.overrides()?
            },
        });
        let mut context = flags.open_host_target(session, &project).await?;
        context.yes = self.yes || self.check;
        orc_deploy::worktree::owner::confirm_change(&context, "replaces its images").await?;
        let plan = orc_deploy::commands::plan_images(&context, &goal).await?;
        let mut options = context.options;
        if debug.is_some() {
            // No other build may write to the terminal while a shell has it.
            options.parallel = 1;
        }
        run_client_steps(&*context.host, options, plan.clone(), "build").await?;
        if !self.push || flags.dry_run {
            return Ok(OK);
        }
        for operation in plan.operations() {
            let Action::BuildImage { image, .. } = &operation.action else {
                continue;
            };
            let has_image_name = operation
                .service
                .as_ref()
                .and_then(|name| project.service(name))
                .is_some_and(|service| service.image.is_some());
            if !has_image_name {
                out::warning(&format!(
                    "not pushing {image}: its service does not set `image`"
                ));
                continue;
            }
            orc_commands::image::push(&*context.host, image, flags.progress).await?;
        }
        Ok(OK)
    }

    fn warn_ignored(&self) {
        for (flag, value) in [("provenance", &self.provenance), ("sbom", &self.sbom)] {
            let off = |value: &String| matches!(value.as_str(), "false" | "0" | "disabled=true");
            if value.as_ref().is_some_and(|value| !off(value)) {
                out::warning(&format!(
                    "`--{flag}` is ignored: attestations are not supported"
                ));
            }
        }
    }

    fn overrides(&self) -> Result<Overrides> {
        let directory = input::current_dir()?;
        let ssh = self
            .ssh
            .iter()
            .map(|text| parse::parse_ssh(text, &directory));
        Ok(Overrides {
            all_platforms: true,
            args: input::build_args(&self.build_arg)?,
            no_cache: self.no_cache,
            pull: self.pull,
            memory_bytes: self.memory.as_deref().map(units::parse_bytes).transpose()?,
            ssh: ssh.collect::<Result<Vec<(String, Option<PathBuf>)>>>()?,
            check: self.check,
            debug: None,
        })
    }
}
