//! A request body that streams to one attempt at a time, and is buffered so that a retry can replay it.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker, ready};

use bytes::Bytes;
use hyper::HeaderMap;
use hyper::body::{Body, Frame, Incoming, SizeHint};
use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::time::Instant;

/// A larger body cannot be sent twice.
pub(crate) const MAX_REPLAY_BYTES: usize = 64 << 10;

/// `None` is an empty body.
#[derive(Default)]
pub(crate) struct ReplayBody(Option<Arc<Mutex<Source>>>);

#[derive(Default)]
struct Source {
    /// `None` once the body has ended.
    incoming: Option<Incoming>,
    is_h2: bool,
    length: Option<u64>,
    received: usize,
    max_bytes: Option<u64>,
    /// Everything received so far, or nothing. It is a copy, because a slice would keep a whole read buffer
    /// alive.
    buffer: Vec<u8>,
    is_buffering: bool,
    trailers: Option<HeaderMap>,
    /// The ID of the latest reader, which is the only one that may read.
    reader: u32,
    /// Set while the reader waits for the client.
    waker: Option<Waker>,
    last_read: Option<Instant>,
    has_failed: bool,
    copies: Vec<oneshot::Sender<ReplayBody>>,
}

impl ReplayBody {
    pub(crate) fn new(incoming: Incoming, is_h2: bool, max_bytes: Option<u64>) -> Self {
        if incoming.is_end_stream() {
            return Self(None);
        }
        let length = incoming.size_hint().exact();
        Self::from(Source {
            incoming: Some(incoming),
            is_h2,
            max_bytes,
            length,
            is_buffering: length.is_none_or(|length| length <= MAX_REPLAY_BYTES as u64),
            ..Source::default()
        })
    }

    fn from(source: Source) -> Self {
        Self(Some(Arc::new(Mutex::new(source))))
    }

    fn inspect<T>(&self, read: impl FnOnce(&mut Source) -> T) -> Option<T> {
        self.0.as_ref().map(|source| read(&mut source.lock()))
    }

    /// Returns a reader from the start of the body. Earlier readers fail from now on.
    pub(crate) fn reader(&self) -> Reader {
        let id = self.inspect(|source| {
            source.waker.take().into_iter().for_each(Waker::wake);
            source.reader += 1;
            source.reader
        });
        Reader {
            source: self.0.clone(),
            id: id.unwrap_or_default(),
            offset: 0,
            has_sent_trailers: false,
        }
    }

    /// Whether the body can be sent again. If so, the current reader is invalidated, so that this remains
    /// true.
    pub(crate) fn rewind(&self) -> bool {
        let is_whole =
            self.inspect(|source| source.buffer.len() == source.received && !source.has_failed);
        if is_whole == Some(true) {
            self.reader();
        }
        is_whole.unwrap_or(true)
    }

    /// Stops buffering, unless a mirror needs the body. Called once no further attempt can follow.
    pub(crate) fn stop_buffering(&self) {
        self.inspect(|source| source.is_buffering &= !source.copies.is_empty());
    }

    /// Yields the whole body once it has been read, unless it is too large.
    pub(crate) fn copy(&self) -> oneshot::Receiver<Self> {
        let (sender, receiver) = oneshot::channel();
        match &self.0 {
            Some(source) => source.lock().copies.push(sender),
            None => drop(sender.send(Self(None))),
        }
        receiver
    }

    pub(crate) fn last_read(&self) -> Option<Instant> {
        self.inspect(|source| source.last_read).flatten()
    }

    pub(crate) fn is_waiting_for_client(&self) -> bool {
        self.inspect(|source| source.waker.is_some()) == Some(true)
    }

    /// Whether the whole body has been read from the client.
    pub(crate) fn is_complete(&self) -> bool {
        self.inspect(|source| source.incoming.is_none()) != Some(false)
    }

    pub(crate) fn is_too_large(&self) -> bool {
        self.inspect(|source| source.is_too_large()) == Some(true)
    }

