//! The server and the client.
//!
//! Every method is treated as a bidirectional stream of encoded messages, which is the same on the wire.
//! That way tonic's generic code is instantiated once.

use std::convert::Infallible;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::{Buf, BufMut, Bytes};
use futures_util::future::BoxFuture;
use futures_util::stream::{self, BoxStream};
use futures_util::{StreamExt, TryFutureExt, TryStreamExt};
use hyper::body::Incoming;
use hyper::client::conn::http2::SendRequest;
use hyper::http::uri::PathAndQuery;
use hyper::{HeaderMap, Request, Response, Uri};
use hyper_util::rt::{TokioExecutor, TokioIo};
use orc_base::{Error, Kind, Result};
use prost::Message;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::mpsc;
use tonic::body::Body;
use tonic::codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};
use tonic::metadata::MetadataMap;
use tonic::{Code, Status, Streaming};

/// As in BuildKit.
const MAX_MESSAGE_BYTES: usize = 16 << 20;
/// `bake` keeps three calls open for each target, and targets wait for each other.
const MAX_STREAMS: u32 = 4096;

pub trait Connection: AsyncRead + AsyncWrite + Send + Unpin + 'static {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin + 'static> Connection for T {}

/// The encoded messages that a server receives or sends.
pub type Messages = BoxStream<'static, Result<Bytes, Status>>;

/// Drives a connection until it ends.
pub type Driver = BoxFuture<'static, Result<()>>;

/// A call that a server received.
pub struct Call {
    /// `/package.Service/Method`
    pub method: String,
    pub headers: HeaderMap,
    pub messages: Messages,
}

impl Call {
    /// The next message of the request.
    pub async fn message<M: Message + Default>(&mut self) -> Result<M, Status> {
        let bytes = self.messages.try_next().await?;
        let bytes = bytes.ok_or_else(|| Status::invalid_argument("missing request message"))?;
        M::decode(bytes).map_err(|error| Status::invalid_argument(error.to_string()))
    }
}

/// Handles calls. The future is dropped when the client cancels.
pub type Handler = Arc<dyn Fn(Call) -> BoxFuture<'static, Result<Messages, Status>> + Send + Sync>;

/// Serves calls until the connection ends.
pub fn serve(connection: impl Connection, handler: Handler) -> Driver {
    let service =
        hyper::service::service_fn(move |request| handle_request(handler.clone(), request));
    let served = hyper::server::conn::http2::Builder::new(TokioExecutor::new())
        .max_concurrent_streams(MAX_STREAMS)
        .serve_connection(TokioIo::new(connection), service);
    Box::pin(served.map_err(|error| connection_error(&error)))
}

fn connection_error(error: &hyper::Error) -> Error {
    Error::unavailable(error.to_string())
}

fn handle_request(
    handler: Handler,
    request: Request<Incoming>,
) -> BoxFuture<'static, Result<Response<Body>, Infallible>> {
    Box::pin(async move {
        let method = Method(handler, request.uri().path().to_owned());
        let mut grpc =
            tonic::server::Grpc::new(RawCodec).max_decoding_message_size(MAX_MESSAGE_BYTES);
        Ok(grpc.streaming(method, request).await)
    })
}

struct Method(Handler, String);

impl tonic::server::StreamingService<Bytes> for Method {
    type Response = Bytes;
    type ResponseStream = Messages;
    type Future = BoxFuture<'static, Result<tonic::Response<Messages>, Status>>;

    fn call(&mut self, request: tonic::Request<Streaming<Bytes>>) -> Self::Future {
        let (metadata, _, messages) = request.into_parts();
        let response = (self.0)(Call {
            method: self.1.clone(),
            headers: metadata.into_headers(),
            messages: messages.boxed(),
        });
        Box::pin(async move { response.await.map(tonic::Response::new) })
    }
}

/// The client side of a connection.
#[derive(Clone)]
pub struct Channel(SendRequest<Body>);

