//! Inspects one container of a pod, and reads its termination message.

use futures_util::StreamExt as _;
use orc_base::{Kind, Result};
use orc_host::Host;
use orc_host::container::Exit;
use orc_host::stream::LogOptions;

use crate::attempt::Attempt;
use crate::desired::DesiredPod;
use crate::naming;

/// Limits on the log tail that serves as the termination message under `FallbackToLogsOnError`.
const MAX_LOG_LINES: usize = 80;
const MAX_LOG_BYTES: usize = 2 << 10;

/// `None` if the container is gone or does not belong to the pod `uid`.
pub(crate) async fn inspect_attempt(
    host: &dyn Host,
    uid: &str,
    id: &str,
    desired: Option<&DesiredPod>,
) -> Result<Option<Attempt>> {
    let container = match host.inspect_container(id).await {
        Err(error) if error.kind() == Kind::NotFound => return Ok(None),
        other => other?,
    };
    if container.spec.labels.get(naming::UID).map(String::as_str) != Some(uid) {
        return Ok(None);
    }
    let Some(mut attempt) = Attempt::from_container(&container) else {
        return Ok(None);
    };
    if let Some(exit) = attempt.exit() {
        let message = termination_message(host, &attempt, exit, desired).await;
        attempt.message = message.ok().filter(|message| !message.is_empty());
    }
    Ok(Some(attempt))
}

async fn termination_message(
    host: &dyn Host,
    attempt: &Attempt,
    exit: &Exit,
    desired: Option<&DesiredPod>,
) -> Result<String> {
    let message = host.termination_message(&attempt.id).await?;
    let mut containers = desired.into_iter().flat_map(|desired| &desired.containers);
    let container = containers.find(|container| container.name() == attempt.meta.container);
    let policy =
        container.and_then(|container| container.spec.termination_message_policy.as_deref());
    if !message.is_empty() || exit.code == 0 || policy != Some("FallbackToLogsOnError") {
        return Ok(message);
    }
    let options = LogOptions {
        tail: Some(MAX_LOG_LINES),
        ..LogOptions::default()
    };
    let mut lines = host.logs(&attempt.id, &options).await?;
    let mut tail = Vec::new();
    while let Some(line) = lines.next().await {
        tail.extend_from_slice(&line?.bytes);
    }
    let from = tail.len().saturating_sub(MAX_LOG_BYTES);
    Ok(String::from_utf8_lossy(&tail[from..]).into_owned())
}
