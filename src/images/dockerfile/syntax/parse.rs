//! Parses text into a [`Dockerfile`], grouping its statements into stages.
//!
//! The size and the numbers of instructions and stages are bounded. All syntax errors are reported in a
//! single error, each with its line.

use orc_base::{Error, Kind as ErrorKind, Result};

use crate::syntax::ast::{Dockerfile, Instruction, Kind, Location, Stage};
use crate::syntax::instructions::{self, From, Parsed};
use crate::syntax::lines::{self, Statement};
use crate::syntax::source::{Diagnostic, Source};
use crate::syntax::style;

/// The size limit of a Dockerfile.
pub const MAX_BYTES: usize = 1 << 20;
const MAX_INSTRUCTIONS: usize = 10_000;
const MAX_STAGES: usize = 1_000;

impl Dockerfile {
    /// Parses a Dockerfile. `name` identifies it in messages.
    ///
    /// Fails with `Invalid`, listing all syntax errors, or with `Exhausted` if the file is too large.
    pub fn parse(name: &str, bytes: &[u8]) -> Result<Self> {
        let text = &decode_text(name, bytes)?;
        let source = Source::new(name, text);
        let split = lines::split(text);
        let mut errors = split.errors;
        let mut builder = Builder::default();
        if split.statements.len() > MAX_INSTRUCTIONS {
            return Err(too_large(name, &format!("{MAX_INSTRUCTIONS} instructions")));
        }
        for statement in &split.statements {
            // The shell ignores a comment at the end of `RUN`.
            let is_run = statement.keyword().eq_ignore_ascii_case("RUN");
            let heredocs = statement.heredocs.iter().map(|heredoc| &heredoc.text);
            let mut values = heredocs.chain((!is_run).then_some(&statement.text));
            if let Err(error) = values.try_for_each(|value| orc_base::text::check_value(value)) {
                errors.push(statement.error(error.to_string()));
            }
            match instructions::parse(statement, split.directives.escape) {
                Ok(parsed) => builder.add(statement, parsed, &mut errors),
                Err(found) => errors.extend(found),
            }
        }
        if builder.stages.len() > MAX_STAGES {
            return Err(too_large(name, &format!("{MAX_STAGES} stages")));
        }
        if builder.stages.is_empty() && errors.is_empty() {
            let message = match split.statements.is_empty() {
                true => "the Dockerfile is empty: it must contain at least a FROM instruction",
                false => "no FROM instruction: a build must start from an image or from scratch",
            };
            return Err(Error::invalid(format!("{name}: {message}")));
        }
        errors.sort_by_key(|error| error.line);
        source.fail_if_any(&errors)?;

        let mut dockerfile = Self {
            source,
            directives: split.directives,
            global_args: builder.global_args,
            stages: builder.stages,
            warnings: split.warnings,
        };
        dockerfile
            .warnings
            .extend(style::check(&dockerfile, &builder.as_clauses));
        Ok(dockerfile)
    }
}

/// The frontend that the `syntax` directive names, unless it is Docker's. The rest of `text` need not be
/// a Dockerfile.
pub fn custom_frontend(text: &str) -> Option<String> {
    let syntax = lines::split(text).directives.syntax;
    syntax.filter(|syntax| !style::is_dockerfile_frontend(syntax))
}

/// The number of the last line of the instruction that starts at `line`.
pub fn last_line(text: &str, line: usize) -> usize {
    let statements = lines::split(text).statements;
    let statement = statements.iter().find(|statement| statement.line == line);
    statement.map_or(line, |statement| statement.last_line)
}

/// Parses a standalone instruction, such as an `ONBUILD` trigger of a base image or a `--change` option.
pub fn instruction(text: &str) -> Result<Instruction> {
    if text.len() > MAX_BYTES {
        return Err(too_large("the instruction", &format!("{MAX_BYTES} bytes")));
    }
    let split = lines::split(text);
    let combine = |errors: Vec<Diagnostic>| {
        let messages: Vec<String> = errors.into_iter().map(|error| error.message).collect();
        Error::invalid(messages.join("; "))
    };
    if !split.errors.is_empty() {
        return Err(combine(split.errors));
    }
    let [statement] = &split.statements[..] else {
        return Err(Error::invalid(match split.statements.is_empty() {
            true => "expected an instruction",
            false => "expected a single instruction",
        }));
    };
    match instructions::parse(statement, split.directives.escape).map_err(combine)? {
        Parsed::Instruction(kind) => Ok(Instruction {
            location: location_of(statement),
            kind,
        }),
        Parsed::From(_) => Err(Error::invalid("FROM is not allowed here")),
    }
}

fn decode_text(name: &str, bytes: &[u8]) -> Result<String> {
    if bytes.len() > MAX_BYTES {
        return Err(too_large(name, &format!("{MAX_BYTES} bytes")));
    }
    orc_base::text::decode(name, bytes)
}

#[test]
fn stray_bytes_are_accepted_only_in_comments() {
    Dockerfile::parse("f", b"# \xe9\nFROM a\nRUN true # \xe9\n").unwrap();
    for file in [
        &b"FROM a\nENV A b # \xe9\n"[..],
        b"FROM a\nCOPY <<E /f\n# \xe9\nE\n",
    ] {
        let error = Dockerfile::parse("f", file).unwrap_err().to_string();
        assert!(error.starts_with("f:2: invalid UTF-8"), "{error}");
    }
}

fn too_large(name: &str, limit: &str) -> Error {
    Error::new(
        ErrorKind::Exhausted,
        format!("{name} exceeds the limit of {limit}"),
    )
}

fn location_of(statement: &Statement) -> Location {
    Location {
        line: statement.line,
        keyword: statement.keyword().into(),
        text: statement.text.trim().into(),
        comments: statement.comments.clone(),
    }
}

/// Groups parsed statements into stages.
#[derive(Default)]
struct Builder {
    global_args: Vec<Instruction>,
    stages: Vec<Stage>,
    /// The `AS` keyword and the name of each stage, as written.
    as_clauses: Vec<Option<(String, String)>>,
    reported_missing_from: bool,
}

impl Builder {
    fn add(&mut self, statement: &Statement, parsed: Parsed, errors: &mut Vec<Diagnostic>) {
        let kind = match parsed {
            Parsed::From(from) => return self.start_stage(statement, from),
            Parsed::Instruction(kind) => kind,
        };
        let instruction = Instruction {
            location: location_of(statement),
            kind,
        };
        match (self.stages.last_mut(), &instruction.kind) {
            (Some(stage), _) => stage.instructions.push(instruction),
            (None, Kind::Arg(_)) => self.global_args.push(instruction),
            (None, kind) if !self.reported_missing_from => {
                self.reported_missing_from = true;
                errors.push(statement.error(format!(
                    "{} is not allowed before the first FROM; only ARG is",
                    kind.name()
                )));
            }
            (None, _) => {}
        }
    }

    fn start_stage(&mut self, statement: &Statement, from: From) {
        self.stages.push(Stage {
            base: from.base,
            name: from
                .name
                .as_ref()
                .map(|(_, name)| name.to_ascii_lowercase()),
            platform: from.platform,
            from: location_of(statement),
            instructions: Vec::new(),
        });
        self.as_clauses.push(from.name);
    }
}
