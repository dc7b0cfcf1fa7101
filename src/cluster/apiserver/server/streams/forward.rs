//! Port-forward over SPDY, directly or tunneled in a WebSocket, with a pair of streams per connection.
//!
//! The client opens a stream of type `error` and then one of type `data`, both with the same `requestid` and
//! `port`. Connection errors are sent as text on the error stream. The number of open streams and the data
//! queued for the pod are bounded.

use std::collections::HashMap;
use std::future::Future;
use std::sync::Arc;

use bytes::Bytes;
use orc_base::{Error, Result};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::{Mutex, mpsc};
use tokio::task::JoinSet;

use crate::server::streams::spdy::{self, Decoder, Encoder, Frame};
use crate::server::streams::transport::{self, Reader, Writer};
use orc_kube::Object;
use orc_kube::streams::{Connection, NodeStreams};

/// The WebSocket subprotocol that tunnels SPDY.
pub(in crate::server) const TUNNELED: &str = "SPDY/3.1+portforward.k8s.io";

/// Limit on the open streams of one client.
const MAX_STREAMS: usize = 512;
/// Frames queued per pod connection.
const QUEUE_CAPACITY: usize = 32;
/// RST_STREAM status codes.
const PROTOCOL_ERROR: u32 = 1;
const REFUSED_STREAM: u32 = 3;

type Sink<S> = Arc<Mutex<(Writer<S>, Encoder)>>;

/// Forwards ports of a pod until the client disconnects or `revoked` resolves.
pub(in crate::server) async fn serve<S>(
    (io, is_websocket): (S, bool),
    pod: Object,
    node: Arc<dyn NodeStreams>,
    revoked: impl Future<Output = ()>,
) -> Result<()>
where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let (writer, reader) = transport::open(io, is_websocket).await;
    let sink = Arc::new(Mutex::new((writer, Encoder::new())));
    let mut session = Session {
        pod: Arc::new(pod),
        node,
        sink,
        streams: HashMap::new(),
        connections: JoinSet::new(),
    };
    tokio::select! {
        result = session.run(reader) => result,
        () = revoked => Err(Error::denied("the credentials are no longer valid")),
    }
    // Dropping the session aborts its connections.
}

/// The role of a stream that the client opened.
enum Stream {
    Error {
        request_id: String,
    },
    /// `to_pod` is `None` once that direction is closed.
    Data {
        to_pod: Option<mpsc::Sender<Bytes>>,
    },
}

struct Session<S> {
    pod: Arc<Object>,
    node: Arc<dyn NodeStreams>,
    sink: Sink<S>,
    streams: HashMap<u32, Stream>,
    connections: JoinSet<(u32, u32)>,
}

