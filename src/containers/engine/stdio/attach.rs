//! Attaches clients to a container's stdio, through its shim.
//!
//! A client can attach to a stopped container. Input is then buffered until it starts, and the output ends
//! when that run exits.

use std::pin::Pin;
use std::sync::Arc;

use futures_util::stream;
use orc_base::{Error, Result};
use orc_host::stream::{Attached, Begin, Chunk};
use tokio::io::{AsyncWrite, AsyncWriteExt, DuplexStream};

use crate::container::handle::{ContainerHandle, Run, WaitState};
use crate::core::Core;
use crate::stdio::follower::Entry;
use crate::stdio::output::RunOutput;
use crate::stdio::pipes::Writer;

/// How much input is buffered for a container that is not reading.
const INPUT_BUFFER_BYTES: usize = 64 << 10;

pub(crate) async fn attach(
    core: &Arc<Core>,
    container: &Arc<ContainerHandle>,
    from: Begin,
) -> Result<Attached> {
    let record = container.record();
    let output = RunOutput::open(core, container, from, from == Begin::Start).await?;
    let input = record.spec.open_stdin.then(|| {
        let (client, reader) = tokio::io::duplex(INPUT_BUFFER_BYTES);
        let (container, exit_count) = (container.clone(), container.wait_state().exit_count);
        core.spawn("container input", async move {
            // A write fails if the container exits, which is not an error.
            let _ = forward_stdin(reader, &container, exit_count).await;
        });
        Box::pin(client) as Pin<Box<dyn AsyncWrite + Send>>
    });
    core.emit(container, "attach", &[]);
    Ok(Attached {
        input,
        output: Box::pin(stream::try_unfold(output, next_chunk)),
        terminal: record.spec.tty,
    })
}

async fn next_chunk(mut output: RunOutput) -> Result<Option<(Chunk, RunOutput)>> {
    // Reading a file never yields by itself.
    tokio::task::consume_budget().await;
    match output.next().await? {
        Some(Entry::Record(record)) => {
            let chunk = Chunk {
                output: record.stream,
                bytes: record.bytes.into(),
            };
            Ok(Some((chunk, output)))
        }
        Some(Entry::Gap) => Err(Error::unavailable(
            "the output is incomplete: a part of the container's log was discarded before it could be read",
        )),
        None => Ok(None),
    }
}

/// Copies input to the run that follows `exit_count` exits, until either side closes.
async fn forward_stdin(
    mut input: DuplexStream,
    container: &ContainerHandle,
    exit_count: u64,
) -> Result<()> {
    let has_exited = |state: &WaitState| state.has_exited_since(exit_count);
    container
        .wait_until(|state| state.running || has_exited(state))
        .await;
    let Some(run) = container.run() else {
        return Ok(());
    };
    let Some(fd) = run.shim.stdin().await? else {
        return Ok(());
    };
    let mut stdin = Writer::new(fd)?;
    let copied = tokio::select! {
        copied = tokio::io::copy(&mut input, &mut stdin) => copied,
        _ = container.wait_until(has_exited) => return Ok(()),
    };
    stdin.shutdown().await?;
    drop(stdin);
    close_stdin_once(container, &run).await?;
    copied?;
    Ok(())
}

/// With `stdin_once`, closes the container's stdin when the first attached client leaves. A terminal is never
/// closed.
async fn close_stdin_once(container: &ContainerHandle, run: &Run) -> Result<()> {
    let spec = &container.record().spec;
    match spec.stdin_once && !spec.tty {
        true => run.shim.close_stdin().await,
        false => Ok(()),
    }
}
