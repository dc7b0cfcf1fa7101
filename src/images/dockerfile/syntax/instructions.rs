//! Parses the arguments of each instruction.
//!
//! There is one function per instruction, which turns a statement into its typed form. All errors in a
//! statement are collected, so that they can be reported together.

use std::ops::Range;
use std::time::Duration;

use orc_base::{Result, spelling, units};
use orc_host::image::Healthcheck;

use crate::graph::Network;
use crate::syntax::arguments::{Arguments, Json, ParseResult};
use crate::syntax::ast::{Argument, Command, CopyArgs, Kind, Pair, RawMount, Run};
use crate::syntax::environment::Environment;
use crate::syntax::flags::{self, Flags};
use crate::syntax::heredoc;
use crate::syntax::lexer::Lexer;
use crate::syntax::lines::Statement;
use crate::syntax::mount::{self, MountOptions};
use crate::syntax::source::Diagnostic;

pub(crate) const KEYWORDS: [&str; 18] = [
    "ADD",
    "ARG",
    "CMD",
    "COPY",
    "ENTRYPOINT",
    "ENV",
    "EXPOSE",
    "FROM",
    "HEALTHCHECK",
    "LABEL",
    "MAINTAINER",
    "ONBUILD",
    "RUN",
    "SHELL",
    "STOPSIGNAL",
    "USER",
    "VOLUME",
    "WORKDIR",
];

/// A parsed statement: a `FROM`, or any other instruction.
#[derive(Debug)]
pub(crate) enum Parsed {
    From(From),
    Instruction(Kind),
}

/// The arguments of a `FROM`.
#[derive(Debug)]
pub(crate) struct From {
    pub(crate) base: String,
    pub(crate) platform: Option<String>,
    /// The `AS` keyword and the stage name, as written.
    pub(crate) name: Option<(String, String)>,
}

pub(crate) fn parse(
    statement: &Statement,
    escape: char,
) -> std::result::Result<Parsed, Vec<Diagnostic>> {
    let keyword = statement.keyword();
    let upper = keyword.to_ascii_uppercase();
    let Some(name) = KEYWORDS.into_iter().find(|name| *name == upper) else {
        let hint = match spelling::nearest(&upper, KEYWORDS) {
            Some(suggestion) => format!(", did you mean {suggestion}?"),
            None => String::new(),
        };
        let message = format!("unknown instruction {keyword}{hint}");
        return Err(vec![statement.error_at(0..keyword.len(), message)]);
    };
    let (flags, start) = flags::split(statement, name, keyword.len(), escape);
    let arguments = Arguments {
        statement,
        name,
        start,
        escape,
    };
    arguments.parse(flags)
}

