//! The bash code that runs steps, and the files in which it leaves their results.

use std::path::{Path, PathBuf};

use crate::outcome::{Failure, Outcome};
use crate::parse::{Format, Output, Step};

/// The results of the steps of one shell, in hidden files of a directory.
///
/// The journal itself has the lines `failed DEPTH STATUS COMMAND` and `finished STEP STATUS`. A failure of a
/// background job therefore counts against the step during which it happens.
pub struct Journal(PathBuf);

impl Journal {
    pub fn new(directory: &Path, shell: usize) -> Self {
        Self(directory.join(format!(".journal-{shell}")))
    }

    /// The code that the shell runs before its first step.
    pub fn prelude(&self) -> String {
        format!(
            r#"{}
_journal='{}'
: >"$_journal"
_failed() {{ echo "failed $((${{#FUNCNAME[@]}} + BASH_SUBSHELL)) $1 ${{2//$'\n'/ }}" >>"$_journal"; }}
set -o errtrace -o pipefail
trap '_failed $? "$BASH_COMMAND"' ERR
"#,
            include_str!("helpers.sh"),
            self.0.display()
        )
    }

    /// The code that runs a step, whose `number` is unique within the shell.
    pub fn script(&self, number: usize, step: &Step) -> String {
        let file = format!("\"$_journal\"-{number}");
        let streams = match step.format {
            Format::Terminal => "2>&1".to_owned(),
            Format::Stdout => format!("2>{file}.err"),
            Format::Recorded => format!("2>{file}.err 3>&1"),
        };
        format!(
            "{{ {}\n}} </dev/null >{file}.out {streams}; echo finished {number} $? >>\"$_journal\"\n",
            step.command
        )
    }

    /// What a step has done so far.
    pub fn outcome(&self, number: usize) -> Outcome {
        let (mut failures, mut status) = (Vec::new(), None);
        for line in self.read("").lines() {
            match line.splitn(4, ' ').collect::<Vec<_>>()[..] {
                ["finished", step, code] if step == number.to_string() => {
                    status = code.parse().ok();
                    break;
                }
                ["finished", ..] => failures.clear(),
                ["failed", depth, code, command] => failures.push(Failure {
                    depth: depth.parse().expect("parse the depth"),
                    description: format!("`{command}` exited with {code}"),
                }),
                _ => panic!("invalid line in the journal: {line}"),
            }
        }
        let stdout = self.read(&format!("-{number}.out"));
        Outcome {
            finished: status.is_some(),
            output: Output {
                lines: stdout.lines().map(|line| line.trim_end().into()).collect(),
                status: status.unwrap_or_default(),
            },
            stderr: self.read(&format!("-{number}.err")),
            failures,
        }
    }

    fn read(&self, suffix: &str) -> String {
        let bytes = std::fs::read(format!("{}{suffix}", self.0.display()));
        String::from_utf8_lossy(&bytes.unwrap_or_default()).into_owned()
    }
}