    /// Whether the client's body was malformed or truncated.
    pub(crate) fn has_failed(&self) -> bool {
        self.inspect(|source| source.has_failed) == Some(true)
    }
}

impl Source {
    fn is_too_large(&self) -> bool {
        self.max_bytes.is_some_and(|max| self.received as u64 > max)
    }

    fn append(&mut self, data: &[u8]) {
        self.received += data.len();
        self.is_buffering &= self.received <= MAX_REPLAY_BYTES;
        if self.is_buffering {
            self.buffer.extend_from_slice(data);
        } else {
            self.buffer = Vec::new();
            self.copies.clear();
        }
    }

    fn finish(&mut self) {
        self.incoming = None;
        for copy in self.copies.drain(..) {
            let _ = copy.send(ReplayBody::from(Self {
                length: self.length,
                received: self.received,
                buffer: self.buffer.clone(),
                trailers: self.trailers.clone(),
                ..Self::default()
            }));
        }
    }
}

/// The body of one attempt.
pub(crate) struct Reader {
    source: Option<Arc<Mutex<Source>>>,
    id: u32,
    offset: usize,
    has_sent_trailers: bool,
}

impl Body for Reader {
    type Data = Bytes;
    type Error = Box<dyn std::error::Error + Send + Sync>;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Self::Error>>> {
        let this = self.get_mut();
        let Some(source) = &this.source else {
            return Poll::Ready(None);
        };
        let source = &mut *source.lock();
        if source.reader != this.id || source.has_failed {
            return Poll::Ready(Some(Err("the attempt was abandoned".into())));
        }
        if this.offset < source.received {
            let data = Bytes::copy_from_slice(&source.buffer[this.offset..]);
            this.offset = source.received;
            return Poll::Ready(Some(Ok(Frame::data(data))));
        }
        if let Some(incoming) = &mut source.incoming {
            let polled = Pin::new(&mut *incoming).poll_frame(cx);
            source.waker = polled.is_pending().then(|| cx.waker().clone());
            let frame = ready!(polled);
            // hyper does not poll again after the last byte of a known length.
            let is_last = incoming.is_end_stream();
            source.last_read = Some(Instant::now());
            match frame.map(|frame| frame.map(Frame::into_data)) {
                Some(Ok(Ok(data))) => {
                    source.append(&data);
                    if source.is_too_large() {
                        source.has_failed = true;
                        return Poll::Ready(Some(Err("the body is too large".into())));
                    }
                    this.offset = source.received;
                    if is_last {
                        source.finish();
                    }
                    return Poll::Ready(Some(Ok(Frame::data(data))));
                }
                Some(Ok(Err(frame))) => source.trailers = frame.into_trailers().ok(),
                Some(Err(error)) => {
                    source.has_failed = true;
                    return Poll::Ready(Some(Err(error.into())));
                }
                // hyper reports a reset with NO_ERROR as the body's end.
                None if source.is_h2 && !is_last => {
                    source.has_failed = true;
                    return Poll::Ready(Some(Err("the client reset the stream".into())));
                }
                None => {}
            }
            source.finish();
        }
        let trailers = source.trailers.clone().filter(|_| !this.has_sent_trailers);
        this.has_sent_trailers = true;
        Poll::Ready(trailers.map(|trailers| Ok(Frame::trailers(trailers))))
    }

    fn is_end_stream(&self) -> bool {
        self.source.as_ref().is_none_or(|source| {
            let source = source.lock();
            let has_sent_data = source.incoming.is_none() && self.offset == source.received;
            has_sent_data && (source.trailers.is_none() || self.has_sent_trailers)
        })
    }

    fn size_hint(&self) -> SizeHint {
        let length = self
            .source
            .as_ref()
            .map_or(Some(0), |source| source.lock().length);
        let rest = length.map(|length| length.saturating_sub(self.offset as u64));
        rest.map_or_else(SizeHint::default, SizeHint::with_exact)
    }
}
