//! State shared by all stages while one project is loaded.

use crate::load::budget::Budget;
use crate::load::diagnostics::Diagnostics;

/// The size budget and the errors collected so far.
#[derive(Debug, Default)]
pub(crate) struct LoadContext {
    pub(crate) budget: Budget,
    pub(crate) diagnostics: Diagnostics,
    /// Whether an `include` or `extends` failed to load. If so, an undefined name is not necessarily an
    /// error.
    pub(crate) is_incomplete: bool,
}
