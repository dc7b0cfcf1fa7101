//! Copies the streams of an exec or attach session between the client and the process.

use std::pin::Pin;

use futures_util::StreamExt as _;
use orc_base::Result;
use orc_host::Host;
use orc_host::stream::{Attached, Bytes, Chunk, LogLine, LogOptions, Output, TerminalSize};
use orc_kube::streams::{ProcessIo, WindowSize};
use tokio::io::{AsyncWrite, AsyncWriteExt as _};
use tokio::sync::mpsc;

/// Lets the response to the last input reach the client.
const DETACH_DELAY: std::time::Duration = std::time::Duration::from_millis(250);

/// Copies until the process closes its output. Output that the client no longer accepts is dropped. `resize`
/// is called when the client's terminal changes size. With `detaches`, the end of the input ends the session too.
pub(crate) async fn copy<R: Future<Output = ()>>(
    attached: Attached,
    terminal: ProcessIo,
    detaches: bool,
    resize: impl Fn(TerminalSize) -> R,
) -> Result<()> {
    let ProcessIo {
        stdin,
        stdout,
        stderr,
        resizes: mut sizes,
        ..
    } = terminal;
    let mut output = attached.output;
    let copy_output = async {
        while let Some(chunk) = output.next().await {
            let chunk = chunk?;
            let sender = match chunk.output {
                Output::Stdout => &stdout,
                Output::Stderr => stderr.as_ref().map_or(&stdout, |_| &stderr),
            };
            if let Some(sender) = sender {
                let _ = sender.send(chunk.bytes).await;
            }
        }
        Ok(())
    };
    let background = async {
        let copy_input = async {
            forward_stdin(stdin, attached.input).await;
            if !detaches {
                std::future::pending::<()>().await;
            }
            tokio::time::sleep(DETACH_DELAY).await;
        };
        let forward_sizes = async {
            while let Some(new_size) = sizes.recv().await {
                resize(size(new_size)).await;
            }
            std::future::pending::<()>().await;
        };
        tokio::select! {
            () = copy_input => {}
            () = forward_sizes => {}
        }
    };
    tokio::select! {
        result = copy_output => result,
        () = background => Ok(()),
    }
}

/// Converts a terminal size to the engine's type.
pub(crate) fn size(WindowSize { width, height }: WindowSize) -> TerminalSize {
    TerminalSize {
        rows: height,
        columns: width,
    }
}

/// Replays a container's log as if a client had been attached from the start. It accepts no input.
pub(crate) async fn replay_logs(host: &dyn Host, id: &str) -> Result<Attached> {
    let lines = host.logs(id, &LogOptions::default()).await?;
    let chunk = |LogLine { output, bytes, .. }| Chunk { output, bytes };
    Ok(Attached {
        input: None,
        output: Box::pin(lines.map(move |line| line.map(chunk))),
        terminal: false,
    })
}

/// Forwards the client's input, and then closes the process's standard input.
async fn forward_stdin(
    stdin: Option<mpsc::Receiver<Bytes>>,
    input: Option<Pin<Box<dyn AsyncWrite + Send>>>,
) {
    let Some(mut input) = input else { return };
    if let Some(mut stdin) = stdin {
        while let Some(bytes) = stdin.recv().await {
            if input.write_all(&bytes).await.is_err() || input.flush().await.is_err() {
                return;
            }
        }
    }
    let _ = input.shutdown().await;
}
