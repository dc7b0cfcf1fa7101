//! Executes pod operations against the container engine and the API. It makes no decisions, and only reports
//! whether each operation failed and why.
//!
//! The files form layers, and each imports only from the layers before its own:
//!
//! 1. `context`, `outcome`, `hooks`, `identity`, `inspect` and `token`: types and helpers.
//! 2. `anonymous_volumes`, `csi`, `drain`, `inputs`, `layers`, `orphans`, `owners`, `restored`, `stop` and `storage`: steps of operations.
//! 3. `admit`, `sandbox`, `projection`, `image`, `create`, `probe`, `resize` and `remove`: the operations.
//! 4. `run`: dispatches an operation.

mod admit;
pub(crate) mod anonymous_volumes;
pub(crate) mod context;
pub(crate) mod create;
mod csi;
mod drain;
mod held;
mod hooks;
mod identity;
mod image;
mod inputs;
pub(crate) mod inspect;
pub(crate) mod layers;
mod orphans;
pub(crate) mod outcome;
mod owners;
mod probe;
pub(crate) mod projection;
pub(crate) mod remove;
mod resize;
mod restored;
pub(crate) mod run;
mod sandbox;
mod shared_volumes;
pub(crate) mod stop;
mod storage;
mod token;
