//! `service create` and `service update`.

use clap::{Args, ValueEnum};
use orc_base::{Context, Error, Result, words};
use orc_commands::exit::{OK, Outcome};
use orc_commands::input;
use orc_compose::stack::platforms;
use orc_deploy::stack::converge;
use orc_docker_api::check_service;
use orc_host::container::{ContainerSpec, RestartPolicy};
use orc_host::swarm::{ServiceMode, ServiceSpec, TaskSpec};
use orc_notation::flags::env::Environment;
use orc_notation::reference::refuse_login;
use orc_terminal::out;

use crate::image::trust::TrustFlag;
use crate::service::flags::ServiceFlags;
use crate::service::lists::{ListFlags, RemovalFlags, rename_for_update};
use crate::service::{edit, spec};
use crate::session::Session;
use crate::stacks::empty_volumes::EmptyVolumes;

/// Whether the command waits for the service.
#[derive(Debug, Default, Clone, Copy, Args)]
pub(crate) struct WaitFlags {
    /// Do not wait for the service to converge
    #[arg(short, long)]
    pub(crate) detach: bool,
    /// Suppress progress output
    #[arg(short, long)]
    pub(crate) quiet: bool,
}

/// Create a service
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
    orc service create --name web --replicas 3 -p 8080:80 nginx\n  \
    orc service create --name agent --mode global --mount type=bind,source=/proc,target=/host busybox top")]
pub(crate) struct Create {
    /// Service name, also its DNS name
    #[arg(long, help_heading = "Tasks")]
    name: Option<String>,
    /// Service mode
    #[arg(long, value_enum, default_value_t, help_heading = "Tasks")]
    mode: Mode,
    /// Read environment variables from a file
    #[arg(long, value_name = "FILE", help_heading = "Container")]
    env_file: Vec<String>,
    #[command(flatten)]
    wait: WaitFlags,
    #[command(flatten)]
    volumes: EmptyVolumes,
    #[command(flatten)]
    lists: ListFlags,
    #[command(flatten)]
    flags: ServiceFlags,
    /// Image, command and arguments
    #[arg(required = true, trailing_var_arg = true, value_names = ["IMAGE", "COMMAND"])]
    image_and_command: Vec<String>,
}

/// Service modes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, ValueEnum)]
enum Mode {
    /// Run a fixed number of tasks
    #[default]
    Replicated,
    /// Run one task on each node
    Global,
    /// Run a fixed number of tasks to completion
    ReplicatedJob,
    /// Run one task to completion on each node
    GlobalJob,
}

impl Create {
    /// Prints the service ID.
    pub(crate) async fn run(self, session: &Session) -> Outcome {
        let mut spec = self.spec(&crate::env_files::environment()?)?;
        refuse_login(&spec.task.container.image)?;
        TrustFlag::default().check(&spec.task.container.image)?;
        if session.endpoint.client.as_docker {
            check_service(&spec, None)?;
        }
        let (host, image) = (session.host().await?, &spec.task.container.image);
        spec.task.credentials = self.flags.registry_auth.credentials(&*host, image).await;
        if !self.flags.no_resolve_image {
            spec.task.platforms = platforms::image_platforms(
                &*session.host().await?,
                &*session.membership().await?,
                image,
                &[],
            )
            .await?;
        }
        let membership = session.membership().await?;
        let services = membership.services().await?;
        self.volumes
            .prepare(&*membership, std::slice::from_ref(&spec))
            .await?;
        let created = services.create_service(&spec).await?;
        out::warnings(&created.warnings);
        out::line(&created.id);
        if !self.wait.detach {
            converge::wait(&*services, &created.id, self.wait.quiet).await?;
        }
        if !spec.ports.is_empty() {
            orc_commands::ufw::warn(&*host, None).await;
        }
        Ok(OK)
    }

    fn spec(&self, environment: &Environment<'_>) -> Result<ServiceSpec> {
        let (image, command) = self
            .image_and_command
            .split_first()
            .ok_or_else(|| Error::invalid("an image is required"))?;
        let mode = match self.mode {
            Mode::Replicated => ServiceMode::default(),
            Mode::Global => ServiceMode::Global,
            Mode::ReplicatedJob => ServiceMode::ReplicatedJob {
                concurrent: 1,
                completions: 1,
            },
            Mode::GlobalJob => ServiceMode::GlobalJob,
        };
        let container = ContainerSpec {
            image: image.clone(),
            command: (!command.is_empty()).then(|| command.to_vec()),
            env: environment.variables(&[], &self.env_file)?,
            // Jobs are restarted only on failure.
            restart: match mode.is_job() {
                true => RestartPolicy::OnFailure { max_retries: None },
                false => RestartPolicy::Always,
            },
            ..ContainerSpec::default()
        };
        let mut service = ServiceSpec {
            name: match &self.name {
                Some(name) => name.clone(),
                None => random_name(image),
            },
            mode,
            task: TaskSpec {
                container,
                ..TaskSpec::default()
            },
            ..ServiceSpec::default()
        };
        spec::apply(&self.flags, &mut service)?;
        edit::add(&self.lists, &mut service, environment)?;
        Ok(service)
    }
}

/// The last component of the image name with a random suffix.
fn random_name(image: &str) -> String {
    let name = image.rsplit('/').next().unwrap_or_default();
    let name = name.split([':', '@']).next().unwrap_or_default();
    format!("{name}-{}", &orc_base::Id::random().as_str()[..6])
}

