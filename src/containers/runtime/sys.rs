//! Safe wrappers for the system calls that `rustix` does not provide.

pub(crate) mod linux;
pub(crate) mod notify;
pub mod process_state;
pub(crate) mod thread;
