//! Collects build check warnings, ordered by line.

use std::collections::BTreeSet;

use orc_base::{Error, Result};

use crate::syntax::ast::{Dockerfile, Location};
use crate::syntax::checks::{Checks, Rule, Warning};

/// The limit for warnings from planning. Warnings from parsing do not count towards it.
const MAX_FINDINGS: usize = 200;

/// The warnings collected so far.
pub(crate) struct Findings<'a> {
    dockerfile: &'a Dockerfile,
    warnings: BTreeSet<Warning>,
    remaining: usize,
}

impl<'a> Findings<'a> {
    /// Starts with the parser's warnings whose checks are enabled.
    pub(crate) fn new(dockerfile: &'a Dockerfile) -> Self {
        let checks = &dockerfile.directives.check;
        let enabled = dockerfile
            .warnings
            .iter()
            .filter(|warning| checks.is_enabled(warning.rule));
        Self {
            dockerfile,
            warnings: enabled.cloned().collect(),
            remaining: MAX_FINDINGS,
        }
    }

    /// Adds a warning, unless a `check` directive or a comment above the instruction disables it.
    pub(crate) fn add(&mut self, location: &Location, rule: Rule, message: impl Into<String>) {
        if self.is_full() {
            return;
        }
        let file = &self.dockerfile.directives.check;
        if file.is_enabled(rule) && Checks::from_comments(&location.comments).is_enabled(rule) {
            let new = self
                .warnings
                .insert(Warning::new(location.line, rule, message));
            self.remaining -= usize::from(new);
        }
    }

    /// Whether the limit is reached, so that callers can skip computing suggestions.
    pub(crate) fn is_full(&self) -> bool {
        self.remaining == 0
    }

    /// Formats the warnings as `Dockerfile:3: Rule: message`. Fails if there are any and `check=error=true`
    /// is set.
    pub(crate) fn finish(self) -> Result<Vec<String>> {
        let name = &self.dockerfile.source.name;
        let show = |warning: &Warning| {
            let line = match warning.line {
                0 => String::new(),
                line => format!("{line}:"),
            };
            format!("{name}:{line} {}: {}", warning.rule, warning.message)
        };
        let lines: Vec<String> = self.warnings.iter().map(show).collect();
        match self.dockerfile.directives.check.error && !lines.is_empty() {
            true => Err(Error::invalid(format!(
                "build checks failed and the Dockerfile sets `check=error=true`:\n{}",
                lines.join("\n")
            ))),
            false => Ok(lines),
        }
    }
}