impl Arguments<'_> {
    fn parse(self, mut flags: Flags<'_>) -> std::result::Result<Parsed, Vec<Diagnostic>> {
        let parsed = match self.name {
            "FROM" => self.from(&mut flags).map(Parsed::From),
            _ => self.instruction(&mut flags).map(Parsed::Instruction),
        };
        let mut errors = flags.finish();
        match parsed {
            Ok(parsed) if errors.is_empty() => Ok(parsed),
            Ok(_) => Err(errors),
            Err(error) => {
                errors.push(error);
                Err(errors)
            }
        }
    }

    fn instruction(self, flags: &mut Flags<'_>) -> ParseResult<Kind> {
        Ok(match self.name {
            "ADD" => Kind::Add(self.copy_args(flags, true)?),
            "ARG" => Kind::Arg(self.arguments()?),
            "CMD" => Kind::Cmd(self.command()?),
            "COPY" => Kind::Copy(self.copy_args(flags, false)?),
            "ENTRYPOINT" => Kind::Entrypoint(self.command()?),
            "ENV" => Kind::Env(self.pairs()?),
            "EXPOSE" => {
                let mut ports: Vec<String> = self.required_words()?;
                ports.sort();
                Kind::Expose(ports)
            }
            "HEALTHCHECK" => Kind::Healthcheck(self.healthcheck(flags)?),
            "LABEL" => Kind::Label(self.pairs()?),
            "MAINTAINER" => Kind::Maintainer(self.required_text()?),
            "ONBUILD" => Kind::OnBuild(self.trigger()?),
            "RUN" => Kind::Run(self.run(flags)?),
            "SHELL" => Kind::Shell(self.shell()?),
            "STOPSIGNAL" => Kind::StopSignal(self.required_text()?),
            "USER" => Kind::User(self.required_text()?),
            "VOLUME" => Kind::Volume(self.volumes()?),
            _ => Kind::Workdir(self.required_text()?),
        })
    }

    fn shell(self) -> ParseResult<Vec<String>> {
        match self.json() {
            Json::List(words) if words.is_empty() => {
                Err(self.requires_error("at least one argument"))
            }
            Json::List(words) => Ok(words),
            Json::NonStrings => Err(self.non_strings_error()),
            Json::Invalid => {
                Err(self.requires_error("a JSON array: SHELL [\"/bin/bash\", \"-c\"]"))
            }
        }
    }

    fn volumes(self) -> ParseResult<Vec<String>> {
        let paths = match self.json() {
            Json::List(paths) => paths,
            Json::NonStrings => return Err(self.non_strings_error()),
            Json::Invalid => self.required_words()?,
        };
        let paths: Vec<String> = paths.iter().map(|path| path.trim().into()).collect();
        match paths.is_empty() || paths.contains(&String::new()) {
            true => Err(self.requires_error("non-empty paths")),
            false => Ok(paths),
        }
    }

    fn arguments(self) -> ParseResult<Vec<Argument>> {
        let words = self.quoted_words()?;
        if words.is_empty() {
            return Err(self.requires_error("a name"));
        }
        let argument = |(span, word): (Range<usize>, &str)| {
            let (name, default) = match word.split_once('=') {
                Some((name, value)) => (name, Some(value.into())),
                None => (word, None),
            };
            if name.is_empty() {
                return Err(self.statement.error_at(span, "missing ARG name"));
            }
            Ok(Argument {
                name: name.into(),
                default,
            })
        };
        words.into_iter().map(argument).collect()
    }

    /// Parses `name=value …`, or the legacy `name value`.
    fn pairs(self) -> ParseResult<Vec<Pair>> {
        let words = self.quoted_words()?;
        let Some((_, first)) = words.first() else {
            return Err(self.requires_error("name=value"));
        };
        if !first.contains('=') {
            let (name, value) = self
                .rest()
                .split_once([' ', '\t', '\r', '\u{b}', '\u{c}'])
                .ok_or_else(|| self.requires_error(&format!("a value: {} {first}=…", self.name)))?;
            return Ok(vec![Pair {
                name: name.into(),
                value: value.trim_start().into(),
                legacy: true,
            }]);
        }
        let pair = |(span, word): (Range<usize>, &str)| match word.split_once('=') {
            Some((name, value)) if !name.is_empty() => Ok(Pair {
                name: name.into(),
                value: value.into(),
                legacy: false,
            }),
            Some(_) => Err(self.statement.error_at(span, "missing name before =")),
            None => Err(self.statement.error_at(
                span,
                format!(
                    "missing = in `{word}`: use name=value, and quote values that contain spaces"
                ),
            )),
        };
        words.into_iter().map(pair).collect()
    }

    fn from(self, flags: &mut Flags<'_>) -> ParseResult<From> {
        let platform = flags.text("platform");
        let words = self.spanned_words();
        let (base, name) = match &words[..] {
            [(_, base)] => (*base, None),
            [(_, base), (_, word), (span, name)] if word.eq_ignore_ascii_case("as") => {
                if !is_stage_name(&name.to_ascii_lowercase()) {
                    let message = format!(
                        "invalid stage name `{name}`: it must start with a letter and contain only letters, digits, `-`, `_` and `.`"
                    );
                    return Err(self.statement.error_at(span.clone(), message));
                }
                (*base, Some(((*word).to_owned(), (*name).to_owned())))
            }
            [] => return Err(self.requires_error("an image: FROM image [AS name]")),
            _ => {
                return Err(self.error("invalid FROM syntax: expected FROM image [AS name]"));
            }
        };
        Ok(From {
            base: base.into(),
            platform,
            name,
        })
    }

    fn copy_args(self, flags: &mut Flags<'_>, is_add: bool) -> ParseResult<CopyArgs> {
        let mut args = CopyArgs {
            chown: flags.text("chown"),
            chmod: flags.text("chmod"),
            link: flags.boolean("link").unwrap_or(false),
            exclude: flags
                .texts("exclude")
                .into_iter()
                .map(|(_, text)| text)
                .collect(),
            ..CopyArgs::default()
        };
        if is_add {
            args.checksum = flags.text("checksum");
            args.keep_git_dir = flags.boolean("keep-git-dir");
            args.unpack = flags.boolean("unpack");
        } else {
            args.parents = flags.boolean("parents").unwrap_or(false);
            if let Some((span, from)) = flags.spanned_text("from") {
                self.require_constant("--from", &from)
                    .unwrap_or_else(|message| flags.add_error(span, message));
                args.from = Some(from).filter(|from| !from.is_empty());
            }
        }
        self.paths(&mut args)?;
        Ok(args)
    }

    /// Rejects variables in a value that determines the stage graph.
    fn require_constant(self, option: &str, text: &str) -> std::result::Result<(), String> {
        let expanded = Lexer::new(self.escape).expand(text, &Environment::default());
        match expanded.is_ok_and(|expanded| expanded.text == text) {
            true => Ok(()),
            false => Err(format!(
                "variable expansion is not supported in {option}; define a stage with FROM, where ARGs are expanded, and use its name"
            )),
        }
    }

    fn paths(self, args: &mut CopyArgs) -> ParseResult<()> {
        let (mut words, json) = match self.json() {
            Json::List(words) => (words, true),
            Json::NonStrings => return Err(self.non_strings_error()),
            Json::Invalid => {
                let words = self.spanned_words();
                (
                    words.into_iter().map(|(_, word)| word.to_owned()).collect(),
                    false,
                )
            }
        };
        let as_heredoc = |word: &str| match json {
            true => Ok(None),
            false => heredoc::parse(word),
        };
        let target = words
            .pop()
            .ok_or_else(|| self.requires_error("at least one source and a destination"))?;
        if words.is_empty() {
            return Err(self.requires_error(
                "at least one source and a destination, but only one path was given",
            ));
        }
        if let Ok(Some(_)) = as_heredoc(&target) {
            return Err(self.error(format!(
                "the destination (last argument) of {} cannot be a heredoc",
                self.name
            )));
        }
        for word in words {
            match as_heredoc(&word) {
                Ok(Some(found)) => {
                    let has_name = |doc: &&_| -> bool {
                        let doc: &crate::syntax::ast::Heredoc = doc;
                        doc.name == found.name
                    };
                    let body = self.statement.heredocs.iter().rev().find(has_name).cloned();
                    args.heredocs.push(body.unwrap_or(found));
                }
                _ => args.sources.push(word),
            }
        }
        args.target = target;
        Ok(())
    }

    fn run(self, flags: &mut Flags<'_>) -> ParseResult<Run> {
        let mut mounts = Vec::new();
        for (span, text) in flags.texts("mount") {
            if flags.is_full() {
                break;
            }
            match self.mount(&text) {
                Ok(mount) => mounts.push(mount),
                Err(message) => flags.add_error(span, message),
            }
        }
        let network = match flags.spanned_text("network") {
            None => None,
            Some((span, text)) => match text.as_str() {
                "default" => Some(Network::Default),
                "none" => Some(Network::None),
                "host" => Some(Network::Host),
                other => {
                    let message = format!(
                        "invalid value `{other}` for --network: expected default, none or host"
                    );
                    flags.add_error(span, message);
                    None
                }
            },
        };
        let insecure = match flags.spanned_text("security") {
            None => false,
            Some((span, text)) => match text.as_str() {
                "sandbox" => false,
                "insecure" => true,
                other => {
                    let message = format!(
                        "invalid value `{other}` for --security: expected sandbox or insecure"
                    );
                    flags.add_error(span, message);
                    false
                }
            },
        };
        for (span, _) in flags.texts("device") {
            let message = "RUN --device is not supported: build steps cannot access devices";
            flags.add_error(span, message.into());
        }
        Ok(Run {
            command: self.command()?,
            heredocs: self.statement.heredocs.clone(),
            mounts,
            network,
            insecure,
        })
    }

    /// Validates a `--mount` as far as possible before variable expansion.
    fn mount(self, text: &str) -> std::result::Result<RawMount, String> {
        let options = mount::split(text).map_err(|error| error.to_string())?;
        let from = options.iter().rev().find(|(name, _)| name == "from");
        let from = from.and_then(|(_, value)| value.clone());
        if let Some(from) = &from {
            self.require_constant("the `from` option of --mount", from)?;
        }
        let constant = !text.contains('$') && !text.contains(self.escape);
        if constant {
            MountOptions::parse(&options).map_err(|error| error.to_string())?;
        }
        Ok(RawMount {
            text: text.into(),
            from: from.filter(|from| !from.is_empty()),
        })
    }

    fn healthcheck(self, flags: &mut Flags<'_>) -> ParseResult<Healthcheck> {
        let rest = self.rest();
        let (kind, command) = rest.split_once(char::is_whitespace).unwrap_or((rest, ""));
        if kind.eq_ignore_ascii_case("none") {
            return match command.trim() {
                "" => Ok(Healthcheck {
                    test: vec!["NONE".into()],
                    ..Healthcheck::default()
                }),
                _ => Err(self.error("HEALTHCHECK NONE takes no arguments")),
            };
        }
        let mut time = |name: &'static str| {
            let (span, text) = flags.spanned_text(name)?;
            match parse_health_duration(&text) {
                Ok(time) => time,
                Err(error) => {
                    flags.add_error(span, format!("--{name}: {error}"));
                    None
                }
            }
        };
        let mut check = Healthcheck {
            interval: time("interval"),
            timeout: time("timeout"),
            start_period: time("start-period"),
            start_interval: time("start-interval"),
            ..Healthcheck::default()
        };
        if let Some((span, text)) = flags.spanned_text("retries") {
            match text.parse::<u32>() {
                Ok(retries) => check.retries = Some(retries).filter(|count| *count > 0),
                Err(_) => flags.add_error(
                    span,
                    format!(
                        "invalid value `{text}` for --retries: expected a non-negative integer"
                    ),
                ),
            }
        }
        if !kind.eq_ignore_ascii_case("cmd") {
            return Err(self.requires_error("CMD and a command, or NONE"));
        }
        let start = self.start + (rest.len() - command.trim_start().len());
        let command = Self { start, ..self };
        check.test = match command.command()? {
            Command::Exec(words) if words.is_empty() => {
                return Err(self.requires_error("a command after CMD"));
            }
            Command::Exec(words) => std::iter::once("CMD".into()).chain(words).collect(),
            Command::Shell(line) => vec!["CMD-SHELL".into(), line],
        };
        Ok(check)
    }

    /// Validates an `ONBUILD` trigger and returns its text.
    fn trigger(self) -> ParseResult<String> {
        let text = self.required_text()?;
        let inner = self.statement.onbuild_trigger(&text);
        let name = inner.keyword().to_ascii_uppercase();
        if ["ONBUILD", "FROM", "MAINTAINER"].contains(&name.as_str()) {
            return Err(self.error(format!("{name} is not allowed as an ONBUILD trigger")));
        }
        if let Err(errors) = parse(&inner, self.escape) {
            let messages: Vec<String> = errors.into_iter().map(|error| error.message).collect();
            return Err(self.error(messages.join("; ")));
        }
        let mut trigger = text;
        for heredoc in &self.statement.heredocs {
            trigger.push('\n');
            trigger.push_str(&heredoc.text);
            trigger.push_str(&heredoc.name);
        }
        Ok(trigger)
    }
}

/// A letter, followed by lowercase letters, digits or `-_.`.
pub(crate) fn is_stage_name(name: &str) -> bool {
    let tail = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || "-_.".contains(c);
    name.starts_with(|c: char| c.is_ascii_lowercase()) && name.chars().all(tail)
}

/// Parses a health check duration, which must be at least 1ms. Zero selects the default.
fn parse_health_duration(text: &str) -> Result<Option<Duration>> {
    let time = units::parse_duration(text)?;
    match time {
        Duration::ZERO => Ok(None),
        time if time < Duration::from_millis(1) => Err(orc_base::Error::invalid(format!(
            "duration `{text}` is below the minimum of 1ms"
        ))),
        time => Ok(Some(time)),
    }
}
