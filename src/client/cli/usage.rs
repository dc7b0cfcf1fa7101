//! Parses the command line, and turns clap's errors into one-line messages.

use std::ffi::OsString;
use std::path::Path;

use clap::builder::{BoolishValueParser, ValueParser};
use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{ArgAction, ArgMatches, Command, Error};
use orc_base::{Result, spelling};
use orc_compose::load::files::COMPOSE_FILES;
use orc_terminal::error;

use crate::unsupported;

/// Docker's exit code for invalid flags.
const EXIT_INVALID_FLAGS: u8 = 125;

/// Parses `args`. On `Err`, the message has been printed and the value is the exit code, which is 0 after
/// `--help` and `--version`, and for Docker's commands without a subcommand.
pub(crate) fn parse(
    command: &dyn Fn() -> Command,
    args: &[OsString],
    as_docker: bool,
) -> Result<ArgMatches, u8> {
    try_parse(command, args).map_err(|error| match error.kind() {
        ErrorKind::DisplayHelp | ErrorKind::DisplayVersion => {
            let _ = error.print();
            0
        }
        ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand => {
            let _ = error.print();
            u8::from(!as_docker)
        }
        kind => {
            let (line, path) = explain(&error, &command(), args);
            error::print(&orc_base::Error::invalid(line));
            let compose = path
                .iter()
                .any(|word| matches!(word.as_str(), "compose" | "up" | "down" | "rollback"));
            let is_flag = matches!(
                error.get(ContextKind::InvalidArg),
                Some(ContextValue::String(argument)) if argument.starts_with('-')
            );
            // Docker checks positional arguments and flag conflicts in the command itself, which exits with
            // 1.
            if is_flag && !compose && kind != ErrorKind::ArgumentConflict {
                EXIT_INVALID_FLAGS
            } else {
                1
            }
        }
    })
}

fn try_parse(command: &dyn Fn() -> Command, args: &[OsString]) -> Result<ArgMatches, Error> {
    use ErrorKind::{InvalidValue, TooManyValues, UnknownArgument};
    // Help and most errors are better with the strict definitions, so those are tried first.
    match command().try_get_matches_from(args) {
        Err(error) if matches!(error.kind(), InvalidValue | TooManyValues | UnknownArgument) => {
            let lenient = allow_go_flag_syntax(command()).try_get_matches_from(args);
            lenient.map_err(|second| {
                if error.kind() == TooManyValues {
                    second
                } else {
                    error
                }
            })
        }
        other => other,
    }
}

/// Accepts Go's flag syntax: a boolean flag takes `=false` or `=0`, and a value may start with a hyphen.
fn allow_go_flag_syntax(command: Command) -> Command {
    let boolean = BoolishValueParser::new();
    let relax = |arg: clap::Arg| match arg.get_action() {
        ArgAction::SetTrue => arg
            .action(ArgAction::Set)
            .value_parser(boolean)
            .num_args(0..=1)
            .require_equals(true)
            .default_missing_value("true")
            .default_value("false"),
        action if arg.is_positional() || !action.takes_values() => arg,
        _ if arg.get_value_parser().type_id() == ValueParser::bool().type_id() => {
            arg.value_parser(boolean)
        }
        _ if arg.get_num_args().is_none() => arg.allow_hyphen_values(true),
        _ => arg,
    };
    command
        .mut_args(relax)
        .mut_subcommands(allow_go_flag_syntax)
}

/// Rust's number parsing errors and their replacements.
const NUMBER_ERRORS: [(&str, &str); 5] = [
    ("invalid digit found in string", "expected an integer"),
    (
        "cannot parse integer from empty string",
        "expected an integer",
    ),
    (
        "number too large to fit in target type",
        "value is too large",
    ),
    (
        "number too small to fit in target type",
        "value is too small",
    ),
    ("invalid float literal", "expected a number"),
];

