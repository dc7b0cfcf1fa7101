//! Commands that each submit a single change: `start`, `stop`, `restart`, `kill`, `rm` and `scale`.

use clap::Args;
use orc_commands::exit::{OK, Outcome};
use orc_compose::job::request::{Change, Command, Replay};
use orc_compose::plan::{self};
use orc_deploy::context::ProjectContext;
use orc_notation::flags::time;

use crate::compose::up::{parse_scales, wait_timeout};
use crate::project::ProjectFlags;
use crate::session::Session;

/// Submits `change` for the project.
async fn submit(
    session: &Session,
    flags: &ProjectFlags,
    services: &[String],
    change: Change,
) -> Outcome {
    let project = flags.load_existing(services)?;
    let context = flags.open_for_change(session, &project).await?;
    warn_if_unknown(&context, "change").await;
    context.submit(change).await?;
    Ok(OK)
}

/// A mistyped `-p` must not look like success. As `docker`, the plan has Compose's own words for it.
pub(super) async fn warn_if_unknown(context: &ProjectContext<'_>, verb: &str) {
    if !context.project.as_docker && context.is_unknown_name().await {
        orc_terminal::out::warning(&format!(
            "there is no project {}, so nothing to {verb}: `orc compose ls -a` lists the projects",
            context.project.name
        ));
    }
}

/// Start the project's containers
#[derive(Debug, Args)]
pub(crate) struct Start {
    /// Wait for services to be running or healthy
    #[arg(long)]
    wait: bool,
    /// Maximum time in seconds to wait for services to be running or healthy
    #[arg(long, value_name = "SECONDS")]
    wait_timeout: Option<u64>,
    /// Limit to these services
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
}

impl Start {
    pub(crate) async fn run(self, session: &Session, flags: ProjectFlags) -> Outcome {
        let change = Change::Start(plan::Start {
            services: self.services.clone(),
            wait: self.wait,
            wait_timeout: wait_timeout(self.wait_timeout),
        });
        submit(session, &flags, &self.services, change).await
    }
}

/// Stop the project's containers
#[derive(Debug, Args)]
pub(crate) struct Stop {
    /// Seconds to wait for a container to stop before killing it
    #[arg(short, long, value_name = "SECONDS", allow_negative_numbers = true)]
    timeout: Option<i64>,
    /// Limit to these services
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
}

impl Stop {
    pub(crate) async fn run(self, session: &Session, flags: ProjectFlags) -> Outcome {
        let change = Change::Stop(plan::Stop {
            services: self.services.clone(),
            timeout: time::timeout(self.timeout),
        });
        submit(session, &flags, &self.services, change).await
    }
}

/// Restart the project's containers
#[derive(Debug, Args)]
pub(crate) struct Restart {
    /// Seconds to wait for a container to stop before killing it
    #[arg(short, long, value_name = "SECONDS", allow_negative_numbers = true)]
    timeout: Option<i64>,
    /// Do not restart dependent services
    #[arg(long)]
    no_deps: bool,
    /// Limit to these services
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
}

impl Restart {
    pub(crate) async fn run(self, session: &Session, flags: ProjectFlags) -> Outcome {
        let change = Change::Restart(plan::Restart {
            services: self.services.clone(),
            timeout: time::timeout(self.timeout),
            no_deps: self.no_deps,
        });
        submit(session, &flags, &self.services, change).await
    }
}

/// Send a signal to the project's containers
#[derive(Debug, Args)]
pub(crate) struct Kill {
    /// Signal to send
    #[arg(short, long, value_name = "SIGNAL")]
    signal: Option<String>,
    /// Include containers of services that are not defined in the Compose file
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true", hide_possible_values = true)]
    remove_orphans: Option<bool>,
    /// Limit to these services
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
}

impl Kill {
    pub(crate) async fn run(self, session: &Session, flags: ProjectFlags) -> Outcome {
        let change = Change::Kill(plan::Kill {
            services: self.services.clone(),
            signal: self.signal,
            remove_orphans: flags.removes_orphans(self.remove_orphans),
        });
        submit(session, &flags, &self.services, change).await
    }
}

/// Remove the project's stopped containers
#[derive(Debug, Args)]
pub(crate) struct Rm {
    /// A flag of docker-compose 1, which has no effect in Compose either
    #[arg(short, long, hide = true)]
    all: bool,
    /// Do not prompt for confirmation
    #[arg(short, long)]
    force: bool,
    /// Stop the containers before removing them
    #[arg(short, long)]
    stop: bool,
    /// Also remove their anonymous volumes
    #[arg(short, long)]
    volumes: bool,
    /// Do not ask before changing a protected environment, or the project of another Git worktree
    #[arg(short, long)]
    yes: bool,
    /// Limit to these services
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
}

impl Rm {
    /// Prompts for confirmation unless `--force` is set.
    pub(crate) async fn run(self, session: &Session, flags: ProjectFlags) -> Outcome {
        let project = flags.load_existing(&self.services)?;
        let mut context = flags.open_for_change(session, &project).await?;
        context.yes = self.yes;
        orc_deploy::worktree::owner::confirm_change(&context, "removes its containers").await?;
        let options = plan::Remove {
            services: self.services,
            stop: self.stop,
            volumes: self.volumes,
        };
        context
            .submit(Change::Remove {
                options,
                asks: !self.force,
            })
            .await?;
        Ok(OK)
    }
}

/// Scale services
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  orc compose scale web=3 worker=0")]
pub(crate) struct Scale {
    /// Do not start dependencies
    #[arg(long)]
    no_deps: bool,
    /// Number of containers for each service
    #[arg(required = true, value_name = "SERVICE=NUMBER")]
    services: Vec<String>,
}

impl Scale {
    /// Scales services as they were deployed. For others, and as in Docker, it is `up --scale`.
    pub(crate) async fn run(self, session: &Session, flags: ProjectFlags) -> Outcome {
        let scale = parse_scales(&self.services)?;
        let names: Vec<String> = scale.keys().cloned().collect();
        if !flags.as_docker()
            && let Ok(project) = flags.load_or_record(session).await
        {
            let context = flags.open_for_change(session, &project).await?;
            let (record, containers) = (
                context.record().await.unwrap_or_default(),
                context.containers(&[]).await?,
            );
            let is_deployed = |name: &String| {
                record
                    .good()
                    .next()
                    .and_then(|good| good.services.get(name))
                    .is_some_and(|service| {
                        service.replicas == Some(0)
                            || containers.iter().any(|one| {
                                orc_compose::state::names::service(one) == name
                                    && one.state.is_active()
                            })
                    })
            };
            if names.iter().all(is_deployed) {
                for (service, replicas) in scale {
                    orc_deploy::commands::replay(
                        &context,
                        Replay::Scale(service, replicas),
                        plan::Up::default(),
                    )
                    .await?;
                }
                return Ok(OK);
            }
        }
        let project = flags.load_with_consent(session, &names, false).await?;
        let options = plan::Up {
            services: names,
            scale,
            no_deps: self.no_deps,
            rerun_completed: flags.as_docker(),
            all_resources: flags.all_resources,
            ..plan::Up::default()
        };
        flags
            .open_for_change(session, &project)
            .await?
            .submit(Change::Apply(options, Command::Scale))
            .await?;
        Ok(OK)
    }
}
