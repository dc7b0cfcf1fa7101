//! Replays the commands of the README and of `docs/start`. The transcripts in `manual/` prepare what a page requires.
//!
//! A `console` block is a transcript, a block such as `yaml compose.yaml` writes that file, `yaml >>compose.yaml`
//! appends to it, and `<!-- test: COMMAND -->` runs a command that the reader does not see.

use std::path::Path;

use orc_transcript::replay;

use crate::support::lab::Lab;

/// The pages of `docs/start`, in the order in which they are read.
const PATH: [&str; 8] = [
    "install", "tutorial", "deploy", "https", "update", "backup", "git", "cluster",
];

fn read(path: &str) -> String {
    std::fs::read_to_string(Path::new(crate::REPOSITORY).join(path)).expect(path)
}

/// Converts a page to a transcript line by line, so that a failure reports the page's line number.
fn transcript(page: &str) -> String {
    let mut prefix = None;
    let convert = |line: &str| {
        if let Some(info) = line.strip_prefix("```") {
            let was_file = prefix.take() == Some("> ");
            if let Some((_, file)) = info.split_once(' ') {
                prefix = Some("> ");
                let redirection = if file.starts_with(">>") { "" } else { ">" };
                return format!("$ cat {redirection}{file} <<'EOF'\n");
            }
            prefix = (info == "console").then_some("");
            return if was_file { "> EOF\n" } else { "\n" }.to_owned();
        }
        let hidden = line.strip_prefix("<!-- test: ");
        match (prefix, hidden.and_then(|rest| rest.strip_suffix(" -->"))) {
            (Some(prefix), _) => format!("{prefix}{line}\n"),
            (None, Some(command)) => format!("$ {command}\n"),
            (None, None) => "\n".to_owned(),
        }
    };
    let text: String = read(page).lines().map(convert).collect();
    assert!(text.contains("\n$ orc "), "{page} has no command");
    text
}

fn pages(names: &[&str]) -> Vec<String> {
    Vec::from_iter(
        names
            .iter()
            .map(|name| transcript(&format!("docs/start/{name}.md"))),
    )
}

fn scripts(names: &[&str]) -> Vec<String> {
    Vec::from_iter(
        names
            .iter()
            .map(|name| read(&format!("tests/e2e/{name}.txt"))),
    )
}

/// Returns the host, whose daemon was started outside the transcript's mount namespace.
fn run(name: &str, parts: &[Vec<String>]) -> Lab {
    let lab = Lab::new(name);
    lab.orc_line("ps").ok();
    let mut shell = lab.command(["unshare", "--mount", "--propagation", "slave", "bash"]);
    shell.env("SOURCE", crate::REPOSITORY);
    replay(&mut shell, lab.path().join("work"), &parts.concat());
    lab
}

fn run_with_servers(name: &str, parts: &[Vec<String>]) {
    let servers = scripts(&["routes/prelude", "manual/images", "manual/servers"]);
    let end = vec!["$ kill $(jobs -p)".to_owned()];
    run(name, &[servers, parts.concat(), end]);
}

#[test]
fn commands_print_what_the_tutorial_shows() {
    let parts = [
        scripts(&["manual/images", "manual/tutorial"]),
        pages(&PATH[..2]),
        scripts(&["manual/tutorial-cluster"]),
    ];
    assert_eq!(run("tutorial", &parts).orc_line("ps -aq").ok(), "");
}

#[test]
fn the_readme_runs_on_a_laptop() {
    let text = transcript("README.md");
    let (local, _) = text
        .split_once("$ orc context ")
        .expect("find the server's part");
    let check = "$ curl -sS localhost:8000\nHello\n$ quiet orc down";
    let parts = [
        scripts(&["manual/images", "manual/tutorial"]),
        vec![local.to_owned(), check.to_owned()],
    ];
    run("readme", &parts);
}

#[test]
#[ignore = "needs sshd: run `make guides`"]
fn the_readme_leads_to_a_server() {
    let parts = [vec![transcript("README.md")], scripts(&["manual/install"])];
    run_with_servers("readme", &parts);
}

#[test]
#[ignore = "needs sshd and SeaweedFS: run `make guides`"]
fn the_path_leads_from_a_laptop_to_three_servers() {
    run_with_servers("path", &[scripts(&["manual/services"]), pages(&PATH)]);
}

#[test]
#[ignore = "needs sshd: run `make guides`"]
fn a_release_outlives_its_ssh_connection() {
    run_with_servers("cut", &[scripts(&["manual/cut"])]);
}

/// The guides show little output, so a transcript runs their blocks and checks the effect.
#[test]
#[ignore = "needs sshd and SeaweedFS: run `make guides`"]
fn the_guides_lead_from_one_server_to_a_failover() {
    let parts = [
        scripts(&["manual/services"]),
        pages(&PATH[1..4]),
        scripts(&["manual/guides"]),
    ];
    run_with_servers("guides", &parts);
}
