//! Shell completion. The shell runs `ORC_COMPLETE=SHELL orc -- WORD...` at each Tab, and clap's engine answers.
//!
//! An answer prints nothing else, asks nothing and changes nothing. What it cannot find out quickly, it omits.

mod bash;
mod kinds;
mod names;
pub(crate) mod script;

use std::ffi::OsString;
use std::sync::Arc;

use clap::{ArgMatches, Command};
use clap_complete::env::{EnvCompleter as _, Fish, Zsh};
use orc_base::Result;
use orc_terminal::out;

use crate::client_flags::variable;
use crate::completion::names::Line;
use crate::endpoint::DaemonEndpoint;

const SHELL_VARIABLE: &str = "ORC_COMPLETE";

/// Prints the candidates if a shell has asked for them, and returns whether it has.
pub(crate) fn answer(
    args: &[OsString],
    tree: impl Fn() -> Command,
    endpoint: impl Fn(&ArgMatches) -> Result<DaemonEndpoint>,
) -> bool {
    let (Some(shell), [_, separator, words @ ..]) = (variable(SHELL_VARIABLE), args) else {
        return false;
    };
    if separator != "--" {
        return false;
    }
    let words = Vec::from_iter(words.iter().map(|word| word.to_string_lossy().into_owned()));
    let typed = match (shell.as_str(), &words[..]) {
        ("bash", [line, _]) => bash::split(line).0,
        // zsh passes the whole line, with its quotes.
        ("zsh", _) => {
            let index = variable("_CLAP_COMPLETE_INDEX").and_then(|text| text.parse().ok());
            let words = words.iter().map(String::as_str).chain([""]);
            let unquoted = words.map(|word| bash::split(word).0.join(" "));
            unquoted
                .take(index.unwrap_or(0usize).saturating_add(1))
                .collect()
        }
        // fish has unquoted all but the last.
        (_, [before @ .., last]) => [before, &[bash::split(last).0.join(" ")]].concat(),
        (_, []) => Vec::new(),
    };
    let Some((current, before @ [_, ..])) = typed.split_last() else {
        return true;
    };
    let mut command = tree();
    let matches = command
        .clone()
        .ignore_errors(true)
        .try_get_matches_from(before.iter().map(|word| expand_home(word)));
    if let Ok(matches) = matches
        && let Ok(endpoint) = endpoint(&matches)
    {
        command = kinds::attach(command, &[], &Arc::new(Line { matches, endpoint }));
    }
    let (args, directory) = (
        Vec::from_iter(typed.iter().map(OsString::from)),
        std::env::current_dir().ok(),
    );
    let mut text = Vec::new();
    let written = match (shell.as_str(), &words[..]) {
        ("bash", [line, word]) => bash::write_complete(
            &mut command,
            args,
            directory.as_deref(),
            (line, word),
            &mut text,
        ),
        ("zsh", _) => Zsh.write_complete(&mut command, args, directory.as_deref(), &mut text),
        _ => Fish.write_complete(&mut command, args, directory.as_deref(), &mut text),
    };
    if written.is_ok() {
        // clap lists every flag for an empty word, which would bury the names.
        let text = String::from_utf8_lossy(&text);
        let lines = text
            .lines()
            .filter(|line| !current.is_empty() || !line.starts_with('-'));
        out::bytes(String::from_iter(lines.flat_map(|line| [line, "\n"])).as_bytes());
    }
    true
}

/// The shell has not expanded the words.
fn expand_home(word: &str) -> OsString {
    match (word.strip_prefix("~/"), orc_base::os::home()) {
        (Some(rest), Some(home)) => home.join(rest).into(),
        _ => word.into(),
    }
}
