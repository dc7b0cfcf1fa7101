//! Runs the command of a health check once, and collects its output.

use std::os::fd::OwnedFd;
use std::time::Duration;

use orc_base::duty::has_overslept;
use orc_base::{Error, Result};
use orc_host::exec::ExecSpec;
use tokio::io::AsyncReadExt;
use tokio::time::Instant;

use crate::container::handle::{ContainerHandle, Run};
use crate::container::health::MAX_OUTPUT_BYTES;
use crate::container::process_tree;
use crate::core::Core;
use crate::stdio::pipes::Reader;
use crate::stdio::run_exec;

/// How long to wait for a killed probe to exit.
const KILL_TIMEOUT: Duration = Duration::from_secs(5);

/// Runs one probe. Returns its exit code (`None` if it timed out and was killed) and the start of its output.
pub(super) async fn execute(
    core: &Core,
    container: &ContainerHandle,
    run: &Run,
    command: &[String],
    timeout: Duration,
) -> Result<(Option<i32>, Vec<u8>)> {
    let exec_spec = ExecSpec {
        command: command.to_vec(),
        stdout: true,
        stderr: true,
        ..ExecSpec::default()
    };
    let mut exec = run_exec::spawn(core, container, run, &exec_spec).await?;
    let deadline = Instant::now() + timeout;
    let (stdout, stderr) = (exec.stdout.take(), exec.stderr.take());
    let mut output = Vec::new();
    let collect = collect_output(stdout, stderr, &mut output);
    let result = tokio::time::timeout_at(deadline, async {
        tokio::pin!(collect);
        tokio::select! {
            code = exec.wait() => {
                // The probe's own output is already in the pipes. Do not wait for output from its
                // descendants.
                let _ = tokio::time::timeout(Duration::from_millis(5), collect).await;
                code
            }
            _ = &mut collect => exec.wait().await,
        }
    })
    .await;
    match result {
        Ok(code) => Ok((Some(code), output)),
        Err(_) => {
            let was_stalled = has_overslept(deadline);
            process_tree::kill(core, container.id(), &exec).await;
            // A process in uninterruptible sleep cannot be killed; leave it to the kernel.
            let _ = tokio::time::timeout(KILL_TIMEOUT, exec.wait()).await;
            if was_stalled {
                return Err(Error::unavailable("the daemon was stalled"));
            }
            Ok((None, output))
        }
    }
}

/// Reads both streams to EOF, keeping only the start of the output.
async fn collect_output(
    stdout: Option<OwnedFd>,
    stderr: Option<OwnedFd>,
    output: &mut Vec<u8>,
) -> Result<()> {
    let mut stdout = stdout.map(Reader::new).transpose()?;
    let mut stderr = stderr.map(Reader::new).transpose()?;
    let (mut stdout_buffer, mut stderr_buffer) = ([0; 4096], [0; 4096]);
    while stdout.is_some() || stderr.is_some() {
        let (count, bytes, fd) = tokio::select! {
            count = read(&mut stdout, &mut stdout_buffer) => (count, &stdout_buffer, 1),
            count = read(&mut stderr, &mut stderr_buffer) => (count, &stderr_buffer, 2),
        };
        if count == 0 && fd == 1 {
            stdout = None;
        } else if count == 0 {
            stderr = None;
        }
        let remaining = (MAX_OUTPUT_BYTES + 1).saturating_sub(output.len());
        output.extend_from_slice(&bytes[..count.min(remaining)]);
    }
    Ok(())
}

async fn read(source: &mut Option<Reader>, buffer: &mut [u8]) -> usize {
    match source {
        Some(source) => source.read(buffer).await.unwrap_or(0),
        None => std::future::pending().await,
    }
}
