//! Runs `postStart` and `preStop` hooks: first the handler in the pod spec, then the Compose hooks from the
//! pod's extras annotation.

use k8s_openapi::api::core::v1::{Lifecycle, LifecycleHandler};
use orc_base::Result;
use orc_host::exec::ExecSpec;
use orc_host::swarm;

use crate::desired::{DesiredPod, PodContainer};
use crate::probe::handler::{Handler, HandlerTarget, run_exec, run_handler};

/// The hooks for one lifecycle event of a container.
pub(crate) struct Hooks<'w> {
    handler: Option<Handler<'w>>,
    extra_hooks: Vec<ExecSpec>,
}

impl<'w> Hooks<'w> {
    pub(crate) fn post_start(desired: &DesiredPod, container: &'w PodContainer) -> Self {
        Self::select(
            desired,
            container,
            |hooks| hooks.post_start.as_ref(),
            |hooks| hooks.post_start,
        )
    }

    pub(crate) fn pre_stop(desired: &DesiredPod, container: &'w PodContainer) -> Self {
        Self::select(
            desired,
            container,
            |hooks| hooks.pre_stop.as_ref(),
            |hooks| hooks.pre_stop,
        )
    }

    fn select(
        desired: &DesiredPod,
        container: &'w PodContainer,
        pick_handler: fn(&'w Lifecycle) -> Option<&'w LifecycleHandler>,
        pick_extra: fn(swarm::Hooks) -> Vec<ExecSpec>,
    ) -> Self {
        // Invalid extras were already reported when the container was created.
        let extras = desired.extras().unwrap_or_default();
        let extras = extras.for_container(container.name());
        let lifecycle = container.spec.lifecycle.as_ref();
        Self {
            handler: lifecycle
                .and_then(pick_handler)
                .and_then(Handler::from_hook),
            extra_hooks: extras
                .map(|pick_handler| pick_extra(pick_handler.hooks.clone()))
                .unwrap_or_default(),
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.handler.is_none() && self.extra_hooks.is_empty()
    }

    /// Runs the hooks in order, and stops at the first failure.
    pub(crate) async fn run(&self, target: HandlerTarget<'_>) -> Result<()> {
        if let Some(handler) = self.handler {
            run_handler(target, handler, None).await?;
        }
        for process in &self.extra_hooks {
            run_exec(target, process).await?;
        }
        Ok(())
    }
}
