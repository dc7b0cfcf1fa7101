//! HTTP body helpers shared by the client and the server.

use bytes::Bytes;
use futures_util::StreamExt;
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, BodyStream, Full, StreamBody};
use hyper::body::{Frame, Incoming};
use orc_base::Error;
use orc_host::stream::Stream;

/// A buffered or streaming body.
pub(crate) type Body = UnsyncBoxBody<Bytes, Error>;

/// A body whose content is already in memory.
pub(crate) fn full(bytes: impl Into<Bytes>) -> Body {
    Full::new(bytes.into())
        .map_err(|never| match never {})
        .boxed_unsync()
}

/// A streaming body. An error aborts the connection, so that the peer cannot mistake it for the end of the
/// body.
pub(crate) fn streaming(bytes: Stream<Bytes>) -> Body {
    StreamBody::new(bytes.map(|bytes| bytes.map(Frame::data))).boxed_unsync()
}

/// Streams a received body. `peer` names the sender in errors.
pub(crate) fn stream(body: Incoming, peer: &'static str) -> Stream<Bytes> {
    Box::pin(BodyStream::new(body).filter_map(move |frame| async move {
        match frame {
            Ok(frame) => frame.into_data().ok().map(Ok),
            Err(error) => Some(Err(Error::unavailable(format!(
                "lost the connection to the {peer}: {error}"
            )))),
        }
    }))
}
