//! Port-forward as used by the Python and JavaScript clients: one connection per port in the query, each with
//! a data channel and an error channel in one WebSocket.

use bytes::Bytes;
use futures_util::future::try_join_all;
use orc_base::{Error, Result};
use orc_kube::Object;
use orc_kube::streams::NodeStreams;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::sync::{Mutex, mpsc};

use crate::server::streams::websocket::{self, Writer};

/// Each port uses two channel numbers.
pub(in crate::server) const MAX_PORTS: usize = 127;

pub(in crate::server) async fn serve<S: AsyncRead + AsyncWrite + Unpin>(
    io: S,
    pod: &Object,
    ports: &[u16],
    node: &dyn NodeStreams,
) -> Result<()> {
    let (writer, mut reader) = websocket::open(io).await;
    let writer = Mutex::new(writer);
    let (mut inputs, mut connections) = (Vec::new(), Vec::new());
    for (channel, port) in (0..).step_by(2).zip(ports.iter().copied()) {
        for channel in [channel, channel + 1] {
            websocket::send(
                &mut *writer.lock().await,
                &[&[channel], &port.to_le_bytes()],
            )
            .await?;
        }
        let (input, from_client) = mpsc::channel(16);
        let writer = &writer;
        inputs.push(input);
        connections.push(async move {
            match copy(node, (pod, port), from_client, (channel, writer)).await {
                Ok(()) => Ok(()),
                Err(error) => {
                    websocket::send(
                        &mut *writer.lock().await,
                        &[&[channel + 1], error.to_string().as_bytes()],
                    )
                    .await
                }
            }
        });
    }
    let incoming = async {
        while let Some(message) = websocket::receive(&mut reader).await? {
            if let Some(input) = message
                .first()
                .filter(|channel| *channel % 2 == 0)
                .and_then(|channel| inputs.get(usize::from(channel / 2)))
            {
                // That connection may already be closed.
                let _ = input.send(message.slice(1..)).await;
            }
        }
        Ok::<_, Error>(())
    };
    tokio::select! {
        result = try_join_all(connections) => drop(result?),
        disconnected = incoming => return disconnected,
    }
    websocket::close(writer.into_inner(), reader).await
}

async fn copy<S: AsyncRead + AsyncWrite + Unpin>(
    node: &dyn NodeStreams,
    (pod, port): (&Object, u16),
    mut from_client: mpsc::Receiver<Bytes>,
    (channel, writer): (u8, &Mutex<Writer<S>>),
) -> Result<()> {
    let (mut read, mut write) = tokio::io::split(node.port_forward(pod, port).await?);
    let to_pod = async {
        while let Some(bytes) = from_client.recv().await {
            write.write_all(&bytes).await?;
        }
        Ok(())
    };
    let to_client = async {
        let mut buffer = vec![0; 32 << 10];
        while let length @ 1.. = read.read(&mut buffer).await? {
            websocket::send(&mut *writer.lock().await, &[&[channel], &buffer[..length]]).await?;
        }
        Ok(())
    };
    tokio::select! {
        result = to_pod => result,
        result = to_client => result,
    }
}
