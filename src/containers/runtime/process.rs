//! Starts a container's or an exec's process: everything from `clone` to `execve`. Start at `spawn`.

pub(crate) mod child;
pub(crate) mod disposition;
pub mod gate;
pub(crate) mod handshake;
pub(crate) mod hooks;
pub(crate) mod init;
pub mod process_limits;
pub(crate) mod program;
pub(crate) mod spawn;
pub(crate) mod stdio;
pub(crate) mod terminal;
