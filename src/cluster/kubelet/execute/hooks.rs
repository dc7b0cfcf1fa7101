//! Runs `postStart` and `preStop` hooks: first the handler in the pod spec, then the Compose hooks from the
//! pod's extras annotation.

use k8s_openapi::api::core::v1::{Lifecycle, LifecycleHandler};
use orc_base::Result;
use orc_host::exec::ExecSpec;
use orc_host::swarm;

use crate::desired::{DesiredPod, PodContainer};
use crate::execute::context::OperationContext;
use crate::probe::handler::{Handler, HandlerTarget, run_exec, run_hook};
use crate::status::phase::addresses;

/// The hooks for one lifecycle event of a container.
pub(crate) struct Hooks<'w> {
    desired: &'w DesiredPod,
    container: &'w PodContainer,
    handler: Option<Handler<'w>>,
    extra_hooks: Vec<ExecSpec>,
}

impl<'w> Hooks<'w> {
    pub(crate) fn post_start(desired: &'w DesiredPod, container: &'w PodContainer) -> Self {
        Self::select(
            desired,
            container,
            |hooks| hooks.post_start.as_ref(),
            |hooks| hooks.post_start,
        )
    }

    pub(crate) fn pre_stop(desired: &'w DesiredPod, container: &'w PodContainer) -> Self {
        Self::select(
            desired,
            container,
            |hooks| hooks.pre_stop.as_ref(),
            |hooks| hooks.pre_stop,
        )
    }

    fn select(
        desired: &'w DesiredPod,
        container: &'w PodContainer,
        pick_handler: fn(&'w Lifecycle) -> Option<&'w LifecycleHandler>,
        pick_extra: fn(swarm::Hooks) -> Vec<ExecSpec>,
    ) -> Self {
        // Invalid extras were already reported when the container was created.
        let extras = desired.extras().unwrap_or_default();
        let extras = extras.for_container(container.name());
        let lifecycle = container.spec.lifecycle.as_ref();
        Self {
            desired,
            container,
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

    /// Runs the hooks in the container `id` in order, and stops at the first failure.
    pub(crate) async fn run(&self, ctx: &OperationContext, id: &str) -> Result<()> {
        let Some(target) = handler_target(ctx, self.desired, self.container, id) else {
            return Ok(());
        };
        if let Some(handler) = self.handler
            && let Some(host) = run_hook(target, handler).await?
        {
            let message = format!(
                "request to HTTPS lifecycle hook {host} got HTTP response, retry with HTTP succeeded"
            );
            ctx.shared
                .record_event(&self.desired.pod, true, "LifecycleHTTPFallback", message);
        }
        for process in &self.extra_hooks {
            run_exec(target, process).await?;
        }
        Ok(())
    }
}

/// `None` if the pod has no sandbox.
pub(crate) fn handler_target<'a>(
    ctx: &'a OperationContext,
    desired: &DesiredPod,
    container: &'a PodContainer,
    id: &'a str,
) -> Option<HandlerTarget<'a>> {
    let node = ctx.shared.deps.address;
    let addresses = addresses(&ctx.state, desired, node);
    let address = addresses.first().and_then(|address| address.parse().ok());
    Some(HandlerTarget {
        host: &*ctx.shared.deps.host,
        sandbox: &ctx.state.sandbox.as_ref()?.id,
        address: address.unwrap_or(node),
        host_network: desired.spec().host_network == Some(true),
        id,
        container: &container.spec,
    })
}
