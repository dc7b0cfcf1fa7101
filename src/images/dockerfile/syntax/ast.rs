//! The syntax tree of a Dockerfile, before variable expansion.
//!
//! `parse` builds it and the planner reads it. Each instruction carries its location, for error messages.

use orc_host::image::Healthcheck;

use crate::graph::Network;
use crate::syntax::checks::{Checks, Warning};
use crate::syntax::source::Source;

/// A parsed Dockerfile.
#[derive(Debug, Clone, PartialEq)]
pub struct Dockerfile {
    /// The file's name and text, for error messages.
    pub source: Source,
    pub directives: Directives,
    /// The `ARG`s before the first `FROM`.
    pub global_args: Vec<Instruction>,
    /// Never empty.
    pub stages: Vec<Stage>,
    /// The parser's warnings. The planner decides which of them to report.
    pub warnings: Vec<Warning>,
}

/// Parser directives: `# name=value` lines at the top of the file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Directives {
    /// The requested frontend. It is never loaded: orc parses the file itself.
    pub syntax: Option<String>,
    /// The escape and line continuation character: a backslash or a backtick.
    pub escape: char,
    /// The configuration of the build checks.
    pub check: Checks,
}

/// A `FROM` and the instructions that follow it.
#[derive(Debug, Clone, PartialEq)]
pub struct Stage {
    /// The base image, stage or context. May contain variables.
    pub base: String,
    /// The stage's name, in lowercase.
    pub name: Option<String>,
    /// `--platform`. May contain variables.
    pub platform: Option<String>,
    /// The location of the `FROM`.
    pub from: Location,
    pub instructions: Vec<Instruction>,
}

/// The position and source text of an instruction.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Location {
    /// The 1-based number of its first line.
    pub line: usize,
    /// The keyword as written.
    pub keyword: String,
    /// The whole instruction joined into one line, without heredocs.
    pub text: String,
    /// The comments directly above it, without the `#`.
    pub comments: Vec<String>,
}

#[derive(Debug, Clone, PartialEq)]
pub struct Instruction {
    pub location: Location,
    pub kind: Kind,
}

/// An instruction's type and arguments. Strings are as written, with quotes and variables intact.
#[derive(Debug, Clone, PartialEq)]
pub enum Kind {
    Add(CopyArgs),
    Arg(Vec<Argument>),
    Cmd(Command),
    Copy(CopyArgs),
    Entrypoint(Command),
    Env(Vec<Pair>),
    /// The ports, sorted as strings.
    Expose(Vec<String>),
    Healthcheck(Healthcheck),
    Label(Vec<Pair>),
    Maintainer(String),
    /// The trigger instruction as text, with its heredocs on the following lines.
    OnBuild(String),
    Run(Run),
    Shell(Vec<String>),
    StopSignal(String),
    User(String),
    Volume(Vec<String>),
    Workdir(String),
}

impl Kind {
    /// The instruction's keyword, in uppercase.
    pub fn name(&self) -> &'static str {
        match self {
            Self::Add(_) => "ADD",
            Self::Arg(_) => "ARG",
            Self::Cmd(_) => "CMD",
            Self::Copy(_) => "COPY",
            Self::Entrypoint(_) => "ENTRYPOINT",
            Self::Env(_) => "ENV",
            Self::Expose(_) => "EXPOSE",
            Self::Healthcheck(_) => "HEALTHCHECK",
            Self::Label(_) => "LABEL",
            Self::Maintainer(_) => "MAINTAINER",
            Self::OnBuild(_) => "ONBUILD",
            Self::Run(_) => "RUN",
            Self::Shell(_) => "SHELL",
            Self::StopSignal(_) => "STOPSIGNAL",
            Self::User(_) => "USER",
            Self::Volume(_) => "VOLUME",
            Self::Workdir(_) => "WORKDIR",
        }
    }
}

/// A key-value pair of `ENV` or `LABEL`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Pair {
    pub name: String,
    pub value: String,
    /// Whether it uses the legacy `name value` syntax.
    pub legacy: bool,
}

/// A build argument declared by `ARG`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Argument {
    pub name: String,
    /// The value if no `--build-arg` sets one.
    pub default: Option<String>,
}

/// The command of a `RUN`, `CMD` or `ENTRYPOINT`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Command {
    /// The shell form.
    Shell(String),
    /// The exec form: a JSON array.
    Exec(Vec<String>),
}

/// A heredoc (here-document).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Heredoc {
    /// The delimiter. For `COPY`, also the file name.
    pub name: String,
    /// Whether variables in the body are expanded. False if the delimiter is quoted.
    pub expand: bool,
    /// `<<-`: leading tabs are stripped from each line.
    pub chomp: bool,
    /// The body as written.
    pub text: String,
}

impl Heredoc {
    /// The body, with leading tabs stripped for `<<-`.
    pub fn content(&self) -> String {
        match self.chomp {
            false => self.text.clone(),
            true => self
                .text
                .split_inclusive('\n')
                .map(|line| line.trim_start_matches('\t'))
                .collect(),
        }
    }
}

/// The arguments of a `RUN`.
#[derive(Debug, Clone, PartialEq)]
pub struct Run {
    /// Still contains the `<<NAME` redirections of its heredocs.
    pub command: Command,
    pub heredocs: Vec<Heredoc>,
    /// The `--mount` flags, which are parsed only after variable expansion.
    pub mounts: Vec<RawMount>,
    /// `--network`.
    pub network: Option<Network>,
    /// `--security=insecure`.
    pub insecure: bool,
}

/// An unparsed `--mount` flag.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RawMount {
    /// The flag's value.
    pub text: String,
    /// The `from=` option. It cannot contain variables, because it determines which stages are needed.
    pub from: Option<String>,
}

/// The arguments of a `COPY` or `ADD`.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct CopyArgs {
    /// Paths and glob patterns, and for `ADD` also URLs and Git repositories.
    pub sources: Vec<String>,
    /// Inline files.
    pub heredocs: Vec<Heredoc>,
    /// The destination.
    pub target: String,
    /// `--from`.
    pub from: Option<String>,
    /// `--chown`.
    pub chown: Option<String>,
    /// `--chmod`.
    pub chmod: Option<String>,
    /// `--link`.
    pub link: bool,
    /// `--parents`.
    pub parents: bool,
    /// `--exclude`.
    pub exclude: Vec<String>,
    /// `--checksum`.
    pub checksum: Option<String>,
    /// `--keep-git-dir`.
    pub keep_git_dir: Option<bool>,
    /// `--unpack`.
    pub unpack: Option<bool>,
}
