//! The Git commit of this binary.
//!
//! It is set at run time, so that a new commit rebuilds only the root crate.

use std::sync::OnceLock;

static COMMIT: OnceLock<&str> = OnceLock::new();

/// Called once, by `main`.
pub fn set(commit: &'static str) {
    COMMIT.get_or_init(|| commit);
}

/// The abbreviated hash, or an empty string for a build outside a Git checkout.
pub fn get() -> &'static str {
    COMMIT.get().copied().unwrap_or_default()
}

/// `version` with the commit as SemVer build metadata: `0.3.0+1a2b3c4d`.
pub fn append_to(version: &str) -> String {
    match get() {
        "" => version.to_owned(),
        commit => format!("{version}+{commit}"),
    }
}
