//! Appends records to a log and rotates it. The shim owns the only writer of each log.

use std::io::IoSlice;

use orc_base::{Result, Time};

use crate::log::file::RotatingFile;
use crate::log::format::{FRAMING_BYTES, MAX_DATA_BYTES, Stream, header, last_time, valid_length};
use crate::log::json::JsonLog;
use crate::spec::LogSpec;

/// Writes the log of one container.
#[derive(Debug)]
pub struct LogWriter {
    file: RotatingFile,
    json: Option<JsonLog>,
    /// The time of the last record, for the link at the start of the next file.
    last_at: Option<Time>,
}

impl LogWriter {
    /// Opens or creates the log, removing a trailing record that a crash has truncated.
    pub fn open(spec: &LogSpec) -> Result<Self> {
        let json = spec.json.as_ref().map(|json| JsonLog::open(json, spec));
        let mut last_at = None;
        let file = RotatingFile::open(&spec.path, spec, |file| {
            last_at = last_time(file)?;
            valid_length(file)
        })?;
        Ok(Self {
            file,
            last_at,
            json: json.transpose()?,
        })
    }

    /// Writes unfinished lines to the JSON log, once the container has exited.
    pub fn finish(&mut self, time: Time) -> Result<()> {
        let Some(json) = &mut self.json else {
            return Ok(());
        };
        json.write(Stream::Stdout, time, &[], true)?;
        json.write(Stream::Stderr, time, &[], true)
    }

    /// Appends one chunk. A failure leaves no partial record.
    pub fn write(&mut self, stream: Stream, time: Time, bytes: &[u8]) -> Result<()> {
        for chunk in bytes.chunks(MAX_DATA_BYTES) {
            self.append(stream, time, chunk)?;
        }
        if bytes.is_empty() {
            self.append(stream, time, bytes)?;
        }
        Ok(())
    }

    fn append(&mut self, stream: Stream, time: Time, bytes: &[u8]) -> Result<()> {
        let is_first = self.file.make_room(FRAMING_BYTES + bytes.len())?;
        let link = match self.last_at {
            Some(last_at) if is_first => {
                [&header(0, Stream::Stdout, last_at)[..], &[0; 4]].concat()
            }
            _ => Vec::new(),
        };
        let header = header(bytes.len(), stream, time);
        self.file
            .append(&mut [&link[..], &header, bytes, &header[..4]].map(IoSlice::new))?;
        self.last_at = Some(time);
        if let Some(json) = &mut self.json {
            // Ignore the error: it would be reported as lost output, although the binary log has the record.
            let _ = json.write(stream, time, bytes, false);
        }
        Ok(())
    }
}
