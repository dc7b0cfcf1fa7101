//! Compresses text responses. Each chunk is flushed immediately, so a streamed response is not delayed.

use std::io::{self, Write as _};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use flate2::write::GzEncoder;
use hyper::body::{Body, Frame};
use hyper::header::{self, HeaderValue};
use hyper::{HeaderMap, StatusCode};
use tokio::sync::{Semaphore, SemaphorePermit};

use crate::headers;

const MIN_BYTES: u64 = 1024;
/// Fast levels, because compression runs on the worker threads.
const GZIP_LEVEL: u32 = 3;
const ZSTD_LEVEL: i32 = 1;
/// Limits concurrent encoders, which take about 1 MiB each. Further responses are sent uncompressed.
static ENCODERS: Semaphore = Semaphore::const_new(128);

pub(crate) type BodyError = Box<dyn std::error::Error + Send + Sync>;

#[derive(Clone, Copy)]
pub(crate) enum Coding {
    Gzip,
    Zstd,
}

impl Coding {
    /// The client's preference (RFC 9110, section 12.5.3).
    pub(crate) fn accepted(request: &HeaderMap) -> Option<Self> {
        let quality = |coding: &str| {
            headers::tokens(request, header::ACCEPT_ENCODING).find_map(|item| {
                let (name, weight) = item.split_once(';').unwrap_or((item, "q=1"));
                let weight = weight.split_once('=')?.1.trim().parse::<f32>().ok();
                weight.filter(|_| name.trim().eq_ignore_ascii_case(coding))
            })
        };
        let gzip = quality("gzip").or_else(|| quality("*")).unwrap_or(0.0);
        if quality("zstd").is_some_and(|zstd| zstd > 0.0 && zstd >= gzip) {
            Some(Self::Zstd)
        } else {
            (gzip > 0.0).then_some(Self::Gzip)
        }
    }
}

fn is_compressible(status: StatusCode, map: &HeaderMap) -> bool {
    let media_type = headers::get_str(map, &header::CONTENT_TYPE)
        .split(';')
        .next()
        .unwrap_or_default();
    let media_type = media_type.trim().to_ascii_lowercase();
    let is_text = media_type.starts_with("text/")
        || ["json", "xml", "javascript", "wasm", "yaml"]
            .iter()
            .any(|end| media_type.ends_with(end));
    is_text
        && media_type != "text/event-stream"
        && !media_type.starts_with("application/grpc")
        && status != StatusCode::PARTIAL_CONTENT
        && !map.contains_key(header::CONTENT_ENCODING)
        && !headers::has_token(map, header::CACHE_CONTROL, "no-transform")
}

enum Encoder {
    Gzip(Box<GzEncoder<Vec<u8>>>),
    Zstd(zstd::Encoder<'static, Vec<u8>>),
}

impl Encoder {
    fn encode(&mut self, data: &[u8]) -> io::Result<Vec<u8>> {
        let output = match self {
            Self::Gzip(encoder) => {
                encoder.write_all(data).and_then(|()| encoder.flush())?;
                encoder.get_mut()
            }
            Self::Zstd(encoder) => {
                encoder.write_all(data).and_then(|()| encoder.flush())?;
                encoder.get_mut()
            }
        };
        Ok(std::mem::take(output))
    }

    fn finish(self) -> io::Result<Vec<u8>> {
        match self {
            Self::Gzip(encoder) => encoder.finish(),
            Self::Zstd(encoder) => encoder.finish(),
        }
    }
}

pub(crate) struct Compressor {
    /// `None` after the end of the data.
    encoder: Option<Encoder>,
    trailers: Option<Frame<Bytes>>,
    _permit: SemaphorePermit<'static>,
}

impl Compressor {
    /// Adjusts the headers of a response whose body has `length` bytes. Returns `None` if the body is not
    /// compressed.
    pub(crate) fn start(
        coding: Option<Coding>,
        status: StatusCode,
        map: &mut HeaderMap,
        length: Option<u64>,
    ) -> Option<Box<Self>> {
        if !is_compressible(status, map) {
            return None;
        }
        if !headers::has_token(map, header::VARY, "accept-encoding") {
            map.append(header::VARY, HeaderValue::from_static("Accept-Encoding"));
        }
        let coding = coding.filter(|_| length.is_none_or(|length| length >= MIN_BYTES))?;
        let permit = ENCODERS.try_acquire().ok()?;
        let (name, encoder) = match coding {
            Coding::Gzip => (
                "gzip",
                Encoder::Gzip(Box::new(GzEncoder::new(
                    Vec::new(),
                    flate2::Compression::new(GZIP_LEVEL),
                ))),
            ),
            Coding::Zstd => (
                "zstd",
                Encoder::Zstd(zstd::Encoder::new(Vec::new(), ZSTD_LEVEL).ok()?),
            ),
        };
        map.insert(header::CONTENT_ENCODING, HeaderValue::from_static(name));
        headers::remove_where(map, |name| {
            matches!(
                name,
                "content-length" | "accept-ranges" | "content-digest" | "repr-digest"
            )
        });
        // A strong validator promises identical bytes.
        let tag = headers::get_str(map, &header::ETAG);
        if tag.starts_with('"')
            && let Ok(weak) = HeaderValue::try_from(format!("W/{tag}"))
        {
            map.insert(header::ETAG, weak);
        }
        Some(Box::new(Self {
            encoder: Some(encoder),
            trailers: None,
            _permit: permit,
        }))
    }

    pub(crate) fn poll_frame(
        &mut self,
        source: Pin<&mut impl Body<Data = Bytes, Error = BodyError>>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        let Some(encoder) = &mut self.encoder else {
            return Poll::Ready(self.trailers.take().map(Ok));
        };
        let output = match ready!(source.poll_frame(cx))
            .transpose()?
            .map(Frame::into_data)
        {
            Some(Ok(data)) => encoder.encode(&data)?,
            end => {
                self.trailers = end.and_then(Result::err);
                self.encoder
                    .take()
                    .map_or(Ok(Vec::new()), Encoder::finish)?
            }
        };
        Poll::Ready(Some(Ok(Frame::data(output.into()))))
    }
}
