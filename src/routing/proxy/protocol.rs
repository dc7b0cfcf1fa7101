//! The control socket's protocol: each connection carries one line of JSON in each direction.
//!
//! The two sides may be different versions of orc, so fields may be added to messages but never removed.

use std::borrow::Cow;

use orc_base::{Error, Result};
use orc_host::ingress::table::RouteTable;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::UnixStream;

const MAX_MESSAGE_BYTES: u64 = 64 << 20;

/// Confirms a reply to [`Command::Demand`] or [`Command::TakeOver`]. Without it, the command has no effect.
pub(crate) const ACK: &[u8] = b"\n";

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum Command<'a> {
    Configure(Box<Cow<'a, RouteTable>>),
    Traffic,
    Demand,
    Metrics,
    Pid,
    Stop,
    TakeOver,
}

pub(crate) type Reply<T> = std::result::Result<T, String>;

pub(crate) async fn write(stream: &mut UnixStream, message: &impl Serialize) -> Result<()> {
    let mut line = serde_json::to_vec(message)?;
    line.push(b'\n');
    Ok(stream.write_all(&line).await?)
}

pub(crate) async fn reply(stream: &mut UnixStream, value: impl Serialize) -> Result<()> {
    write(stream, &Reply::Ok(value)).await
}

pub(crate) async fn read<T: DeserializeOwned>(stream: &mut UnixStream) -> Result<T> {
    let mut line = Vec::new();
    let mut reader = BufReader::new(stream.take(MAX_MESSAGE_BYTES));
    let length = reader.read_until(b'\n', &mut line).await?;
    if line.ends_with(b"\n") {
        Ok(serde_json::from_slice(&line)?)
    } else if length as u64 == MAX_MESSAGE_BYTES {
        let limit = MAX_MESSAGE_BYTES >> 20;
        Err(Error::exhausted(format!("message exceeds {limit} MiB")))
    } else {
        Err(Error::unavailable("connection closed"))
    }
}

pub(crate) async fn read_reply<T: DeserializeOwned>(stream: &mut UnixStream) -> Result<T> {
    read::<Reply<T>>(stream).await?.map_err(Error::invalid)
}
