//! Container logs on disk: each chunk of output is one record, in files that are rotated by size.
//!
//! The shim is the only writer. Any number of readers can follow a log by watching its directory.

mod file;
pub(crate) mod format;
mod json;
mod lines;
mod reader;
pub(crate) mod ship;
mod writer;

pub use crate::log::format::{FORMAT, MAX_FILES, Record, Stream};
pub use crate::log::reader::LogReader;
pub use crate::log::writer::LogWriter;

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use orc_base::Time;

    use super::*;
    use crate::spec::LogSpec;

    fn spec(dir: &tempfile::TempDir, max_bytes: u64) -> LogSpec {
        LogSpec {
            max_bytes,
            ..LogSpec::at(dir.path().join("log"))
        }
    }

    fn write(writer: &mut LogWriter, text: &str) {
        let time = Time::from_nanos(text.len() as i64);
        writer.write(Stream::Stdout, time, text.as_bytes()).unwrap();
    }

    fn read(reader: &mut LogReader) -> String {
        reader
            .map(|record| String::from_utf8(record.unwrap().bytes).unwrap())
            .collect()
    }

    #[test]
    fn records_round_trip() {
        let dir = tempfile::tempdir().unwrap();
        let spec = spec(&dir, 1 << 20);
        let mut writer = LogWriter::open(&spec).unwrap();
        let mut reader = LogReader::from_start(&spec.path);
        assert!(reader.next().is_none());
        for (stream, bytes) in [
            (Stream::Stdout, &b"\0\xff no newline"[..]),
            (Stream::Stderr, b""),
            (Stream::Stderr, b"two\nlines\n"),
        ] {
            let time = Time::from_nanos(-5);
            writer.write(stream, time, bytes).unwrap();
            let record = reader.next().unwrap().unwrap();
            assert_eq!(
                record,
                Record {
                    stream,
                    at: time,
                    bytes: bytes.to_vec()
                }
            );
            assert!(reader.next().is_none());
        }
    }

    #[test]
    fn rotates_and_readers_follow() {
        let dir = tempfile::tempdir().unwrap();
        let spec = spec(&dir, 200);
        let mut writer = LogWriter::open(&spec).unwrap();
        let mut follower = LogReader::from_start(&spec.path);
        let mut all = String::new();
        let mut followed = String::new();
        for index in 0..100 {
            let line = format!("line {index}\n");
            write(&mut writer, &line);
            all += &line;
            if index % 7 == 0 {
                followed += &read(&mut follower);
            }
        }
        followed += &read(&mut follower);
        assert_eq!(followed, all);

        let retained = read(&mut LogReader::from_start(&spec.path));
        assert!(
            all.ends_with(&retained) && retained.len() > 100,
            "{retained}"
        );
        let files = orc_base::fs::list(dir.path()).unwrap();
        assert_eq!(files.len(), 3, "{files:?}");
        for file in files {
            assert!(file.metadata().unwrap().len() <= 200 + 30);
        }
        assert_eq!(read(&mut LogReader::from_end(&spec.path).unwrap()), "");
    }

    /// Each line fills a file. The result has `!` where the reader reports a gap.
    fn read_after_rotations(max_files: u32, rotations: i64) -> String {
        let dir = tempfile::tempdir().unwrap();
        let spec = LogSpec {
            max_files,
            ..spec(&dir, 20)
        };
        let write_line = |index| {
            // A new writer each time, as after a restart.
            let (mut writer, line) = (LogWriter::open(&spec).unwrap(), format!("{index} "));
            let time = Time::from_nanos(index);
            writer.write(Stream::Stdout, time, line.as_bytes()).unwrap();
        };
        write_line(0);
        let mut reader = LogReader::from_start(&spec.path);
        assert_eq!(read(&mut reader), "0 ");
        (1..=rotations).for_each(write_line);
        let text = |record: orc_base::Result<Record>| match record {
            Ok(record) => String::from_utf8(record.bytes).unwrap(),
            Err(error) if error.kind() == orc_base::Kind::Expired => "! ".to_owned(),
            Err(error) => panic!("{error}"),
        };
        reader.map(text).collect()
    }

    #[test]
    fn lagging_reader_reports_a_gap_only_if_it_has_missed_a_file() {
        assert_eq!(read_after_rotations(1, 1), "1 ");
        assert_eq!(read_after_rotations(1, 2), "! 2 ");
        assert_eq!(read_after_rotations(3, 2), "1 2 ");
        assert_eq!(read_after_rotations(3, 3), "1 2 3 ");
        assert_eq!(read_after_rotations(3, 4), "! 2 3 4 ");
        assert_eq!(read_after_rotations(3, 50), "! 48 49 50 ");
    }

    #[test]
    fn tails_by_lines_over_records_and_files() {
        let dir = tempfile::tempdir().unwrap();
        let spec = spec(&dir, 100);
        let mut writer = LogWriter::open(&spec).unwrap();
        for chunk in ["a\nb\n", "c", "c\nd\n", "e\n", "f\ng", "g\n"] {
            write(&mut writer, chunk);
        }
        let tail = |lines| read(&mut LogReader::tail(&spec.path, lines).unwrap());
        assert_eq!(tail(0), "");
        assert_eq!(tail(1), "gg\n");
        assert_eq!(tail(2), "f\ngg\n");
        assert_eq!(tail(4), "d\ne\nf\ngg\n");
        assert_eq!(tail(5), "cc\nd\ne\nf\ngg\n");
        assert_eq!(tail(6), "b\ncc\nd\ne\nf\ngg\n");
        assert_eq!(tail(99), "a\nb\ncc\nd\ne\nf\ngg\n");
        write(&mut writer, "unfinished");
        assert_eq!(tail(1), "unfinished");
        assert_eq!(tail(2), "gg\nunfinished");
    }

    #[test]
    fn tails_one_stream_up_to_a_time() {
        let dir = tempfile::tempdir().unwrap();
        // Three files, each of several blocks.
        let spec = spec(&dir, 200_000);
        let mut writer = LogWriter::open(&spec).unwrap();
        for number in 0..20_000 {
            let stream = [Stream::Stdout, Stream::Stderr][usize::from(number % 1000 == 0)];
            let (time, line) = (Time::from_nanos(number), format!("{number}\n"));
            writer.write(stream, time, line.as_bytes()).unwrap();
        }
        let first = |lines, stream, until: Option<i64>| {
            let reader = LogReader::tail_of(&spec.path, lines, stream, until.map(Time::from_nanos));
            read(&mut reader.unwrap())
                .lines()
                .next()
                .unwrap()
                .to_owned()
        };
        assert_eq!(first(15_000, None, None), "5000");
        for until in (10..20_000).step_by(997) {
            assert_eq!(first(3, None, Some(until)), (until - 2).to_string());
        }
        assert_eq!(first(3, None, Some(-1)), "0");
        // It starts after the last line that is not wanted.
        assert_eq!(first(2, Some(Stream::Stderr), None), "17001");
        assert_eq!(first(1, Some(Stream::Stderr), Some(5500)), "4001");
    }

    #[test]
    fn a_torn_tail_is_ignored_and_then_removed() {
        let dir = tempfile::tempdir().unwrap();
        let spec = spec(&dir, 1 << 20);
        write(&mut LogWriter::open(&spec).unwrap(), "whole\n");
        let complete = std::fs::read(&spec.path).unwrap();
        for cut in 1..complete.len() {
            let mut torn = complete.clone();
            torn.extend(&complete[..cut]);
            std::fs::write(&spec.path, &torn).unwrap();
            let mut reader = LogReader::from_start(&spec.path);
            assert_eq!(read(&mut reader), "whole\n", "truncated at byte {cut}");
            let mut tail = LogReader::tail(&spec.path, 9).unwrap();
            assert_eq!(read(&mut tail), "whole\n", "truncated at byte {cut}");
            write(&mut LogWriter::open(&spec).unwrap(), "next\n");
            assert_eq!(read(&mut reader), "next\n", "truncated at byte {cut}");
        }
    }

    #[test]
    fn corruption_yields_one_error() {
        let dir = tempfile::tempdir().unwrap();
        let spec = spec(&dir, 1 << 20);
        let mut writer = LogWriter::open(&spec).unwrap();
        write(&mut writer, "good\n");
        drop(writer);
        let mut bytes = std::fs::read(&spec.path).unwrap();
        bytes.extend([0xff; 4096]);
        std::fs::write(&spec.path, bytes).unwrap();
        let mut reader = LogReader::from_start(&spec.path);
        assert_eq!(reader.next().unwrap().unwrap().bytes, b"good\n");
        assert!(reader.next().unwrap().is_err());
        assert!(reader.next().is_none());
    }

    #[test]
    fn rejects_symlinks_and_directories() {
        let dir = tempfile::tempdir().unwrap();
        let secret = dir.path().join("secret");
        std::fs::write(&secret, b"secret").unwrap();
        let link = dir.path().join("link");
        symlink(&secret, &link).unwrap();
        assert!(LogReader::from_start(&link).next().unwrap().is_err());
        assert!(LogReader::tail(&link, 3).is_err());
        assert!(LogWriter::open(&LogSpec::at(&link)).is_err());
        assert!(LogReader::from_start(dir.path()).next().unwrap().is_err());
        assert_eq!(std::fs::read(&secret).unwrap(), b"secret");
    }
}
