//! A stream wrapper that works around two limits of hyper's HTTP/1.1 server: it rejects `"`, `<`, `>` and
//! `` ` `` in a request target, and it cannot send `103 Early Hints`.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::task::{Context, Poll, Waker, ready};

use bytes::{Buf as _, Bytes};
use hyper::{HeaderMap, Request, header};
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// The limit on queued early hints.
const MAX_HINT_BYTES: usize = 16 << 10;

/// State shared between a connection's request handler and its [`Http1Stream`].
#[derive(Default)]
pub(crate) struct Http1State {
    /// Set unless the next bytes are known to belong to a request head. Bodies and tunnels are never
    /// modified.
    pub(crate) is_opaque: AtomicBool,
    has_hints: AtomicBool,
    /// The queued hints and the waker of the connection's task. Set while a request waits for its response.
    hints: Mutex<Option<(Vec<u8>, Waker)>>,
}

impl Http1State {
    /// Accepts hints until [`Self::end_hints`].
    pub(crate) async fn begin_hints(&self) {
        let waker = std::future::poll_fn(|cx| Poll::Ready(cx.waker().clone())).await;
        *self.hints.lock() = Some((Vec::new(), waker));
    }

    /// Must be called before the final response is sent.
    pub(crate) async fn end_hints(&self) {
        if self.has_hints.load(Relaxed) {
            // Lets hyper flush the stream.
            tokio::task::yield_now().await;
        }
        *self.hints.lock() = None;
    }

    /// Relays the hints that a backend sends for `request`.
    pub(crate) fn relay_hints<B>(self: Arc<Self>, request: &mut Request<B>) {
        hyper::ext::on_informational(request, move |response| {
            if response.status().as_u16() == 103 {
                self.queue(response.headers());
            }
        });
    }

    fn queue(&self, headers: &HeaderMap) {
        if let Some((bytes, waker)) = &mut *self.hints.lock()
            && bytes.len() < MAX_HINT_BYTES
        {
            bytes.extend(b"HTTP/1.1 103 Early Hints\r\n");
            for name in [header::LINK, header::CONTENT_SECURITY_POLICY] {
                for value in headers.get_all(&name) {
                    bytes.extend(
                        [name.as_str().as_bytes(), b": ", value.as_bytes(), b"\r\n"].concat(),
                    );
                }
            }
            bytes.extend(b"\r\n");
            self.has_hints.store(true, Relaxed);
            waker.wake_by_ref();
        }
    }
}

pub(crate) struct Http1Stream<S> {
    inner: S,
    state: Arc<Http1State>,
    /// Whether the last read ended inside a request target.
    is_in_target: bool,
    unread: Bytes,
    unwritten: Bytes,
}

impl<S> Http1Stream<S> {
    pub(crate) fn new(inner: S, state: Arc<Http1State>) -> Self {
        Self {
            inner,
            state,
            is_in_target: false,
            unread: Bytes::new(),
            unwritten: Bytes::new(),
        }
    }

    /// Percent-encodes the request target in `input` as a browser would. Returns `None` if nothing changes.
    fn escape(&mut self, input: &[u8]) -> Option<Vec<u8>> {
        self.state.is_opaque.store(true, Relaxed);
        let start = if self.is_in_target {
            0
        } else {
            let method = input.iter().position(|byte| !byte.is_ascii_uppercase())?;
            input[method..].starts_with(b" /").then_some(method + 1)?
        };
        let length = input[start..].iter().position(|byte| *byte <= b' ');
        self.is_in_target = length.is_none();
        let (target, rest) = input[start..].split_at(length.unwrap_or(input.len() - start));
        let needs_escape = |byte: &u8| matches!(byte, b'"' | b'<' | b'>' | b'`');
        if !target.iter().any(needs_escape) {
            return None;
        }
        let mut output = input[..start].to_vec();
        for byte in target {
            if needs_escape(byte) {
                output.extend(format!("%{byte:02X}").bytes());
            } else {
                output.push(*byte);
            }
        }
        output.extend(rest);
        Some(output)
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Http1Stream<S> {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        if this.unread.is_empty() {
            let start = buffer.filled().len();
            ready!(Pin::new(&mut this.inner).poll_read(cx, buffer))?;
            if (this.is_in_target || !this.state.is_opaque.load(Relaxed))
                && let Some(escaped) = this.escape(&buffer.filled()[start..])
            {
                buffer.set_filled(start);
                this.unread = escaped.into();
            } else {
                return Poll::Ready(Ok(()));
            }
        }
        let length = this.unread.len().min(buffer.remaining());
        buffer.put_slice(&this.unread.split_to(length));
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> Http1Stream<S> {
    fn poll_hints(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        while !self.unwritten.is_empty() {
            match ready!(Pin::new(&mut self.inner).poll_write(cx, &self.unwritten))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                written => self.unwritten.advance(written),
            }
        }
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Http1Stream<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        data: &[u8],
    ) -> Poll<io::Result<usize>> {
        ready!(self.poll_hints(cx))?;
        Pin::new(&mut self.inner).poll_write(cx, data)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        data: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        ready!(self.poll_hints(cx))?;
        Pin::new(&mut self.inner).poll_write_vectored(cx, data)
    }

    fn is_write_vectored(&self) -> bool {
        self.inner.is_write_vectored()
    }

    /// hyper flushes once its own buffer is empty, so hints cannot land inside an earlier response.
    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        ready!(this.poll_hints(cx))?;
        if this.state.has_hints.load(Relaxed) {
            this.state.has_hints.store(false, Relaxed);
            if let Some((bytes, _)) = &mut *this.state.hints.lock() {
                this.unwritten = std::mem::take(bytes).into();
            }
            ready!(this.poll_hints(cx))?;
        }
        Pin::new(&mut this.inner).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_shutdown(cx)
    }
}