/// Returns a one-line error message, and the path of the command that it concerns.
fn explain(error: &Error, command: &Command, args: &[OsString]) -> (String, Vec<String>) {
    let text = error.render().to_string();
    let path = match usage_path(&text) {
        path if path.is_empty() => path_from_args(command, args),
        path => path,
    };
    let help_hint = format!("see `{} --help`", path.join(" "));
    if let Some((name, reason)) = unsupported_reason(error, &path) {
        return (format!("`{name}` is not supported: {reason}"), path);
    }
    let mut lines = text.lines();
    let first: Vec<&str> = lines
        .by_ref()
        .map(str::trim)
        .take_while(|line| !line.is_empty())
        .collect();
    let mut line = first
        .join(" ")
        .trim_start_matches("error: ")
        .replace('\'', "`");
    for (original, replacement) in NUMBER_ERRORS {
        line = line.replace(original, replacement);
    }
    let tips = lines.filter_map(|line| line.trim().strip_prefix("tip: "));
    // clap's "to pass … as a value" tip is misleading more often than helpful.
    let mut tips = tips.filter(|tip| !tip.contains("to pass")).peekable();
    // They beat clap's guesses, which only look similar.
    if let Some(advice) =
        compose_advice(command, &path, error).or(flag_advice(command, &path, error))
    {
        return (format!("{line}; {advice}; {help_hint}"), path);
    }
    if let (None, Some(suggestion)) = (tips.peek(), nearest_command(command, &path, error)) {
        line.push_str(&format!("; did you mean `{suggestion}`?"));
    }
    for tip in tips {
        line.push_str(&format!("; {}", tip.replace('\'', "`")));
    }
    (format!("{line}; {help_hint}"), path)
}

/// Extracts the command path from the line `Usage: orc compose up [OPTIONS]`.
fn usage_path(text: &str) -> Vec<String> {
    let usage = text
        .lines()
        .find_map(|line| line.strip_prefix("Usage: "))
        .unwrap_or_default();
    let is_name = |word: &&str| word.chars().all(|c| c.is_ascii_lowercase());
    usage
        .split_whitespace()
        .take_while(is_name)
        .map(str::to_owned)
        .collect()
}

/// Extracts the command path, such as `orc compose up`, from the arguments.
fn path_from_args(command: &Command, args: &[OsString]) -> Vec<String> {
    let mut path = vec![command.get_name().to_owned()];
    let mut current = command;
    let mut after_flag = false;
    for word in args.iter().skip(1).filter_map(|word| word.to_str()) {
        match current.find_subcommand(word) {
            Some(found) => {
                path.push(found.get_name().to_owned());
                current = found;
            }
            None if word.starts_with('-') || after_flag => {}
            None => break,
        }
        after_flag = word.starts_with('-');
    }
    path
}

/// Names the Compose command for a top-level one that is unknown, or that lacks its container or image in a project.
fn compose_advice(command: &Command, path: &[String], error: &Error) -> Option<String> {
    let name = match (error.get(ContextKind::InvalidSubcommand), path) {
        (Some(ContextValue::String(name)), [_]) if name == "deploy" => "up",
        (Some(ContextValue::String(name)), [_]) => name,
        (_, [_, name])
            if error.kind() == ErrorKind::MissingRequiredArgument
                && COMPOSE_FILES.iter().any(|file| Path::new(file).is_file()) =>
        {
            name
        }
        _ => return None,
    };
    let found = command.find_subcommand("compose")?.find_subcommand(name)?;
    Some(format!("did you mean `compose {}`?", found.get_name()))
}

