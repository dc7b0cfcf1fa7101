//! Prints the result of a log search.

use futures_util::TryStreamExt as _;
use orc_base::{Error, Result};
use orc_host::stream::{Output, Stream};
use orc_host::telemetry::LogEvent;
use orc_terminal::prefix::Prefixes;
use orc_terminal::{escape, out};

/// Prints each line prefixed with its source. Fails with `missing` if the search selected no container.
pub async fn print(
    mut events: Stream<LogEvent>,
    mut prefixes: Prefixes,
    missing: Option<Error>,
) -> Result<()> {
    let mut batch = out::Batch::default();
    while let Some(event) = batch.wait(events.try_next()).await? {
        match (event, &missing) {
            (LogEvent::Line { node, source, line }, _) => {
                let name = if node.is_empty() {
                    source
                } else {
                    format!("{source}@{node}")
                };
                // Escaped, because the output of many containers is interleaved: a line must not move the
                // cursor or spoof another source.
                let text = escape::text(&line.text);
                batch.write(
                    Output::Stdout,
                    &prefixes.line(&name, line.time, text.as_bytes()),
                );
            }
            (LogEvent::Warning { message }, _) => {
                batch.flush();
                out::warning(&message);
            }
            (LogEvent::CaughtUp { containers: 0 }, Some(error)) => return Err(error.clone()),
            (LogEvent::CaughtUp { .. }, _) => {}
        }
    }
    Ok(())
}