impl<S: AsyncRead + AsyncWrite + Unpin + Send + 'static> Session<S> {
    async fn run(&mut self, mut reader: Reader<S>) -> Result<()> {
        let mut decoder = Decoder::new();
        while let Some(message) = reader.receive().await? {
            decoder.push(&message);
            while let Some(frame) = decoder.next()? {
                self.handle_frame(frame).await?;
            }
            while let Some(finished) = self.connections.try_join_next() {
                let (error, data) = finished.map_err(|_| Error::internal("a connection's task"))?;
                self.streams.remove(&error);
                self.streams.remove(&data);
            }
        }
        Ok(())
    }

    async fn handle_frame(&mut self, frame: Frame) -> Result<()> {
        match frame {
            Frame::Open {
                stream, headers, ..
            } => self.open_stream(stream, &headers).await,
            Frame::Data {
                stream,
                data,
                is_last,
            } => {
                self.handle_data(stream, data, is_last).await;
                Ok(())
            }
            Frame::Reset { stream } => {
                self.streams.remove(&stream);
                Ok(())
            }
            Frame::Ping { id } => self.send(&spdy::pong(id)).await,
            Frame::GoAway | Frame::Other => Ok(()),
        }
    }

    async fn open_stream(&mut self, stream: u32, headers: &[(String, String)]) -> Result<()> {
        if self.streams.len() >= MAX_STREAMS {
            return self.send(&spdy::reset(stream, REFUSED_STREAM)).await;
        }
        let header = |name: &str| {
            let found = headers.iter().find(|(key, _)| key == name);
            found.map(|(_, value)| value.as_str()).unwrap_or_default()
        };
        let request_id = header("requestid").to_owned();
        let port = header("port").parse::<u16>().ok().filter(|port| *port > 0);
        let (Some(port), false) = (port, self.streams.contains_key(&stream)) else {
            return self.send(&spdy::reset(stream, PROTOCOL_ERROR)).await;
        };
        match header("streamtype") {
            "error" => {
                self.streams.insert(stream, Stream::Error { request_id });
                self.reply(stream).await
            }
            "data" => {
                let Some(error) = self.error_stream(&request_id) else {
                    return self.send(&spdy::reset(stream, PROTOCOL_ERROR)).await;
                };
                let (to_pod, from_client) = mpsc::channel(QUEUE_CAPACITY);
                let to_pod = Some(to_pod);
                self.streams.insert(stream, Stream::Data { to_pod });
                self.reply(stream).await?;
                let connection = ForwardedConnection {
                    data_stream: stream,
                    error_stream: error,
                    sink: self.sink.clone(),
                };
                let (node, pod) = (self.node.clone(), self.pod.clone());
                self.connections.spawn(async move {
                    connection.run(&*node, &pod, port, from_client).await;
                    (error, stream)
                });
                Ok(())
            }
            _ => self.send(&spdy::reset(stream, PROTOCOL_ERROR)).await,
        }
    }

    fn error_stream(&self, id_to_find: &str) -> Option<u32> {
        self.streams.iter().find_map(|(id, stream)| match stream {
            Stream::Error { request_id } if request_id == id_to_find => Some(*id),
            _ => None,
        })
    }

    async fn handle_data(&mut self, stream: u32, data: Bytes, is_last: bool) {
        let Some(Stream::Data { to_pod }) = self.streams.get_mut(&stream) else {
            return;
        };
        if let Some(sender) = to_pod
            && !data.is_empty()
            && sender.send(data).await.is_err()
        {
            *to_pod = None;
        }
        if is_last {
            *to_pod = None;
        }
    }

    async fn reply(&self, stream: u32) -> Result<()> {
        let mut sink = self.sink.lock().await;
        let frame = sink.1.reply(stream)?;
        sink.0.send(&frame).await
    }

    async fn send(&self, frame: &[u8]) -> Result<()> {
        self.sink.lock().await.0.send(frame).await
    }
}

struct ForwardedConnection<S> {
    data_stream: u32,
    error_stream: u32,
    sink: Sink<S>,
}

impl<S: AsyncRead + AsyncWrite + Unpin> ForwardedConnection<S> {
    async fn run(
        &self,
        node: &dyn NodeStreams,
        pod: &Object,
        port: u16,
        from_client: mpsc::Receiver<Bytes>,
    ) {
        let outcome = match node.port_forward(pod, port).await {
            Ok(connection) => self.copy(connection, from_client).await,
            Err(error) => Err(error.within(format!("forward port {port} to {pod}"))),
        };
        let text = outcome.err().map(|error| error.to_string());
        // Errors are ignored because the client may already have disconnected.
        let _ = self.send(self.data_stream, &[], true).await;
        let text = text.unwrap_or_default();
        let _ = self.send(self.error_stream, text.as_bytes(), true).await;
    }

    async fn copy(
        &self,
        connection: Box<dyn Connection>,
        mut from_client: mpsc::Receiver<Bytes>,
    ) -> Result<()> {
        let (mut read, mut write) = tokio::io::split(connection);
        let to_pod = async {
            while let Some(bytes) = from_client.recv().await {
                write.write_all(&bytes).await?;
            }
            write.shutdown().await?;
            Ok::<_, Error>(())
        };
        let to_client = async {
            let mut buffer = vec![0; 32 << 10];
            loop {
                match read.read(&mut buffer).await? {
                    0 => return Ok(()),
                    length => {
                        self.send(self.data_stream, &buffer[..length], false)
                            .await?;
                    }
                }
            }
        };
        // The pod's side decides when the connection ends: it may still respond after the client has
        // half-closed, but not vice versa.
        tokio::pin!(to_client);
        tokio::select! {
            result = &mut to_client => result,
            sent = to_pod => match sent {
                Ok(()) => to_client.await,
                Err(error) => Err(error),
            },
        }
    }

