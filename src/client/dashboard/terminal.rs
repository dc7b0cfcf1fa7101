//! A shell in a container, over a WebSocket. Binary messages carry its input and output, and a text message
//! resizes the terminal.

use std::sync::Arc;

use futures_util::{SinkExt as _, StreamExt as _, TryStreamExt as _};
use orc_base::{Error, Result};
use orc_host::Execs as _;
use orc_host::exec::ExecSpec;
use tokio::io::AsyncWriteExt as _;
use tokio_tungstenite::tungstenite::Message;

use crate::backend::Backend;
use crate::websocket::{self, Socket};

const SHELL: &str = "command -v bash >/dev/null && exec bash; exec sh";
/// The API cannot signal an exec, so Ctrl+C stops the foreground command and Ctrl+D exits the shell.
const HANG_UP: [&[u8]; 3] = [b"\x03", b"\x04", b"\x04"];
const KEY_DELAY: std::time::Duration = std::time::Duration::from_millis(200);

pub(crate) async fn run(backend: Arc<Backend>, container: String, mut socket: Socket) {
    let result = relay(&backend, &container, &mut socket).await;
    websocket::close(socket, result).await;
}

async fn relay(backend: &Backend, container: &str, socket: &mut Socket) -> Result<()> {
    let daemon = &backend.daemon;
    let spec = ExecSpec {
        command: ["sh", "-c", SHELL].map(str::to_owned).into(),
        env: vec!["TERM=xterm-256color".into()],
        // The default, Ctrl+P Ctrl+Q, would delay the shell's own Ctrl+P.
        detach_keys: Some("ctrl-^,ctrl-^,ctrl-^".into()),
        tty: true,
        stdin: true,
        stdout: true,
        stderr: true,
        ..ExecSpec::default()
    };
    let exec = daemon.create_exec(container, &spec).await?;
    let attached = daemon.start_exec(&exec, false).await?;
    let mut input = attached
        .input
        .ok_or_else(|| Error::internal("the shell has no input"))?;
    let (mut output, (mut sender, mut messages)) = (attached.output, socket.split());
    let forward_output = async {
        while let Some(chunk) = output.try_next().await? {
            // If the page is gone, keep draining the output so that the shell reads the hang-up keys.
            let _ = sender.send(Message::Binary(chunk.bytes)).await;
        }
        Ok(())
    };
    let forward_input = async {
        while let Some(Ok(message)) = messages.next().await {
            match message {
                // The shell may have just exited. The relay then ends after its remaining output.
                Message::Binary(bytes) => drop(input.write_all(&bytes).await),
                Message::Text(size) => drop(
                    daemon
                        .resize_exec(&exec, serde_json::from_str(&size)?)
                        .await,
                ),
                _ => {}
            }
        }
        for key in HANG_UP {
            input.write_all(key).await?;
            tokio::time::sleep(KEY_DELAY).await;
        }
        Ok(())
    };
    tokio::select! {
        result = forward_output => result,
        result = forward_input => result,
    }
}
