//! Docker's multiplexed stream format (`stdcopy`), which carries stdout and stderr over one connection.
//!
//! A frame is a stream type byte, three zero bytes, a big-endian 32-bit length and the payload. Type 1 is
//! stdout, 2 is stderr, and 3 is a daemon error that ends the stream. Terminal output is not framed. The
//! decoder bounds the frame length.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use orc_base::{Error, Kind, Result};
use orc_host::stream::{Chunk, LogLine, Output};
use tokio_util::codec::Decoder;

/// The media type of a multiplexed stream.
pub(crate) const MULTIPLEXED: &str = "application/vnd.docker.multiplexed-stream";
/// The media type of an unframed stream.
pub(crate) const RAW: &str = "application/vnd.docker.raw-stream";

/// The largest payload of a frame, for both reading and writing.
const MAX_FRAME: usize = 1 << 20;
const HEADER_LEN: usize = 8;
/// The largest chunk of an unframed stream.
const RAW_CHUNK: usize = 64 * 1024;

const STDOUT: u8 = 1;
const STDERR: u8 = 2;
const FAILURE: u8 = 3;
/// The last frame of a complete stream, for a client that asks with the parameter [`CHECKED`].
pub(crate) const END: [u8; HEADER_LEN] = [4, 0, 0, 0, 0, 0, 0, 0];
/// The parameter that asks for frames even from a terminal, and for [`END`], and the header that confirms it.
pub(crate) const CHECKED: &str = "orc-checked";
/// The parameter with which such a client accepts [`EMPTY`] frames while an exec has no output.
pub(crate) const KEEP_ALIVE: &str = "orc-keep-alive";
pub(crate) const EMPTY: [u8; HEADER_LEN] = [STDOUT, 0, 0, 0, 0, 0, 0, 0];

/// Encodes `bytes` in as many frames as needed.
pub(crate) fn frames(output: Output, bytes: &[u8]) -> Bytes {
    let kind = match output {
        Output::Stdout => STDOUT,
        Output::Stderr => STDERR,
    };
    encode(kind, &[bytes])
}

/// The frame that ends a stream with an error.
pub(crate) fn error_frame(error: &Error) -> Bytes {
    encode(FAILURE, &[error.to_string().as_bytes()])
}

/// Encodes a log line as one frame, optionally prefixed with its timestamp.
pub(crate) fn line(line: &LogLine, timestamps: bool) -> Bytes {
    let prefix = if timestamps {
        timestamp_prefix(line)
    } else {
        String::new()
    };
    prefixed_line(line, &prefix)
}

/// Encodes `prefix` and a log line as one frame.
pub(crate) fn prefixed_line(line: &LogLine, prefix: &str) -> Bytes {
    let kind = match line.output {
        Output::Stdout => STDOUT,
        Output::Stderr => STDERR,
    };
    encode(kind, &[prefix.as_bytes(), &line.bytes])
}

/// Encodes a terminal's log line, without framing.
pub(crate) fn raw_line(line: &LogLine, timestamps: bool) -> Bytes {
    if !timestamps {
        return line.bytes.clone();
    }
    let mut bytes = BytesMut::from(timestamp_prefix(line).as_bytes());
    bytes.extend_from_slice(&line.bytes);
    bytes.freeze()
}

/// The line's timestamp, followed by a space.
pub(crate) fn timestamp_prefix(line: &LogLine) -> String {
    format!("{} ", crate::convert::time::rfc3339_nano_fixed(line.time))
}

fn encode(kind: u8, parts: &[&[u8]]) -> Bytes {
    let length: usize = parts.iter().map(|part| part.len()).sum();
    let mut frames = BytesMut::with_capacity(HEADER_LEN + length);
    let mut remaining = length;
    let mut room = 0;
    let start = |frames: &mut BytesMut, remaining: usize| {
        let size = remaining.min(MAX_FRAME);
        frames.put_slice(&[kind, 0, 0, 0]);
        frames.put_u32(size as u32);
        size
    };
    for part in parts {
        let mut part = *part;
        while !part.is_empty() {
            if room == 0 {
                room = start(&mut frames, remaining);
            }
            let (head, tail) = part.split_at(part.len().min(room));
            frames.put_slice(head);
            room -= head.len();
            remaining -= head.len();
            part = tail;
        }
    }
    frames.freeze()
}

