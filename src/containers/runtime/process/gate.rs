//! Delays a container's `execve`, so that the daemon can work in parallel with the container's setup.

use std::os::fd::OwnedFd;

use orc_base::{Context, Error, Result};

use crate::shim::wire;

/// The container's end, on which it waits.
#[derive(Debug)]
pub struct Gate(pub(crate) OwnedFd);

/// The daemon's end. If it is dropped without being opened, the start fails and the command never runs.
#[derive(Debug)]
pub struct GateOpener(OwnedFd);

impl Gate {
    /// Creates a closed gate.
    pub fn new() -> Result<(Self, GateOpener)> {
        let (gate, opener) = wire::socket_pair()?;
        Ok((Self(gate), GateOpener(opener)))
    }

    pub(crate) fn wait(&self) -> Result<()> {
        let released = wire::receive(&self.0).context(|| "wait for the daemon")?;
        released
            .map(drop)
            .ok_or_else(|| Error::unavailable("the start was cancelled"))
    }
}

impl GateOpener {
    /// Lets the container proceed.
    pub fn open(self) {
        // If the start has already failed, it reports its own error.
        let _ = wire::send(&self.0, &(), &[]);
    }
}
