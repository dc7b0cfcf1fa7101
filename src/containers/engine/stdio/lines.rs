//! Assembles log lines from the chunks that a process wrote, and filters them.
//!
//! Stdout and stderr each have their own partial line, and a line has the timestamp of its first byte. As in
//! Docker, lines over 16 KiB are split, so that a process that never writes a newline cannot exhaust memory.

use std::collections::VecDeque;

use orc_base::Time;
use orc_host::stream::{Bytes, LogLine, LogOptions, Output};

pub(crate) const MAX_LINE_BYTES: usize = 16 * 1024;

/// The partial lines of stdout and stderr.
#[derive(Debug, Default)]
pub(crate) struct LineAssembler {
    stdout: PartialLine,
    stderr: PartialLine,
}

#[derive(Debug, Default)]
struct PartialLine {
    time: Time,
    bytes: Vec<u8>,
}

impl LineAssembler {
    /// Adds a chunk, and calls `on_line` for each line that it completes.
    pub(crate) fn push(
        &mut self,
        output: Output,
        time: Time,
        bytes: &[u8],
        mut on_line: impl FnMut(LogLine),
    ) {
        let partial = self.partial_line(output);
        let mut rest = bytes;
        while !rest.is_empty() {
            if partial.bytes.is_empty() {
                partial.time = time;
            }
            let remaining = MAX_LINE_BYTES - partial.bytes.len();
            let window = &rest[..rest.len().min(remaining)];
            let newline = window.iter().position(|byte| *byte == b'\n');
            let take = newline.map_or(window.len(), |at| at + 1);
            partial.bytes.extend_from_slice(&rest[..take]);
            rest = &rest[take..];
            if newline.is_some() || partial.bytes.len() == MAX_LINE_BYTES {
                on_line(partial.finish(output));
            }
        }
    }

    /// Flushes the lines that have no trailing newline, in timestamp order.
    pub(crate) fn finish(&mut self) -> Vec<LogLine> {
        let mut lines = Vec::new();
        for output in [Output::Stdout, Output::Stderr] {
            let partial = self.partial_line(output);
            if !partial.bytes.is_empty() {
                lines.push(partial.finish(output));
            }
        }
        lines.sort_by_key(|on_line| on_line.time);
        lines
    }

    /// When the oldest line without a newline began.
    pub(crate) fn unfinished_since(&self) -> Option<Time> {
        let lines = [&self.stdout, &self.stderr].into_iter();
        lines
            .filter(|line| !line.bytes.is_empty())
            .map(|line| line.time)
            .min()
    }

    fn partial_line(&mut self, output: Output) -> &mut PartialLine {
        match output {
            Output::Stdout => &mut self.stdout,
            Output::Stderr => &mut self.stderr,
        }
    }
}

impl PartialLine {
    fn finish(&mut self, output: Output) -> LogLine {
        LogLine {
            output,
            time: self.time,
            bytes: Bytes::from(std::mem::take(&mut self.bytes)),
        }
    }
}

/// Whether a line passes the stream and time filters.
pub(crate) fn matches_options(options: &LogOptions, line: &LogLine) -> bool {
    options.only.is_none_or(|only| only == line.output)
        && options.since.is_none_or(|since| line.time >= since)
        && options.until.is_none_or(|until| line.time <= until)
}

/// Keeps the last `limit` lines.
pub(crate) struct Tail {
    limit: usize,
    lines: VecDeque<LogLine>,
}

impl Tail {
    /// Keeps all lines if `limit` is `None`.
    pub(crate) fn new(limit: Option<usize>) -> Self {
        Self {
            limit: limit.unwrap_or(usize::MAX),
            lines: VecDeque::new(),
        }
    }

    /// Adds a line, dropping the oldest if the limit is exceeded.
    pub(crate) fn push(&mut self, line: LogLine) {
        self.lines.push_back(line);
        if self.lines.len() > self.limit {
            self.lines.pop_front();
        }
    }

    pub(crate) fn into_lines(self) -> VecDeque<LogLine> {
        self.lines
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn assemble(chunks: &[(Output, i64, &str)]) -> Vec<(Output, i64, String)> {
        let mut assembler = LineAssembler::default();
        let mut lines = Vec::new();
        for (output, secs, text) in chunks {
            assembler.push(*output, Time::from_secs(*secs), text.as_bytes(), |line| {
                lines.push(line);
            });
        }
        lines.extend(assembler.finish());
        lines
            .into_iter()
            .map(|line| {
                let text = String::from_utf8(line.bytes.to_vec()).unwrap();
                (line.output, line.time.secs(), text)
            })
            .collect()
    }

    #[test]
    fn stdout_and_stderr_are_assembled_separately() {
        use Output::{Stderr, Stdout};
        assert_eq!(
            assemble(&[
                (Stdout, 1, "he"),
                (Stderr, 2, "oops\nag"),
                (Stdout, 3, "llo\r\n\nend"),
            ]),
            [
                (Stderr, 2, "oops\n".into()),
                (Stdout, 1, "hello\r\n".into()),
                (Stdout, 3, "\n".into()),
                (Stderr, 2, "ag".into()),
                (Stdout, 3, "end".into()),
            ]
        );
    }

    #[test]
    fn long_lines_are_split() {
        let long = "x".repeat(MAX_LINE_BYTES + 5) + "\n";
        let lines = assemble(&[
            (Output::Stdout, 1, &long[..7]),
            (Output::Stdout, 2, &long[7..]),
        ]);
        let lengths: Vec<usize> = lines.iter().map(|(_, _, text)| text.len()).collect();
        assert_eq!(lengths, [MAX_LINE_BYTES, 6]);
    }

    #[test]
    fn tail_keeps_last_matching_lines() {
        let line = |secs, output| LogLine {
            output,
            time: Time::from_secs(secs),
            bytes: Bytes::new(),
        };
        let options = LogOptions {
            since: Some(Time::from_secs(2)),
            until: Some(Time::from_secs(5)),
            only: Some(Output::Stdout),
            ..LogOptions::default()
        };
        let mut tail = Tail::new(Some(2));
        for secs in 0..9 {
            for line in [line(secs, Output::Stdout), line(secs, Output::Stderr)] {
                if matches_options(&options, &line) {
                    tail.push(line);
                }
            }
        }
        let times: Vec<i64> = tail
            .into_lines()
            .iter()
            .map(|line| line.time.secs())
            .collect();
        assert_eq!(times, [4, 5]);
        let mut empty = Tail::new(Some(0));
        empty.push(line(1, Output::Stdout));
        assert!(empty.into_lines().is_empty());
    }
}
