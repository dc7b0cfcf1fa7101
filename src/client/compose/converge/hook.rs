//! Runs a lifecycle hook: an exec process in a container, whose output is reported line by line.

use futures_util::StreamExt;
use orc_base::{Error, Kind, Result};
use orc_host::Host;
use orc_host::exec::ExecSpec;

use crate::plan::HookPhase;

/// Longer output lines are split.
const MAX_LINE_BYTES: usize = 16 << 10;

/// Runs the hook to completion and passes each output line to `on_line`. A non-zero exit code is an error
/// that includes the last line. A `pre_stop` hook is skipped if the container is already stopped or removed.
pub async fn run(
    host: &dyn Host,
    container: &str,
    phase: HookPhase,
    process: &ExecSpec,
    on_line: &(dyn Fn(String) + Sync),
) -> Result<()> {
    match run_exec(host, container, process, on_line).await {
        Ok((0, _)) => Ok(()),
        Ok((code, last)) => Err(Error::conflict(match last.is_empty() {
            true => format!("exited with code {code}"),
            false => format!("exited with code {code}: {last}"),
        })),
        Err(error)
            if phase == HookPhase::PreStop
                && matches!(error.kind(), Kind::NotFound | Kind::Conflict) =>
        {
            tracing::debug!(%error, container, "skipping pre_stop hook");
            Ok(())
        }
        Err(error) => Err(error),
    }
}

/// Returns the exit code and the last non-empty output line.
pub async fn run_exec(
    host: &dyn Host,
    container: &str,
    process: &ExecSpec,
    on_line: &(dyn Fn(String) + Sync),
) -> Result<(i32, String)> {
    let id = host.create_exec(container, process).await?;
    let mut attached = host.start_exec(&id, false).await?;
    let mut lines = LineSplitter::default();
    while let Some(chunk) = attached.output.next().await {
        for line in lines.push(&chunk?.bytes) {
            on_line(line);
        }
    }
    if let Some(line) = lines.flush() {
        on_line(line);
    }
    let exec = host.inspect_exec(&id).await?;
    let code = exec
        .exit_code
        .ok_or_else(|| Error::unavailable("exit code is unknown"))?;
    Ok((code, lines.last))
}

/// Splits a byte stream into lines.
#[derive(Default)]
struct LineSplitter {
    partial: Vec<u8>,
    last: String,
}

impl LineSplitter {
    fn push(&mut self, bytes: &[u8]) -> Vec<String> {
        let mut lines = Vec::new();
        for byte in bytes {
            if *byte != b'\n' {
                self.partial.push(*byte);
            }
            if *byte == b'\n' || self.partial.len() == MAX_LINE_BYTES {
                lines.push(self.finish_line());
            }
        }
        lines
    }

    fn flush(&mut self) -> Option<String> {
        (!self.partial.is_empty()).then(|| self.finish_line())
    }

    fn finish_line(&mut self) -> String {
        let line = String::from_utf8_lossy(&std::mem::take(&mut self.partial)).into_owned();
        if !line.trim().is_empty() {
            self.last = line.trim().to_owned();
        }
        line
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn splits_bytes_into_lines() {
        let mut lines = LineSplitter::default();
        assert_eq!(lines.push(b"one\ntw"), ["one"]);
        assert_eq!(lines.push(b"o\n\n"), ["two", ""]);
        assert_eq!(lines.push(&vec![b'x'; MAX_LINE_BYTES + 1]).len(), 1);
        assert_eq!(lines.flush().as_deref(), Some("x"));
        assert_eq!(lines.flush(), None);
        assert_eq!(lines.last, "x");
    }
}
