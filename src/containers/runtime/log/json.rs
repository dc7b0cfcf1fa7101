//! A copy of the log in the format of Docker's `json-file` driver, for log shippers.
//!
//! Each line of output is one `{"log","stream","attrs","time"}` object. Invalid UTF-8 is replaced, so orc
//! itself reads only the binary log.

use std::fs::File;
use std::io::IoSlice;
use std::os::unix::fs::FileExt;

use orc_base::{Result, Time};

use crate::log::file::RotatingFile;
use crate::log::format::Stream;
use crate::log::lines::{LineBuffer, MAX_LINE, entries, stream_name};
use crate::spec::{JsonLogSpec, LogSpec};

/// Upper bound for an encoded entry without attributes: JSON escapes a byte as at most six.
const MAX_ENTRY_BYTES: usize = 7 * MAX_LINE;
/// Entries are written once this many bytes are encoded.
const MAX_BATCH_BYTES: usize = 64 << 10;

#[derive(Debug)]
pub(super) struct JsonLog {
    file: RotatingFile,
    lines: LineBuffer,
    /// The encoded `attrs` member and a comma, or empty.
    attributes: String,
}

impl JsonLog {
    pub(super) fn open(spec: &JsonLogSpec, limits: &LogSpec) -> Result<Self> {
        let mut attributes = String::new();
        if !spec.attributes.is_empty() {
            attributes = format!(r#""attrs":{},"#, serde_json::to_string(&spec.attributes)?);
        }
        let valid_length = |file: &File| end_of_last_line(file, MAX_ENTRY_BYTES + attributes.len());
        let mut file = RotatingFile::open(&spec.path, limits, valid_length)?;
        file.compress = spec.compress;
        Ok(Self {
            file,
            lines: LineBuffer::default(),
            attributes,
        })
    }

    /// Writes the lines that `bytes` completes. With `flush`, also writes an unfinished line.
    pub(super) fn write(
        &mut self,
        stream: Stream,
        time: Time,
        bytes: &[u8],
        flush: bool,
    ) -> Result<()> {
        let text = self.lines.take(stream, bytes, flush);
        if text.is_empty() {
            return Ok(());
        }
        let (stream, attributes) = (stream_name(stream), &self.attributes);
        let suffix = format!(r#","stream":"{stream}",{attributes}"time":"{time}"}}"#) + "\n";
        let mut batch = Vec::new();
        for entry in entries(&text) {
            let start = batch.len();
            batch.extend_from_slice(br#"{"log":"#);
            serde_json::to_writer(&mut batch, &String::from_utf8_lossy(entry))?;
            batch.extend_from_slice(suffix.as_bytes());
            if !self.file.has_room(batch.len()) || batch.len() > MAX_BATCH_BYTES {
                // Fill the current file first; the new entry then triggers the rotation.
                for part in [&batch[..start], &batch[start..]] {
                    self.file.append(&mut [IoSlice::new(part)])?;
                }
                batch.clear();
            }
        }
        self.file.append(&mut [IoSlice::new(&batch)])
    }
}

fn end_of_last_line(file: &File, max_entry: usize) -> Result<u64> {
    let size = file.metadata()?.len();
    let start = size.saturating_sub(max_entry as u64);
    let mut tail = vec![0; (size - start) as usize];
    file.read_exact_at(&mut tail, start)?;
    let newline = tail.iter().rposition(|byte| *byte == b'\n');
    Ok(start + newline.map_or(0, |index| index as u64 + 1))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The file's content after `chunks` are appended to `before`.
    fn write_and_read(before: &str, chunks: &[(Stream, &[u8])]) -> String {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, before).unwrap();
        let spec = JsonLogSpec {
            path: file.path().into(),
            ..JsonLogSpec::default()
        };
        let mut log = JsonLog::open(&spec, &LogSpec::at("")).unwrap();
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
        assert_eq!(write_and_read("{}\n{\"log\":\"to", &chunks), expected);
    }

    #[test]
    fn long_lines_are_split_between_characters() {
        let line = "€".repeat(12_000) + "\n";
        let text = write_and_read("", &[(Stream::Stdout, line.as_bytes())]);
        let entries: Vec<serde_json::Value> =
            text.lines().map(|entry| entry.parse().unwrap()).collect();
        let parts: Vec<_> = entries
            .iter()
            .filter_map(|entry| entry["log"].as_str())
            .collect();
        assert_eq!((parts.len(), parts.concat()), (3, line));
    }
}
