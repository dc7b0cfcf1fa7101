//! Mixes backups, restores, copies and failovers into the edits, and kills them at their failpoints.
//!
//! Every backup must hold the writes that were acknowledged before it, and nothing that is done to a copy may change
//! the original or its backups. The expectations are those of `docs/reference/backups.md` and `docs/guides/volumes.md`.

mod steps;

use std::collections::{BTreeMap, BTreeSet};

pub use steps::run;

use crate::{Contents, Seen, System};

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Step {
    Backup,
    /// `backup create --keep`.
    BackupAndExpire,
    /// A mounted directory is gone or replaced. Needs a single host.
    PartialBackup,
    /// Another container uses the data. Needs a single host.
    RefusedRestore,
    Prune,
    Remove,
    RestoreLatest,
    RestoreById,
    RestoreVolume,
    Drill,
    Clone,
    Verify,
    /// Needs a cluster.
    Failover,
}

/// What a sequence has done.
#[derive(Debug, Default)]
pub struct Coverage {
    pub finished: BTreeSet<Step>,
    pub killed: BTreeSet<Step>,
}

/// A deployment of the project.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Site {
    Original,
    /// The project `copy`, on the original's daemon.
    Clone,
    /// The project `shop`, on another daemon with its own files.
    Drill,
}

pub trait DataSystem: System {
    fn has_cluster(&self) -> bool;
    /// The paths of the repository and of its password file, which all sites can reach.
    fn repository(&self) -> (String, String);
    /// Runs `orc ARGUMENTS`, and returns its success and its messages. With a failpoint, it asserts that a process has
    /// died there, and waits for the daemon.
    fn orc(
        &mut self,
        site: Site,
        directory: &str,
        arguments: &str,
        failpoint: Option<&str>,
    ) -> (bool, String);
    /// Like [`System::observe`], once that many containers run.
    fn observe_at(&mut self, site: Site, containers: u64, row: u32) -> BTreeMap<String, Seen>;
    /// The project that the Compose file in `directory` names, if there is one.
    fn project_in(&mut self, directory: &str) -> Option<String>;
    fn create_drill_host(&mut self);
    fn remove_drill_host(&mut self);
    /// The IDs in the repository, without asking orc.
    fn backups(&mut self) -> BTreeSet<String>;
    /// The rows that restic finds, by the volume's key or the last component of the path.
    fn read_backup(&mut self, id: &str) -> Contents;
    /// Asserts that restic finds no damage.
    fn check_repository(&mut self);
    /// Removes the volumes `NAME.KIND-TIME`, and returns their rows.
    fn take_set_aside(&mut self, kind: &str) -> Vec<Vec<u32>>;
    /// Kills the database's node once the standby copy has every write, fails over, and starts the node again.
    fn fail_over(&mut self, failpoint: Option<&str>);
}
