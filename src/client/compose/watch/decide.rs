//! Turns changed files into watch operations.
//!
//! A batch of changes yields at most one operation of each kind per service, in this order: rebuild, sync,
//! restart, exec. Restarts and commands come last because they need the synced files. Each operation displays
//! its action and cause.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::path::PathBuf;

use orc_host::exec::ExecSpec;

use crate::model::develop::WatchAction;
use crate::watch::rule::Rule;

/// A change to a path that a rule watches.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Change {
    /// Index into the list of rules.
    pub rule: usize,
    /// Relative to the rule's path. Empty if the rule watches a single file.
    pub relative_path: PathBuf,
    pub kind: ChangeKind,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum ChangeKind {
    /// Created or modified.
    Modified,
    Removed,
}

/// An action and its cause.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Operation {
    pub action: Action,
    /// Describes the changes that triggered the action.
    pub cause: String,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Action {
    /// Builds the images of these services and recreates the containers whose image changed.
    Rebuild(BTreeSet<String>),
    /// Copies files into the containers of a service.
    Sync(Sync),
    /// Restarts the containers of these services.
    Restart(BTreeSet<String>),
    /// Runs a command in the containers of a service.
    Exec {
        service: String,
        spec: Box<ExecSpec>,
    },
}

/// File changes to apply to the containers of a service.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Sync {
    pub service: String,
    /// Maps container paths to host paths. Parent directories sort before their contents.
    pub files: BTreeMap<String, PathBuf>,
    /// Container paths to remove. None of them is inside another.
    pub removed: BTreeSet<String>,
}

/// Plans the operations for a batch of changes.
pub fn plan_operations(rules: &[Rule], changes: &[Change]) -> Vec<Operation> {
    let mut batch = Batch::default();
    for change in changes {
        if let Some(rule) = rules.get(change.rule) {
            batch.add(rule, change);
        }
    }
    batch.operations(rules)
}

/// Plans the sync for new containers of `service`: the `existing` files whose rule has `initial_sync`, plus
/// everything in `sent`, so that a recreated container is as current as its predecessor. Returns `None` if
/// there is nothing to sync.
pub fn initial_sync(
    rules: &[Rule],
    service: &str,
    existing: &[Change],
    sent: &Sync,
) -> Option<Operation> {
    let mut files = BTreeMap::new();
    for change in existing {
        let Some(rule) = rules.get(change.rule) else {
            continue;
        };
        let path = rule.source(&change.relative_path);
        let wanted =
            rule.service == service && rule.initial_sync && !rule.definition_files.contains(&path);
        if let Some(target) = rule
            .container_path(&change.relative_path)
            .filter(|_| wanted)
        {
            files.insert(target, path);
        }
    }
    let initial_count = files.len();
    for (target, path) in &sent.files {
        files.entry(target.clone()).or_insert_with(|| path.clone());
    }
    let sync = Sync {
        service: service.to_owned(),
        removed: sent.removed.clone(),
        files,
    };
    let cause = match initial_count {
        0 => "new container, replaying earlier syncs",
        _ => "initial_sync",
    };
    (!sync.is_empty()).then(|| Operation {
        action: Action::Sync(sync),
        cause: cause.into(),
    })
}

impl Sync {
    pub fn is_empty(&self) -> bool {
        self.files.is_empty() && self.removed.is_empty()
    }

    /// Adds a later sync to the same containers.
    pub fn merge(&mut self, later: &Self) {
        self.files.retain(|target, _| {
            !later
                .removed
                .iter()
                .any(|removed| is_at_or_below(target, removed))
        });
        self.removed.extend(later.removed.iter().cloned());
        for (target, path) in &later.files {
            self.removed.remove(target);
            self.files.insert(target.clone(), path.clone());
        }
        self.prune_nested_removals();
    }

    /// Drops removed paths whose ancestor is removed too.
    fn prune_nested_removals(&mut self) {
        let all = self.removed.clone();
        self.removed.retain(|target| {
            let mut above = target.match_indices('/').map(|(at, _)| &target[..at]);
            !above.any(|above| all.contains(above))
        });
    }
}

