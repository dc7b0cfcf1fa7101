//! Parses and matches `.dockerignore` files.
//!
//! As in Docker (<https://docs.docker.com/build/concepts/context/#dockerignore-files>), the last pattern that
//! matches a path or one of its parents wins, and `!` marks an exception. Paths are relative to the context
//! and use `/` as the separator.

use std::path::{Path, PathBuf};

use orc_base::{Context, Error, Result, os};
use orc_notation::glob::Glob;

use crate::syntax::paths;

/// The size limit of an ignore file.
pub const MAX_BYTES: usize = 1 << 20;
const MAX_PATTERNS: usize = 10_000;

/// A list of exclusion patterns.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Ignore {
    patterns: Vec<Pattern>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct Pattern {
    text: String,
    glob: Glob,
    is_exception: bool,
}

/// The candidate ignore files for a Dockerfile, in order of precedence.
pub fn file_names(dockerfile: &str) -> [String; 2] {
    [format!("{dockerfile}.dockerignore"), ".dockerignore".into()]
}

impl Ignore {
    /// Parses an ignore file. Fails on an invalid pattern or an oversized file.
    pub fn parse(text: &str) -> Result<Self> {
        if text.len() > MAX_BYTES {
            return Err(Error::exhausted(format!(
                "the ignore file exceeds {MAX_BYTES} bytes"
            )));
        }
        let mut ignore = Self::default();
        for (index, line) in text.lines().enumerate() {
            if !line.starts_with('#') {
                let added = ignore.add(line);
                added.context(|| format!("line {} of the ignore file", index + 1))?;
            }
        }
        Ok(ignore)
    }

