//! Parses transcripts, and updates those that are recorded from Docker.

use std::fmt::{self, Display};
use std::ops::Range;

use crate::lost_status;

/// How a transcript states the output of its commands.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Format {
    /// Standard output and standard error, with `…` for any text.
    Terminal,
    /// Exactly the standard output.
    Stdout,
    /// Exactly the standard output, behind `|`. That leaves room for the markers `===`, `---` and `~~~`.
    Recorded,
}

/// The output and the exit status of a command.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Output {
    pub lines: Vec<String>,
    pub status: u8,
}

impl Display for Output {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        for line in &self.lines {
            writeln!(out, "{}", format!("| {line}").trim_end())?;
        }
        if self.status != 0 {
            writeln!(out, "[{}]", self.status)?;
        }
        Ok(())
    }
}

/// A deliberate difference from Docker's output.
#[derive(Debug)]
pub struct Difference {
    /// The setup that this applies to. `None` means both `engine` and `orc`.
    only: Option<String>,
    /// The first column of its row in the manual's table of differences.
    pub topic: String,
    output: Output,
}

#[derive(Debug)]
pub struct Step {
    /// 1-based line number.
    pub line: usize,
    pub command: String,
    pub format: Format,
    pub expected: Output,
    /// The 0-based line range of the recorded output.
    span: Range<usize>,
    pub differences: Vec<Difference>,
}

impl Step {
    /// The output in a setup of the comparison with Docker.
    pub fn expected_on(&self, setup: &str) -> &Output {
        let applies = |difference: &&Difference| {
            setup != "docker" && difference.only.as_ref().is_none_or(|only| only == setup)
        };
        let difference = self.differences.iter().find(applies);
        difference.map_or(&self.expected, |difference| &difference.output)
    }
}

#[derive(Debug, Default)]
pub struct Scenario {
    pub title: String,
    pub steps: Vec<Step>,
}

/// The steps of all scenarios. Panics if the transcript is invalid.
#[track_caller]
pub fn steps(text: &str, format: Format) -> Vec<Step> {
    let scenarios = parse(text, format).expect("parse the transcript");
    scenarios.into_iter().flat_map(|one| one.steps).collect()
}

/// Only [`Format::Recorded`] has titles, and more than one scenario.
pub fn parse(text: &str, format: Format) -> Result<Vec<Scenario>, String> {
    let recorded = format == Format::Recorded;
    let mut scenarios = Vec::from_iter((!recorded).then(Scenario::default));
    let mut lines = text.lines().zip(1..).peekable();
    while let Some((text, line)) = lines.next() {
        let invalid = || format!("line {line}: unexpected {text:?}");
        let (marker, rest) = text.split_once(' ').unwrap_or((text, ""));
        let mut command = rest.to_owned();
        let mut end = line;
        match marker {
            "#" => continue,
            "$" => {
                let continues = |text: &str| text == ">" || text.starts_with("> ");
                while let Some((more, _)) = lines.next_if(|(text, _)| continues(text)) {
                    command += &format!("\n{}", more.get(2..).unwrap_or_default());
                    end += 1;
                }
                lost_status::check(&command).map_err(|error| format!("line {line}: {error}"))?;
            }
            "===" if recorded => {
                scenarios.push(Scenario {
                    title: command,
                    steps: Vec::new(),
                });
                continue;
            }
            "---" if recorded => {
                let is_content = |text: &str| {
                    !["$ ", "--- ", "=== "]
                        .iter()
                        .any(|marker| text.starts_with(marker))
                };
                command = format!("install -D -m644 /dev/stdin '{rest}' <<'END OF FILE'\n");
                while let Some((content, _)) = lines.next_if(|(text, _)| is_content(text)) {
                    command += &format!("{content}\n");
                    end += 1;
                }
                command += "END OF FILE";
            }
            _ => {
                match scenarios.last_mut().and_then(|last| last.steps.last_mut()) {
                    Some(step) if !recorded => step.expected.lines.push(text.trim_end().into()),
                    _ if text.is_empty() => {}
                    step => step
                        .and_then(|step| parse_recorded_line(step, marker, rest, line))
                        .ok_or_else(invalid)?,
                }
                continue;
            }
        }
        scenarios.last_mut().ok_or_else(invalid)?.steps.push(Step {
            line,
            command,
            format,
            expected: Output::default(),
            span: end..end,
            differences: Vec::new(),
        });
    }
    if !recorded {
        for Step { expected, .. } in &mut scenarios[0].steps {
            while expected.lines.pop_if(|line| line.is_empty()).is_some() {}
            if let Some(status) = expected.lines.last().and_then(|line| parse_status(line)) {
                expected.status = status;
                expected.lines.pop();
            }
        }
    }
    Ok(scenarios)
}

fn parse_status(line: &str) -> Option<u8> {
    line.strip_prefix('[')?.strip_suffix(']')?.parse().ok()
}

/// Parses an output, exit status or `~~~` line into `step`. Returns `None` if the line is malformed.
fn parse_recorded_line(step: &mut Step, marker: &str, rest: &str, line: usize) -> Option<()> {
    if marker == "~~~" {
        let qualified = rest
            .split_once(": ")
            .filter(|(setup, _)| ["engine", "orc"].contains(setup));
        step.differences.push(Difference {
            only: qualified.map(|(setup, _)| setup.to_owned()),
            topic: qualified.map_or(rest, |(_, topic)| topic).to_owned(),
            output: Output::default(),
        });
        return Some(());
    }
    let output = if let Some(difference) = step.differences.last_mut() {
        &mut difference.output
    } else {
        step.span.end = line;
        &mut step.expected
    };
    if marker == "|" {
        output.lines.push(rest.trim_end().to_owned());
    } else {
        output.status = parse_status(marker)?;
    }
    Some(())
}

/// Replaces Docker's recorded output for the given steps, which must be in file order.
pub fn record(text: &str, outputs: &[(&Step, Output)]) -> String {
    let mut lines: Vec<String> = text.lines().map(|line| format!("{line}\n")).collect();
    for (step, output) in outputs.iter().rev() {
        lines.splice(step.span.clone(), [output.to_string()]);
    }
    lines.concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "=== one\n--- a\n| content\n$ first\n> more\n| old\n[2]\n~~~ orc: Logs\n| own\n# comment\n$ second\n";

    #[test]
    fn a_difference_applies_only_to_its_setup() {
        let scenarios = parse(TEXT, Format::Recorded).unwrap();
        let step = &scenarios[0].steps[1];
        assert_eq!(step.command, "first\nmore");
        let expected = ["docker", "engine", "orc"].map(|setup| step.expected_on(setup).to_string());
        assert_eq!(expected, ["| old\n[2]\n", "| old\n[2]\n", "| own\n"]);
    }

    #[test]
    fn recording_changes_only_dockers_output() {
        let scenarios = parse(TEXT, Format::Recorded).unwrap();
        let output = |line: &str| Output {
            lines: vec![line.to_owned()],
            status: 0,
        };
        let steps = &scenarios[0].steps;
        let recorded = record(TEXT, &[(&steps[1], output("new")), (&steps[2], output(""))]);
        assert_eq!(recorded, TEXT.replace("| old\n[2]", "| new") + "|\n");
    }

    #[test]
    fn a_stray_line_is_an_error() {
        let error = parse("=== one\n$ true\noutput\n", Format::Recorded).unwrap_err();
        assert_eq!(error, "line 3: unexpected \"output\"");
    }
}
