//! Turns an archive writer into the body of a request or response.

use futures_util::{StreamExt, TryStreamExt, stream};
use orc_base::{Error, Result};
use orc_host::stream::{Bytes, Stream};
use tokio::io::DuplexStream;
use tokio_util::io::ReaderStream;

/// Runs `write` in a task and yields what it writes, followed by its error if it fails.
pub fn tar_stream<F>(write: impl FnOnce(DuplexStream) -> F) -> Stream<Bytes>
where
    F: Future<Output = Result<()>> + Send + 'static,
{
    let (reader, writer) = tokio::io::duplex(256 << 10);
    let failure = stream::once(tokio::spawn(write(writer))).filter_map(|joined| {
        let written = joined.unwrap_or_else(|error| Err(Error::internal(error.to_string())));
        std::future::ready(written.err().map(Err))
    });
    let bytes = ReaderStream::with_capacity(reader, 64 << 10).map_err(Error::from);
    Box::pin(bytes.chain(failure))
}
