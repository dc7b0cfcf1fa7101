//! Sessions at a shell, written down as they look: what is typed, and below it what comes back.
//!
//! ```text
//! # A remark.
//! $ kubectl get pod one
//! NAME   READY   STATUS    RESTARTS   AGE
//! one    1/1     Running   0          …s
//! $ kubectl get pod two
//! Error from server (NotFound): pods "two" not found
//! [1]
//! ```
//!
//! `…` stands for any text, and alone on a line for any lines; a last line `[1]` is the exit code, which is 0
//! otherwise. A command goes on in lines that begin with `> `. All are typed into one bash, so variables and
//! jobs stay.

use std::io::{BufRead, BufReader, Write};
use std::path::PathBuf;
use std::process::{Child, ChildStdin, Command, Stdio};
use std::sync::mpsc::{Receiver, channel};
use std::time::Duration;

/// How long one command may take.
const PATIENCE: Duration = Duration::from_secs(60);

/// A command and what it is expected to say.
struct Step {
    line: usize,
    command: String,
    wanted: Vec<String>,
    code: i32,
}

/// Types the commands of some texts into one bash, which `shell` starts in `directory`; panics at the first that
/// says something else than is written there.
#[track_caller]
pub(crate) fn replay(shell: &mut Command, directory: PathBuf, texts: &[String]) {
    let mut typist = Typist::new(shell, directory);
    for step in texts.iter().flat_map(|text| steps(text)) {
        let (said, code) = typist.run(&step.command);
        assert!(
            code == step.code && fits(&words(step.wanted.iter()), &words(said.trim_end().lines())),
            "line {}: `{}` ended with {code} and said\n{said}--- instead of {} and\n{}",
            step.line,
            step.command,
            step.code,
            step.wanted.join("\n"),
        );
    }
}

fn steps(text: &str) -> Vec<Step> {
    let mut steps: Vec<Step> = Vec::new();
    for (number, line) in text.lines().enumerate() {
        if let Some(command) = line.strip_prefix("$ ") {
            steps.push(Step {
                line: number + 1,
                command: command.to_owned(),
                wanted: Vec::new(),
                code: 0,
            });
        } else if line.starts_with("# ") {
            continue;
        } else if let Some(step) = steps.last_mut() {
            match line.strip_prefix("> ") {
                Some(more) if step.wanted.is_empty() => step.command += &format!("\n{more}"),
                _ => step.wanted.push(line.to_owned()),
            }
        }
    }
    for step in &mut steps {
        while step.wanted.pop_if(|line| line.is_empty()).is_some() {}
        let last = step.wanted.last().and_then(|line| line.strip_prefix('['));
        let code = last.and_then(|rest| rest.strip_suffix(']')?.parse().ok());
        if let Some(code) = code {
            step.code = code;
            step.wanted.pop();
        }
    }
    steps
}

/// Lines without their columns: how wide those are depends on ages.
fn words<S: AsRef<str>>(lines: impl Iterator<Item = S>) -> Vec<String> {
    let words = |line: S| {
        let words: Vec<&str> = line.as_ref().split_whitespace().collect();
        words.join(" ")
    };
    lines.map(words).collect()
}

fn fits<W: AsRef<str>, S: AsRef<str>>(wanted: &[W], said: &[S]) -> bool {
    match (wanted, said) {
        ([], []) => true,
        ([any, rest @ ..], _) if any.as_ref() == "…" => {
            (0..=said.len()).any(|skipped| fits(rest, &said[skipped..]))
        }
        ([wanted, rest @ ..], [line, more @ ..]) => {
            line_fits(wanted.as_ref(), line.as_ref()) && fits(rest, more)
        }
        _ => false,
    }
}

fn line_fits(wanted: &str, line: &str) -> bool {
    let Some((before, after)) = wanted.split_once('…') else {
        return wanted == line;
    };
    let Some(rest) = line.strip_prefix(before) else {
        return false;
    };
    let mut ends = rest.char_indices().map(|(at, _)| at).chain([rest.len()]);
    ends.any(|at| line_fits(after, &rest[at..]))
}

/// Who types.
struct Typist {
    bash: Child,
    keys: ChildStdin,
    codes: Receiver<String>,
    directory: PathBuf,
    typed: usize,
}

impl Typist {
    fn new(shell: &mut Command, directory: PathBuf) -> Self {
        std::fs::create_dir_all(&directory).expect("a directory");
        let started = shell
            .current_dir(&directory)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::inherit())
            .spawn();
        let mut bash = started.expect("a shell");
        let keys = bash.stdin.take().expect("its input");
        let output = BufReader::new(bash.stdout.take().expect("its output"));
        let (code, codes) = channel();
        std::thread::spawn(move || {
            let mut lines = output.lines().map_while(Result::ok);
            lines.all(|line| code.send(line).is_ok())
        });
        Self {
            bash,
            keys,
            codes,
            directory,
            typed: 0,
        }
    }

    /// What a command says on both outputs, and its exit code.
    #[track_caller]
    fn run(&mut self, command: &str) -> (String, i32) {
        self.typed += 1;
        let file = self.directory.join(format!(".said-{}", self.typed));
        let name = file.display();
        let typed = format!("{{ {command}\n}} </dev/null >'{name}' 2>&1; echo $?\n");
        let typed = self.keys.write_all(typed.as_bytes());
        typed.expect("the shell has gone");
        let code = self.codes.recv_timeout(PATIENCE);
        let said = std::fs::read(file).unwrap_or_default();
        let said = String::from_utf8_lossy(&said).into_owned();
        let Ok(code) = code else {
            panic!("`{command}` did not end within {PATIENCE:?}; it said\n{said}");
        };
        (said, code.parse().expect("an exit code"))
    }
}

impl Drop for Typist {
    fn drop(&mut self) {
        let _ = self.bash.kill();
        let _ = self.bash.wait();
    }
}

#[test]
fn any_text_is_any_text() {
    let said = ["a", "b c", "d"];
    for wanted in [
        &["a", "b c", "d"][..],
        &["…"],
        &["a", "…", "d"],
        &["a", "b …", "…d…"],
    ] {
        assert!(fits(wanted, &said), "{wanted:?}");
    }
    for wanted in [&["a", "b c"][..], &["…", "c"], &["a", "…c", "d", "e"], &[]] {
        assert!(!fits(wanted, &said), "{wanted:?}");
    }
}