    async fn send(&self, stream: u32, bytes: &[u8], is_last: bool) -> Result<()> {
        let frame = spdy::data(stream, bytes, is_last);
        self.sink.lock().await.0.send(&frame).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::server::streams::spdy::testing::Client;
    use orc_kube::streams::{ContainerTarget, LogOptions, LogStream, ProcessIo};

    /// A pod that echoes its input twice on port 80 and refuses all other ports.
    struct Echo;

    #[async_trait::async_trait]
    impl NodeStreams for Echo {
        async fn exec(&self, _: &ContainerTarget, _: &[String], _: ProcessIo) -> Result<i32> {
            unreachable!("port-forward never calls exec")
        }

        async fn attach(&self, _: &ContainerTarget, _: ProcessIo) -> Result<i32> {
            unreachable!("port-forward never calls attach")
        }

        async fn logs(&self, _: &ContainerTarget, _: &LogOptions) -> Result<LogStream> {
            unreachable!("port-forward never calls logs")
        }

        async fn port_forward(&self, _: &Object, port: u16) -> Result<Box<dyn Connection>> {
            if port != 80 {
                return Err(Error::unavailable("connection refused"));
            }
            let (local, mut remote) = tokio::io::duplex(1024);
            tokio::spawn(async move {
                let mut text = Vec::new();
                remote.read_to_end(&mut text).await.unwrap();
                remote.write_all(&text).await.unwrap();
                remote.write_all(&text).await.unwrap();
            });
            Ok(Box::new(local))
        }
    }

    fn message(payload: &[u8]) -> Vec<u8> {
        let length = u16::try_from(payload.len()).unwrap().to_be_bytes();
        let mut frame = vec![0x82, 0xfe, length[0], length[1], 0, 0, 0, 0];
        frame.extend(payload);
        frame
    }

    /// Opens a stream pair, sends `hello`, and returns the contents of the error and data streams.
    async fn round_trip(port: &str) -> (String, String) {
        let (mut client, server) = tokio::io::duplex(1 << 16);
        let pod = Object::new("v1", "Pod", "default", "web");
        let serving = tokio::spawn(serve(
            (server, true),
            pod,
            Arc::new(Echo),
            std::future::pending(),
        ));
        let mut spdy = Client::new();
        for (stream, kind) in [(1, "error"), (3, "data")] {
            let headers = [("streamtype", kind), ("port", port), ("requestid", "0")];
            let bytes = message(&spdy.open(stream, &headers));
            client.write_all(&bytes).await.unwrap();
        }
        let hello = message(&spdy::data(3, b"hello", true));
        client.write_all(&hello).await.unwrap();
        let mut decoder = Decoder::new();
        let (mut error, mut data, mut ended) = (Vec::new(), Vec::new(), 0);
        while ended < 2 {
            let mut head = [0; 2];
            client.read_exact(&mut head).await.unwrap();
            let mut payload = vec![0; usize::from(head[1])];
            client.read_exact(&mut payload).await.unwrap();
            decoder.push(&payload);
            while let Some(frame) = decoder.next().unwrap() {
                if let Frame::Data {
                    stream,
                    data: bytes,
                    is_last,
                } = frame
                {
                    let to = if stream == 1 { &mut error } else { &mut data };
                    to.extend_from_slice(&bytes);
                    ended += u8::from(is_last);
                }
            }
        }
        drop(client);
        serving.await.unwrap().unwrap();
        let text = |bytes| String::from_utf8(bytes).unwrap();
        (text(error), text(data))
    }

    #[tokio::test]
    async fn forwards_in_both_directions() {
        let (error, data) = round_trip("80").await;
        assert_eq!((error.as_str(), data.as_str()), ("", "hellohello"));
    }

    #[tokio::test]
    async fn reports_failure_on_the_error_stream() {
        let (error, data) = round_trip("81").await;
        assert_eq!(
            error,
            "forward port 81 to Pod default/web: connection refused"
        );
        assert_eq!(data, "");
    }
}
