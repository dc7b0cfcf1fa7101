//! Propagates W3C Trace Context headers.

use hyper::HeaderMap;
use hyper::header::{HeaderName, HeaderValue};

static TRACEPARENT: HeaderName = HeaderName::from_static("traceparent");
static TRACESTATE: HeaderName = HeaderName::from_static("tracestate");
const SAMPLED: u8 = 1;

/// The IDs of the proxy's span in a trace.
#[derive(Debug, Clone, Copy)]
pub(crate) struct SpanIds {
    pub(crate) trace: u128,
    pub(crate) span: u64,
    pub(crate) parent: Option<u64>,
}

/// Continues the request's trace, or starts one. Returns the span to record, if the request is sampled.
///
/// A proxy that is not `recording` leaves a valid header alone, so that the trace has no gap. A new trace is always
/// sampled, because a backend's parent-based sampler would otherwise record nothing.
pub(crate) fn propagate(headers: &mut HeaderMap, recording: bool) -> Option<SpanIds> {
    let mut values = headers.get_all(&TRACEPARENT).iter();
    let incoming = values.next().filter(|_| values.next().is_none());
    let (trace, parent) = match incoming.and_then(|value| parse(value.to_str().ok()?)) {
        Some((_, _, flags)) if !recording || flags & SAMPLED == 0 => return None,
        Some((trace, parent, _)) => (trace, Some(parent)),
        None => {
            headers.remove(&TRACESTATE);
            (fastrand::u128(1..), None)
        }
    };
    let span = fastrand::u64(1..);
    let mut text = *b"00-00000000000000000000000000000000-0000000000000000-01";
    write_hex(&mut text[3..35], &trace.to_be_bytes());
    write_hex(&mut text[36..52], &span.to_be_bytes());
    headers.insert(&TRACEPARENT, HeaderValue::from_bytes(&text).ok()?);
    recording.then_some(SpanIds {
        trace,
        span,
        parent,
    })
}

fn write_hex(text: &mut [u8], bytes: &[u8]) {
    for (pair, byte) in text.as_chunks_mut::<2>().0.iter_mut().zip(bytes) {
        pair[0] = b"0123456789abcdef"[usize::from(byte >> 4)];
        pair[1] = b"0123456789abcdef"[usize::from(byte & 15)];
    }
}

/// The trace ID, the parent ID and the flags.
fn parse(text: &str) -> Option<(u128, u64, u8)> {
    let mut fields = text.split('-');
    let mut field = |length| {
        let is_hex = |field: &str| {
            field
                .bytes()
                .all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'))
        };
        let field = fields
            .next()
            .filter(|field| field.len() == length && is_hex(field))?;
        u128::from_str_radix(field, 16).ok()
    };
    let (version, trace, parent, flags) = (field(2)?, field(32)?, field(16)?, field(2)?);
    // Later versions may append fields.
    let is_complete = version != 0 || fields.next().is_none();
    let is_valid = version != 0xff && is_complete && trace != 0 && parent != 0;
    is_valid.then_some((trace, parent as u64, flags as u8))
}
