//! Shared by the exec and attach protocols: the stdio channels of a process, and the report of its exit
//! status.

use bytes::Bytes;
use orc_base::Result;
use orc_kube::streams::{ProcessIo, WindowSize};
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::sync::mpsc;

/// Chunks queued in each direction.
const QUEUE_CAPACITY: usize = 16;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(in crate::server) struct RequestedStreams {
    pub(in crate::server) stdin: bool,
    pub(in crate::server) stdout: bool,
    pub(in crate::server) stderr: bool,
    pub(in crate::server) tty: bool,
}

/// The client's ends of a [`ProcessIo`].
pub(super) struct ClientEnds {
    pub(super) input: Input,
    pub(super) stdout: mpsc::Receiver<Bytes>,
    pub(super) stderr: mpsc::Receiver<Bytes>,
}

pub(super) struct Input {
    stdin: Option<mpsc::Sender<Bytes>>,
    sizes: mpsc::Sender<WindowSize>,
}

pub(super) fn open(requested: RequestedStreams) -> (ProcessIo, ClientEnds) {
    let (stdin, process_stdin) = mpsc::channel(QUEUE_CAPACITY);
    let (process_stdout, stdout) = mpsc::channel(QUEUE_CAPACITY);
    let (process_stderr, stderr) = mpsc::channel(QUEUE_CAPACITY);
    let (sizes, process_sizes) = mpsc::channel(QUEUE_CAPACITY);
    let terminal = ProcessIo {
        stdin: requested.stdin.then_some(process_stdin),
        stdout: requested.stdout.then_some(process_stdout),
        stderr: (requested.stderr && !requested.tty).then_some(process_stderr),
        resizes: process_sizes,
        tty: requested.tty,
    };
    (
        terminal,
        ClientEnds {
            input: Input {
                stdin: Some(stdin),
                sizes,
            },
            stdout,
            stderr,
        },
    )
}

impl Input {
    /// Input is discarded once the process has stopped reading.
    pub(super) async fn write(&mut self, bytes: Bytes) {
        if let Some(sender) = &self.stdin
            && !bytes.is_empty()
            && sender.send(bytes).await.is_err()
        {
            self.close();
        }
    }

    pub(super) fn close(&mut self) {
        self.stdin = None;
    }

    pub(super) fn resize(&self, message: &[u8]) {
        #[derive(Deserialize)]
        #[serde(rename_all = "PascalCase")]
        struct ResizeMessage {
            width: u16,
            height: u16,
        }
        if let Ok(ResizeMessage { width, height }) = serde_json::from_slice(message) {
            // If the queue is full the resize is dropped; a later one supersedes it.
            let _ = self.sizes.try_send(WindowSize { width, height });
        }
    }
}

fn status(exit: &Result<i32>) -> Value {
    match exit {
        Ok(0) => json!({ "metadata": {}, "status": "Success" }),
        Ok(code) => json!({
            "metadata": {},
            "status": "Failure",
            "message": format!("command terminated with non-zero exit code: exit code {code}"),
            "reason": "NonZeroExitCode",
            "details": { "causes": [{ "reason": "ExitCode", "message": code.to_string() }] },
        }),
        Err(error) => json!({
            "metadata": {},
            "status": "Failure",
            "message": error.to_string(),
            "reason": "InternalError",
            "code": 500,
        }),
    }
}

/// The payload for the error stream: a `Status` from version 4 on, and only the failure message in earlier
/// versions.
pub(super) fn exit_report(protocol: &str, exit: &Result<i32>) -> String {
    let status = status(exit);
    if protocol.starts_with("v4.") || protocol.starts_with("v5.") {
        return status.to_string();
    }
    status["message"].as_str().unwrap_or_default().to_owned()
}
