//! Replays the commands of the manual's walk-throughs. The transcripts in `manual/` prepare what a page requires.
//!
//! A `console` block is a transcript, a block such as `yaml compose.yaml` writes that file, and
//! `<!-- test: COMMAND -->` runs a command that the reader does not see.

use std::path::Path;

use orc_transcript::replay;

use crate::support::lab::Lab;

/// If a lab has this file, it stands for the public CAs that all machines trust.
const PUBLIC_CA: &str = "public-ca.crt";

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
    let text: String = read(page).lines().map(convert).collect();
    let has_commands = text.contains("\n$ orc up ");
    assert_eq!(has_commands, with_commands, "commands in {page}");
    text
}

fn run_pages(lab: &Lab, preludes: &[&str], pages: &[String]) {
    let preludes = preludes
        .iter()
        .map(|name| read(&format!("tests/e2e/{name}.txt")));
    let texts = Vec::from_iter(preludes.chain(pages.iter().cloned()));
    let mut shell = lab.command(["unshare", "--mount", "--propagation", "slave", "bash"]);
    shell.env("SOURCE", crate::REPOSITORY);
    let ca = lab.path().join(PUBLIC_CA);
    shell.envs(ca.exists().then_some(("SSL_CERT_FILE", ca)));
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
    let preludes = ["routes/prelude", "manual/images", "manual/servers"];
    let pages = [
        transcript("docs/tutorial.md", false),
        transcript("docs/guides/three-servers.md", true),
        "$ kill $(jobs -p)".to_owned(),
    ];
    run_pages(&lab_with_daemon("servers"), &preludes, &pages);
}

#[test]
#[ignore = "needs sshd: run `make guides`"]
fn a_release_outlives_its_ssh_connection() {
    let preludes = [
        "routes/prelude",
        "manual/images",
        "manual/servers",
        "manual/cut",
    ];
    run_pages(
        &lab_with_daemon("cut"),
        &preludes,
        &["$ kill $(jobs -p)".to_owned()],
    );
}

/// These pages show no output, so a transcript runs their blocks and checks the effect.
fn run_blocks(lab: &Lab, name: &str) {
    let preludes = ["routes/prelude", "manual/images", "manual/servers"];
    let pages = [
        transcript("docs/tutorial.md", false),
        read("tests/e2e/manual/blocks.txt"),
        read(&format!("tests/e2e/manual/{name}.txt")),
        "$ kill $(jobs -p)".to_owned(),
    ];
    run_pages(lab, &preludes, &pages);
}

#[test]
#[ignore = "needs sshd and SeaweedFS: run `make guides`"]
fn the_readme_leads_from_a_laptop_to_a_cluster() {
    let lab = Lab::new("readme");
    let ca = lab.path().join(PUBLIC_CA);
    lab.script(&format!(
        "export SSL_CERT_FILE={}
        openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=public \\
            -keyout ${{SSL_CERT_FILE%.crt}}.key -out $SSL_CERT_FILE
        orc ps",
        ca.display()
    ));
    run_blocks(&lab, "readme");
}

#[test]
#[ignore = "needs sshd: run `make guides`"]
fn the_guides_lead_from_one_server_to_a_failover() {
    run_blocks(&lab_with_daemon("one-server"), "one-server");
}
