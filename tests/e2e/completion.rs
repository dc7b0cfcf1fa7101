//! Tests the daily commands, shell completion in bash, zsh and fish, and the man pages in `man`.

use super::isolation::{USER_SHELL, replay};
use crate::support::lab::Lab;

const TRANSCRIPTS: &[&str] = &[
    include_str!("completion/daily.txt"),
    include_str!("completion/shells.txt"),
];

#[test]
fn the_command_line_knows_the_project() {
    replay("completion", &["bash"], TRANSCRIPTS);
}

#[test]
fn the_command_line_knows_the_project_without_root() {
    replay("completion-rootless", USER_SHELL, TRANSCRIPTS);
}

#[test]
fn man_pages_render() {
    let lab = Lab::new("man");
    lab.orc_line("man man/man1").ok();
    for (page, text) in [
        ("orc", "orc-compose(1)"),
        ("orc-compose-up", "--wait-timeout"),
    ] {
        let rendered = lab.exec(["man", "-E", "ascii", "-M", "man", page]).ok();
        assert!(rendered.contains(text), "{rendered}");
    }
    let error = lab.orc_line("man man/man1/orc.1").expect_failure();
    assert!(
        error.contains("write man pages to man/man1/orc.1"),
        "{error}"
    );
}
