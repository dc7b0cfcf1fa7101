//! The state transitions that a running node requests from its `Member`.

use crate::renewal::Outcome;

/// An event that requires the node to stop or restart its cluster components.
#[derive(Debug)]
pub(crate) enum Transition {
    /// The node was promoted, demoted or both, and has a certificate for its new role. Every promotion
    /// assigns a new raft ID.
    RoleChanged,
    Removed,
    /// Starting failed and should be retried.
    Retry,
    /// The store has stopped, for example because the disk is full.
    StoreFailed,
    /// The wall clock was set back, so the deadlines of the controllers and the agent are too far away.
    ClockSetBack,
}

impl Transition {
    pub(crate) fn after_renewal(renewal: &Outcome) -> Option<Self> {
        match renewal {
            Outcome::Renewed | Outcome::ClockSkew(_) => None,
            Outcome::RoleChanged => Some(Self::RoleChanged),
            Outcome::Removed => Some(Self::Removed),
        }
    }
}
