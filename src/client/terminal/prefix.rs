//! Prefixes the log lines of several containers with their names: `web-1  | line`.
//!
//! Names are padded to the widest, and each container keeps its colour.

use std::collections::BTreeMap;

use orc_base::Time;

use crate::color::{Color, PREFIX_COLORS};
use crate::escape;

/// The log prefixes of a project's containers.
#[derive(Debug, Clone)]
pub struct Prefixes {
    colored: bool,
    hidden: bool,
    timestamps: bool,
    width: usize,
    colors: BTreeMap<String, Color>,
}

impl Prefixes {
    /// `hidden` omits the prefix. `timestamps` adds each line's time.
    pub fn new(colored: bool, hidden: bool, timestamps: bool) -> Self {
        Self {
            colored,
            hidden,
            timestamps,
            width: 0,
            colors: BTreeMap::new(),
        }
    }

    /// Registers `name` and assigns its colour. Call it for all known names first, so that the width is
    /// stable.
    pub fn add(&mut self, name: &str) {
        self.width = self.width.max(name.chars().count());
        let next = PREFIX_COLORS[self.colors.len() % PREFIX_COLORS.len()];
        self.colors.entry(name.to_owned()).or_insert(next);
    }

    /// Formats one log line. The result always ends in a newline.
    pub fn line(&mut self, name: &str, time: Time, bytes: &[u8]) -> Vec<u8> {
        let mut output = self.prefix(name).into_bytes();
        if self.timestamps {
            output.extend(format!("{} ", timestamp(time)).into_bytes());
        }
        output.extend(bytes.strip_suffix(b"\n").unwrap_or(bytes));
        output.push(b'\n');
        output
    }

    /// Formats a status message, such as `web-1 exited with code 0`.
    pub fn status(&mut self, name: &str, text: &str) -> String {
        let line = format!("{} {text}", escape::line(name));
        match self.colors.get(name) {
            Some(color) => color.paint(&line, self.colored),
            None => line,
        }
    }

    fn prefix(&mut self, name: &str) -> String {
        if self.hidden {
            return String::new();
        }
        self.add(name);
        let width = self.width;
        let prefix = format!("{:width$}  | ", escape::line(name));
        self.colors[name].paint(&prefix, self.colored)
    }
}

/// RFC 3339 with all nine fractional digits, so that columns stay aligned.
pub fn timestamp(time: Time) -> String {
    let text = time.to_string();
    let without_zone = text.trim_end_matches('Z');
    let (seconds, fraction) = without_zone.split_once('.').unwrap_or((without_zone, ""));
    format!("{seconds}.{fraction:0<9}Z")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pads_to_the_widest_and_ends_every_line() {
        let mut prefixes = Prefixes::new(false, false, false);
        prefixes.add("web-1");
        prefixes.add("database-1");
        assert_eq!(
            prefixes.line("web-1", Time::EPOCH, b"hi\n"),
            b"web-1       | hi\n"
        );
        assert_eq!(
            prefixes.line("database-1", Time::EPOCH, b"no end"),
            b"database-1  | no end\n"
        );
        assert_eq!(
            prefixes.status("web-1", "exited with code 0"),
            "web-1 exited with code 0"
        );
    }

    #[test]
    fn each_name_keeps_its_colour() {
        let mut prefixes = Prefixes::new(true, false, false);
        let first = prefixes.line("a", Time::EPOCH, b"1");
        let _ = prefixes.line("b", Time::EPOCH, b"2");
        assert_eq!(prefixes.line("a", Time::EPOCH, b"1"), first);
        assert!(first.starts_with(b"\x1b[36ma  | \x1b[0m1"));
    }

    #[test]
    fn hidden_prefixes_and_timestamps() {
        let mut prefixes = Prefixes::new(true, true, true);
        let time: Time = "2026-01-02T03:04:05.5Z".parse().unwrap();
        assert_eq!(
            prefixes.line("a", time, b"x\n"),
            b"2026-01-02T03:04:05.500000000Z x\n"
        );
    }
}
