//! Fuzzes `.dockerignore` parsing and matching. The input is the file, a NUL and a path.

#![no_main]

use libfuzzer_sys::fuzz_target;
use orc_dockerfile::syntax::ignore::Ignore;
use orc_notation::glob::{Glob, split_wildcards};

fuzz_target!(|text: &str| {
    let (file, path) = text.split_once('\0').unwrap_or((text, "a/b/c.txt"));
    if let Ok(ignore) = Ignore::parse(file) {
        let excluded = ignore.excludes(path);
        if ignore.excludes_all()
            && !ignore.has_exceptions()
            && !matches!(path, "" | ".")
            && !path.contains('/')
        {
            assert!(excluded);
        }
        if ignore.is_empty() {
            assert!(!excluded);
        }
        let _ = ignore.may_contain_included(path);
    }
    for pattern in file.lines().take(8) {
        let (plain, wild) = split_wildcards(pattern);
        assert!(plain.len() + wild.len() <= pattern.len());
        if let Ok(glob) = Glob::parse(pattern) {
            // A path that matches must also satisfy `matches_or_parent`.
            let _ = glob.may_match_below(path);
            assert!(!glob.matches(path) || glob.matches_or_parent(path));
        }
    }
});
