//! A copy of the log in the format of Docker's `json-file` driver, for log shippers.
//!
//! Each line of output is one `{"log","stream","time"}` object. Invalid UTF-8 is replaced, so orc
//! itself reads only the binary log.

use std::fs::File;
use std::io::IoSlice;
use std::os::unix::fs::FileExt;
use std::path::Path;

use orc_base::{Result, Time};
use serde::Serialize;

use crate::log::file::RotatingFile;
use crate::log::format::Stream;
use crate::spec::LogSpec;

/// Docker splits longer lines; shippers join the entries that lack a newline.
const MAX_LINE: usize = 16 << 10;
/// Bounds an encoded entry: JSON escapes a byte as at most six.
const MAX_ENTRY: u64 = 7 * MAX_LINE as u64;

#[derive(Serialize)]
struct Entry<'a> {
    log: &'a str,
    stream: &'a str,
    time: &'a str,
}

#[derive(Debug)]
pub(super) struct JsonLog {
    file: RotatingFile,
    /// The unfinished line of each stream.
    partial: [Vec<u8>; 2],
}

impl JsonLog {
    pub(super) fn open(path: &Path, limits: &LogSpec) -> Result<Self> {
        let file = RotatingFile::open(path, limits, end_of_last_line)?;
        Ok(Self {
            file,
            partial: Default::default(),
        })
    }

    /// Writes the lines that `bytes` completes; with `last`, also an unfinished one.
    pub(super) fn write(
        &mut self,
        stream: Stream,
        at: Time,
        bytes: &[u8],
        last: bool,
    ) -> Result<()> {
        let (partial, stream) = match stream {
            Stream::Stdout => (&mut self.partial[0], "stdout"),
            Stream::Stderr => (&mut self.partial[1], "stderr"),
        };
        // Taken, so that the buffer does not grow while the disk is full.
        let mut text = std::mem::take(partial);
        text.extend_from_slice(bytes);
        let (mut rest, mut batch, time) = (&text[..], Vec::new(), &at.to_string());
        while let Some(length) = entry_length(rest, last) {
            let log = &String::from_utf8_lossy(&rest[..length]);
            let start = batch.len();
            serde_json::to_writer(&mut batch, &Entry { log, stream, time })?;
            batch.push(b'\n');
            if !self.file.has_room(batch.len()) {
                // Fill this file; the new entry then causes the rotation.
                for part in [&batch[..start], &batch[start..]] {
                    self.file.append(&mut [IoSlice::new(part)])?;
                }
                batch.clear();
            }
            rest = &rest[length..];
        }
        *partial = rest.to_vec();
        self.file.append(&mut [IoSlice::new(&batch)])
    }
}

/// How many bytes of `text` make the next entry, if it is complete.
fn entry_length(text: &[u8], last: bool) -> Option<usize> {
    if let Some(newline) = text.iter().take(MAX_LINE).position(|byte| *byte == b'\n') {
        return Some(newline + 1);
    }
    if text.len() > MAX_LINE {
        let starts_character = |at: &usize| text[*at] & 0xc0 != 0x80;
        return (MAX_LINE - 3..=MAX_LINE)
            .rfind(starts_character)
            .or(Some(MAX_LINE));
    }
    (last && !text.is_empty()).then_some(text.len())
}

fn end_of_last_line(file: &File) -> Result<u64> {
    let size = file.metadata()?.len();
    let start = size.saturating_sub(MAX_ENTRY);
    let mut tail = vec![0; (size - start) as usize];
    file.read_exact_at(&mut tail, start)?;
    let newline = tail.iter().rposition(|byte| *byte == b'\n');
    Ok(start + newline.map_or(0, |at| at as u64 + 1))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The file after `chunks` were appended to `before`.
    fn written(before: &str, chunks: &[(Stream, &[u8])]) -> String {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, before).unwrap();
        let mut log = JsonLog::open(file.path(), &LogSpec::at("")).unwrap();
        for (stream, bytes) in chunks {
            log.write(*stream, Time::from_nanos(1), bytes, false)
                .unwrap();
        }
        std::fs::read_to_string(file).unwrap()
    }

    #[test]
    fn lines_are_joined_per_stream_after_a_torn_entry() {
        let chunks: [(_, &[u8]); 3] = [
            (Stream::Stdout, b"caf\xc3"),
            (Stream::Stderr, b"\"\0\xff\n"),
            (Stream::Stdout, b"\xa9\nrest"),
        ];
        let expected = r#"{}
{"log":"\"\u0000�\n","stream":"stderr","time":"1970-01-01T00:00:00.000000001Z"}
{"log":"café\n","stream":"stdout","time":"1970-01-01T00:00:00.000000001Z"}
"#;
        assert_eq!(written("{}\n{\"log\":\"to", &chunks), expected);
    }

    #[test]
    fn long_lines_are_split_between_characters() {
        let line = "€".repeat(12_000) + "\n";
        let text = written("", &[(Stream::Stdout, line.as_bytes())]);
        let entries: Vec<serde_json::Value> =
            text.lines().map(|entry| entry.parse().unwrap()).collect();
        let parts: Vec<_> = entries
            .iter()
            .filter_map(|entry| entry["log"].as_str())
            .collect();
        assert_eq!((parts.len(), parts.concat()), (3, line));
    }
}
