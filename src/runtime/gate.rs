//! Holds a container's program back, so that the daemon can work while the container is set up.

use std::os::fd::OwnedFd;

use orc_base::{Context, Error, Result};

use crate::wire;

/// The container's end.
#[derive(Debug)]
pub struct Gate(pub(crate) OwnedFd);

/// The daemon's end. If it is dropped instead, the start fails and the program never runs.
#[derive(Debug)]
pub struct Release(OwnedFd);

impl Gate {
    /// A closed gate.
    pub fn new() -> Result<(Self, Release)> {
        let (gate, release) = wire::pair()?;
        Ok((Self(gate), Release(release)))
    }

    pub(crate) fn wait(&self) -> Result<()> {
        let released = wire::receive(&self.0).context(|| "wait for the daemon")?;
        released
            .map(drop)
            .ok_or_else(|| Error::unavailable("the start was cancelled"))
    }
}

impl Release {
    /// Lets the program run.
    pub fn open(self) {
        // If the start has failed already, it reports why.
        let _ = wire::send(&self.0, &(), &[]);
    }
}
