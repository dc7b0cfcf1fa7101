//! The pod lifecycle on a node: decides which operations to run next.
//!
//! ```text
//! admitted ──▶ sandbox ──▶ init containers ──▶ main containers ──▶ all exited ──▶ Succeeded, Failed
//!   └─────────────┴───── deleted ─────┴───────────────┴──▶ hooks, signals ──▶ cleanup ──▶ object deleted
//! ```
//!
//! These are pure functions of the pod's state and the time. `sync` handles pods that should run, `terminate`
//! handles the others, and `outcome` decides which applies.

pub(crate) mod decide;
pub(crate) mod operation;
pub(crate) mod outcome;
pub(crate) mod resize;
pub(crate) mod restart_all;
pub(crate) mod sync;
mod terminate;
