//! Attaches to a process's stdio over an upgraded connection.

use hyper::StatusCode;
use hyper::header::{CONNECTION, CONTENT_TYPE, UPGRADE};
use hyper_util::rt::TokioIo;
use orc_base::{Error, Result};
use orc_host::stream::{Attached, Chunk, Stream};
use tokio::io::split;
use tokio_util::codec::FramedRead;

use crate::client::connection::ConnectionPool;
use crate::client::request::ApiRequest;
use crate::stream::{CHECKED, CheckedDecoder, FrameDecoder, RAW, RawDecoder};

const READ_BYTES: usize = 256 << 10;

/// Sends the request and upgrades (hijacks) its connection.
pub(crate) async fn open(request: ApiRequest, connections: &ConnectionPool) -> Result<Attached> {
    let request = request
        .header(CONNECTION.as_str(), "Upgrade".into())
        .header(UPGRADE.as_str(), "tcp".into());
    let response = request.open(connections).await?;
    if response.status() != StatusCode::SWITCHING_PROTOCOLS {
        return Err(Error::internal(format!(
            "the daemon returned {} instead of upgrading the connection",
            response.status()
        )));
    }
    let header = |name: &str| {
        response
            .headers()
            .get(name)
            .and_then(|value| value.to_str().ok())
    };
    let terminal = header(CONTENT_TYPE.as_str()) == Some(RAW);
    let has_input = header("orc-input").is_some();
    let is_checked = header(CHECKED).is_some();
    let upgraded = hyper::upgrade::on(response)
        .await
        .map_err(|error| Error::unavailable(format!("attach to the process: {error}")))?;
    // Dropping the write half does not close it. Callers signal EOF by shutting it down.
    let (reader, writer) = split(TokioIo::new(upgraded));
    let output: Stream<Chunk> = if is_checked {
        let decoder = CheckedDecoder::default();
        Box::pin(FramedRead::with_capacity(reader, decoder, READ_BYTES))
    } else if terminal {
        Box::pin(FramedRead::new(reader, RawDecoder))
    } else {
        Box::pin(FramedRead::new(reader, FrameDecoder))
    };
    Ok(Attached {
        input: has_input.then(|| Box::pin(writer) as _),
        output,
        terminal,
    })
}
