//! State shared by all stages while one project is loaded.

use std::path::PathBuf;

use orc_base::Error;

use crate::load::budget::Budget;
use crate::load::diagnostics::Diagnostics;
use crate::yaml::node::Span;

/// The size budget and the errors collected so far.
#[derive(Debug, Default)]
pub(crate) struct LoadContext {
    pub(crate) budget: Budget,
    pub(crate) diagnostics: Diagnostics,
    /// Whether an `include` or `extends` failed to load. If so, an undefined name is not necessarily an
    /// error.
    pub(crate) is_incomplete: bool,
    /// See `LoadOptions::was_deployed`.
    pub(crate) was_deployed: bool,
    /// The top-level `x-orc-backup` of an included file.
    pub(crate) included_backup: Option<Span>,
}

/// What one load may decrypt, and what it could not.
#[derive(Default)]
pub(crate) struct Decryption<'a> {
    /// See `LoadOptions::allow_encrypted` and `LoadOptions::sops_consent`.
    pub(crate) is_optional: bool,
    pub(crate) consent: &'a [String],
    /// Encrypted files of variables count as empty.
    pub(crate) skips_variables: bool,
    pub(crate) has_remote_files: bool,
    pub(crate) lacks_consent: bool,
    /// The number of env files that were not decrypted.
    pub(crate) failed_files: usize,
    /// Why variables for interpolation are missing, and the files that have them.
    pub(crate) failure: Option<Error>,
    pub(crate) unread: Vec<(PathBuf, String)>,
}
