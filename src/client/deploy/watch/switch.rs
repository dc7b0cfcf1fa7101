//! Toggles watch mode while a project runs in the foreground.

use std::future::Future;
use std::pin::Pin;

use orc_base::{Error, Result};

use crate::context::ProjectContext;
use crate::watch::host::HostBackend;
use crate::watch::runner::{Runner, Watch, print_status};

/// Watch mode of an attached `up`. Initially off.
pub struct WatchSwitch<'a> {
    context: &'a ProjectContext<'a>,
    services: &'a [String],
    backend: HostBackend<'a>,
    runner_future: Option<Pin<Box<dyn Future<Output = Error> + 'a>>>,
}

impl<'a> WatchSwitch<'a> {
    /// Watches `services` and their dependencies, or all services if it is empty.
    pub fn new(
        context: &'a ProjectContext<'a>,
        services: &'a [String],
        backend: HostBackend<'a>,
    ) -> Self {
        Self {
            context,
            services,
            backend,
            runner_future: None,
        }
    }

    pub(crate) fn is_enabled(&self) -> bool {
        self.runner_future.is_some()
    }

    /// Turns watch mode on with a watch that has already started.
    pub fn enable_with(&mut self, watch: Watch) {
        let runner = Runner::new(self.context, self.backend.clone(), watch);
        self.runner_future = Some(Box::pin(async move {
            match runner.run().await {
                Err(error) => error,
                Ok(never) => match never {},
            }
        }));
    }

    pub(crate) fn toggle(&mut self) -> Result<()> {
        if self.is_enabled() {
            self.disable();
            return Ok(());
        }
        let watch = Watch::start(self.context.project, self.services)?;
        self.enable_with(watch);
        Ok(())
    }

    /// Cancels any action in progress.
    pub(crate) fn disable(&mut self) {
        if self.runner_future.take().is_some() {
            print_status(self.context.project.as_docker, "Watch disabled");
        }
    }

    /// Drives the watch while it is on. If it fails, turns it off and returns the error. Cancel-safe.
    pub(crate) async fn run(&mut self) -> Error {
        let Some(watching) = &mut self.runner_future else {
            return std::future::pending().await;
        };
        let error = watching.await;
        self.runner_future = None;
        error
    }
}
