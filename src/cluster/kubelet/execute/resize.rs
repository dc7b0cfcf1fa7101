//! Changes the limits of a running container or of its pod.

use orc_base::{Error, Result};
use orc_host::container::Resources;
use orc_host::container::update::ContainerUpdate;

use crate::execute::context::OperationContext;

pub(crate) async fn resize(ctx: &OperationContext, id: &str, resources: &Resources) -> Result<()> {
    let host = &ctx.shared.deps.host;
    if let Some(attempt) = ctx.state.attempts.get(id) {
        let limits = [attempt.resources.memory_bytes, resources.memory_bytes];
        check_usage(
            &format!("container {:?}", attempt.meta.container),
            limits,
            host.stats(id).await?.memory_bytes,
        )?;
    }
    let update = ContainerUpdate {
        resources: resources.clone(),
        restart: None,
    };
    host.update_container(id, &update).await.map(drop)
}

pub(crate) async fn resize_sandbox(
    ctx: &OperationContext,
    id: &str,
    resources: &Resources,
) -> Result<()> {
    let (host, mut used) = (&ctx.shared.deps.host, 0);
    for attempt in ctx
        .state
        .attempts
        .values()
        .filter(|attempt| attempt.is_running())
    {
        used += host.stats(&attempt.id).await?.memory_bytes.unwrap_or(0);
    }
    let sandbox = ctx.state.sandbox.as_ref();
    let old = sandbox.and_then(|sandbox| sandbox.spec.resources.as_ref()?.memory_bytes);
    check_usage("pod", [old, resources.memory_bytes], Some(used))?;
    host.resize_sandbox(id, resources).await
}

/// A memory limit is not lowered to the current usage, because the kernel would kill the container.
fn check_usage(subject: &str, [old, new]: [Option<u64>; 2], used: Option<u64>) -> Result<()> {
    match (new, used) {
        (Some(limit), Some(used)) if old.is_none_or(|old| limit < old) && used >= limit => {
            Err(Error::conflict(format!(
                "cannot decrease memory limits: attempting to set {subject} memory limit ({limit}) below current usage ({used})"
            )))
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn memory_limit_does_not_go_below_the_usage() {
        for (limits, is_applied) in [
            ([Some(20), Some(11)], true),
            ([Some(20), Some(10)], false),
            ([None, Some(5)], false),
            ([Some(10), Some(10)], true),
            ([None, None], true),
        ] {
            assert_eq!(
                check_usage("web", limits, Some(10)).is_ok(),
                is_applied,
                "{limits:?}"
            );
        }
    }
}
