//! Chooses the data steps and their kills from a seed, and checks each against the model.

use std::collections::BTreeSet;

use super::{Coverage, DataSystem, Site, Step};
use crate::Command;
use crate::generator::Sequence;
use crate::held::Held;
use crate::model::{Data, Fault, Model, Snapshot};

const SNAPSHOT: &[&str] = &["snapshot.copied", "snapshot.frozen", "snapshot.thawed"];
const UPLOAD: &[&str] = &[
    "backup.captured",
    "backup.data",
    "backup.index",
    "backup.snapshots",
];
const PRUNE: &[&str] = &["prune.snapshots", "prune.index"];
/// The failpoints of a restore before it changes anything.
const COPYING: &[&str] = &["restore.unpacked", "restore.copied"];
const REPLACING: &[&str] = &["restore.stopped", "install.renamed", "restore.installed"];
const FAILOVER: &[&str] = &[
    "failover.recorded",
    "failover.promoted",
    "failover.switched",
];
/// These and [`SNAPSHOT`] fire on the node with the data, which the model does not know on a cluster.
const INSTALL: &[&str] = &["restore.unpacked", "restore.staged", "install.renamed"];

const UP: &str = "up -d --remove-orphans";

#[derive(Clone)]
struct Backup {
    id: String,
    snapshot: Snapshot,
    generation: u32,
}

struct Steps<'s, S> {
    edits: Sequence<'s, S>,
    /// Oldest first.
    backups: Vec<Backup>,
    held: Held,
    current: Step,
    coverage: Coverage,
}

/// Makes a backup, and then takes `steps` in a random order, each after an edit or another command. Prints the
/// commands, and panics at the first difference from the model.
pub fn run<S: DataSystem>(system: &mut S, seed: u64, steps: &[Step]) -> Coverage {
    let ((repository, key), root) = (system.repository(), system.root());
    let mut edits = Sequence::new(system, seed);
    edits.has_cluster = edits.system.has_cluster();
    edits.backup_settings = Some(format!(
        "{{repository: {repository}, password_file: {key}, include: [{root}], freeze_timeout: 5m}}"
    ));
    edits.service("db").data = Some(Data::Database);
    edits.add_service();
    edits.add_service();
    edits.release_all();
    if edits.has_cluster {
        edits.hand_over();
    }
    let mut run = Steps {
        edits,
        backups: Vec::new(),
        held: Held::default(),
        current: Step::Backup,
        coverage: Coverage::default(),
    };
    run.take(Step::Backup);
    let mut remaining = steps.to_vec();
    while !remaining.is_empty() {
        run.edits.step();
        let step = remaining.swap_remove(run.edits.below(remaining.len()));
        run.take(step);
    }
    run.edits.system.check_repository();
    run.edits.check(&Command::Down);
    run.coverage
}

