//! YAML bombs and other oversized input: each is rejected early, with an error that names the limit.
//! `tests/e2e/bombs.rs` measures the time and memory that the binary needs for them.

mod files;

use std::path::Path;

use super::support::{PROJECT_DIR, load, load_error, options};
use crate::load::files::MemoryFiles;
use crate::load::load_from;

#[test]
fn each_bomb_is_rejected_with_its_limit() {
    for bomb in files::all() {
        let files = bomb.files.into_iter();
        let files = files.map(|(name, text)| (Path::new(PROJECT_DIR).join(name), text));
        let error = load_from(&options(), &MemoryFiles(files.collect())).err();
        let error = error.unwrap_or_else(|| panic!("{} was not rejected", bomb.name));
        let text = error.to_string();
        let first = text.lines().next().unwrap_or_default();
        assert!(
            first.ends_with(bomb.expected_error),
            "{}: {first}",
            bomb.name
        );
        assert!(text.len() < 10_000, "{}: {} bytes", bomb.name, text.len());
    }
}

/// Concatenates `line(index)` for each index below `count`.
fn lines(count: usize, line: impl Fn(usize) -> String) -> String {
    (0..count).map(line).collect()
}

#[test]
fn error_count_is_capped() {
    let keys = lines(1_000, |index| format!("    key{index}: v\n"));
    let text = load_error(&format!("services:\n  a:\n{keys}"));
    assert_eq!(text.matches("not allowed").count(), 20);
    assert!(text.ends_with("too many errors; fix these first"), "{text}");
}

#[test]
fn warning_count_is_capped() {
    let uses = lines(1_000, |index| format!("- $V{index}\n"));
    let warnings = load(&format!("x-a:\n{uses}")).warnings;
    assert_eq!(warnings.len(), 101);
    assert!(
        warnings
            .iter()
            .any(|line| line.ends_with("further warnings about unset variables are omitted"))
    );
}

#[test]
fn large_files_within_limits_load() {
    let keys = lines(50_000, |index| format!("  k{index}: v\n"));
    load(&format!("x-a:\n{keys}"));
    let chain = lines(5_000, |index| {
        format!("  s{index}: {{image: x, links: [s{}]}}\n", index + 1)
    });
    load(&format!("services:\n{chain}  s5000: {{image: x}}\n"));
    load(
        &"# a comment\n"
            .repeat(100_000)
            .replacen('#', "services: {} #", 1),
    );
}
