//! Runs a container's startup, liveness and readiness probes.

use orc_base::{Error, Result};

use crate::execute::context::OperationContext;
use crate::probe::handler::{Handler, HandlerTarget, run_handler};
use crate::probe::schedule::{ProbeKind, seconds};

/// Runs one probe. `None` if the container, the probe or the sandbox no longer exists.
pub(crate) async fn probe(
    ctx: &OperationContext,
    container: &str,
    id: &str,
    kind: ProbeKind,
) -> Option<Result<()>> {
    let (_, container) = ctx.container(container)?;
    let probe = kind.probe(&container.spec)?;
    let target = HandlerTarget {
        host: &*ctx.shared.deps.host,
        sandbox: &ctx.state.sandbox.as_ref()?.id,
        id,
        container: &container.spec,
    };
    let handler = Handler::from_probe(probe)?;
    let timeout = seconds(probe.timeout_seconds, 1);
    let result = tokio::time::timeout(timeout, run_handler(target, handler, Some(timeout))).await;
    Some(result.unwrap_or_else(|_| {
        let seconds = timeout.as_secs();
        Err(Error::timeout(format!("timed out after {seconds}s")))
    }))
}