impl<S: DataSystem> Steps<'_, S> {
    fn take(&mut self, step: Step) {
        self.current = step;
        self.log(&format!("\n# {step:?}\n"));
        match step {
            Step::Backup => self.back_up(None),
            Step::BackupAndExpire => {
                let keep = 1 + self.edits.below(self.backups.len());
                self.back_up(Some(keep));
            }
            Step::PartialBackup => self.back_up_partly(),
            Step::RefusedRestore => self.restore_in_use(),
            Step::Prune => self.prune(),
            Step::Remove => self.remove(),
            Step::RestoreLatest => self.restore(false),
            Step::RestoreById => self.restore(true),
            Step::RestoreVolume => self.restore_volume(),
            Step::Drill => self.drill(),
            Step::Clone => self.clone_project(),
            Step::Verify => self.verify(),
            Step::Failover => self.fail_over(),
        }
        self.check_original();
        self.coverage.finished.insert(step);
    }

    fn back_up(&mut self, keep: Option<usize>) {
        self.ensure_running();
        let flag = keep.map(|count| format!(" --keep last={count}"));
        let command = format!("backup create{}", flag.unwrap_or_default());
        if self.maybe_kill(&command, &[SNAPSHOT, UPLOAD]).is_some() {
            // It need not leave a backup, but one that it leaves must be complete.
            self.adopt_new_backups();
            self.check_original();
        }
        self.expect(true, &command);
        let count = self.adopt_new_backups();
        assert_eq!(count, 1, "wrong number of new backups");
        if let Some(keep) = keep {
            self.expire(keep);
        }
    }

    /// Deploys a service with a bind mount if there is none, and returns the source's absolute path.
    fn ensure_directory(&mut self) -> String {
        for _ in 0..20 {
            self.edits.release_all();
            let mut mounted = self.edits.model.snapshot().rows.into_keys();
            if let Some(data) =
                mounted.find(|data| matches!(data, Data::Relative(_) | Data::Absolute(_)))
            {
                return data
                    .source(&self.edits.system.root())
                    .replace("./", &format!("{}/", self.edits.directory));
            }
            self.edits.add_service();
        }
        panic!("no service has a bind mount");
    }

    fn back_up_partly(&mut self) {
        let path = self.ensure_directory();
        let (away, is_replaced) = (format!("{path}.away"), self.edits.below(2) == 0);
        self.edits.system.rename(&path, &away);
        if is_replaced {
            self.expect(
                true,
                &format!("run --rm -v {path}:/d example/busybox:1 true"),
            );
        }
        self.expect(
            false,
            &format!("backup create --keep last={}", self.backups.len()),
        );
        if is_replaced {
            let unused = format!("{away}{}", self.edits.number());
            self.edits.system.rename(&path, &unused);
        }
        self.edits.system.rename(&away, &path);
        self.expect(false, "backup restore --force");
        for id in &self.edits.system.backups() - &self.ids() {
            self.expect(true, &format!("backup rm {id}"));
        }
    }

    fn restore_in_use(&mut self) {
        let sources = [self.ensure_directory(), "shop_pg".to_owned()];
        self.back_up(None);
        for source in sources {
            self.expect(
                true,
                &format!("run -d --name other -v {source}:/d example/busybox:1 sleep 999"),
            );
            self.expect(false, "backup restore --force");
            self.expect(true, "rm -f other");
        }
    }

    fn prune(&mut self) {
        self.ensure_two_backups();
        let keep = 1 + self.edits.below(self.backups.len() - 1);
        let command = format!("backup prune --keep last={keep}");
        self.maybe_kill(&command, &[PRUNE]);
        self.expect(true, &command);
        self.expire(keep);
    }

    fn remove(&mut self) {
        self.ensure_two_backups();
        let backup = self.backups.remove(self.edits.below(self.backups.len()));
        let command = format!("backup rm {}", backup.id);
        self.held.forget(&backup.id);
        match self.maybe_kill(&command, &[PRUNE]) {
            // Only the space is left to free.
            Some(_) => self.expect(true, "backup prune"),
            None => self.expect(true, &command),
        }
        self.check_contents(0..self.backups.len());
    }

    fn restore(&mut self, by_id: bool) {
        let (id, snapshot) = self.choose_backup(by_id);
        self.replace(
            &format!("backup restore --force {id}"),
            &[COPYING, REPLACING],
            &snapshot,
            None,
        );
    }

    fn restore_volume(&mut self) {
        self.ensure_running();
        let (id, snapshot) = self.choose_backup(true);
        let mut mounted = Vec::from_iter(self.edits.model.snapshot().rows.into_keys());
        mounted.retain(|data| snapshot.rows.contains_key(data));
        let data = mounted[self.edits.below(mounted.len())];
        let swap = match data {
            Data::Volume(_) | Data::Database => "install.renamed",
            Data::Relative(_) | Data::Absolute(_) | Data::Beside(_) | Data::AllBeside => {
                "restore.staged"
            }
        };
        let source = data.source(&self.edits.system.root());
        self.replace(
            &format!("backup restore --force --volume {source} {id}"),
            &[&["restore.unpacked", swap, "restore.installed"]],
            &snapshot,
            Some(data),
        );
    }

    fn replace(
        &mut self,
        command: &str,
        failpoints: &[&[&'static str]],
        snapshot: &Snapshot,
        only: Option<Data>,
    ) {
        // No checkout plays a part.
        let command = &format!("{command} -p shop");
        let elsewhere = if self.edits.number().is_multiple_of(2) {
            "/".into()
        } else {
            self.edits.directory.clone()
        };
        let failpoint = self.maybe_kill(command, failpoints);
        let is_half_restored = failpoint.is_some_and(|point| !COPYING.contains(&point));
        if is_half_restored {
            for refused in [UP, "backup create", "compose clone refused"] {
                self.expect(false, refused);
            }
        } else if failpoint.is_some() {
            self.check_original();
        }
        let directory = std::mem::replace(&mut self.edits.directory, elsewhere);
        self.expect(true, command);
        self.edits.directory = directory;
        let replaced = self.edits.model.restore(snapshot, only);
        if is_half_restored && only.is_some() {
            // The second attempt finds the containers stopped, and leaves them as they are.
            self.edits.release_all();
        }
        self.check_set_aside("replaced", &replaced);
    }

    fn drill(&mut self) {
        let by_id = self.edits.below(2) == 0;
        let (id, snapshot) = self.choose_backup(by_id);
        let (repository, key) = self.edits.system.repository();
        let flags = format!("-r {repository} --password-file {key}");
        let mut command = format!("backup restore {flags} {id}");
        self.edits.system.create_drill_host();
        if let Some(point) = self.choose_failpoint(Site::Drill, &[COPYING, REPLACING]) {
            self.expect_at(Site::Drill, false, &command, Some(point));
            command += " --force";
        }
        self.expect_at(Site::Drill, true, &command, None);
        self.check_copy(Site::Drill, &snapshot);
        self.expect_at(
            Site::Drill,
            false,
            &format!("backup create {flags} --keep last=1"),
            None,
        );
        // Whether or not this is refused, the backups are not the copy's own.
        self.orc(
            Site::Drill,
            &format!("backup prune {flags} --keep last=1"),
            None,
        );
        self.edits.system.remove_drill_host();
    }

    fn clone_project(&mut self) {
        self.ensure_running();
        let directory = self.directory(Site::Clone);
        let mut command = "compose clone --freeze-timeout 5m copy".to_owned();
        if self
            .maybe_kill(&command, &[SNAPSHOT, COPYING, REPLACING])
            .is_some()
        {
            let project = self.edits.system.project_in(&directory);
            assert!(
                project.is_none_or(|name| name == "copy"),
                "the clone has another project's Compose file"
            );
            self.expect_at(Site::Clone, false, UP, None);
            self.check_original();
            command += " --force";
        }
        self.expect(true, &command);
        self.check_copy(Site::Clone, &self.edits.model.snapshot());
        let down = if self.edits.model.is_on_cluster {
            "down -v --cluster"
        } else {
            "down -v"
        };
        self.expect_at(Site::Clone, true, down, None);
        let away = format!("{directory}{}", self.edits.number());
        self.edits.system.rename(&directory, &away);
    }

    fn verify(&mut self) {
        let by_id = self.edits.below(2) == 0;
        let (id, snapshot) = self.choose_backup(by_id);
        let command = format!("backup verify {id}");
        self.maybe_kill(&command, &[COPYING, REPLACING]);
        let is_healthy = snapshot
            .services
            .values()
            .all(|service| service.fault == Fault::None);
        self.expect(is_healthy, &command);
        for list in ["ps -a", "volume ls", "network ls"] {
            let (has_succeeded, output) = self.orc(Site::Original, list, None);
            assert!(
                has_succeeded && !output.contains("orc-verify-"),
                "the copy was not removed"
            );
        }
    }

    fn fail_over(&mut self) {
        if self.edits.model.is_on_cluster {
            self.edits.release_all();
        } else {
            self.edits.hand_over();
        }
        let failpoint = self.choose_failpoint(Site::Original, &[FAILOVER]);
        self.log(&format!("failover, killed at {failpoint:?}\n"));
        self.edits.system.fail_over(failpoint);
        self.edits.model.generation += 1;
        let rows = self.edits.model.snapshot().rows[&Data::Database].clone();
        // This row must not reach the old node's data.
        self.check_original();
        self.check_set_aside("diverged", &[rows]);
    }

    /// Every backup has the database.
    fn ensure_running(&mut self) {
        if !self
            .edits
            .model
            .snapshot()
            .rows
            .contains_key(&Data::Database)
        {
            self.edits.release_all();
        }
    }

    fn ensure_two_backups(&mut self) {
        if self.backups.len() < 2 {
            let step = self.current;
            self.take(Step::Backup);
            self.current = step;
        }
    }

    /// Returns the argument that selects it, which is empty for the latest.
    fn choose_backup(&mut self, by_id: bool) -> (String, Snapshot) {
        if by_id {
            let Backup { id, snapshot, .. } =
                self.backups[self.edits.below(self.backups.len())].clone();
            (id, snapshot)
        } else {
            let latest = self.backups.last().expect("one backup always stays");
            (String::new(), latest.snapshot.clone())
        }
    }

    /// Every other command is killed, on average.
    fn choose_failpoint(&mut self, site: Site, groups: &[&[&'static str]]) -> Option<&'static str> {
        let mut points = groups.concat();
        if self.edits.model.is_on_cluster && site != Site::Drill {
            points.retain(|point| !SNAPSHOT.contains(point) && !INSTALL.contains(point));
        }
        let point = points.get(self.edits.below(2 * points.len()))?;
        self.coverage.killed.insert(self.current);
        Some(point)
    }

    /// Either runs the command up to the failpoint that it returns, or does nothing.
    fn maybe_kill(&mut self, command: &str, groups: &[&[&'static str]]) -> Option<&'static str> {
        let point = self.choose_failpoint(Site::Original, groups)?;
        self.expect_at(Site::Original, false, command, Some(point));
        Some(point)
    }

    /// Prints at once, because the system may panic too.
    fn log(&mut self, text: &str) {
        print!("{}{text}", std::mem::take(&mut self.edits.log));
    }

    fn directory(&self, site: Site) -> String {
        match site {
            Site::Original => self.edits.directory.clone(),
            Site::Clone => format!("{}/copy", self.edits.system.root()),
            Site::Drill => format!("{}/shop", self.edits.system.root()),
        }
    }

    fn orc(&mut self, site: Site, command: &str, failpoint: Option<&str>) -> (bool, String) {
        let directory = self.directory(site);
        let kill = failpoint
            .map(|point| format!("  # killed at {point}"))
            .unwrap_or_default();
        self.log(&format!("{site:?}$ cd {directory}; orc {command}{kill}\n"));
        let (has_succeeded, output) = self.edits.system.orc(site, &directory, command, failpoint);
        self.log(&output);
        (has_succeeded, output)
    }

    fn expect(&mut self, succeeds: bool, command: &str) {
        self.expect_at(Site::Original, succeeds, command, None);
    }

    fn expect_at(&mut self, site: Site, succeeds: bool, command: &str, failpoint: Option<&str>) {
        let (has_succeeded, _) = self.orc(site, command, failpoint);
        assert_eq!(has_succeeded, succeeds, "wrong exit status");
    }

    /// An older backup may stay only as the last one of data that was since removed or created anew.
    fn expire(&mut self, keep: usize) {
        let (existing, all) = (self.edits.system.backups(), self.backups.clone());
        for (index, backup) in all[..all.len() - keep].iter().enumerate() {
            if !existing.contains(&backup.id) || backup.generation == all[index + 1].generation {
                self.backups.retain(|other| other.id != backup.id);
            }
        }
        self.check_contents(0..self.backups.len());
    }

    fn ids(&self) -> BTreeSet<String> {
        self.backups
            .iter()
            .map(|backup| backup.id.clone())
            .collect()
    }

    /// Checks that the backups that the model lacks hold the present rows. Returns their number.
    fn adopt_new_backups(&mut self) -> usize {
        let known = self.backups.len();
        for id in &self.edits.system.backups() - &self.ids() {
            let snapshot = self.edits.model.snapshot();
            self.backups.push(Backup {
                id,
                snapshot,
                generation: self.edits.model.generation,
            });
        }
        self.check_contents(known..self.backups.len());
        self.backups.len() - known
    }

    fn check_contents(&mut self, range: std::ops::Range<usize>) {
        for Backup { id, snapshot, .. } in &self.backups[range] {
            // It also has what no service mounts any more.
            let found = self.edits.system.read_backup(id);
            for (data, rows) in &snapshot.rows {
                assert!(
                    found.contains(&(data.name(), rows.clone())),
                    "backup {id} lacks {rows:?} of {data:?}: {found:?}"
                );
            }
        }
    }

    fn check_set_aside(&mut self, kind: &str, expected: &[Vec<u32>]) {
        let mut found = self.edits.system.take_set_aside(kind);
        for rows in expected {
            let Some(index) = found.iter().position(|found| found == rows) else {
                panic!("no {kind} volume has {rows:?}: {found:?}");
            };
            found.swap_remove(index);
        }
    }

    fn check_original(&mut self) {
        let row = self.edits.number();
        let expected = self.edits.model.observe(row);
        let containers = expected.values().map(|seen| seen.replicas).sum();
        let found = self
            .edits
            .system
            .observe_at(Site::Original, containers, row);
        assert_eq!(found, expected, "wrong services or data in the original");
        assert_eq!(self.edits.system.backups(), self.ids(), "wrong backups");
        let lost = self
            .held
            .lost(&self.ids(), |id| self.edits.system.read_backup(id));
        assert!(lost.is_empty(), "no backup has {lost:?} any more");
    }

    /// Also writes a row there, which the original must never see.
    fn check_copy(&mut self, site: Site, snapshot: &Snapshot) {
        let (mut model, row) = (Model::default(), self.edits.number());
        model.restore(snapshot, None);
        let mut expected = model.observe(row);
        let containers = expected.values().map(|seen| seen.replicas).sum();
        let found = self.edits.system.observe_at(site, containers, row);
        if site == Site::Clone {
            for (expected, found) in expected.values_mut().zip(found.values()) {
                if expected.port.is_some() {
                    assert!(
                        found.port.is_some() && found.port != expected.port,
                        "the clone has no port of its own"
                    );
                    expected.port = found.port;
                }
            }
        }
        assert_eq!(found, expected, "wrong services or data in the copy");
    }
}