/// Decodes a multiplexed stream into chunks.
#[derive(Debug, Default)]
pub(crate) struct FrameDecoder;

impl Decoder for FrameDecoder {
    type Item = Chunk;
    type Error = Error;

    fn decode(&mut self, buffer: &mut BytesMut) -> Result<Option<Chunk>> {
        loop {
            let Some(header) = buffer.first_chunk::<HEADER_LEN>() else {
                return Ok(None);
            };
            let [kind, _, _, _, length @ ..] = *header;
            let length = u32::from_be_bytes(length) as usize;
            if length > MAX_FRAME {
                return Err(Error::exhausted(format!(
                    "stream frame of {length} bytes exceeds the limit of {MAX_FRAME}"
                )));
            }
            if buffer.len() < HEADER_LEN + length {
                buffer.reserve(HEADER_LEN + length - buffer.len());
                return Ok(None);
            }
            buffer.advance(HEADER_LEN);
            let bytes = buffer.split_to(length).freeze();
            let output = match kind {
                // Type 0 is stdin, which no server sends.
                0 | STDOUT => Output::Stdout,
                STDERR => Output::Stderr,
                FAILURE => {
                    let text = String::from_utf8_lossy(&bytes).into_owned();
                    return Err(Error::internal(text));
                }
                _ => {
                    return Err(Error::internal(format!(
                        "unknown stream type {kind} in frame header"
                    )));
                }
            };
            if !bytes.is_empty() {
                return Ok(Some(Chunk { output, bytes }));
            }
        }
    }

    fn decode_eof(&mut self, buffer: &mut BytesMut) -> Result<Option<Chunk>> {
        match self.decode(buffer)? {
            Some(chunk) => Ok(Some(chunk)),
            None if buffer.is_empty() => Ok(None),
            None => Err(Error::new(
                Kind::Unavailable,
                "unexpected end of stream in the middle of a frame",
            )),
        }
    }
}

/// Decodes a multiplexed stream that must end with [`END`], so that a broken connection is not taken for its end.
#[derive(Debug, Default)]
pub(crate) struct CheckedDecoder {
    is_complete: bool,
}

impl Decoder for CheckedDecoder {
    type Item = Chunk;
    type Error = Error;

    fn decode(&mut self, buffer: &mut BytesMut) -> Result<Option<Chunk>> {
        while buffer.starts_with(&EMPTY) {
            buffer.advance(EMPTY.len());
        }
        if buffer.starts_with(&END) {
            buffer.advance(END.len());
            self.is_complete = true;
        }
        FrameDecoder.decode(buffer)
    }

    fn decode_eof(&mut self, buffer: &mut BytesMut) -> Result<Option<Chunk>> {
        match self.decode(buffer)? {
            None if !self.is_complete => Err(Error::unavailable(
                "the output is incomplete: lost the connection to the daemon",
            )),
            chunk => Ok(chunk),
        }
    }
}

/// Decodes a terminal's unframed output into chunks.
#[derive(Debug, Default)]
pub(crate) struct RawDecoder;

impl Decoder for RawDecoder {
    type Item = Chunk;
    type Error = Error;

    fn decode(&mut self, buffer: &mut BytesMut) -> Result<Option<Chunk>> {
        if buffer.is_empty() {
            return Ok(None);
        }
        let bytes = buffer.split_to(buffer.len().min(RAW_CHUNK)).freeze();
        Ok(Some(Chunk {
            output: Output::Stdout,
            bytes,
        }))
    }
}

/// Parses a log line that starts with a timestamp.
pub(crate) fn parse_line(chunk: &Chunk) -> Result<LogLine> {
    let space = chunk.bytes.iter().take(64).position(|byte| *byte == b' ');
    let time = space
        .and_then(|end| std::str::from_utf8(&chunk.bytes[..end]).ok())
        .and_then(|text| text.parse().ok());
    match (time, space) {
        (Some(time), Some(end)) => Ok(LogLine {
            output: chunk.output,
            time,
            bytes: chunk.bytes.slice(end + 1..),
        }),
        _ => Err(Error::internal("log line has no timestamp")),
    }
}

#[cfg(test)]
mod tests {
    use orc_base::Time;

    use super::*;

