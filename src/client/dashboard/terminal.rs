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

/// The API cannot signal an exec, so the shell first prints its PID, to which a second exec sends SIGHUP.
const SHELL: &str = "echo $$; command -v bash >/dev/null && exec bash; exec sh";
const MAX_PID_LINE_BYTES: usize = 16;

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
    let mut head = Vec::new();
    while !head.contains(&b'\n') && head.len() < MAX_PID_LINE_BYTES {
        let Some(chunk) = output.try_next().await? else {
            break;
        };
        head.extend_from_slice(&chunk.bytes);
    }
    let pid = take_pid(&mut head);
    if !head.is_empty() {
        let _ = sender.send(Message::Binary(head.into())).await;
    }
    let forward_output = async {
        while let Some(chunk) = output.try_next().await? {
            // If the page is gone, the relay must go on until the hang-up is sent.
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
        if let Some(pid) = pid {
            let hang_up = ExecSpec {
                command: vec!["sh".into(), "-c".into(), format!("kill -HUP {pid}")],
                ..ExecSpec::default()
            };
            let id = daemon.create_exec(container, &hang_up).await?;
            daemon.start_exec(&id, true).await?;
        }
        Ok(())
    };
    tokio::select! {
        result = forward_output => result,
        result = forward_input => result,
    }
}

/// Removes the first line if it is a PID. Otherwise it says why the shell did not start.
fn take_pid(output: &mut Vec<u8>) -> Option<u32> {
    let end = output.iter().position(|byte| *byte == b'\n')?;
    let pid = String::from_utf8_lossy(&output[..end])
        .trim()
        .parse()
        .ok()?;
    output.drain(..=end);
    Some(pid)
}
