//! Executes operations as API writes, batching several into one transaction where possible.
//!
//! A write that is already in effect (the object exists, or is gone) is not a failure. Any other error aborts
//! the rest of the decision, and the object is requeued with backoff.

use orc_base::{Error, Result};
use orc_kube::kinds::CORE_EVENT;
use orc_kube::{
    DeleteOptions, ListOptions, Objects, Reason, Scope, TransactionError, Write, WriteOptions,
    Written,
};
use orc_reconcile::informer::{into_cached_value, version_of};
use orc_reconcile::operation::{Action, EventSpec, Operation};
use orc_reconcile::reference::{Kind, Ref};
use orc_reconcile::write::{target, write};
use serde_json::Value;

use crate::driver::refusal::Refusal;

/// The maximum number of operations in one transaction.
const MAX_BATCH: usize = 64;

/// The state of an object after a write.
#[derive(Debug)]
pub(crate) enum WriteResult {
    /// The object exists, with this content.
    Stored(Kind, Value),
    /// The object was removed.
    Gone {
        target: Ref,
        uid: String,
        /// Its last resource version.
        version: u64,
    },
}

/// The result of executing a list of operations.
#[derive(Debug, Default)]
pub(crate) struct Outcome {
    /// The objects that were written.
    pub(crate) written: Vec<WriteResult>,
    /// The Events to record.
    pub(crate) events: Vec<EventSpec>,
    /// The error that ended the list, or else the last one that was skipped.
    pub(crate) error: Option<Error>,
    /// The write that caused `error`, if the API refused it.
    pub(crate) refusal: Option<Refusal>,
    /// For bindings: the pods that could not be bound.
    pub(crate) unbound: Vec<Ref>,
}

/// Writes on behalf of one controller.
pub(crate) struct Executor<'o> {
    objects: &'o dyn Objects,
    options: WriteOptions,
    /// Whether the operations after one that the API refused are still attempted.
    pub(crate) skips_refused: bool,
}

impl<'o> Executor<'o> {
    /// `manager` is the field manager.
    pub(crate) fn new(objects: &'o dyn Objects, manager: &str) -> Self {
        let options = WriteOptions::by(manager);
        Self {
            objects,
            options,
            skips_refused: false,
        }
    }

    /// Executes the operations in order, batching adjacent ones where possible.
    pub(crate) async fn execute(&self, operations: Vec<Operation>) -> Outcome {
        let mut outcome = Outcome::default();
        for batch in into_batches(operations) {
            if let Err(error) = self.execute_batch(batch, &mut outcome).await {
                outcome.error = Some(error);
                break;
            }
        }
        outcome
    }

    /// Binds pods to nodes in large transactions, leaving out the bindings that are rejected. The first
    /// action of each operation must be the binding.
    pub(crate) async fn bind(&self, mut bindings: Vec<Operation>) -> Outcome {
        let mut outcome = Outcome::default();
        while !bindings.is_empty() {
            let rest = bindings.split_off(bindings.len().min(4 * MAX_BATCH));
            let mut batch = std::mem::replace(&mut bindings, rest);
            while !batch.is_empty() {
                let writes = batch
                    .iter()
                    .flat_map(|o| &o.actions)
                    .filter_map(write)
                    .collect();
                match self.objects.transact(writes, &self.options).await {
                    Ok(written) => {
                        let actions = batch.iter().flat_map(|operation| &operation.actions);
                        outcome
                            .written
                            .extend(actions.zip(written).map(write_result));
                        outcome
                            .events
                            .extend(batch.drain(..).filter_map(|operation| operation.event));
                    }
                    Err(rejection) => {
                        tracing::debug!(status = %rejection.status.message(), "failed to bind pod");
                        let mut operation_indexes =
                            batch.iter().enumerate().flat_map(|(at, operation)| {
                                std::iter::repeat_n(at, operation.actions.len())
                            });
                        let rejected: Vec<Operation> = match rejection
                            .index
                            .and_then(|index| operation_indexes.nth(index))
                        {
                            Some(at) => vec![batch.remove(at)],
                            None => std::mem::take(&mut batch),
                        };
                        let pods = rejected
                            .iter()
                            .map(|operation| operation.actions[0].target());
                        outcome.unbound.extend(pods.cloned());
                    }
                }
            }
        }
        outcome
    }

    async fn execute_batch(&self, batch: Vec<Operation>, outcome: &mut Outcome) -> Result<()> {
        let actions: Vec<&Action> = batch
            .iter()
            .flat_map(|operation| &operation.actions)
            .collect();
        if batch.len() > 1 && self.transact(&actions, outcome).await.is_ok() {
            outcome
                .events
                .extend(batch.into_iter().filter_map(|operation| operation.event));
            return Ok(());
        }
        for operation in batch {
            tracing::debug!(%operation);
            let earlier = outcome.refusal.take();
            match self.execute_one(&operation, outcome).await {
                Ok(true) => outcome.events.extend(operation.event),
                Ok(false) => {}
                Err(error) if self.skips_refused && outcome.refusal.is_some() => {
                    outcome.error = Some(error);
                }
                Err(error) => return Err(error),
            }
            outcome.refusal = outcome.refusal.take().or(earlier);
        }
        Ok(())
    }