impl Channel {
    pub fn connect(connection: impl Connection) -> BoxFuture<'static, Result<(Self, Driver)>> {
        let io = TokioIo::new(Box::new(connection) as Box<dyn Connection>);
        let handshake = hyper::client::conn::http2::handshake(TokioExecutor::new(), io);
        let connected = handshake.map_ok(|(sender, connection)| {
            let driver: Driver = Box::pin(connection.map_err(|error| connection_error(&error)));
            (Self(sender), driver)
        });
        Box::pin(connected.map_err(|error| connection_error(&error)))
    }

    /// Calls a method once the returned stream is polled. From then on `requests` are sent in the
    /// background.
    pub fn call(
        &self,
        method: &'static str,
        headers: HeaderMap,
        requests: BoxStream<'static, Bytes>,
    ) -> BoxStream<'static, Result<Bytes>> {
        let origin = Uri::from_static("http://localhost");
        let mut grpc = tonic::client::Grpc::with_origin(self.clone(), origin)
            .max_decoding_message_size(MAX_MESSAGE_BYTES);
        let mut request = tonic::Request::new(Requests(requests));
        *request.metadata_mut() = MetadataMap::from_headers(headers);
        let responses = stream::once(async move {
            let response = grpc.streaming(request, PathAndQuery::from_static(method), RawCodec);
            response.await.map(tonic::Response::into_inner)
        });
        Box::pin(responses.try_flatten().map_err(|status| error(&status)))
    }

    /// Calls a method with one request and one response.
    pub async fn unary(
        &self,
        method: &'static str,
        headers: HeaderMap,
        request: Bytes,
    ) -> Result<Bytes> {
        let mut responses = self.call(method, headers, stream::iter([request]).boxed());
        let response = responses.try_next().await?;
        response.ok_or_else(|| Error::invalid(format!("{method} returned no message")))
    }
}

/// Makes one unary call, and closes the connection.
pub async fn call_once<R: Message + Default>(
    connection: impl Connection,
    method: &'static str,
    request: &impl Message,
) -> Result<R> {
    let (channel, driver) = Channel::connect(connection).await?;
    // If the connection fails, so does the call.
    let driver = async {
        let _ = driver.await;
        std::future::pending().await
    };
    tokio::select! {
        response = channel.unary(method, HeaderMap::new(), encode(request)) => decode(response?),
        never = driver => never,
    }
}

/// A named type, because rustc cannot prove that a future which holds the boxed stream itself is `Send`.
struct Requests(BoxStream<'static, Bytes>);

impl futures_util::Stream for Requests {
    type Item = Bytes;

    fn poll_next(mut self: std::pin::Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Bytes>> {
        self.0.poll_next_unpin(cx)
    }
}

impl tonic::client::GrpcService<Body> for Channel {
    type ResponseBody = Incoming;
    type Error = hyper::Error;
    type Future = BoxFuture<'static, hyper::Result<Response<Incoming>>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<hyper::Result<()>> {
        self.0.poll_ready(cx)
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        Box::pin(self.0.send_request(request))
    }
}

/// The codec that leaves messages encoded.
struct RawCodec;

impl Codec for RawCodec {
    type Encode = Bytes;
    type Decode = Bytes;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        Self
    }

    fn decoder(&mut self) -> Self {
        Self
    }
}

impl Encoder for RawCodec {
    type Item = Bytes;
    type Error = Status;

    fn encode(&mut self, message: Bytes, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        buffer.put_slice(&message);
        Ok(())
    }
}

impl Decoder for RawCodec {
    type Item = Bytes;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<Bytes>, Status> {
        Ok(Some(buffer.copy_to_bytes(buffer.remaining())))
    }
}

pub fn encode(message: &impl Message) -> Bytes {
    message.encode_to_vec().into()
}

pub fn decode<M: Message + Default>(bytes: Bytes) -> Result<M> {
    M::decode(bytes).map_err(|error| Error::invalid(format!("invalid gRPC message: {error}")))
}

/// The response of a unary method.
pub fn reply(message: &impl Message) -> Messages {
    stream::iter([Ok(encode(message))]).boxed()
}

/// Streams the messages of a channel until all its senders are dropped.
pub fn receiver_stream(mut queue: mpsc::Receiver<Bytes>) -> BoxStream<'static, Bytes> {
    stream::poll_fn(move |cx| queue.poll_recv(cx)).boxed()
}

/// Always `Unknown`, as in BuildKit: buildx prints other codes, and derives exit codes from them.
pub fn status(error: impl std::fmt::Display) -> Status {
    Status::unknown(error.to_string())
}

fn error(status: &Status) -> Error {
    let kind = match status.code() {
        Code::NotFound => Kind::NotFound,
        Code::Unimplemented => Kind::Unsupported,
        _ => Kind::Unavailable,
    };
    Error::new(kind, status.message())
}
