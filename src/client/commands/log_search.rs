//! Prints the result of a log search.

use futures_util::TryStreamExt as _;
use orc_base::{Error, Result};
use orc_host::stream::Stream;
use orc_host::telemetry::LogEvent;
use orc_terminal::prefix::Prefixes;
use orc_terminal::{escape, out};

/// Prints each line prefixed with its source. Fails with `missing` if the search selected no container.
pub async fn print(
    mut events: Stream<LogEvent>,
    mut prefixes: Prefixes,
    missing: Option<Error>,
) -> Result<()> {
    while let Some(event) = events.try_next().await? {
        match (event, &missing) {
            (LogEvent::Line { node, source, line }, _) => {
                let name = if node.is_empty() {
                    source
                } else {
                    format!("{source}@{node}")
                };
                // Escaped, because the output of many containers is interleaved: a line must not move the
                // cursor or spoof another source.
                out::bytes(&prefixes.line(&name, line.time, escape::text(&line.text).as_bytes()));
            }
            (LogEvent::Warning { message }, _) => out::warning(&message),
            (LogEvent::CaughtUp { containers: 0 }, Some(error)) => return Err(error.clone()),
            (LogEvent::CaughtUp { .. }, _) => {}
        }
    }
    Ok(())
}
