//! A validated log query.

use orc_base::error::excerpt;
use orc_base::{Error, Result};
use orc_host::stream::LogLine;
use orc_host::telemetry::{LogQuery, TextLine};
use regex::{Regex, RegexBuilder};

/// The last matches are held in memory until all logs have been read.
const MAX_TAIL: usize = 100_000;
const MAX_COMPILED_BYTES: usize = 4 << 20;

/// A query with its compiled pattern.
#[derive(Debug, Clone)]
pub struct Filter {
    pub query: LogQuery,
    pattern: Regex,
}

impl Filter {
    /// Fails with `Invalid` if the pattern is not a valid regular expression or the tail is too long.
    pub fn new(query: &LogQuery) -> Result<Self> {
        if query.tail.is_some_and(|tail| tail > MAX_TAIL) {
            return Err(Error::invalid(format!(
                "a log search returns at most the last {MAX_TAIL} lines: use `--since` instead of `--tail`"
            )));
        }
        let pattern = RegexBuilder::new(&query.pattern)
            .size_limit(MAX_COMPILED_BYTES)
            .build();
        let pattern = pattern.map_err(|error| {
            // Only the last line of the regex error is useful. The others repeat the pattern.
            let text = error.to_string();
            let reason = text
                .lines()
                .last()
                .unwrap_or_default()
                .trim_start_matches("error: ");
            Error::invalid(format!(
                "invalid pattern `{}`: {reason}",
                excerpt(&query.pattern)
            ))
        })?;
        Ok(Self {
            query: query.clone(),
            pattern,
        })
    }

    pub(crate) fn matches(&self, line: &TextLine) -> bool {
        self.query.since.is_none_or(|since| line.time >= since)
            && self.query.until.is_none_or(|until| line.time <= until)
            && self.pattern.is_match(&line.text)
    }
}

pub(crate) fn text_line(line: &LogLine) -> TextLine {
    let bytes = line.bytes.strip_suffix(b"\n").unwrap_or(&line.bytes);
    TextLine {
        time: line.time,
        stream: line.output,
        text: String::from_utf8_lossy(bytes.strip_suffix(b"\r").unwrap_or(bytes)).into_owned(),
    }
}