fn is_at_or_below(target: &str, ancestor: &str) -> bool {
    target
        .strip_prefix(ancestor)
        .is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

#[derive(Default)]
struct Batch {
    rebuilds: BTreeMap<String, Cause>,
    syncs: BTreeMap<String, (Sync, Cause)>,
    restarts: BTreeMap<String, Cause>,
    /// By rule index, so that each command runs once.
    execs: BTreeMap<usize, Cause>,
}

impl Batch {
    fn add(&mut self, rule: &Rule, change: &Change) {
        let service = rule.service.clone();
        if let Some(target) = rule.container_path(&change.relative_path) {
            let (sync, cause) = self.syncs.entry(service.clone()).or_default();
            sync.service.clone_from(&service);
            match change.kind {
                ChangeKind::Modified => {
                    sync.removed.remove(&target);
                    sync.files
                        .insert(target, rule.source(&change.relative_path));
                }
                ChangeKind::Removed => {
                    sync.files.remove(&target);
                    sync.removed.insert(target);
                }
            }
            cause.add(rule, change);
        }
        match rule.action {
            WatchAction::Rebuild => self.rebuilds.entry(service).or_default().add(rule, change),
            WatchAction::Restart | WatchAction::SyncRestart => {
                self.restarts.entry(service).or_default().add(rule, change);
            }
            WatchAction::SyncExec => self.execs.entry(change.rule).or_default().add(rule, change),
            WatchAction::Sync => {}
        }
    }

    fn operations(mut self, rules: &[Rule]) -> Vec<Operation> {
        // A rebuild recreates the container, so a restart is needed only if files are synced after it.
        self.restarts.retain(|service, _| {
            !self.rebuilds.contains_key(service) || self.syncs.contains_key(service)
        });
        let mut operations = Vec::new();
        if let Some((services, cause)) = merge_causes(self.rebuilds) {
            operations.push((Action::Rebuild(services), cause));
        }
        for (mut sync, cause) in self.syncs.into_values() {
            sync.prune_nested_removals();
            operations.push((Action::Sync(sync), cause));
        }
        if let Some((services, cause)) = merge_causes(self.restarts) {
            operations.push((Action::Restart(services), cause));
        }
        for (rule, cause) in self.execs {
            let Rule { service, exec, .. } = &rules[rule];
            if let Some(spec) = exec {
                let (service, spec) = (service.clone(), Box::new(spec.clone()));
                operations.push((Action::Exec { service, spec }, cause));
            }
        }
        operations
            .into_iter()
            .map(|(action, cause)| Operation {
                action,
                cause: cause.to_string(),
            })
            .collect()
    }
}

/// Combines the services and causes of one kind of operation. Returns `None` if there are no services.
fn merge_causes(causes: BTreeMap<String, Cause>) -> Option<(BTreeSet<String>, Cause)> {
    let mut all = Cause::default();
    for cause in causes.values() {
        all.0.extend(cause.0.iter().cloned());
    }
    let services: BTreeSet<String> = causes.into_keys().collect();
    (!services.is_empty()).then_some((services, all))
}

/// The changed files.
#[derive(Default)]
struct Cause(BTreeSet<(PathBuf, ChangeKind)>);

impl Cause {
    fn add(&mut self, rule: &Rule, change: &Change) {
        let name = match change.relative_path.as_os_str().is_empty() {
            true => rule.path.file_name().map(PathBuf::from).unwrap_or_default(),
            false => change.relative_path.clone(),
        };
        self.0.insert((name, change.kind));
    }
}

/// `app.py changed`, `app.py and 2 more changed`.
impl fmt::Display for Cause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Some((first, kind)) = self.0.first() else {
            return Ok(());
        };
        let first = first.display();
        match (self.0.len() - 1, kind) {
            (0, ChangeKind::Modified) => write!(f, "{first} changed"),
            (0, ChangeKind::Removed) => write!(f, "{first} was removed"),
            (more, _) => write!(f, "{first} and {more} more changed"),
        }
    }
}

impl fmt::Display for Operation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}  ({})", self.action, self.cause)
    }
}

impl fmt::Display for Action {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names = |services: &BTreeSet<String>| {
            let names: Vec<&str> = services.iter().map(String::as_str).collect();
            names.join(", ")
        };
        match self {
            Self::Rebuild(services) => write!(f, "rebuild {}", names(services)),
            Self::Sync(sync) => write!(f, "sync {}: {sync}", sync.service),
            Self::Restart(services) => write!(f, "restart {}", names(services)),
            Self::Exec { service, spec } => write!(f, "exec {service}: {}", spec.command.join(" ")),
        }
    }
}

/// `3 files`, `2 files, 1 removed`.
impl fmt::Display for Sync {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let files = match self.files.len() {
            1 => "1 file".to_owned(),
            count => format!("{count} files"),
        };
        match (self.files.len(), self.removed.len()) {
            (_, 0) => f.write_str(&files),
            (0, removed) => write!(f, "{removed} removed"),
            (_, removed) => write!(f, "{files}, {removed} removed"),
        }
    }
}
