//! One container's log in the CRI format: `TIME STREAM F|P TEXT`.
//!
//! The file is its own checkpoint. A copy always reads the container's log from the start, and skips what is there.

use std::collections::HashMap;
use std::fs::File;
use std::io::{BufRead as _, BufReader, Write as _};
use std::path::{Path, PathBuf};

use orc_base::{Result, Time};
use orc_host::stream::{LogLine, Output};
use rustix::fs::{Mode, OFlags};

/// The kubelet's default. One rotated file is kept.
const MAX_BYTES: u64 = 10 << 20;

pub(super) struct LogFile {
    path: PathBuf,
    file: File,
    /// For each stream, the time of its last copied line, and how many lines have that time.
    copied: HashMap<Output, (Time, usize)>,
}

pub(super) fn rotated(path: &Path) -> PathBuf {
    path.with_extension("log.1")
}

fn open(path: &Path, flags: OFlags) -> Result<File> {
    let flags = flags
        | OFlags::RDWR
        | OFlags::APPEND
        | OFlags::NOFOLLOW
        | OFlags::NONBLOCK
        | OFlags::CLOEXEC;
    Ok(rustix::fs::open(path, flags, Mode::from_raw_mode(0o640))?.into())
}

fn parse(line: &[u8]) -> Option<(Time, Output)> {
    let mut fields = line.split(|byte| *byte == b' ');
    let time = str::from_utf8(fields.next()?).ok()?.parse().ok()?;
    Some((
        time,
        if fields.next()? == b"stdout" {
            Output::Stdout
        } else {
            Output::Stderr
        },
    ))
}

impl LogFile {
    pub(super) fn create(path: &Path) -> Result<()> {
        open(path, OFlags::CREATE).map(drop)
    }

    pub(super) fn open(path: &Path) -> Result<Self> {
        let (previous, file) = (
            open(&rotated(path), OFlags::empty()).ok(),
            open(path, OFlags::CREATE)?,
        );
        let mut copied = HashMap::new();
        for part in previous.iter().chain([&file]) {
            let (mut reader, mut line, mut length) = (BufReader::new(part), Vec::new(), 0);
            while reader.read_until(b'\n', &mut line)? > 0 && line.ends_with(b"\n") {
                if let Some((time, output)) = parse(&line) {
                    // A quiet stream's last line may have been rotated away.
                    if copied.is_empty() && previous.is_some() {
                        copied.extend(
                            [Output::Stdout, Output::Stderr].map(|output| (output, (time, 0))),
                        );
                    }
                    let last = copied.entry(output).or_insert((time, 0));
                    *last = (time, if last.0 == time { last.1 + 1 } else { 1 });
                }
                length += line.len() as u64;
                line.clear();
            }
            if !line.is_empty() {
                part.set_len(length)?;
            }
        }
        Ok(Self {
            path: path.to_owned(),
            file,
            copied,
        })
    }

    pub(super) fn append(&mut self, lines: &[LogLine]) -> Result<()> {
        let mut bytes = Vec::new();
        for line in lines.iter().filter(|line| self.is_new(line)) {
            let stream = if line.output == Output::Stdout {
                "stdout"
            } else {
                "stderr"
            };
            // The engine cuts long lines at 16 KiB. A shorter one without a line feed is the container's last.
            let (tag, text) = match line.bytes.strip_suffix(b"\n") {
                None if line.bytes.len() >= 16 << 10 => ('P', &line.bytes[..]),
                text => ('F', text.unwrap_or(&line.bytes)),
            };
            // The parsers of shippers expect a fraction.
            write!(
                bytes,
                "{} {stream} {tag} ",
                orc_docker_api::rfc3339_nano_fixed(line.time)
            )?;
            bytes.extend_from_slice(text);
            bytes.push(b'\n');
        }
        self.file.write_all(&bytes)?;
        if self.file.metadata()?.len() >= MAX_BYTES {
            std::fs::rename(&self.path, rotated(&self.path))?;
            self.file = open(&self.path, OFlags::CREATE)?;
        }
        Ok(())
    }

    fn is_new(&mut self, line: &LogLine) -> bool {
        match self.copied.get_mut(&line.output) {
            Some((time, _)) if line.time < *time => false,
            Some((time, count @ 1..)) if line.time == *time => {
                *count -= 1;
                false
            }
            _ => {
                self.copied.remove(&line.output);
                true
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn line(second: i64, output: Output, text: &str) -> LogLine {
        LogLine {
            output,
            time: Time::from_secs(second),
            bytes: text.to_owned().into(),
        }
    }

    #[test]
    fn resumes_after_any_byte() {
        let lines = [
            line(2, Output::Stdout, "a\n"),
            line(2, Output::Stdout, "a\n"),
            line(1, Output::Stderr, "\n"),
            line(3, Output::Stdout, "end"),
        ];
        let expected = "1970-01-01T00:00:02.000000000Z stdout F a\n".repeat(2)
            + "1970-01-01T00:00:01.000000000Z stderr F \n1970-01-01T00:00:03.000000000Z stdout F end\n";
        let file = tempfile::NamedTempFile::new().unwrap();
        for length in 0..=expected.len() {
            std::fs::write(&file, &expected[..length]).unwrap();
            LogFile::open(file.path()).unwrap().append(&lines).unwrap();
            assert_eq!(
                std::fs::read_to_string(&file).unwrap(),
                expected,
                "{length}"
            );
        }
    }

    #[test]
    fn does_not_repeat_rotated_lines() {
        let directory = tempfile::tempdir().unwrap();
        let (path, long) = (
            directory.path().join("0.log"),
            "x".repeat(MAX_BYTES as usize),
        );
        let lines = [
            line(1, Output::Stderr, "early\n"),
            line(2, Output::Stdout, &long),
            line(3, Output::Stdout, &long),
            line(4, Output::Stderr, "late\n"),
        ];
        for count in 1..=lines.len() {
            LogFile::open(&path)
                .unwrap()
                .append(&lines[..count])
                .unwrap();
        }
        assert_eq!(
            std::fs::read_to_string(&path).unwrap(),
            "1970-01-01T00:00:04.000000000Z stderr F late\n"
        );
        assert!(
            std::fs::read(rotated(&path))
                .unwrap()
                .starts_with(b"1970-01-01T00:00:03.000000000Z stdout P xx")
        );
    }
}
