//! The key sequence that detaches from a container without stopping it, by default `ctrl-p,ctrl-q`.
//!
//! [`DetachKeys`] also scans the input. Bytes that may start the sequence are buffered until it either
//! completes or fails to match.

use orc_base::{Error, Result};

/// A detach sequence and the number of its bytes matched so far.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DetachKeys {
    sequence: Vec<u8>,
    matched: usize,
}

/// The result of scanning a chunk of input.
#[derive(Debug, PartialEq, Eq)]
pub enum ScanResult {
    /// Bytes to forward to the container.
    Forward(Vec<u8>),
    /// The sequence is complete. Holds the bytes that preceded it.
    Detach(Vec<u8>),
}

impl Default for DetachKeys {
    /// `ctrl-p,ctrl-q`.
    fn default() -> Self {
        Self {
            sequence: vec![16, 17],
            matched: 0,
        }
    }
}

impl DetachKeys {
    /// Parses a sequence such as `ctrl-p,ctrl-q`, `a,b` or `ctrl-\\`.
    pub fn parse(text: &str) -> Result<Self> {
        let sequence: Option<Vec<u8>> = text.split(',').map(parse_key).collect();
        match sequence {
            Some(sequence) if !sequence.is_empty() => Ok(Self {
                sequence,
                matched: 0,
            }),
            _ => Err(Error::invalid(format!(
                "invalid detach key sequence `{text}`: use a comma-separated list of single characters and `ctrl-<a letter or one of @[\\]^_>`"
            ))),
        }
    }

    /// The value of `--detach-keys`, or the default if it is absent or empty.
    pub fn parse_or_default(text: Option<&str>) -> Result<Self> {
        text.filter(|text| !text.is_empty())
            .map_or_else(|| Ok(Self::default()), Self::parse)
    }

    pub fn sequence(&self) -> &[u8] {
        &self.sequence
    }

    /// Scans a chunk of input for the sequence, which may span chunks.
    pub fn scan(&mut self, bytes: &[u8]) -> ScanResult {
        let mut forward = Vec::with_capacity(bytes.len());
        for &byte in bytes {
            if byte == self.sequence[self.matched] {
                self.matched += 1;
                if self.matched == self.sequence.len() {
                    self.matched = 0;
                    return ScanResult::Detach(forward);
                }
                continue;
            }
            self.flush_mismatch(&mut forward, byte);
        }
        ScanResult::Forward(forward)
    }

    /// Handles a `byte` that breaks the partial match: forwards all buffered bytes that cannot start a new
    /// match.
    fn flush_mismatch(&mut self, forward: &mut Vec<u8>, byte: u8) {
        let mut held: Vec<u8> = self.sequence[..self.matched].to_vec();
        held.push(byte);
        let longest = (0..held.len()).find(|&start| self.sequence.starts_with(&held[start..]));
        let keep = longest.map_or(0, |start| held.len() - start);
        forward.extend(&held[..held.len() - keep]);
        self.matched = keep;
    }
}

fn parse_key(text: &str) -> Option<u8> {
    let single_ascii = |text: &str| match text.as_bytes() {
        [byte] if byte.is_ascii() => Some(*byte),
        _ => None,
    };
    match text.strip_prefix("ctrl-") {
        None => single_ascii(text),
        Some(rest) => match single_ascii(rest)?.to_ascii_lowercase() {
            letter @ b'a'..=b'z' => Some(letter - b'a' + 1),
            b'@' => Some(0),
            symbol @ b'['..=b'_' => Some(symbol - b'[' + 27),
            _ => None,
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_key_sequences() {
        assert_eq!(
            DetachKeys::parse("ctrl-p,ctrl-q").unwrap(),
            DetachKeys::default()
        );
        assert_eq!(DetachKeys::parse("a,ctrl-\\").unwrap().sequence, [b'a', 28]);
        for bad in ["", "ctrl-", "ab", "ctrl-1", "a,,b", "é"] {
            assert!(DetachKeys::parse(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn buffers_only_sequence_prefixes() {
        let mut keys = DetachKeys::default();
        assert_eq!(keys.scan(b"ls\n"), ScanResult::Forward(b"ls\n".to_vec()));
        assert_eq!(keys.scan(&[b'x', 16]), ScanResult::Forward(vec![b'x']));
        assert_eq!(keys.scan(b"y"), ScanResult::Forward(vec![16, b'y']));
        assert_eq!(keys.scan(&[16, 16]), ScanResult::Forward(vec![16]));
        assert_eq!(keys.scan(&[17, b'z']), ScanResult::Detach(vec![]));
        assert_eq!(keys.scan(&[b'a', 16, 17]), ScanResult::Detach(vec![b'a']));
    }
}
