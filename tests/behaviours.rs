//! Checks that each behaviour in `tests/behaviours/` names a test or a documented difference that exists.

use std::fs::{read_dir, read_to_string};
use std::path::Path;

use crate::REPOSITORY;

/// Whether the file of `BEHAVIOUR | FILE: TEXT` contains the text.
fn has_evidence(line: &str) -> bool {
    let evidence = line
        .rsplit_once(" | ")
        .and_then(|(_, rest)| rest.split_once(": "));
    evidence.is_some_and(|(file, text)| {
        read_to_string(Path::new(REPOSITORY).join(file)).is_ok_and(|content| content.contains(text))
    })
}

#[test]
fn every_behaviour_has_a_test_or_a_documented_difference() {
    let lists = read_dir(Path::new(REPOSITORY).join("tests/behaviours")).unwrap();
    let lists = Vec::from_iter(lists.map(|entry| read_to_string(entry.unwrap().path()).unwrap()));
    let lines = lists.iter().flat_map(|list| list.lines());
    let behaviours =
        Vec::from_iter(lines.filter(|line| !line.is_empty() && !line.starts_with('#')));
    assert!(!behaviours.is_empty());
    let missing = Vec::from_iter(behaviours.into_iter().filter(|line| !has_evidence(line)));
    assert!(missing.is_empty(), "no such test or row: {missing:#?}");
}
