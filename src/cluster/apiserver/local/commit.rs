//! Commits planned writes in one transaction, and retries on conflict with a concurrent write.

use orc_base::Time;
use orc_store::{Change, CommitResult, Revision, Store, Transaction};

use crate::local::context::Cluster;
use crate::local::plan::{Plan, Planner, absent_key};
use crate::local::quota;
use orc_kube::Object;
use orc_kube::{Reason, Status};
use orc_kube::{TransactionError, Write, WriteOptions};

/// How many times a conflicting write is planned.
const MAX_ATTEMPTS: usize = 32;
/// How many times a `generateName` collision is retried.
const MAX_NAME_RETRIES: usize = 8;

/// Commits all writes or none. Returns their plans, in order.
pub(crate) async fn commit(
    cluster: &Cluster,
    writes: &[Write],
    options: &WriteOptions,
    now: Time,
) -> Result<Vec<Plan>, TransactionError> {
    let mut name_retries = MAX_NAME_RETRIES;
    for _ in 0..MAX_ATTEMPTS {
        let mut plans = Vec::with_capacity(writes.len());
        for (index, write) in writes.iter().enumerate() {
            let plan = Planner::plan(cluster, write, options, now).await;
            plans.push(plan.map_err(|status| error_at(index, status))?);
        }
        if plans.iter().all(|plan| plan.changes.is_empty()) {
            return Ok(plans);
        }
        let usage: Vec<_> = plans.iter().map(Plan::usage).collect();
        let mut charge = quota::charge(cluster, &usage).await?;
        if options.dry_run {
            return Ok(plans);
        }
        let transaction = Transaction {
            preconditions: plans
                .iter()
                .flat_map(|plan| plan.preconditions.clone())
                .chain(charge.preconditions.drain(..))
                .collect(),
            changes: plans
                .iter()
                .flat_map(|plan| plan.changes.clone())
                .chain(charge.changes.drain(..))
                .collect(),
        };
        let changes = transaction.changes.len();
        match submit(&*cluster.store, transaction).await? {
            CommitResult::Committed { revision } => {
                return Ok(with_versions(plans, revision, changes));
            }
            CommitResult::Rejected { precondition, .. } => {
                let conflict = name_conflict(&plans, writes, precondition);
                if let Some(conflict) = conflict {
                    name_retries = match generates_name(&writes[conflict.index.unwrap_or_default()])
                    {
                        true if name_retries > 0 => name_retries - 1,
                        _ => return Err(conflict),
                    };
                }
            }
        }
        tokio::task::yield_now().await;
    }
    Err(TransactionError {
        index: None,
        status: Status::new(
            Reason::Conflict,
            "too many conflicts with concurrent writes; try again later",
        ),
    })
}

fn error_at(index: usize, status: Status) -> TransactionError {
    TransactionError {
        index: Some(index),
        status,
    }
}

async fn submit(
    store: &dyn Store,
    transaction: Transaction,
) -> Result<CommitResult, TransactionError> {
    store
        .commit(transaction)
        .await
        .map_err(|error| TransactionError {
            index: None,
            status: error.into(),
        })
}

/// Returns an error if the failed precondition means that a new object's name is taken, which replanning
/// cannot fix.
fn name_conflict(
    plans: &[Plan],
    writes: &[Write],
    precondition: usize,
) -> Option<TransactionError> {
    let mut offset = 0;
    for (index, plan) in plans.iter().enumerate() {
        if precondition < offset + plan.preconditions.len() {
            let first = precondition == offset;
            absent_key(&plan.preconditions[precondition - offset])
                .filter(|_| first && plan.created)?;
            let Write::Create { scope, .. } = &writes[index] else {
                return None;
            };
            let status = Status::already_exists(scope.kind, plan.object.name());
            return Some(error_at(index, status));
        }
        offset += plan.preconditions.len();
    }
    None
}

/// Sets the `resourceVersion` of each written object. Each change has its own revision, and the last has
/// `revision`.
fn with_versions(mut plans: Vec<Plan>, revision: Revision, changes: usize) -> Vec<Plan> {
    let mut next = Revision(revision.0 - (changes as u64 - 1));
    for plan in &mut plans {
        let written = matches!(
            plan.changes.first(),
            Some(Change::Put(..) | Change::Remove(_))
        );
        if written {
            set_version(&mut plan.object, next);
        }
        next.0 += plan.changes.len() as u64;
    }
    plans
}

fn set_version(object: &mut Object, revision: Revision) {
    object.set(&["metadata", "resourceVersion"], revision.to_string());
}

fn generates_name(write: &Write) -> bool {
    matches!(write, Write::Create { object, .. } if object.name().is_empty())
}
