//! Runs the generated backups, restores, copies and failovers of `tests/edits` with real PostgreSQL and restic.
//!
//! Even the plain daemons are nodes of an `orc lab`: each has its own `/orc`, so a drill has its own absolute paths.

use std::collections::{BTreeMap, BTreeSet};

use orc_edits::Seen;
use orc_edits::data::{Coverage, DataSystem, Site, Step};

use super::Node;
use crate::support::cluster::Cluster;
use crate::support::lab::Lab;

const PLAIN_DAEMON: &str = "--no-cluster --managers 1 --workers 0";

impl Node<'_> {
    fn at(self, site: Site) -> Self {
        match site {
            Site::Original | Site::Clone => self,
            Site::Drill => Self {
                name: "drill/n1",
                workers: &[],
                ..self
            },
        }
    }

    /// Runs a script with the functions of `data.sh`.
    fn call(&self, script: &str) -> String {
        let (source, (repository, key)) = (crate::REPOSITORY, self.repository());
        self.ok(&format!(
            "export SOURCE={source} RESTIC_REPOSITORY={repository} RESTIC_PASSWORD_FILE={key}
            . $SOURCE/tests/e2e/project/edits/data.sh; {script}"
        ))
    }

    fn run(mut self, seed: u64, steps: &[Step]) -> Coverage {
        self.call("set_up");
        orc_edits::data::run(&mut self, seed, steps)
    }
}

/// Parses a line `NAME ROW...`.
fn parse_rows(line: &str) -> (String, Vec<u32>) {
    let mut words = line.split_whitespace();
    let name = words.next().expect("a name").to_owned();
    (name, words.map(|word| word.parse().expect(line)).collect())
}

impl DataSystem for Node<'_> {
    fn has_cluster(&self) -> bool {
        !self.workers.is_empty()
    }

    fn repository(&self) -> (String, String) {
        let shared = self.host.path().display();
        (format!("{shared}/repository"), format!("{shared}/key"))
    }

    fn orc(
        &mut self,
        site: Site,
        directory: &str,
        arguments: &str,
        failpoint: Option<&str>,
    ) -> (bool, String) {
        let node = self.at(site);
        if let Some(point) = failpoint {
            node.call(&format!("arm {point}"));
        }
        let (has_succeeded, output) = node.sh(&format!(
            "mkdir -p {directory}; cd {directory}; orc {arguments}"
        ));
        if let Some(point) = failpoint {
            assert_eq!(node.call("armed"), "", "{point} did not fire: {output}");
            node.call("await orc ps");
            if node.has_cluster() {
                node.call("await nodes_respond");
            }
        }
        (has_succeeded, output)
    }

    fn observe_at(&mut self, site: Site, containers: u64, row: u32) -> BTreeMap<String, Seen> {
        let node = self.at(site);
        let project = if site == Site::Clone { "copy" } else { "shop" };
        // On a host, the command itself has started them.
        if node.has_cluster() {
            node.call(&format!("await runs {project} {containers}"));
        }
        node.observe_project(project, row)
    }

    fn project_in(&mut self, directory: &str) -> Option<String> {
        let name = self.call(&format!("project_in {directory}"));
        name.lines().next().map(str::to_owned)
    }

    fn create_drill_host(&mut self) {
        self.host
            .script(&format!("orc lab create drill {PLAIN_DAEMON}"));
    }

    fn remove_drill_host(&mut self) {
        self.host.script("orc lab rm drill");
    }

    fn backups(&mut self) -> BTreeSet<String> {
        self.call("backups").lines().map(str::to_owned).collect()
    }

    fn read_backup(&mut self, id: &str) -> orc_edits::Contents {
        self.call(&format!("read_backup {id}"))
            .lines()
            .map(parse_rows)
            .collect()
    }

    fn check_repository(&mut self) {
        self.call("restic check --read-data");
    }

    fn take_set_aside(&mut self, kind: &str) -> Vec<Vec<u32>> {
        let flag = if self.has_cluster() { "--cluster" } else { "" };
        let output = self.call(&format!("take_set_aside {kind} {flag}"));
        output.lines().map(|line| parse_rows(line).1).collect()
    }

    fn fail_over(&mut self, failpoint: Option<&str>) {
        let output = self.call("prepare_failover");
        let old = output.trim();
        self.host.script(&format!("orc lab kill {old}"));
        self.call(&format!(
            "fail_over {old} {}",
            failpoint.unwrap_or_default()
        ));
        self.host.script(&format!("orc lab start {old}"));
        self.call("await has '^shop_pg.diverged-' copies; await nodes_respond");
    }
}

fn run_on_a_host(seed: u64, steps: &[Step]) -> Coverage {
    let host = Lab::new("edits");
    host.script(&format!("orc lab create {PLAIN_DAEMON}"));
    let node = Node {
        host: &host,
        name: "n1",
        workers: &[],
    };
    node.call("orc import $SOURCE/target/images/busybox.tar example/busybox:1");
    node.run(seed, steps)
}

pub(crate) fn with_mistakes() {
    let steps = [
        Step::PartialBackup,
        Step::PartialBackup,
        Step::RefusedRestore,
        Step::RestoreById,
        Step::RestoreVolume,
    ];
    for seed in orc_edits::seeds(2) {
        run_on_a_host(seed, &steps);
    }
}

/// The main steps, on plain daemons.
pub(crate) fn on_a_host() {
    // If the generator changes, choose another seed that passes the assertions below.
    const SEED: u64 = 6845;
    let steps = [
        Step::BackupAndExpire,
        Step::RestoreLatest,
        Step::Drill,
        Step::Clone,
        Step::Verify,
    ];
    let coverage = run_on_a_host(SEED, &steps);
    assert!(coverage.finished.is_superset(&steps.into()), "{coverage:?}");
    let killed = [Step::BackupAndExpire, Step::RestoreLatest, Step::Clone];
    assert!(coverage.killed.is_superset(&killed.into()), "{coverage:?}");
}

pub(crate) fn on_a_cluster() {
    let steps = [
        Step::Backup,
        Step::Backup,
        Step::BackupAndExpire,
        Step::Prune,
        Step::Remove,
        Step::RestoreLatest,
        Step::RestoreById,
        Step::RestoreVolume,
        Step::Drill,
        Step::Clone,
        Step::Verify,
        Step::Failover,
    ];
    for seed in orc_edits::seeds(3) {
        let coverage = Node::manager(&Cluster::new("edits", 1, 2)).run(seed, &steps);
        println!("seed {seed}: {coverage:?}");
    }
}