/// Update a service; unspecified settings are kept
#[derive(Debug, Args)]
#[command(mut_args = rename_for_update, after_help = "Examples:\n  \
    orc service update --image nginx:2 --update-order start-first web\n  \
    orc service update --env-add LEVEL=debug --publish-rm 80 web")]
pub(crate) struct Update {
    /// New image
    #[arg(long, help_heading = "Container")]
    image: Option<String>,
    /// New command arguments
    #[arg(long, value_name = "COMMAND", help_heading = "Container")]
    args: Option<String>,
    /// Replace all tasks even if nothing changed
    #[arg(long, help_heading = "Tasks")]
    force: bool,
    /// Roll back to the previous configuration
    #[arg(long, help_heading = "Tasks")]
    rollback: bool,
    #[command(flatten)]
    wait: WaitFlags,
    #[command(flatten)]
    volumes: EmptyVolumes,
    #[command(flatten)]
    lists: ListFlags,
    #[command(flatten)]
    removals: RemovalFlags,
    #[command(flatten)]
    flags: ServiceFlags,
    /// Service name
    service: String,
}

impl Update {
    /// Prints the service name.
    pub(crate) async fn run(self, session: &Session) -> Outcome {
        let membership = session.membership().await?;
        let services = membership.services().await?;
        let current = services.inspect_service(&self.service).await?;
        let networks = if self.removals.network_rm.is_empty() {
            Vec::new()
        } else {
            services.list_networks().await?
        };
        let mut spec = current.spec.clone();
        edit::remove(&self.removals, &mut spec, &networks)?;
        self.apply_changes(&mut spec, &input::environment()?)?;
        let warnings = if self.rollback {
            if spec != current.spec {
                return Err(
                    Error::invalid("other flags may not be combined with --rollback").into(),
                );
            }
            let service = &current.id;
            services.roll_back_service(service, current.version).await?
        } else {
            let old_image = current.spec.task.container.image.clone();
            refuse_login(&spec.task.container.image)?;
            if spec.task.container.image != old_image {
                TrustFlag::default().check(&spec.task.container.image)?;
            }
            if session.endpoint.client.as_docker {
                check_service(&spec, Some(&current.spec))?;
            }
            let (auth, image) = (self.flags.registry_auth, &spec.task.container.image);
            if auth.is_explicit() || *image != old_image {
                spec.task.credentials = auth.credentials(&*session.host().await?, image).await;
            }
            // After `--force`, the new tasks may get another image under the same tag.
            let reresolves = self.image.is_some() || self.force && spec.has_platforms();
            if *image != old_image || reresolves && self.flags.no_resolve_image {
                spec.task.platforms.clear();
            }
            if reresolves && !self.flags.no_resolve_image {
                spec.task.platforms = platforms::image_platforms(
                    &*session.host().await?,
                    &*session.membership().await?,
                    image,
                    &spec.task.platforms,
                )
                .await?;
            }
            self.volumes
                .prepare(&*membership, std::slice::from_ref(&spec))
                .await?;
            services
                .update_service(&current.id, current.version, &spec)
                .await?
        };
        out::warnings(&warnings);
        out::line(&self.service);
        if !self.wait.detach {
            converge::wait(&*services, &current.id, self.wait.quiet).await?;
        }
        Ok(OK)
    }

    fn apply_changes(
        &self,
        service: &mut ServiceSpec,
        environment: &Environment<'_>,
    ) -> Result<()> {
        spec::apply(&self.flags, service)?;
        edit::add(&self.lists, service, environment)?;
        let task = &mut service.task;
        if let Some(image) = &self.image {
            task.container.image.clone_from(image);
            // The platform belonged to the old image.
            task.container.platform = None;
        }
        if let Some(args) = &self.args {
            let words = words::split(args).context(|| "`--args`")?;
            task.container.command = (!words.is_empty()).then_some(words);
        }
        task.force_update += u64::from(self.force);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct TestCli {
        #[command(flatten)]
        create: Create,
    }

    fn spec(line: &str) -> Result<ServiceSpec> {
        let args = std::iter::once("create").chain(line.split(' '));
        let line = TestCli::try_parse_from(args).expect("parse the flags");
        line.create.spec(&Environment {
            directory: "/work".into(),
            variable: &|_| None,
            read: &|_| Ok("LEVEL=1\n".to_owned()),
        })
    }

    #[test]
    fn jobs_restart_only_on_failure() {
        let web = spec("--env-file e --replicas 3 me/web:2 serve --fast").unwrap();
        assert!(web.name.starts_with("web-"), "{}", web.name);
        assert_eq!(web.mode, ServiceMode::Replicated(3));
        let container = &web.task.container;
        assert_eq!(container.restart, RestartPolicy::Always);
        assert_eq!(container.env, ["LEVEL=1"]);
        assert_eq!(container.command.as_deref().map(<[_]>::len), Some(2));
        let job = spec("--name sums --mode replicated-job --replicas 3 me/sums").unwrap();
        assert!(matches!(
            job.task.container.restart,
            RestartPolicy::OnFailure { .. }
        ));
        assert_eq!(
            job.mode,
            ServiceMode::ReplicatedJob {
                concurrent: 3,
                completions: 3
            }
        );
        assert!(spec("--mode global --replicas 3 me/web").is_err());
    }
}