    /// Returns false if there was nothing left to do.
    async fn execute_one(&self, operation: &Operation, outcome: &mut Outcome) -> Result<bool> {
        match &operation.actions[..] {
            // The operation only records an Event.
            [] => return Ok(true),
            [Action::DeleteCollection { target }] => {
                return self.delete_collection(target).await.map(|()| true);
            }
            _ => {}
        }
        for action in &operation.actions {
            if !self.owners_are_gone(action).await? {
                return Ok(false);
            }
        }
        let actions: Vec<&Action> = operation.actions.iter().collect();
        let Err(TransactionError { index, status }) = self.transact(&actions, outcome).await else {
            return Ok(true);
        };
        if actions.len() == 1 && is_benign(actions[0], &status) {
            return Ok(false);
        }
        let failed = actions.get(index.unwrap_or(0));
        outcome.refusal = failed.and_then(|action| Refusal::new(action, &status));
        Err(Error::from(status).within(operation.to_string()))
    }

    async fn transact(
        &self,
        actions: &[&Action],
        outcome: &mut Outcome,
    ) -> std::result::Result<(), TransactionError> {
        let writes: Vec<Write> = actions.iter().filter_map(|action| write(action)).collect();
        let written = self.objects.transact(writes, &self.options).await?;
        let actions = actions.iter().copied();
        outcome
            .written
            .extend(actions.zip(written).map(write_result));
        Ok(())
    }

    /// Verifies against the API that the owners which the action requires to be gone no longer exist.
    async fn owners_are_gone(&self, action: &Action) -> Result<bool> {
        let (Action::Delete {
            absent_owners: gone,
            ..
        }
        | Action::IfOwnersAbsent { owners: gone, .. }) = action
        else {
            return Ok(true);
        };
        for (owner, uid) in gone {
            let target = target(owner)?;
            match self.objects.get(&target, "").await {
                Ok(found) if found.uid() == uid => return Ok(false),
                Ok(_) => {}
                Err(status) if status.code() == 404 => {}
                Err(status) => return Err(status.into()),
            }
        }
        Ok(true)
    }

    async fn delete_collection(&self, target: &Ref) -> Result<()> {
        let scope = Scope::namespaced(target.kind.custom.unwrap_or(&CORE_EVENT), &target.name);
        let (list_options, delete_options) = (
            ListOptions {
                unconverted: true,
                ..ListOptions::default()
            },
            DeleteOptions::default(),
        );
        let deleted = self
            .objects
            .delete_collection(&scope, &list_options, &delete_options)
            .await?;
        if scope.kind.custom && !deleted.items.is_empty() {
            return Err(Error::conflict(format!("{} remained", scope.kind.plural)));
        }
        Ok(())
    }
}

/// Groups adjacent creations, patches and deletions of distinct objects into batches.
fn into_batches(operations: Vec<Operation>) -> Vec<Vec<Operation>> {
    let mut batches: Vec<Vec<Operation>> = Vec::new();
    let is_batchable = |operation: &Operation| match &operation.actions[..] {
        [Action::Create { .. } | Action::Patch { .. }] => true,
        [
            Action::Delete {
                absent_owners: gone,
                ..
            },
        ] => gone.is_empty(),
        _ => false,
    };
    for operation in operations {
        let fits = |batch: &&mut Vec<Operation>| {
            let is_distinct =
                |o: &Operation| o.actions[0].target() != operation.actions[0].target();
            batch.len() < MAX_BATCH
                && is_batchable(&batch[0])
                && is_batchable(&operation)
                && batch.iter().all(is_distinct)
        };
        match batches.last_mut().filter(fits) {
            Some(batch) => batch.push(operation),
            None => batches.push(vec![operation]),
        }
    }
    batches
}

/// Whether an error means that the action is unnecessary.
fn is_benign(action: &Action, status: &orc_kube::Status) -> bool {
    match (action, status.reason()) {
        (Action::Create { .. }, Reason::AlreadyExists) => true,
        (
            Action::Delete { .. } | Action::Patch { .. } | Action::IfOwnersAbsent { .. },
            Reason::NotFound,
        ) => true,
        // Evictions are retried by their controller, and a rejection by a budget must not block its other
        // work.
        (Action::Evict { .. }, _) => true,
        // Another object has taken the name.
        (Action::Delete { preconditions, .. }, Reason::Conflict) => preconditions.version.is_none(),
        _ => false,
    }
}

/// Determines whether the object still exists after a write.
fn write_result((action, written): (&Action, Written)) -> WriteResult {
    let target = action.target().clone();
    let object = written.object;
    let has_grace_period = object
        .number(&["metadata", "deletionGracePeriodSeconds"])
        .unwrap_or(0)
        > 0;
    let has_no_finalizers =
        object.finalizers().is_empty() && object.list(&["spec", "finalizers"]).is_empty();
    let gone = match action {
        Action::Delete {
            grace_seconds: grace_s,
            ..
        } => {
            !object.is_being_deleted()
                || has_no_finalizers && (*grace_s == Some(0) || !has_grace_period)
        }
        Action::Evict { .. } => !object.is_being_deleted(),
        Action::Create { .. } | Action::Bind { .. } => false,
        _ => object.is_being_deleted() && has_no_finalizers && !has_grace_period,
    };
    let value = into_cached_value(object);
    match gone {
        true => WriteResult::Gone {
            target,
            uid: value["metadata"]["uid"]
                .as_str()
                .unwrap_or_default()
                .to_owned(),
            version: version_of(&value),
        },
        false => WriteResult::Stored(target.kind, value),
    }
}