    #[test]
    fn a_checked_stream_fails_wherever_it_is_cut() {
        let whole = [
            &frames(Output::Stdout, b"out")[..],
            &frames(Output::Stderr, b"err"),
            &EMPTY,
            &END,
        ]
        .concat();
        for length in 0..=whole.len() {
            let (mut decoder, mut buffer) = (CheckedDecoder::default(), whole[..length].into());
            let chunks = std::iter::from_fn(|| decoder.decode_eof(&mut buffer).transpose());
            let chunks: Result<Vec<_>> = chunks.map(|chunk| Ok(chunk?.bytes)).collect();
            let expected = (length == whole.len()).then(|| b"outerr".to_vec());
            assert_eq!(chunks.ok().map(|chunks| chunks.concat()), expected);
        }
    }

    fn decode(
        mut decoder: impl Decoder<Item = Chunk, Error = Error>,
        bytes: &[u8],
    ) -> Result<Vec<Chunk>> {
        // Feed one byte at a time, because a frame can be split anywhere.
        let mut buffer = BytesMut::new();
        let mut chunks = Vec::new();
        for byte in bytes {
            buffer.put_u8(*byte);
            chunks.extend(decoder.decode(&mut buffer)?);
        }
        while let Some(chunk) = decoder.decode_eof(&mut buffer)? {
            chunks.push(chunk);
        }
        Ok(chunks)
    }

    #[test]
    fn frames_round_trip() {
        let sent = [
            frames(Output::Stdout, b"out\0"),
            frames(Output::Stderr, b"err"),
        ]
        .concat();
        let chunks = decode(FrameDecoder, &sent).unwrap();
        assert_eq!(chunks.len(), 2);
        assert_eq!(
            (chunks[0].output, &chunks[0].bytes[..]),
            (Output::Stdout, &b"out\0"[..])
        );
        assert_eq!(
            (chunks[1].output, &chunks[1].bytes[..]),
            (Output::Stderr, &b"err"[..])
        );
        assert!(frames(Output::Stdout, b"").is_empty());
    }

    #[test]
    fn long_payload_is_split_into_frames() {
        let long = vec![7; MAX_FRAME + 10];
        let sent = frames(Output::Stderr, &long);
        let mut buffer = BytesMut::from(&sent[..]);
        let first = FrameDecoder.decode(&mut buffer).unwrap().unwrap();
        let second = FrameDecoder.decode(&mut buffer).unwrap().unwrap();
        assert_eq!((first.bytes.len(), second.bytes.len()), (MAX_FRAME, 10));
    }

    #[test]
    fn invalid_frames_are_rejected() {
        let truncated = &frames(Output::Stdout, b"half")[..10];
        assert_eq!(
            decode(FrameDecoder, truncated).unwrap_err().kind(),
            Kind::Unavailable
        );
        assert_eq!(
            decode(FrameDecoder, &[1, 0, 0, 0, 0xff, 0xff, 0xff, 0xff])
                .unwrap_err()
                .kind(),
            Kind::Exhausted
        );
        assert!(decode(FrameDecoder, &[9, 0, 0, 0, 0, 0, 0, 0]).is_err());
        let error = decode(
            FrameDecoder,
            &error_frame(&Error::internal("the log is gone")),
        )
        .unwrap_err();
        assert_eq!(error.to_string(), "the log is gone");
    }

    #[test]
    fn tty_output_is_not_framed() {
        let chunks = decode(RawDecoder, b"ab").unwrap();
        assert_eq!(chunks.len(), 2);
        assert!(chunks.iter().all(|chunk| chunk.output == Output::Stdout));
    }

    #[test]
    fn log_lines_round_trip() {
        let sent = LogLine {
            output: Output::Stderr,
            time: Time::from_nanos(1_700_000_000_000_000_000),
            bytes: Bytes::from_static(b"\xff a b\r\n"),
        };
        let mut buffer = BytesMut::from(&line(&sent, true)[..]);
        let chunk = FrameDecoder.decode(&mut buffer).unwrap().unwrap();
        assert_eq!(parse_line(&chunk).unwrap(), sent);
        assert_eq!(&raw_line(&sent, false)[..], b"\xff a b\r\n");
        let unstamped = Chunk {
            output: Output::Stdout,
            bytes: Bytes::from_static(b"hello world\n"),
        };
        assert!(parse_line(&unstamped).is_err());
    }
}
