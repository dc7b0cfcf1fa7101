//! Container lifecycle commands: `stop`, `restart`, `kill`, `pause`, `unpause`, `rm`, `rename` and `wait`.

use std::collections::BTreeSet;

use clap::Args;
use orc_base::{Error, Kind, Result};
use orc_commands::exit::{OK, Outcome};
use orc_compose::job::request::Change;
use orc_compose::plan;
use orc_host::container::stop::StopOptions;
use orc_host::container::{RemoveOptions, WaitFor};
use orc_notation::flags::time;

use crate::container::selection::{Found, Order};
use crate::container::targets::Targets;
use crate::protection::ProtectionFlags;
use crate::session::Session;

const STOP_SIGNAL: &str = "set `stop_signal` in the Compose file";

/// Stop or restart containers
#[derive(Debug, Args)]
pub(crate) struct Stop {
    /// Seconds to wait before killing each container
    #[arg(
        short = 't',
        long = "timeout",
        visible_alias = "time",
        value_name = "SECONDS",
        allow_negative_numbers = true
    )]
    timeout: Option<i64>,
    /// Signal to send instead of the container's stop signal
    #[arg(short, long, value_name = "SIGNAL")]
    signal: Option<String>,
    #[command(flatten)]
    targets: Targets,
}

impl Stop {
    pub(crate) async fn run(self, session: &Session) -> Outcome {
        let options = self.options();
        let mut selection = self.targets.resolve(session).await?;
        if self.signal.is_some() {
            selection.reject_cluster("`--signal`", STOP_SIGNAL)?;
        }
        let timeout = options.timeout;
        selection
            .change_cluster(|services| Change::Stop(plan::Stop { services, timeout }))
            .await?;
        selection
            .for_each(Order::Concurrent, async |host, id| {
                host.stop_container(id, &options).await
            })
            .await
    }

    pub(crate) async fn restart(self, session: &Session) -> Outcome {
        let options = self.options();
        let order = if session.endpoint.client.as_docker {
            Order::Sequential
        } else {
            Order::Concurrent
        };
        let mut selection = self.targets.resolve(session).await?;
        if self.signal.is_some() {
            selection.reject_cluster("`--signal`", STOP_SIGNAL)?;
        }
        let restart = |services| plan::Restart {
            services,
            timeout: options.timeout,
            no_deps: true,
        };
        selection
            .change_cluster(|services| Change::Restart(restart(services)))
            .await?;
        selection
            .for_each(order, async |host, id| {
                host.restart_container(id, &options).await
            })
            .await
    }

    fn options(&self) -> StopOptions {
        StopOptions {
            signal: self.signal.clone(),
            timeout: time::timeout(self.timeout),
        }
    }
}

/// Send a signal to running containers
#[derive(Debug, Args)]
pub(crate) struct Kill {
    /// Signal to send
    #[arg(short, long, default_value = "KILL")]
    signal: String,
    #[command(flatten)]
    targets: Targets,
}

impl Kill {
    /// Fails for a container that is not running.
    pub(crate) async fn run(self, session: &Session) -> Outcome {
        let signal = Some(self.signal.as_str());
        let mut selection = self.targets.resolve(session).await?;
        let kill = |services| plan::Kill {
            services,
            signal: Some(self.signal.clone()),
            remove_orphans: false,
        };
        selection
            .change_cluster(|services| Change::Kill(kill(services)))
            .await?;
        selection
            .for_each(Order::Concurrent, async |host, id| {
                host.kill_container(id, signal).await
            })
            .await
    }
}

/// Pause or unpause containers
#[derive(Debug, Args)]
pub(crate) struct Pause {
    #[command(flatten)]
    targets: Targets,
}

impl Pause {
    pub(crate) async fn run(self, session: &Session) -> Outcome {
        let selection = self.targets.resolve(session).await?;
        selection
            .for_each(Order::Concurrent, async |host, id| {
                host.pause_container(id).await
            })
            .await
    }

    pub(crate) async fn unpause(self, session: &Session) -> Outcome {
        let selection = self.targets.resolve(session).await?;
        selection
            .for_each(Order::Concurrent, async |host, id| {
                host.unpause_container(id).await
            })
            .await
    }
}

