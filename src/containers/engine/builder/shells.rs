//! The debug shells of failed build steps. Clients start and resize one like an exec.

use std::collections::HashMap;
use std::pin::Pin;
use std::sync::Arc;

use futures_util::stream;
use orc_base::{Error, Result};
use orc_host::stream::{Attached, Chunk, Output, TerminalSize};
use orc_runtime::ShimHandle;
use parking_lot::Mutex;
use tokio::io::AsyncWrite;
use tokio::sync::{mpsc, oneshot};

use crate::stdio::pipes::Writer;

/// The open shells by ID, each with its streams until a client takes them.
#[derive(Default)]
pub(crate) struct Shells(Mutex<HashMap<String, Shell>>);

struct Shell {
    shim: Arc<ShimHandle>,
    streams: Option<Attached>,
}

/// Unregisters a shell when dropped.
struct Registration<'a>(&'a Shells, &'a str);

impl Drop for Registration<'_> {
    fn drop(&mut self) {
        self.0.0.lock().remove(self.1);
    }
}

impl Shells {
    /// Offers a running shell as `id`, until its client has read all of `chunks` or has left.
    pub(super) async fn offer(
        &self,
        id: &str,
        shim: Arc<ShimHandle>,
        chunks: mpsc::Receiver<(bool, Vec<u8>)>,
        terminal: bool,
        on_open: &(dyn Fn(String) + Sync),
    ) -> Result<()> {
        let input = shim.stdin().await?.map(Writer::new).transpose()?;
        // Leaves `input` as the only writer, so that the end of the client's input ends the shell.
        shim.close_stdin().await?;
        let (reading, done) = oneshot::channel::<()>();
        let output = stream::unfold((chunks, reading), |(mut chunks, reading)| async move {
            let (stderr, bytes) = chunks.recv().await?;
            let chunk = Chunk {
                output: if stderr {
                    Output::Stderr
                } else {
                    Output::Stdout
                },
                bytes: bytes.into(),
            };
            Some((Ok(chunk), (chunks, reading)))
        });
        let streams = Some(Attached {
            input: input.map(|input| Box::pin(input) as Pin<Box<dyn AsyncWrite + Send>>),
            output: Box::pin(output),
            terminal,
        });
        self.0.lock().insert(id.to_owned(), Shell { shim, streams });
        let _registration = Registration(self, id);
        on_open(id.to_owned());
        // Nothing is sent: the channel closes with the stream.
        let _ = done.await;
        Ok(())
    }

    /// `None` if `id` is not a shell.
    pub(crate) fn attach(&self, id: &str) -> Option<Result<Attached>> {
        let streams = self.0.lock().get_mut(id)?.streams.take();
        Some(streams.ok_or_else(|| Error::conflict("the build's shell already has a client")))
    }

    /// `None` if `id` is not a shell.
    pub(crate) fn resize(&self, id: &str, size: TerminalSize) -> Option<Result<()>> {
        let shim = self.0.lock().get(id)?.shim.clone();
        Some(shim.resize(size.rows, size.columns))
    }
}