/// Says where a flag goes that is on the wrong side of the command.
fn flag_advice(command: &Command, path: &[String], error: &Error) -> Option<String> {
    let Some(ContextValue::String(flag)) = error.get(ContextKind::InvalidArg) else {
        return None;
    };
    let flag = flag
        .split('=')
        .next()
        .filter(|_| error.kind() == ErrorKind::UnknownArgument)?;
    let has_flag = |command: &Command, with_short: bool| {
        command.get_arguments().any(|arg| {
            arg.get_long()
                .is_some_and(|long| flag == format!("--{long}"))
                || with_short
                    && arg
                        .get_short()
                        .is_some_and(|short| flag == format!("-{short}"))
        })
    };
    if path.len() == 1 {
        has_flag(command.find_subcommand("compose")?, true)
            .then(|| format!("put it after the command, as in `orc up {flag}`"))
    } else if flag == "--debug" && path.last().is_some_and(|name| name == "up") {
        Some("`orc compose build --debug` opens a shell in a failed step".to_owned())
    } else {
        // A letter such as `-v` has many meanings.
        has_flag(command, matches!(flag, "-c" | "-H"))
            .then(|| "put it before the command".to_owned())
    }
}

/// Suggests a command for an unknown one, for when clap has no suggestion.
fn nearest_command(command: &Command, path: &[String], error: &Error) -> Option<String> {
    let Some(ContextValue::String(unknown)) = error.get(ContextKind::InvalidSubcommand) else {
        return None;
    };
    let group = path
        .iter()
        .skip(1)
        .try_fold(command, |current, word| current.find_subcommand(word))?;
    let known = group.get_subcommands().map(Command::get_name);
    spelling::nearest(unknown, known).map(str::to_owned)
}