    /// Builds the list from `--exclude` patterns.
    pub fn from_patterns<'a>(patterns: impl IntoIterator<Item = &'a String>) -> Result<Self> {
        let mut ignore = Self::default();
        for pattern in patterns {
            ignore.add(pattern)?;
        }
        Ok(ignore)
    }

    /// Excludes those of `files` that are below the directory `root`, whatever the other patterns say, and returns
    /// whether there are any. `files` must be free of symbolic links.
    pub fn add_files(&mut self, root: &Path, files: &[PathBuf]) -> Result<bool> {
        let root = os::canonicalize(root).unwrap_or_else(|_| root.to_owned());
        let before = self.patterns.len();
        for name in files
            .iter()
            .filter_map(|file| file.strip_prefix(&root).ok())
        {
            self.add_literal(&os::to_slash(name))?;
        }
        Ok(self.patterns.len() > before)
    }

    /// The rules that exclude only those of `paths` that these exclude.
    pub fn restricted_to(&self, paths: &[&str]) -> Result<Self> {
        let mut restricted = Self::default();
        for path in paths.iter().map(|path| paths::clean(path)) {
            if self.excludes(&path) {
                restricted.add_literal(&path)?;
            }
        }
        Ok(restricted)
    }

    fn add_literal(&mut self, path: &str) -> Result<()> {
        let mut pattern = String::new();
        for c in path.chars() {
            match c {
                '*' | '?' | '[' | ']' | '\\' | '!' => pattern.extend(['\\', c]),
                // A pattern is one line, and is trimmed.
                ' ' => pattern.push_str("[ ]"),
                c if c.is_whitespace() => pattern.push('?'),
                c => pattern.push(c),
            }
        }
        self.add(&pattern)
    }

    fn add(&mut self, line: &str) -> Result<()> {
        let line = line.trim();
        if line.is_empty() {
            return Ok(());
        }
        let (is_exception, text) = match line.strip_prefix('!') {
            Some(text) => (true, text.trim()),
            None => (false, line),
        };
        if text.is_empty() {
            return Err(Error::invalid("`!` must be followed by a pattern"));
        }
        let text = paths::clean(text);
        // `/a` and `a` are equivalent: both are relative to the context.
        let text = text
            .strip_prefix('/')
            .filter(|text| !text.is_empty())
            .unwrap_or(&text);
        self.patterns.push(Pattern {
            glob: Glob::parse_recursive(text)?,
            text: text.into(),
            is_exception,
        });
        match self.patterns.len() > MAX_PATTERNS {
            true => Err(Error::exhausted(format!(
                "too many patterns (limit {MAX_PATTERNS})"
            ))),
            false => Ok(()),
        }
    }

    /// Whether `path` is excluded. The context root never is.
    pub fn excludes(&self, path: &str) -> bool {
        let mut excluded = false;
        for pattern in &self.patterns {
            // Skip patterns that cannot change the result.
            if pattern.is_exception == excluded && pattern.glob.matches_or_parent(path) {
                excluded = !pattern.is_exception;
            }
        }
        excluded && !matches!(path, "" | ".")
    }

    /// Whether a build leaves `path` out. BuildKit decides level by level, and a path inherits only the patterns that
    /// changed the result for one of its parents. So `!logs` does not undo an earlier `**/*.log` inside `logs`.
    ///
    /// A file of a context that is not omitted, but that [`Self::excludes`], is present and empty: `logs/.keep` after
    /// the lines `**`, `!**/.keep` and `logs`.
    pub fn omits(&self, path: &str) -> bool {
        if matches!(path, "" | ".") {
            return false;
        }
        let relevant = self
            .patterns
            .iter()
            .filter(|pattern| pattern.glob.matches_or_parent(path));
        let mut relevant = Vec::from_iter(relevant.map(|pattern| (pattern, false)));
        if relevant.iter().all(|(pattern, _)| !pattern.is_exception) {
            return !relevant.is_empty();
        }
        let mut omitted = false;
        for end in path
            .match_indices('/')
            .map(|(at, _)| at)
            .chain([path.len()])
        {
            omitted = false;
            for (pattern, applies) in &mut relevant {
                *applies = *applies
                    || (pattern.is_exception == omitted && pattern.glob.matches(&path[..end]));
                if *applies {
                    omitted = !pattern.is_exception;
                }
            }
        }
        omitted
    }

    /// Whether an exception may re-include something below the excluded directory `path`.
    pub fn may_contain_included(&self, path: &str) -> bool {
        let exceptions = self.patterns.iter().filter(|pattern| pattern.is_exception);
        exceptions
            .into_iter()
            .any(|pattern| matches!(path, "" | ".") || pattern.glob.may_match_below(path))
    }

    /// The cleaned patterns in order, with `!` before an exception.
    pub fn patterns(&self) -> Vec<String> {
        let line = |pattern: &Pattern| {
            let prefix = if pattern.is_exception { "!" } else { "" };
            format!("{prefix}{}", pattern.text)
        };
        self.patterns.iter().map(line).collect()
    }

    pub fn is_empty(&self) -> bool {
        self.patterns.is_empty()
    }

    pub fn has_exceptions(&self) -> bool {
        self.patterns.iter().any(|pattern| pattern.is_exception)
    }

    /// Whether a pattern excludes the whole context.
    pub fn excludes_all(&self) -> bool {
        let all = |pattern: &Pattern| {
            !pattern.is_exception && matches!(pattern.text.as_str(), "*" | "**" | "**/*")
        };
        self.patterns.iter().any(all)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn added_files_are_literal_and_beat_exceptions() {
        let mut ignore = Ignore::parse("*\n!**\n").unwrap();
        let names = ["a/b.key", "!c", "#d", " e f ", "g*[h]\\?", "i\nj"];
        let root = Path::new("/no/such/context");
        assert!(!ignore.add_files(root, &["/no/such/b.key".into()]).unwrap());
        let files = names.map(|name| root.join(name));
        assert!(ignore.add_files(root, &files).unwrap());
        assert!(names.iter().all(|name| ignore.excludes(name)));
        for name in ["a", "b.key", "a/b.key2", "c", "e f", "gh"] {
            assert!(!ignore.excludes(name), "{name}");
        }
    }

    #[test]
    fn last_matching_pattern_wins() {
        let ignore = Ignore::parse(
            "# comment\n  # no-comment\n\n*.log\n!keep.log\n/build/\n**/node_modules\n!docs/**/x.md\n./a/../tmp\n\ta b \n!build/out/keep\r\n[!x]y\n",
        )
        .unwrap();
        for (path, expected) in [
            (".", false),
            ("x.log", true),
            ("keep.log", false),
            ("sub/x.log", false),
            ("build", true),
            ("build/a/b", true),
            ("build/out/keep", false),
            ("build/out/keep/x", false),
            ("build/out/other", true),
            ("node_modules", true),
            ("a/node_modules/b/c", true),
            ("tmp", true),
            ("a b", true),
            ("# no-comment", true),
            ("!y", true),
            ("comment", false),
        ] {
            assert_eq!(ignore.excludes(path), expected, "{path}");
        }
    }

    #[test]
    fn exclude_all_with_exceptions() {
        let ignore = Ignore::parse("*\n!src\n!**/README.md\nsrc/secret").unwrap();
        assert!(ignore.excludes_all() && ignore.has_exceptions());
        assert!(!ignore.excludes("src/main.rs"));
        assert!(ignore.excludes("src/secret/key"));
        assert!(ignore.excludes("target"));
        assert!(ignore.excludes("target/README"));
        assert!(!ignore.excludes("target/README.md"));
        assert!(ignore.may_contain_included("target"));
        let ignore = Ignore::parse("*\n!src/lib").unwrap();
        assert!(ignore.excludes("src"));
        assert!(ignore.may_contain_included("src"));
        assert!(!ignore.may_contain_included("target"));
        assert!(!ignore.may_contain_included("src/lib2"));
        assert!(!Ignore::parse("a\nb").unwrap().may_contain_included("a"));
    }

    #[test]
    fn invalid_files_are_rejected() {
        for (text, expected) in [
            (
                "a\n!",
                "line 2 of the ignore file: `!` must be followed by a pattern",
            ),
            (
                "[a",
                "line 1 of the ignore file: invalid pattern `[a`: missing closing `]`",
            ),
        ] {
            assert_eq!(Ignore::parse(text).unwrap_err().to_string(), expected);
        }
        assert!(Ignore::parse(&"a\n".repeat(20_000)).is_err());
    }

    #[test]
    fn dockerfile_specific_ignore_file_comes_first() {
        assert_eq!(
            file_names("a/Dockerfile"),
            ["a/Dockerfile.dockerignore", ".dockerignore"]
        );
    }
}
