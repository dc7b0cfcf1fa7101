//! Looks at one container: how it is, and what its program said last.

use futures_util::StreamExt as _;
use orc_base::{Kind, Result};
use orc_host::Host;
use orc_host::container::Exit;
use orc_host::stream::LogOptions;

use crate::agent::attempt::Attempt;
use crate::agent::marks;
use crate::agent::unit::DesiredPod;

/// Lines and bytes of a log that stand in for a last word.
const LINES: usize = 80;
const BYTES: usize = 2 << 10;

/// What the machine shows of a container of the pod `uid`; nothing when it is gone, or another's.
pub(crate) async fn see(
    host: &dyn Host,
    uid: &str,
    id: &str,
    wish: Option<&DesiredPod>,
) -> Result<Option<Attempt>> {
    let container = match host.inspect_container(id).await {
        Err(error) if error.kind() == Kind::NotFound => return Ok(None),
        other => other?,
    };
    if container.spec.labels.get(marks::UID).map(String::as_str) != Some(uid) {
        return Ok(None);
    }
    let Some(mut attempt) = Attempt::read(&container) else {
        return Ok(None);
    };
    if let Some(exit) = attempt.exit() {
        let words = words(host, &attempt, exit, wish).await;
        attempt.message = words.ok().filter(|words| !words.is_empty());
    }
    Ok(Some(attempt))
}

async fn words(
    host: &dyn Host,
    attempt: &Attempt,
    exit: &Exit,
    wish: Option<&DesiredPod>,
) -> Result<String> {
    let said = host.last_words(&attempt.id).await?;
    let mut units = wish.into_iter().flat_map(|wish| &wish.units);
    let unit = units.find(|unit| unit.name() == attempt.mark.unit);
    let policy = unit.and_then(|unit| unit.container.termination_message_policy.as_deref());
    if !said.is_empty() || exit.code == 0 || policy != Some("FallbackToLogsOnError") {
        return Ok(said);
    }
    let options = LogOptions {
        tail: Some(LINES),
        ..LogOptions::default()
    };
    let mut lines = host.logs(&attempt.id, &options).await?;
    let mut end = Vec::new();
    while let Some(line) = lines.next().await {
        end.extend_from_slice(&line?.bytes);
    }
    let from = end.len().saturating_sub(BYTES);
    Ok(String::from_utf8_lossy(&end[from..]).into_owned())
}
