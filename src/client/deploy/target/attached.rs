//! The operations of a target that stay attached to the terminal: foreground `up`, `watch` and `run`.

use std::convert::Infallible;

use async_trait::async_trait;
use orc_base::Result;
use orc_commands::exit::Outcome;
use orc_compose::one_off::RunOptions;
use orc_compose::plan::Up;
use orc_compose::state::observe::Observed;

use crate::attach::follow::ServiceSelection;
use crate::attach::foreground;
use crate::deploy::execute::{ProjectContext, Target};
use crate::deploy::lock::ProjectLock;
use crate::watch::backend::RebuildOptions;
use crate::watch::runner::Watch;

/// The settings of an attached `up`.
pub struct AttachOptions {
    /// Log formatting and stop conditions.
    pub options: foreground::Options,
    /// The services whose logs are shown.
    pub services: ServiceSelection,
    /// The file watch to enable at startup, if any.
    pub watch: Option<Watch>,
    /// How watch rebuilds images.
    pub rebuilds: RebuildOptions,
}

#[async_trait(?Send)]
pub(super) trait AttachTarget: Target {
    /// Rejects options that the target does not support, before anything changes.
    fn check(&self, _options: &foreground::Options) -> Result<()> {
        Ok(())
    }

    /// Brings the project up and follows its logs.
    async fn foreground(
        &self,
        context: &ProjectContext<'_>,
        up: Up,
        observed: Observed,
        lock: ProjectLock,
        attachment: AttachOptions,
    ) -> Outcome;

    /// Applies file changes to the running project.
    async fn watch(
        &self,
        context: &ProjectContext<'_>,
        up: Up,
        watch: Watch,
        rebuilds: RebuildOptions,
    ) -> Result<Infallible>;

    /// Runs a one-off container.
    async fn run(
        &self,
        context: &ProjectContext<'_>,
        service: &str,
        options: RunOptions,
        detach: bool,
        quiet_pull: bool,
    ) -> Outcome;
}
