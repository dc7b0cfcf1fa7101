//! Replays the commands of the manual's walk-throughs. The transcripts in `manual/` prepare what a page requires.
//!
//! A `console` block is a transcript, a block such as `yaml compose.yaml` writes that file, and
//! `<!-- test: COMMAND -->` runs a command that the reader does not see.

use std::path::Path;

use orc_transcript::replay;

use crate::support::lab::Lab;

fn read(path: &str) -> String {
    std::fs::read_to_string(Path::new(crate::REPOSITORY).join(path)).expect(path)
}

/// Converts a page to a transcript line by line, so that a failure reports the page's line number.
fn transcript(page: &str, with_commands: bool) -> String {
    let mut prefix = None;
    let convert = |line: &str| {
        if let Some(info) = line.strip_prefix("```") {
            let was_file = prefix.take() == Some("> ");
            if let Some((_, file)) = info.split_once(' ') {
                prefix = Some("> ");
                return format!("$ cat >{file} <<'EOF'\n");
            }
            prefix = (with_commands && info == "console").then_some("");
            return if was_file { "> EOF\n" } else { "\n" }.to_owned();
        }
        let hidden = line.strip_prefix("<!-- test: ");
        match (prefix, hidden.and_then(|rest| rest.strip_suffix(" -->"))) {
            (Some(prefix), _) => format!("{prefix}{line}\n"),
            (None, Some(command)) => format!("$ {command}\n"),
            (None, None) => "\n".to_owned(),
        }
    };
    read(page).lines().map(convert).collect()
}

fn run_pages(lab: &Lab, preludes: &[&str], pages: &[String]) {
    assert!(pages.concat().contains("\n$ orc up "), "found no commands");
    let preludes = preludes
        .iter()
        .map(|name| read(&format!("tests/e2e/{name}.txt")));
    let texts = Vec::from_iter(preludes.chain(pages.iter().cloned()));
    let mut shell = lab.command(["unshare", "--mount", "--propagation", "slave", "bash"]);
    shell.env("SOURCE", crate::REPOSITORY);
    replay(&mut shell, lab.path().join("work"), &texts);
}

/// Returns a host whose daemon was started outside the transcript's mount namespace.
fn lab_with_daemon(name: &str) -> Lab {
    let lab = Lab::new(name);
    lab.orc_line("ps").ok();
    lab
}

#[test]
fn commands_print_what_the_tutorial_shows() {
    let lab = lab_with_daemon("tutorial");
    let pages = [transcript("docs/tutorial.md", true)];
    run_pages(&lab, &["manual/images", "manual/tutorial"], &pages);
    assert_eq!(lab.orc_line("ps -aq").ok(), "");
}

#[test]
#[ignore = "needs sshd: run `make guides`"]
fn commands_print_what_the_three_server_guide_shows() {
    let preludes = ["routes/prelude", "manual/images", "manual/three-servers"];
    let pages = [
        transcript("docs/tutorial.md", false),
        transcript("docs/guides/three-servers.md", true),
        "$ kill $(jobs -p)".to_owned(),
    ];
    run_pages(&lab_with_daemon("servers"), &preludes, &pages);
}
