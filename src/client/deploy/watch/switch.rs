//! Toggles watch mode while a project runs in the foreground.

use std::future::Future;
use std::pin::Pin;

use orc_base::{Error, Result};

use crate::watch::reload::Watched;
use crate::watch::runner::{Watch, print_status};

/// Watch mode of an attached `up`. Initially off.
pub struct WatchSwitch<'a> {
    pub(crate) watched: &'a Watched<'a>,
    runner_future: Option<Pin<Box<dyn Future<Output = Error> + 'a>>>,
}

impl<'a> WatchSwitch<'a> {
    pub(crate) fn new(watched: &'a Watched<'a>) -> Self {
        Self {
            watched,
            runner_future: None,
        }
    }

    pub(crate) fn is_enabled(&self) -> bool {
        self.runner_future.is_some()
    }

    /// Turns watch mode on with a watch that has already started.
    pub fn enable_with(&mut self, watch: Watch) {
        self.runner_future = Some(Box::pin(self.watched.follow(watch)));
    }

    pub(crate) fn toggle(&mut self) -> Result<()> {
        if self.is_enabled() {
            self.disable();
            return Ok(());
        }
        self.enable_with(self.watched.start()?);
        Ok(())
    }

    /// Cancels any action in progress.
    pub(crate) fn disable(&mut self) {
        if self.runner_future.take().is_some() {
            print_status(self.watched.project().as_docker, "Watch disabled");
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
