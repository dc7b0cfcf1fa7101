//! The journal of the operations that move a project's data, and what may happen while one is unfinished. Does no I/O.
//!
//! Each operation copies or checks first, stores its [`Entry`], switches the data, and removes the entry. The steps after
//! the entry are idempotent, so an interrupted one is finished by repeating it.
//!
//! | entry | stored with | finished by |
//! |---|---|---|
//! | handover, restore, clone | the project's record; for a namespace, its [`Deployment`](crate::backup::Deployment) | the user's next command |
//! | move | the volume's record, which switches in the same transaction | its manager; if that dies, the lease expires and undoes it |
//! | failover | the standby record, for the same reason | the leader |
//! | takeover | the Node of the worker that has left | `swarm leave` or `node rm` on the former manager |

use orc_base::{Error, Result, Time};
use serde::{Deserialize, Serialize};

/// An operation that has not finished.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "operation", rename_all = "lowercase")]
pub enum Entry {
    Handover,
    Move {
        volume: String,
    },
    Failover {
        volume: String,
    },
    /// The volume is served outside this cluster, which has yet to give it up.
    Takeover {
        volume: String,
    },
    Restore(PendingRestore),
    /// Of the project that is being created or refreshed.
    Clone,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PendingRestore {
    pub backup: String,
    /// The volumes and paths that it is limited to.
    pub only: Vec<String>,
    /// Part of the names under which it keeps the replaced data.
    pub started: Time,
    /// It may have replaced some of the data.
    pub is_replacing: bool,
}

/// What a command wants to do with the data.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Access {
    /// Start services on it, here, after a handover or from a standby copy.
    Start,
    /// Back it up, or clone it.
    Copy,
    /// Restore or clone over it.
    Replace,
}

impl Entry {
    pub fn allows(&self, access: Access) -> bool {
        match self {
            Self::Restore(PendingRestore {
                is_replacing: false,
                ..
            }) => true,
            // The data is a mix of old and new parts.
            Self::Restore(_) | Self::Clone => access == Access::Replace,
            // The data is whole, but a copy could look for it in the wrong place.
            Self::Handover | Self::Takeover { .. } => access != Access::Copy,
            // The switch would take the services away from the new data.
            Self::Move { .. } | Self::Failover { .. } => access != Access::Replace,
        }
    }

    /// Fails with the way to finish this operation, unless it allows `access`.
    pub fn check(&self, access: Access) -> Result<()> {
        if self.allows(access) {
            return Ok(());
        }
        Err(Error::conflict(match self {
            Self::Handover => {
                "the move between the host and the cluster has not finished: run `orc up`"
                    .to_owned()
            }
            Self::Move { volume } => format!("volume {volume} is being moved: wait for that"),
            Self::Failover { volume } => format!("volume {volume} is failing over: wait for that"),
            Self::Takeover { volume } => format!(
                "volume {volume} is outdated after a failover to another server: see `orc doctor`"
            ),
            Self::Restore(restore) => format!(
                "the restore of backup {:.8} has not finished: run `orc backup restore --force`",
                restore.backup
            ),
            Self::Clone => {
                "this clone has not finished: repeat its command with `--force`".to_owned()
            }
        }))
    }

    /// The entry to store when `self` begins. One that has changed nothing yet does not hide one that has.
    #[must_use]
    pub fn after(self, earlier: Option<Self>) -> Self {
        match earlier {
            Some(earlier) if self.allows(Access::Copy) && !earlier.allows(Access::Copy) => earlier,
            _ => self,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn restore(is_replacing: bool) -> Entry {
        Entry::Restore(PendingRestore {
            backup: String::new(),
            only: Vec::new(),
            started: Time::EPOCH,
            is_replacing,
        })
    }

    #[test]
    fn each_entry_refuses_what_would_lose_data() {
        let volume = String::new;
        for (entry, refused) in [
            (restore(false), &[][..]),
            (restore(true), &[Access::Start, Access::Copy]),
            (Entry::Clone, &[Access::Start, Access::Copy]),
            (Entry::Handover, &[Access::Copy]),
            (Entry::Takeover { volume: volume() }, &[Access::Copy]),
            (Entry::Move { volume: volume() }, &[Access::Replace]),
            (Entry::Failover { volume: volume() }, &[Access::Replace]),
        ] {
            for access in [Access::Start, Access::Copy, Access::Replace] {
                assert_eq!(
                    entry.check(access).is_err(),
                    refused.contains(&access),
                    "{entry:?} {access:?}"
                );
            }
        }
    }

    #[test]
    fn an_abandoned_restore_hides_no_unfinished_operation() {
        for earlier in [Entry::Handover, Entry::Clone, restore(true)] {
            assert_eq!(restore(false).after(Some(earlier.clone())), earlier);
            assert_eq!(restore(true).after(Some(earlier)), restore(true));
        }
        assert_eq!(Entry::Handover.after(Some(restore(false))), Entry::Handover);
    }
}
