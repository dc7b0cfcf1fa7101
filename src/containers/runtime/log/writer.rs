//! Appends records to a log and rotates it. The shim owns the only writer of each log.

use std::io::IoSlice;

use orc_base::{Result, Time};

use crate::log::file::RotatingFile;
use crate::log::format::{MAX_DATA_BYTES, Stream, header, valid_length};
use crate::log::json::JsonLog;
use crate::spec::LogSpec;

/// Writes the log of one container.
#[derive(Debug)]
pub struct LogWriter {
    file: RotatingFile,
    json: Option<JsonLog>,
}

impl LogWriter {
    /// Opens or creates the log, removing a trailing record that a crash has truncated.
    pub fn open(spec: &LogSpec) -> Result<Self> {
        let json = spec.json.as_ref().map(|json| JsonLog::open(json, spec));
        Ok(Self {
            file: RotatingFile::open(&spec.path, spec, valid_length)?,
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
        let header = header(bytes.len(), stream, time);
        self.file
            .append(&mut [&header, bytes, &header[..4]].map(IoSlice::new))?;
        if let Some(json) = &mut self.json {
            // Ignore the error: it would be reported as lost output, although the binary log has the record.
            let _ = json.write(stream, time, bytes, false);
        }
        Ok(())
    }
}
