//! Keeps the index in `tests/behaviours/` free of dead references. It does not show that a cited test runs, or that it
//! covers the behaviour.

use std::fs::{read_dir, read_to_string};
use std::path::Path;

use crate::REPOSITORY;

/// Whether the file of `BEHAVIOUR | FILE: TEXT` contains the text.
fn is_cited_text_present(line: &str) -> bool {
    let citation = line
        .rsplit_once(" | ")
        .and_then(|(_, rest)| rest.split_once(": "));
    citation.is_some_and(|(file, text)| {
        read_to_string(Path::new(REPOSITORY).join(file)).is_ok_and(|content| content.contains(text))
    })
}

#[test]
fn the_index_has_no_dead_references() {
    let lists = read_dir(Path::new(REPOSITORY).join("tests/behaviours")).unwrap();
    let lists = Vec::from_iter(lists.map(|entry| read_to_string(entry.unwrap().path()).unwrap()));
    let lines = lists.iter().flat_map(|list| list.lines());
    let behaviours =
        Vec::from_iter(lines.filter(|line| !line.is_empty() && !line.starts_with('#')));
    assert!(!behaviours.is_empty());
    let missing = Vec::from_iter(
        behaviours
            .into_iter()
            .filter(|line| !is_cited_text_present(line)),
    );
    assert!(
        missing.is_empty(),
        "the file lacks the cited text: {missing:#?}"
    );
}
