//! Leak detection: a snapshot of everything that orc creates on a host, which must be the same before and
//! after a test.
//!
//! It covers links, addresses, routes, firewall rules, listening sockets, mounts, cgroups, processes, the
//! files under both roots and the daemon's file descriptors. Only this lab's resources count, because other
//! tests run in parallel.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::{Duration, Instant};

use crate::support::lab::Lab;

/// A host's resources as sets of lines, by kind.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Snapshot(BTreeMap<&'static str, BTreeSet<String>>);

impl Snapshot {
    pub(crate) fn take(lab: &Lab) -> Self {
        let lines = |text: String| text.lines().map(str::to_owned).collect::<BTreeSet<_>>();
        Self(BTreeMap::from([
            ("links", lines(links(lab))),
            ("addresses", lines(addresses(lab))),
            ("routes", lines(routes(lab))),
            ("firewall", lines(lab.exec(["nft", "list", "ruleset"]).ok())),
            ("sockets", sockets(lab)),
            ("mounts", mounts(lab)),
            (
                "cgroups",
                lab.cgroups()
                    .iter()
                    .filter(|path| !path.ends_with(lab.namespace()))
                    .map(|path| path.display().to_string())
                    .collect(),
            ),
            ("processes", commands(lab)),
            ("files", files(lab)),
            ("descriptors", descriptors(lab)),
        ]))
    }

    /// Panics unless the host returns to this snapshot within a minute. Background cleanup can be slow,
    /// because an unmount waits for the whole disk to sync.
    #[track_caller]
    pub(crate) fn assert_no_leaks(&self, lab: &Lab) {
        let start = Instant::now();
        loop {
            let current = Self::take(lab);
            if self.difference(&current).is_empty() {
                return;
            }
            assert!(
                start.elapsed() < Duration::from_secs(60),
                "leaked resources:\n{}",
                self.difference(&current)
            );
            std::thread::sleep(Duration::from_millis(100));
        }
    }

    fn difference(&self, current: &Self) -> String {
        let mut text = String::new();
        for (kind, before) in &self.0 {
            let after = &current.0[kind];
            // Fewer descriptors are fine: idle connections may have been closed.
            if *kind == "descriptors" && total(after) <= total(before) {
                continue;
            }
            for line in after.difference(before) {
                text += &format!("  {kind}: + {line}\n");
            }
            for line in before.difference(after) {
                text += &format!("  {kind}: - {line}\n");
            }
        }
        text
    }
}

/// Omits the interface indexes, which only ever increase.
fn addresses(lab: &Lab) -> String {
    let output = lab.exec(["ip", "-o", "-4", "addr", "show"]).ok();
    let lines = output.lines().filter_map(|line| line.split_once(": "));
    lines.map(|(_, rest)| format!("{rest}\n")).collect()
}

/// Omits `linkdown`, which the kernel sets up to a second after a bridge loses its carrier.
fn routes(lab: &Lab) -> String {
    let output = lab.exec(["ip", "route", "show", "table", "all"]).ok();
    output.replace(" linkdown", "")
}

/// Masks numbers and column widths: a restarted daemon has other ports and inodes.
fn sockets(lab: &Lab) -> BTreeSet<String> {
    let mask = |line: &str| {
        let words = line.split_whitespace();
        let words = words.filter(|word| word.parse::<i64>().is_err());
        let line = Vec::from_iter(words).join(" ");
        line.replace(char::is_numeric, "#")
    };
    let output = lab.exec(["ss", "-Hlntux"]).ok();
    output.lines().map(mask).collect()
}

/// Names and owner tags of links.
fn links(lab: &Lab) -> String {
    let json = lab.exec(["ip", "-d", "-j", "link", "show"]).ok();
    let links: Vec<serde_json::Value> =
        serde_json::from_str(&json).expect("parse the JSON output of `ip`");
    links
        .iter()
        .map(|link| format!("{} {}\n", link["ifname"], link["ifalias"]))
        .collect()
}

fn mounts(lab: &Lab) -> BTreeSet<String> {
    let lab_path = lab.path().display().to_string();
    let mounts = std::fs::read_to_string("/proc/self/mounts").expect("read /proc/self/mounts");
    mounts
        .lines()
        .filter(|line| line.contains(&lab_path))
        // A layer stays mounted for as long as its image exists.
        .filter(|line| {
            !(line.contains(" erofs ")
                && line
                    .split(' ')
                    .next()
                    .is_some_and(|image| std::path::Path::new(image).exists()))
        })
        .map(str::to_owned)
        .collect()
}

/// Counts the processes by command line, so that an extra shim is detected even if its command line is the
/// same.
fn commands(lab: &Lab) -> BTreeSet<String> {
    let mut counts = BTreeMap::<String, usize>::new();
    for pid in lab.processes() {
        let line = std::fs::read_to_string(format!("/proc/{pid}/cmdline")).unwrap_or_default();
        // Ignore the daemon's flags, because it has an extra one after a crash restart.
        let line = line.split_inclusive("\0daemon\0run\0").next();
        let line = line.unwrap_or_default();
        *counts.entry(line.replace('\0', " ")).or_default() += 1;
    }
    counts
        .into_iter()
        .map(|(line, count)| format!("{count} × {line}"))
        .collect()
}

fn files(lab: &Lab) -> BTreeSet<String> {
    let mut found = BTreeSet::new();
    for root in [lab.data_root(), lab.run_root()] {
        walk(&root, &mut found);
    }
    found
}

fn walk(directory: &Path, found: &mut BTreeSet<String>) {
    for entry in std::fs::read_dir(directory).into_iter().flatten().flatten() {
        let path = entry.path();
        // The Compose history and the usage history intentionally outlive `down`.
        if path.ends_with("data/compose") || path.ends_with("data/usage") {
            continue;
        }
        // An EROFS layer is read-only, and its files appear when it is first mounted.
        let inside_layer = path.ends_with("mnt")
            && directory
                .parent()
                .is_some_and(|parent| parent.ends_with("images/layers"));
        if entry.file_type().is_ok_and(|kind| kind.is_dir())
            && !inside_layer
            && found.len() < 50_000
        {
            walk(&path, found);
        }
        // These indexes persist after their first use, even when empty: the build cache, the summaries of past
        // builds (but not their listings), and the records of when and by whom images were last pulled.
        let is_index = path.ends_with("images/cache.json")
            || path.ends_with("images/cache-inputs")
            || (directory.ends_with("images/cache-inputs") && path.extension().is_none())
            || path.ends_with("data/pulled.json")
            || path.ends_with("data/cluster-images.json");
        if !is_index {
            found.insert(path.display().to_string());
        }
    }
}

fn total(descriptors: &BTreeSet<String>) -> usize {
    let counts = descriptors
        .iter()
        .filter_map(|line| line.split(' ').next()?.parse::<usize>().ok());
    counts.sum()
}

/// Counts the daemon's file descriptors by kind.
fn descriptors(lab: &Lab) -> BTreeSet<String> {
    let mut counts = BTreeMap::<String, usize>::new();
    let directory = format!("/proc/{}/fd", lab.daemon_pid());
    for entry in std::fs::read_dir(directory).into_iter().flatten().flatten() {
        let target = std::fs::read_link(entry.path()).unwrap_or_default();
        let kind = target
            .to_string_lossy()
            .split(':')
            .next()
            .unwrap_or_default()
            .to_owned();
        *counts.entry(kind).or_default() += 1;
    }
    counts
        .into_iter()
        .map(|(kind, count)| format!("{count} × {kind}"))
        .collect()
}