/// Remove containers
#[derive(Debug, Args)]
pub(crate) struct Rm {
    /// Kill and remove running containers
    #[arg(short, long)]
    force: bool,
    /// Also remove the containers' anonymous volumes
    #[arg(short, long)]
    volumes: bool,
    #[command(flatten)]
    protection: ProtectionFlags,
    #[command(flatten)]
    targets: Targets,
}

impl Rm {
    /// With `-f`, a missing container is not an error.
    pub(crate) async fn run(self, session: &Session) -> Outcome {
        let mut selection = self.targets.resolve(session).await?;
        if self.force {
            selection.found.retain(|found| match found {
                Err(error) if error.kind() == Kind::NotFound => {
                    if session.endpoint.client.as_docker {
                        orc_terminal::error::print(error);
                    }
                    false
                }
                _ => true,
            });
        }
        let options = RemoveOptions {
            force: self.force,
            volumes: self.volumes,
        };
        let is_running_task =
            |found: &&Found| found.container.state.is_active() && found.cluster_service.is_some();
        if !self.force
            && let Some(found) = selection.found.iter().flatten().find(is_running_task)
        {
            let name = &found.name;
            return Err(Error::conflict(format!(
                "container {name} is running: stop it first, or use `--force`"
            ))
            .into());
        }
        if self.volumes && self.protection.may_ask(session) {
            let volumes = anonymous_volumes(session, &selection.found).await?;
            self.protection
                .confirm_volumes(session, "deletes", volumes)
                .await?;
        }
        selection.yes = self.protection.yes;
        let remove = |services| plan::Remove {
            services,
            stop: self.force,
            volumes: self.volumes,
        };
        selection
            .change_cluster(|services| Change::Remove {
                options: remove(services),
                asks: false,
            })
            .await?;
        selection
            .print_each(Order::Concurrent, async |host, found| {
                match host.remove_container(found.id()?, options).await {
                    Err(error) if options.force && error.kind() == Kind::NotFound => {
                        Ok(String::new())
                    }
                    removed => removed.map(|()| found.name.clone()),
                }
            })
            .await
    }
}

/// Omits those of services on the cluster, whose removal is a job of their project.
async fn anonymous_volumes(session: &Session, found: &[Result<Found>]) -> Result<Vec<String>> {
    let containers = found.iter().flatten();
    let containers = containers.filter(|found| found.cluster_service.is_none());
    let mounts = containers.flat_map(|found| &found.container.mounts);
    let mounted = BTreeSet::from_iter(mounts.filter_map(|mount| mount.name.as_ref()));
    if mounted.is_empty() {
        return Ok(Vec::new());
    }
    let mut volumes = session.host().await?.list_volumes().await?;
    volumes.retain(|volume| volume.anonymous && mounted.contains(&volume.name));
    Ok(volumes.into_iter().map(|volume| volume.name).collect())
}

/// Rename a container
#[derive(Debug, Args)]
pub(crate) struct Rename {
    /// Container, or service with one replica
    #[arg(value_name = "CONTAINER")]
    name: String,
    /// New container name
    new_name: String,
}

impl Rename {
    /// Prints nothing, as Docker does.
    pub(crate) async fn run(self, session: &Session) -> Outcome {
        let selection = Targets::new(vec![self.name]).resolve(session).await?;
        selection.reject_cluster("`rename`", "set `container_name` in the Compose file")?;
        let id = selection.only("rename")?;
        session
            .host()
            .await?
            .rename_container(id, &self.new_name)
            .await?;
        Ok(OK)
    }
}

/// Wait for containers to exit and print their exit codes
#[derive(Debug, Args)]
pub(crate) struct Wait {
    #[command(flatten)]
    targets: Targets,
}

impl Wait {
    pub(crate) async fn run(self, session: &Session) -> Outcome {
        let selection = self.targets.resolve(session).await?;
        selection
            .print_each(Order::Concurrent, async |host, found| {
                let exit = host
                    .wait_container(found.id()?, WaitFor::NotRunning)
                    .await?;
                Ok(exit.code.to_string())
            })
            .await
    }
}
