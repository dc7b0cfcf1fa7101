//! Container lifecycle commands: `stop`, `restart`, `kill`, `pause`, `unpause`, `rm`, `rename` and `wait`.

use clap::Args;
use orc_base::Kind;
use orc_commands::exit::{OK, Outcome};
use orc_host::container::stop::StopOptions;
use orc_host::container::{RemoveOptions, WaitFor};
use orc_notation::flags::time;

use crate::batch::{for_each, for_each_found};
use crate::container::targets::{Order, Targets};
use crate::session::Session;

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
        self.targets
            .for_each(session, Order::Concurrent, async |host, name| {
                host.stop_container(name, &options).await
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
        self.targets
            .for_each(session, order, async |host, name| {
                host.restart_container(name, &options).await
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
        self.targets
            .for_each(session, Order::Concurrent, async |host, name| {
                host.kill_container(name, signal).await
            })
            .await
    }
}

/// Pause or unpause containers
#[derive(Debug, Args)]
pub(crate) struct Pause {
    /// Container names or IDs
    #[arg(required = true, value_name = "CONTAINER")]
    names: Vec<String>,
}

impl Pause {
    pub(crate) async fn run(self, session: &Session) -> Outcome {
        let host = &session.host().await?;
        for_each(&self.names, |name| async move {
            host.pause_container(&name).await?;
            Ok(name)
        })
        .await
    }

    pub(crate) async fn unpause(self, session: &Session) -> Outcome {
        let host = &session.host().await?;
        for_each(&self.names, |name| async move {
            host.unpause_container(&name).await.map(|()| name)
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
    targets: Targets,
}

impl Rm {
    /// With `-f`, a missing container is not an error.
    pub(crate) async fn run(self, session: &Session) -> Outcome {
        let host = session.host().await?;
        let mut names = self.targets.resolve(session, &*host).await;
        if self.force {
            names.retain(|name| match name {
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
        let host = &host;
        for_each_found(names, |name| async move {
            match host.remove_container(&name, options).await {
                Err(error) if options.force && error.kind() == Kind::NotFound => Ok(String::new()),
                removed => removed.map(|()| name),
            }
        })
        .await
    }
}

/// Rename a container
#[derive(Debug, Args)]
pub(crate) struct Rename {
    /// Container name or ID
    #[arg(value_name = "CONTAINER")]
    name: String,
    /// New container name
    new_name: String,
}

impl Rename {
    /// Prints nothing, as Docker does.
    pub(crate) async fn run(self, session: &Session) -> Outcome {
        session
            .host()
            .await?
            .rename_container(&self.name, &self.new_name)
            .await?;
        Ok(OK)
    }
}

/// Wait for containers to exit and print their exit codes
#[derive(Debug, Args)]
pub(crate) struct Wait {
    /// Container names or IDs
    #[arg(required = true, value_name = "CONTAINER")]
    names: Vec<String>,
}

impl Wait {
    pub(crate) async fn run(self, session: &Session) -> Outcome {
        let host = &session.host().await?;
        for_each(&self.names, |name| async move {
            Ok(host
                .wait_container(&name, WaitFor::NotRunning)
                .await?
                .code
                .to_string())
        })
        .await
    }
}
