//! Mixes lost nodes, killed jobs, pushes, backups, restores and the releases of an editor into the edits.

use std::collections::BTreeSet;

use crate::generator::Sequence;
use crate::held::Held;
use crate::model::{Data, Snapshot};
use crate::{Command, Contents, System};

const STEPS: usize = 8;

pub trait ClusterSystem: System {
    /// The paths of the repository and of its password file.
    fn repository(&self) -> (String, String);
    /// Whether releases, rollbacks and `down` use a kubeconfig with the role `edit`.
    fn use_kubeconfig(&mut self, is_used: bool);
    /// Whether the latest revision is an editor's.
    fn has_author(&mut self) -> bool;
    /// `backup create --keep last=1`. Returns the backup's ID.
    fn back_up(&mut self) -> Result<String, String>;
    fn backups(&mut self) -> BTreeSet<String>;
    fn read_backup(&mut self, id: &str) -> Contents;
    /// `backup restore --force ID`, in `directory`.
    fn restore(&mut self, directory: &str, id: &str) -> Result<(), String>;
}

/// Like [`crate::run`]. With an editor, the project stays on the cluster.
pub fn run_on_cluster<S: ClusterSystem>(system: &mut S, seed: u64, has_editor: bool) {
    let ((repository, key), root) = (system.repository(), system.root());
    let mut sequence = Sequence::new(system, seed);
    (sequence.has_only_volumes, sequence.has_cluster) = (has_editor, !has_editor);
    // Services ask for `start-first` only in a project without backups.
    sequence.backup_settings = (!seed.is_multiple_of(3))
        .then(|| format!("{{repository: {repository}, password_file: {key}, include: [{root}]}}"));
    sequence.add_service();
    sequence.add_service();
    sequence.release_all();
    sequence.hand_over();
    let (mut backups, mut held) = (Vec::new(), Held::default());
    for _ in 0..STEPS {
        let is_editor = has_editor && sequence.below(3) > 0;
        sequence.log += &format!("\n# with a kubeconfig: {is_editor}\n");
        sequence.system.use_kubeconfig(is_editor);
        match sequence.below(10) {
            0 => {
                sequence.release_all();
                sequence.check(&Command::LoseNode);
                sequence.release_all();
            }
            1 | 2 if sequence.backup_settings.is_some() => {
                sequence.back_up_or_restore(&mut backups);
            }
            3 if has_editor => sequence.check_rights(is_editor),
            3 => {
                sequence.release_all();
                sequence.change_version(None);
                sequence.check(&Command::Push);
            }
            4 => sequence.restart_during_release(),
            _ => sequence.step(),
        }
        if sequence.backup_settings.is_some() {
            sequence.check_retention(&mut held);
        }
    }
    sequence.check(&Command::Down);
}

impl<S: ClusterSystem> Sequence<'_, S> {
    fn back_up_or_restore(&mut self, backups: &mut Vec<(String, Snapshot)>) {
        let existing = self.system.backups();
        backups.retain(|(id, _)| existing.contains(id));
        if backups.is_empty() || self.below(3) == 0 {
            self.release_all();
            let id = self.system.back_up();
            let id = id.unwrap_or_else(|error| panic!("{}the backup failed: {error}", self.log));
            self.log += &format!("\n# backup {id}\n");
            *backups = vec![(id, self.model.snapshot())];
            self.step();
        }
        let (id, snapshot) = &backups[self.below(backups.len())];
        self.log += &format!("\n# restore {id}\n");
        if let Err(error) = self.system.restore(&self.directory, id) {
            panic!("{}the restore failed: {error}", self.log);
        }
        self.model.restore(snapshot, None);
        self.check_state();
    }

    /// As a schedule would, at whatever state the last step has left.
    fn check_retention(&mut self, held: &mut Held) {
        let result = self.system.back_up();
        self.log += &format!("\n# scheduled backup: {result:?}\n");
        assert!(
            result.is_ok() || self.model.running.is_empty(),
            "{}the backup failed",
            self.log
        );
        let lost = held.lost(&self.system.backups(), |id| self.system.read_backup(id));
        assert!(
            lost.is_empty(),
            "{}no backup has {lost:?} any more",
            self.log
        );
    }

    /// A release names its editor, who cannot mount a path of a node.
    fn check_rights(&mut self, is_editor: bool) {
        self.release_all();
        assert_eq!(
            self.system.has_author(),
            is_editor,
            "{}wrong author",
            self.log
        );
        if is_editor {
            let (before, number) = (self.model.file.clone(), self.number());
            self.service(&format!("s{number}")).data = Some(Data::Absolute(number));
            let (file, up) = (
                self.file(),
                Command::Up {
                    service: None,
                    remove_orphans: true,
                    scale: None,
                },
            );
            let (has_succeeded, output) = self.system.execute(&self.directory, &file, &up);
            assert!(
                !has_succeeded,
                "{}\n{file}{output}an editor has mounted a path",
                self.log
            );
            (self.model.file, self.model.has_failed) = (before, true);
            self.check_state();
        }
    }

    fn check_state(&mut self) {
        let row = self.number();
        assert_eq!(
            self.system.observe(row),
            self.model.observe(row),
            "{}wrong services or data",
            self.log
        );
    }
}
