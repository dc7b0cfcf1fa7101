//! Decides whether a step did what its transcript expects.

use std::fmt::Write as _;

use crate::parse::{Format, Output};

/// What a step did.
pub struct Outcome {
    pub finished: bool,
    pub output: Output,
    /// Empty if the format makes it a part of the output.
    pub stderr: String,
    pub(crate) failures: Vec<Failure>,
}

/// A command that failed outside a condition.
pub(crate) struct Failure {
    /// The number of functions and subshells around the command.
    pub(crate) depth: usize,
    pub(crate) description: String,
}

impl Outcome {
    /// The error is a report of what happened instead.
    pub fn check(&self, expected: &Output, format: Format) -> Result<(), String> {
        let actual = &self.output;
        let lines_match = if format == Format::Terminal {
            output_matches(
                &normalize_whitespace(expected.lines.iter()),
                &normalize_whitespace(actual.lines.join("\n").trim_end().lines()),
            )
        } else {
            actual.lines == expected.lines
        };
        let problem = if !self.finished {
            "it did not finish"
        } else if actual.status != expected.status {
            "its exit status differs"
        } else if self.hides_a_failure() {
            "one of its commands failed"
        } else if !lines_match {
            "its output differs"
        } else {
            return Ok(());
        };
        let mut report = format!("{problem}\n");
        for failure in &self.failures {
            let _ = writeln!(report, "{}", failure.description);
        }
        let _ = write!(report, "--- actual\n{actual}--- expected\n{expected}");
        if !self.stderr.is_empty() {
            let _ = write!(report, "--- stderr\n{}", self.stderr);
        }
        Err(report)
    }

    /// A step's exit status accounts for one failure, which bash reports again at each level that it leaves.
    fn hides_a_failure(&self) -> bool {
        if self.output.status == 0 {
            return !self.failures.is_empty();
        }
        let follows = |inner: &Failure, outer: &Failure| {
            // `eval` is a level that bash does not count.
            inner.depth > outer.depth || outer.description.starts_with("`eval ")
        };
        !self.failures.is_sorted_by(follows)
    }
}

/// Collapses whitespace, because column widths depend on values such as ages.
fn normalize_whitespace<S: AsRef<str>>(lines: impl Iterator<Item = S>) -> Vec<String> {
    let words = |line: S| {
        let words: Vec<&str> = line.as_ref().split_whitespace().collect();
        words.join(" ")
    };
    lines.map(words).collect()
}

fn output_matches<W: AsRef<str>, S: AsRef<str>>(expected: &[W], actual: &[S]) -> bool {
    match (expected, actual) {
        ([], []) => true,
        ([any, rest @ ..], _) if any.as_ref() == "…" => {
            (0..=actual.len()).any(|skipped| output_matches(rest, &actual[skipped..]))
        }
        ([expected, rest @ ..], [line, more @ ..]) => {
            line_matches(expected.as_ref(), line.as_ref()) && output_matches(rest, more)
        }
        _ => false,
    }
}

fn line_matches(expected: &str, line: &str) -> bool {
    let Some((before, after)) = expected.split_once('…') else {
        return expected == line;
    };
    let Some(rest) = line.strip_prefix(before) else {
        return false;
    };
    let mut ends = rest.char_indices().map(|(at, _)| at).chain([rest.len()]);
    ends.any(|at| line_matches(after, &rest[at..]))
}

#[test]
fn ellipsis_matches_any_text() {
    let actual = ["a", "b c", "d"];
    for expected in [
        &["a", "b c", "d"][..],
        &["…"],
        &["a", "…", "d"],
        &["a", "b …", "…d…"],
    ] {
        assert!(output_matches(expected, &actual), "{expected:?}");
    }
    for expected in [&["a", "b c"][..], &["…", "c"], &["a", "…c", "d", "e"], &[]] {
        assert!(!output_matches(expected, &actual), "{expected:?}");
    }
}