/// If the error is about a Docker command or flag that orc does not support, returns its name and the reason.
fn unsupported_reason(error: &Error, path: &[String]) -> Option<(String, &'static str)> {
    let segments = |more: &[&str]| {
        let mut segments: Vec<&str> = path.iter().skip(1).map(String::as_str).collect();
        segments.extend(more);
        segments.join(" ")
    };
    let context = |kind| match error.get(kind) {
        Some(ContextValue::String(text)) => Some(text.as_str()),
        _ => None,
    };
    match error.kind() {
        ErrorKind::UnknownArgument => {
            let flag = context(ContextKind::InvalidArg)?.split('=').next()?;
            Some((
                flag.to_owned(),
                unsupported::flag_reason(&segments(&[]), flag)?,
            ))
        }
        ErrorKind::InvalidSubcommand => {
            let name = segments(&[context(ContextKind::InvalidSubcommand)?]);
            let reason = unsupported::command_reason(&name)?;
            Some((format!("orc {name}"), reason))
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::Cli;
    use crate::help;

    fn check(line: &str, expected: &str) {
        let args: Vec<OsString> = std::iter::once("orc")
            .chain(line.split_whitespace())
            .map(OsString::from)
            .collect();
        let actual = match try_parse(&help::command::<Cli>, &args)
            .and_then(|matches| <Cli as clap::FromArgMatches>::from_arg_matches(&matches))
        {
            Ok(_) => "fine".to_owned(),
            Err(error) => explain(&error, &help::command::<Cli>(), &args).0,
        };
        assert_eq!(actual, expected, "{line}");
    }

    #[test]
    fn every_flag_for_a_secret_gets_a_marked_one() {
        let transcript = include_str!("../../../tests/e2e/operations/marked_secrets.txt");
        let mut root = help::command::<Cli>();
        root.build();
        let mut commands = vec![&root];
        while let Some(command) = commands.pop() {
            commands.extend(command.get_subcommands());
            let shown = command.get_arguments().filter(|arg| !arg.is_hide_set());
            for flag in shown.filter_map(clap::Arg::get_long) {
                let stem = flag.trim_end_matches("-file").trim_end_matches("-stdin");
                let words = ["password", "token", "secret", "key"];
                if words.iter().any(|word| stem.ends_with(word)) {
                    assert!(
                        transcript.contains(&format!(" --{flag} ")),
                        "add --{flag} to marked_secrets.txt"
                    );
                }
            }
        }
    }

    #[test]
    fn usage_errors_are_one_line() {
        check(
            "netwrk",
            "unrecognized subcommand `netwrk`; a similar subcommand exists: `network`; see `orc --help`",
        );
        check(
            "ps --al",
            "unexpected argument `--al` found; a similar argument exists: `--all`; see `orc ps --help`",
        );
        check(
            "run --storage-opt size=1g x",
            "`--storage-opt` is not supported: the container's writable layer has no size quota",
        );
        check(
            "rm",
            "the following required arguments were not provided: <NAME>...; see `orc rm --help`",
        );
        check(
            "stop -t soon web",
            "invalid value `soon` for `--timeout <SECONDS>`: expected an integer; see `orc stop --help`",
        );
        check(
            "rnu x",
            "unrecognized subcommand `rnu`; did you mean `run`?; see `orc --help`",
        );
        check(
            "run --cpu-shares 99999999999999999999 a",
            "invalid value `99999999999999999999` for `--cpu-shares <WEIGHT>`: value is too large; see `orc run --help`",
        );
        check("xyzzy", "unrecognized subcommand `xyzzy`; see `orc --help`");
    }

    #[test]
    fn misplaced_words_get_directions() {
        check(
            "-f x.yaml up",
            "unexpected argument `-f` found; put it after the command, as in `orc up -f`; see `orc --help`",
        );
        check(
            "up --context prod",
            "unexpected argument `--context` found; put it before the command; see `orc up --help`",
        );
        for (word, meant) in [("scale", "scale"), ("deploy", "up")] {
            check(
                word,
                &format!(
                    "unrecognized subcommand `{word}`; did you mean `compose {meant}`?; see `orc --help`"
                ),
            );
        }
    }

    #[test]
    fn unsupported_docker_features_give_a_reason() {
        check(
            "search nginx",
            "`orc search` is not supported: registries have no standard search API: use the registry's website, or `orc registry tags NAME` to list a repository's tags",
        );
        check(
            "container rm -l a/b",
            "`-l` is not supported: links cannot be removed individually: use `orc network disconnect`",
        );
        check(
            "volume update --availability drain x",
            "`orc volume update` is not supported: Swarm's cluster volumes are not supported: use `x-orc-storage`, or `orc volume move`",
        );
        check(
            "build --cgroup-parent=x .",
            "`--cgroup-parent` is not supported: RUN steps run under the daemon's cgroup: limit them with flags such as `--memory` and `--cpu-quota`",
        );
    }

    #[test]
    fn accepts_docker_syntax() {
        for line in [
            "run --rm -it busybox sh",
            "run --rm=true -d=false busybox",
            "run -d -p 80:80 busybox --rm -x",
            "--data-root /x --host unix:///s ps -aq",
            "up -d --wait --scale web=3 web",
            "up -f a.yaml -p x --dry-run",
            "compose -f a -f b --profile x up -d",
            "compose up --dry-run",
            "rollback -p x --wait 3",
            "plan --json --scale web=2 web",
            "compose -p x plan --format json --force-recreate",
            "compose exec -T web ls -la",
            "compose run --rm web ls -la",
            "compose logs -f --tail 5 web",
            "compose ps --format json --status running",
            "logs -f -n -1 --file a.yaml -p x web",
            "exec -it web sh -c true",
            "stop -t -1 web",
            "update -m 64m --memory-swap -1 --restart always web",
            "container update --cpus .5 web",
            "run --disable-content-trust --runtime runc a",
            "run --disable-content-trust=true a",
            "top web -ef",
            "container top web aux",
            "events --filter type=container",
            "image ls -q",
            "container ls -a",
            "volume rm -f a b",
            "network create --subnet 10.0.0.0/8 x",
            "inspect -f {{.Id}} x",
            "system prune -af",
            "compose rm -fsv web",
            "--config /x -c prod --tlsverify -D ps -l",
            "run --rm=0 --sig-proxy=F -e -x --name a --name b --net host busybox",
            "stack ls --orchestrator swarm",
        ] {
            check(line, "fine");
        }
    }
}
