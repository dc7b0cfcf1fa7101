//! Checks that every command and flag of Docker 28 is either accepted or rejected with a reason.
//!
//! `testdata/docker-28.txt` holds the flags from `docker COMMAND --help`, one command per line. `-` stands
//! for the global flags, and a trailing `=` marks a flag that takes a value. The tests of each command check
//! what the flags do.

use std::collections::BTreeSet;
use std::process::Command as Process;

use clap::{Arg, Command};

use crate::command::Cli;
use crate::{help, unsupported};

const DOCKER_TABLE: &str = include_str!("testdata/docker-28.txt");

/// A flag in the table's notation: `-d|--detach`, `--name=`.
struct Flag<'a> {
    names: Vec<&'a str>,
    takes_value: bool,
}

impl<'a> Flag<'a> {
    fn parse(text: &'a str) -> Self {
        let names = text.trim_end_matches('=').split('|').collect();
        Self {
            names,
            takes_value: text.ends_with('='),
        }
    }
}

/// The commands of the table with their flags.
fn table() -> impl Iterator<Item = (&'static str, Vec<Flag<'static>>)> {
    DOCKER_TABLE.lines().map(|line| {
        let (command, flags) = line.split_once(':').expect("COMMAND: FLAGS");
        let command = if command == "-" { "" } else { command };
        (command, flags.split_whitespace().map(Flag::parse).collect())
    })
}

fn accepts(command: &Command, flag: &str, takes_value: bool) -> bool {
    let named = |arg: &&Arg| match flag.strip_prefix("--") {
        Some(name) => {
            let aliases = arg.get_all_aliases().unwrap_or_default();
            arg.get_long() == Some(name) || aliases.contains(&name)
        }
        None => {
            let name = flag.chars().nth(1).expect("a short flag has a letter");
            let aliases = arg.get_all_short_aliases().unwrap_or_default();
            arg.get_short() == Some(name) || aliases.contains(&name)
        }
    };
    let needs_value = |arg: &Arg| {
        arg.get_action().takes_values()
            && arg
                .get_num_args()
                .is_none_or(|count| count.min_values() > 0)
    };
    command
        .get_arguments()
        .find(named)
        .is_some_and(|arg| needs_value(arg) == takes_value)
}

/// Returns the flags that are neither accepted nor listed as unsupported.
fn unhandled_flags(command: &Command, path: &str, flags: &[Flag<'_>]) -> Vec<String> {
    let names = |flag: &Flag<'_>| {
        let names = flag.names.iter().copied();
        let unknown = |name: &&str| {
            !accepts(command, name, flag.takes_value)
                && unsupported::flag_reason(path, name).is_none()
        };
        names
            .filter(unknown)
            .map(|name| format!("{path} {name}"))
            .collect::<Vec<_>>()
    };
    flags.iter().flat_map(names).collect()
}

/// Whether the command or its group is listed as unsupported.
fn is_unsupported(path: &str) -> bool {
    let group = path.split(' ').next().unwrap_or_default();
    unsupported::command_reason(path).is_some() || unsupported::command_reason(group).is_some()
}

#[test]
fn every_docker_command_and_flag_is_accepted_or_listed() {
    let root = help::command::<Cli>();
    let mut unhandled = Vec::new();
    for (path, flags) in table() {
        let mut words = path.split_whitespace();
        match words.try_fold(&root, |command, word| command.find_subcommand(word)) {
            None if is_unsupported(path) => {}
            None => unhandled.push(path.to_owned()),
            Some(command) => unhandled.extend(unhandled_flags(command, path, &flags)),
        }
    }
    assert!(
        unhandled.is_empty(),
        "neither accepted nor listed as unsupported: {}",
        unhandled.join(", ")
    );
}

#[test]
fn unsupported_entries_exist_in_docker_and_are_not_accepted() {
    let root = help::command::<Cli>();
    let known: BTreeSet<(&str, &str)> = table()
        .flat_map(|(path, flags)| {
            let names = flags.into_iter().flat_map(|flag| flag.names);
            names.map(move |name| (path, name))
        })
        .collect();
    for (path, flag) in unsupported::flags() {
        assert!(
            known.contains(&(path, flag)),
            "{path} {flag} is not a Docker flag"
        );
        let mut words = path.split_whitespace();
        let command = words.try_fold(&root, |command, word| command.find_subcommand(word));
        let command = command.unwrap_or_else(|| panic!("command {path} not found"));
        let accepted = accepts(command, flag, true) || accepts(command, flag, false);
        assert!(
            !accepted,
            "{path} {flag} is accepted but listed as unsupported"
        );
    }
    for path in unsupported::commands() {
        assert!(
            table().any(|(known, _)| known == path || known.starts_with(&format!("{path} "))),
            "{path} is not a Docker command"
        );
    }
}

#[test]
fn detects_missing_flags() {
    let command = Command::new("x")
        .arg(
            Arg::new("all")
                .long("all")
                .short('a')
                .action(clap::ArgAction::SetTrue),
        )
        .arg(Arg::new("name").long("name"));
    let flags: Vec<_> = ["-a|--all", "--name=", "-b|--some=", "--all=", "--name"]
        .map(Flag::parse)
        .into();
    assert_eq!(
        unhandled_flags(&command, "x", &flags),
        ["x -b", "x --some", "x --all", "x --name"]
    );
}

/// Builds the table line for one command from Docker's help output.
fn table_line(path: &[&str], help: &str) -> String {
    let flags = help.lines().filter_map(|line| {
        let text = line.strip_prefix("  ")?.trim_start();
        let indent = line.len() - text.len();
        let (short, long) = match text.split_once(", --") {
            Some((short, long)) if indent == 2 && short.len() == 2 => (format!("{short}|"), long),
            _ if indent == 6 => (String::new(), text.strip_prefix("--")?),
            _ => return None,
        };
        let name = long.split(' ').next()?;
        let takes_value = !long[name.len()..].starts_with("  ") && long.len() > name.len();
        let value = if takes_value { "=" } else { "" };
        (name != "help").then(|| format!(" {short}--{name}{value}"))
    });
    let name = if path.is_empty() {
        "-".into()
    } else {
        path.join(" ")
    };
    format!("{name}:{}", flags.collect::<String>())
}

/// Verifies the table against the installed Docker CLI, if that is version 28.
#[test]
fn table_matches_docker_help() {
    let run_docker = |words: &[&str]| {
        let output = Process::new("docker")
            .args(words)
            .env_remove("DOCKER_HOST")
            .output();
        let output = output.expect("`docker` is not installed: run `make deps-test`");
        String::from_utf8(output.stdout).expect("docker output is UTF-8")
    };
    let version = run_docker(&["--version"]);
    if !version.starts_with("Docker version 28.") {
        return orc_base::skip_test(&format!("needs Docker 28, found {}", version.trim()));
    }
    for row in DOCKER_TABLE.lines() {
        let name = row
            .split(':')
            .next()
            .expect("the row starts with a command name");
        let path: Vec<&str> = name.split(' ').filter(|word| *word != "-").collect();
        let words: Vec<&str> = path.iter().copied().chain(["--help"]).collect();
        assert_eq!(table_line(&path, &run_docker(&words)), row);
    }
}
