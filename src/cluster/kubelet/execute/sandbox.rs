//! Creates a pod's sandbox.

use orc_base::{Kind, Result};
use orc_host::container::sandbox::Sandbox;

use crate::execute::context::OperationContext;
use crate::execute::outcome::{Failure, INVALID_CONFIG};
use crate::translate::sandbox;

/// Creates the pod's sandbox, or reuses the one left by an interrupted start.
pub(crate) async fn sandbox(ctx: &OperationContext) -> Option<Result<Sandbox, Failure>> {
    let desired = ctx.desired_pod()?;
    let shared = &ctx.shared;
    if !ctx.state.attempts.is_empty() {
        let message = "Pod sandbox changed, it will be killed and re-created.";
        shared.record_event(&desired.pod, false, "SandboxChanged", message);
    }
    let created = async {
        let _permit = shared.create_permits.acquire().await;
        let spec = sandbox::sandbox(desired, &shared.deps.node, &shared.deps.settings)?;
        match shared.deps.host.create_sandbox(&spec).await {
            Err(error) if error.kind() == Kind::Conflict => {
                let all = shared.deps.host.list_sandboxes().await?;
                let mut all = all.into_iter();
                all.find(|sandbox| sandbox.spec.name == spec.name)
                    .ok_or(error)
            }
            other => other,
        }
    };
    let created: Result<Sandbox> = created.await;
    if let Err(error) = &created {
        let message = format!("Failed to create pod sandbox: {error}");
        shared.record_event(&desired.pod, true, "FailedCreatePodSandBox", message);
    }
    Some(created.map_err(|error| {
        let reason = if error.kind() == Kind::Invalid {
            INVALID_CONFIG
        } else {
            "FailedCreatePodSandBox"
        };
        Failure { reason, error }
    }))
}
