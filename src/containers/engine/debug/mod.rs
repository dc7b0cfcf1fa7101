//! Debug sessions: an exec whose process runs in a temporary container of a tools image.
//!
//! Like a build step, that container has no stored record, so nothing lists or counts it, and the next daemon
//! removes what a crash leaves. `plan` describes it, `container` starts it, `run` connects it to the client, and
//! `sessions` and `orphans` end it with its target.

mod container;
pub(crate) mod orphans;
mod plan;
pub(crate) mod run;
pub(crate) mod sessions;
