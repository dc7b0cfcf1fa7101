//! Copies the streams of an exec or attach session between the client and the process.

use std::pin::Pin;
use std::time::Duration;

use futures_util::StreamExt as _;
use orc_base::Result;
use orc_host::Host;
use orc_host::stream::{Attached, Bytes, Chunk, LogLine, LogOptions, Output, TerminalSize};
use orc_kube::streams::{ProcessIo, WindowSize};
use tokio::io::{AsyncWrite, AsyncWriteExt as _};
use tokio::sync::{mpsc, watch};

/// How long a detaching session waits for output after its last input, to which the process need not respond.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);
/// A byte stream does not mark the end of a response, so a pause of this length counts as one.
const RESPONSE_GAP: Duration = Duration::from_millis(250);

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
    let responded = watch::Sender::new(true);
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
            responded.send_replace(true);
        }
        Ok(())
    };
    let background = async {
        let copy_input = async {
            forward_stdin(stdin, attached.input, &responded).await;
            if !detaches {
                std::future::pending::<()>().await;
            }
            let _ =
                tokio::time::timeout(RESPONSE_TIMEOUT, wait_for_response(responded.subscribe()))
                    .await;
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

/// `responded` says whether output has followed the last input, and changes with each chunk.
async fn wait_for_response(mut responded: watch::Receiver<bool>) {
    drop(responded.wait_for(|responded| *responded).await);
    while let Ok(Ok(())) = tokio::time::timeout(RESPONSE_GAP, responded.changed()).await {}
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
    responded: &watch::Sender<bool>,
) {
    let Some(mut input) = input else { return };
    if let Some(mut stdin) = stdin {
        while let Some(bytes) = stdin.recv().await {
            responded.send_replace(false);
            if input.write_all(&bytes).await.is_err() || input.flush().await.is_err() {
                return;
            }
        }
    }
    let _ = input.shutdown().await;
}
