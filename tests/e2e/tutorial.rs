//! Replays the `console` blocks of `docs/tutorial.md` in one shell, on a copy of the examples.
//!
//! Its `sh` block is not run: the test host already provides `PATH` and `DOCKER_HOST`.

use std::path::Path;

use crate::support::lab::Lab;
use crate::support::session::replay;

/// Blanks every line outside the `console` blocks, so that a failure names the line of the page.
fn transcript(page: &str) -> String {
    let mut transcript = String::new();
    let mut in_console = false;
    for line in page.lines() {
        if line.starts_with("```") {
            in_console = line == "```console";
        } else if in_console {
            transcript.push_str(line);
        }
        transcript.push('\n');
    }
    transcript
}

#[test]
fn commands_print_what_the_tutorial_shows() {
    let session = [transcript(include_str!("../../docs/tutorial.md"))];
    assert!(
        session[0].contains("\n$ orc up "),
        "found no commands in the tutorial"
    );

    let lab = Lab::new("tutorial");
    let repository = Path::new(env!("CARGO_MANIFEST_DIR"));
    let checkout = lab.path().join("checkout");
    std::fs::create_dir_all(checkout.join("target")).expect("a directory");
    let images = repository.join("target/images");
    std::os::unix::fs::symlink(images, checkout.join("target/images")).expect("a link");
    let examples = repository.join("compose-examples").display().to_string();
    lab.host(["cp", "-R", examples.as_str(), "checkout"]).ok();

    replay(&mut lab.command(["bash"]), checkout, &session);
    assert_eq!(lab.orc_line("ps -aq").ok(), "");
}
