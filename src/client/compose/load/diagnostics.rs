//! Collects the errors in a project's files, so that they are reported together in source order.
//!
//! A stage records an error and continues as long as the rest is still meaningful. The loader rejects the
//! project before anything acts on it.

use std::sync::Arc;

use orc_base::{Error, Kind, Result};

use crate::yaml::node::{FieldPath, Span};
use crate::yaml::source::Source;

/// Maximum number of errors reported at once.
const MAX_ERRORS: usize = 20;

/// The errors collected so far.
#[derive(Debug, Default)]
pub(crate) struct Diagnostics {
    errors: Vec<(Span, Error)>,
    /// Ordered by the first error in each file.
    files: Vec<Arc<Source>>,
}

impl Diagnostics {
    pub(crate) fn count(&self) -> usize {
        self.errors.len()
    }

    /// Records an error at `span`.
    ///
    /// # Errors
    ///
    /// If loading must stop, because a size limit was reached or there are too many errors.
    pub(crate) fn report(
        &mut self,
        field_path: &FieldPath<'_>,
        span: &Span,
        text: impl std::fmt::Display,
    ) -> Result<()> {
        self.add(span, field_path.error(span, text))
    }

    /// Like [`Diagnostics::report`] for an error that already includes its location. `span` is used only for
    /// sorting.
    pub(crate) fn add(&mut self, span: &Span, error: Error) -> Result<()> {
        if error.kind() == Kind::Exhausted {
            return Err(error);
        }
        if self
            .errors
            .iter()
            .any(|(_, other)| other.to_string() == error.to_string())
        {
            return Ok(());
        }
        if self.errors.len() == MAX_ERRORS {
            return Err(Error::invalid("too many errors; fix these first"));
        }
        if let Some(file) = &span.file
            && !self.files.contains(file)
        {
            self.files.push(Arc::clone(file));
        }
        self.errors.push((span.clone(), error));
        Ok(())
    }

    /// Returns all errors combined into one, or `Ok` if there are none.
    pub(crate) fn into_result(self) -> Result<()> {
        match self.errors.is_empty() {
            true => Ok(()),
            false => Err(self.combine(None)),
        }
    }

    /// Combines the collected errors with `last`, the error that aborted loading. An exceeded limit is
    /// reported alone, because earlier errors are irrelevant then.
    pub(crate) fn into_error_with(self, last: Error) -> Error {
        match self.errors.is_empty() || last.kind() == Kind::Exhausted {
            true => last,
            false => self.combine(Some(last)),
        }
    }

    fn combine(mut self, last: Option<Error>) -> Error {
        let rank = |span: &Span| {
            let file = self
                .files
                .iter()
                .position(|file| Some(file) == span.file.as_ref());
            (file, span.line, span.column)
        };
        self.errors.sort_by_key(|(span, _)| rank(span));
        let kind = self
            .errors
            .first()
            .map_or(Kind::Invalid, |(_, error)| error.kind());
        let all = self.errors.into_iter().map(|(_, error)| error).chain(last);
        let texts: Vec<String> = all.map(|error| error.to_string()).collect();
        Error::new(kind, texts.join("\n"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn span(file: &Arc<Source>, line: u32) -> Span {
        Span {
            file: Some(Arc::clone(file)),
            line,
            column: 1,
        }
    }

    #[test]
    fn errors_are_sorted_by_location_and_deduplicated() {
        let (a, b) = (
            Arc::new(Source::new("a", "")),
            Arc::new(Source::new("b", "")),
        );
        let mut diagnostics = Diagnostics::default();
        for (file, line) in [(&a, 7), (&b, 1), (&a, 2), (&b, 1)] {
            diagnostics
                .report(&FieldPath::ROOT, &span(file, line), "no")
                .unwrap();
        }
        assert_eq!(diagnostics.count(), 3);
        let error = diagnostics.into_result().unwrap_err();
        assert_eq!(error.to_string(), "a:2:1: no\na:7:1: no\nb:1:1: no");
        assert!(Diagnostics::default().into_result().is_ok());
    }

    #[test]
    fn error_count_is_capped() {
        let file = Arc::new(Source::new("a", ""));
        let mut diagnostics = Diagnostics::default();
        let last = (1..).find_map(|line| {
            diagnostics
                .report(&FieldPath::ROOT, &span(&file, line), "no")
                .err()
        });
        let error = diagnostics.into_error_with(last.unwrap());
        assert_eq!(error.to_string().lines().count(), MAX_ERRORS + 1);
        assert!(error.to_string().ends_with("fix these first"));
    }

    #[test]
    fn limit_error_aborts_and_is_reported_alone() {
        let mut diagnostics = Diagnostics::default();
        diagnostics
            .report(&FieldPath::ROOT, &Span::default(), "no")
            .unwrap();
        let limit = diagnostics.add(&Span::default(), Error::exhausted("too much"));
        assert_eq!(
            diagnostics.into_error_with(limit.unwrap_err()).to_string(),
            "too much"
        );
    }
}
