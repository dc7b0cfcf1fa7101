//! Detects corruption in a node's cluster state, and suggests how to recover.

use std::path::{Path, PathBuf};

use orc_base::task::blocking;
use orc_base::{Context, Error, Id, Kind, Result, fs};
use orc_host::storage::{CheckFinding, CheckOutcome};
use orc_host::swarm::QuorumReport;
use orc_kube::pki::identity::Role;
use orc_store::{KeySource, Survivor};

use crate::manager::store_directory;
use crate::record::{Identity, MemberRecord};

pub(crate) const RECORD_HINT: &str = "restore the file and restart the daemon, or run `orc swarm leave --force` and join again; the only manager needs `orc swarm recover --from BACKUP`";
const SOLE_MANAGER_HINT: &str = "restore the file, run `orc swarm recover --from BACKUP`, or go on with what is left of a truncated log with `orc swarm recover`";
const MANAGER_HINT: &str =
    "the other managers have the state: run `orc swarm leave --force` here, and join again";
const RUNNING_MANAGER_HINT: &str =
    "this manager still has the state in memory: run `orc swarm backup` before its daemon restarts";
/// A running store may change while it is read.
const READ_ATTEMPTS: usize = 3;

pub(crate) fn is_only_manager(record: &MemberRecord) -> bool {
    record.role() == Role::Manager
        && record
            .join_response
            .managers
            .iter()
            .all(|manager| manager.node == record.node)
}

pub(crate) fn store_hint(record: &MemberRecord) -> &'static str {
    if is_only_manager(record) {
        SOLE_MANAGER_HINT
    } else {
        MANAGER_HINT
    }
}

pub(crate) fn store_key(directory: &Path, record: &MemberRecord) -> KeySource {
    let file = KeySource::File(store_directory(directory).with_extension("key"));
    record.store_key.clone().map_or(file, KeySource::Memory)
}

/// Reads and verifies a manager's whole store, without modifying it.
pub(crate) async fn verify_store(directory: &Path, record: &MemberRecord) -> Result<()> {
    let (store, key) = (store_directory(directory), store_key(directory, record));
    // A manager that is still joining receives its store from the other managers.
    if record.role() != Role::Manager || !store.exists() && !is_only_manager(record) {
        return Ok(());
    }
    blocking(move || {
        let verify = || orc_store::verify(&store, &key);
        (1..READ_ATTEMPTS).fold(verify(), |last, _| last.or_else(|_| verify()))
    })
    .await
}

/// Runs `start`. If a damaged store makes it fail, the error names the file and the fix.
pub(crate) async fn diagnose<T>(
    directory: &Path,
    record: &MemberRecord,
    start: impl Future<Output = Result<T>>,
) -> Result<T> {
    let store = store_directory(directory);
    // Otherwise the only manager would create an empty one.
    let started = if is_only_manager(record) && !store.exists() {
        Err(Error::not_found(format!("{} is missing", store.display())))
    } else {
        start.await
    };
    let error = match started {
        Err(error) if !matches!(error.kind(), Kind::Exhausted | Kind::Unsupported) => error,
        other => return other,
    };
    let damage = verify_store(directory, record).await.err();
    Err(damage.map_or(error, |damage| {
        Error::invalid(format!("{damage}: {}", store_hint(record)))
    }))
}

/// Describes what can be recovered from the only manager's store if its log is truncated.
pub(crate) async fn salvageable_state(
    directory: &Path,
    record: &MemberRecord,
) -> Option<QuorumReport> {
    let damage = verify_store(directory, record)
        .await
        .err()
        .filter(|_| is_only_manager(record))?;
    let survivor = Survivor::inspect(&store_directory(directory), &store_key(directory, record))
        .await
        .ok()?;
    Some(QuorumReport {
        managers: vec![(record.node.clone(), Some(survivor.position.last))],
        most_recent: record.node.clone(),
        summary: format!(
            "The store is damaged: {damage}. Later changes are lost, and their tasks are stopped."
        ),
    })
}

pub(crate) fn missing_record_error(directory: &Path) -> Error {
    Error::not_found(format!(
        "{} is missing",
        directory.join("member.json").display()
    ))
}

/// The error of cluster commands while the record cannot be read.
pub(crate) fn unreadable_record_error(error: &Error) -> Error {
    Error::unavailable(format!(
        "this node's cluster role has stopped: {error}: {RECORD_HINT}"
    ))
}

pub(crate) fn record_finding(directory: &Path, error: &Error, hint: &str) -> CheckFinding {
    CheckFinding::new(
        "record",
        directory.join("member.json").display().to_string(),
        error.to_string(),
        hint,
    )
}

/// `system check` for a node whose record was loaded.
pub(crate) async fn check(
    directory: &Path,
    identity: &Identity,
    is_running: bool,
    repair: bool,
) -> Vec<CheckFinding> {
    let (record, mut findings) = (identity.record(), Vec::new());
    let stored = Identity::load(
        directory,
        record.join_response.unlock_key.as_ref(),
        identity.clock(),
    );
    if let Err(error) =
        stored.and_then(|stored| stored.ok_or_else(|| missing_record_error(directory)))
    {
        let hint = "run `orc system check --repair` to rewrite it from the daemon's in-memory copy";
        let mut finding = record_finding(directory, &error, hint);
        if repair && identity.update(|_| ()).is_ok() {
            finding.resolve(CheckOutcome::Repaired, "rewritten");
        }
        findings.push(finding);
    }
    if let Err(error) = verify_store(directory, &record).await {
        let hint = if is_running {
            RUNNING_MANAGER_HINT
        } else {
            store_hint(&record)
        };
        findings.push(CheckFinding::new(
            "store",
            store_directory(directory).display().to_string(),
            error.to_string(),
            hint,
        ));
    }
    findings
}

/// Renames the damaged state directory, which may hold newer data than the backup that replaces it.
pub(crate) fn quarantine(directory: &Path) -> Result<PathBuf> {
    let aside = directory.with_extension(format!("damaged-{}", Id::random().short()));
    std::fs::rename(directory, &aside).context(|| format!("rename {}", directory.display()))?;
    fs::sync_directory(&directory.with_file_name("."))?;
    Ok(aside)
}

#[cfg(test)]
mod tests;
