//! The container runtime: turns a root file system and a spec into a confined process.
//!
//! ```text
//! daemon ── Runtime ──request──▶ launcher ──fork──▶ shim ──clone3──▶ container process
//!   ▲                        (single-threaded)       │
//!   └──── ShimHandle: control socket, pidfd, stdin ──┘
//! ```
//!
//! Each container has a shim, which outlives the daemon. The next daemon finds the shims by their state
//! directories. This crate knows nothing of images, networks or restart policies.
//!
//! Start at [`Runtime`], which starts a container from its [`spec`] and returns a [`ShimHandle`].
//! [`process`] has the steps from `clone` to `execve`.

pub mod cgroup;
pub mod isolation;
pub mod log;
pub mod process;
pub mod signal;
pub mod spec;

#[cfg(test)]
mod format_tests;
#[cfg(feature = "fuzz")]
mod fuzz;
mod launcher;
mod oci;
mod proc_limits;
pub mod rootfs;
mod runtime;
pub mod seccomp;
mod shim;
pub mod sys;

#[cfg(feature = "fuzz")]
pub use crate::fuzz::fuzz;
pub use crate::launcher::process::run_launcher;
pub use crate::runtime::{Adopted, Config, Runtime};
pub use crate::shim::attachment::Attachment;
pub use crate::shim::clients::MAX_ATTACHED;
pub use crate::shim::exec_handle::Exec;
pub use crate::shim::handle::ShimHandle;
pub use crate::shim::stall::{Process, ShimPing};
pub use crate::shim::state::find_shim;
pub use crate::shim::wire::SHIM_FORMAT;
