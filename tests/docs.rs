//! Checks that `docs/reference/cli.md` matches the `--help` output exactly.
//!
//! `BLESS=1 cargo test -p orc docs` regenerates the page.

mod pages;

use std::path::Path;
use std::process::Command;

/// Maximum nesting depth of subcommands.
const MAX_DEPTH: usize = 3;

fn help(path: &[String]) -> String {
    let output = Command::new(env!("CARGO_BIN_EXE_orc"))
        .args(path)
        .arg("--help")
        .env_clear()
        .env("NO_COLOR", "1")
        .env("COLUMNS", "100")
        .output()
        .expect("run orc");
    assert!(
        output.status.success(),
        "`orc {} --help` failed",
        path.join(" ")
    );
    let text = String::from_utf8(output.stdout).expect("the help text is not UTF-8");
    text.lines()
        .map(|line| format!("{}\n", line.trim_end()))
        .collect()
}

/// Extracts the subcommands from a help text. Each line has two spaces, the name, more spaces and a
/// description.
fn subcommands(help: &str) -> Vec<String> {
    let section = |line: &str| line.ends_with(':') && !line.starts_with(' ');
    let mut listing = false;
    let mut found = Vec::new();
    for line in help.lines() {
        if section(line) {
            let title = line.trim_end_matches(':');
            listing = !matches!(
                title,
                "Flags" | "Options" | "Arguments" | "Examples" | "Project"
            );
        } else if let Some(rest) = line.strip_prefix("  ").filter(|_| listing) {
            let word = rest.split(' ').next().unwrap_or_default();
            let listed = rest
                .strip_prefix(word)
                .is_some_and(|rest| rest.starts_with("  "));
            let lower = word.chars().all(|c| c.is_ascii_lowercase() || c == '-');
            if listed && lower && !word.is_empty() && !word.starts_with('-') && word != "help" {
                found.push(word.to_owned());
            }
        }
    }
    found
}

fn append_help(path: &[String], page_text: &mut String) {
    let text = help(path);
    let name = std::iter::once("orc")
        .chain(path.iter().map(String::as_str))
        .collect::<Vec<_>>()
        .join(" ");
    *page_text += &format!(
        "\n{} `{name}`\n\n```text\n{}\n```\n",
        "#".repeat(path.len() + 2),
        text.trim_end()
    );
    if path.len() < MAX_DEPTH {
        for command in subcommands(&text) {
            let mut path = path.to_vec();
            path.push(command);
            append_help(&path, page_text);
        }
    }
}

#[test]
fn cli_reference_matches_help() {
    let mut generated = String::from(
        "# The command line\n\nWhat `orc COMMAND --help` says. Written by `BLESS=1 cargo test -p orc docs`; do not edit.\n",
    );
    append_help(&[], &mut generated);
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("docs/reference/cli.md");
    if std::env::var_os("BLESS").is_some() {
        std::fs::write(&file, &generated).expect("write the page");
    }
    let committed = std::fs::read_to_string(&file).unwrap_or_default();
    assert!(
        generated == committed,
        "docs/reference/cli.md is out of date: run `BLESS=1 cargo test -p orc docs`"
    );
}
